"""Kueue assigns hosts to a whole LeaderWorkerSet replica, whose workers are made only when its leader is ready."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.lifecycle import patience
from scheduler.core.model import names
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import leader_worker_sets
from tests.patience import until
from tests.support import clocks, custom_resources, live
from tests.support.cluster_nodes import change, nodes
from tests.support.fake_kueue import (
    CHECK,
    HOST,
    VERSION,
    admit,
    create,
    home,
    job,
    shell,
    state,
    template,
    workload_path,
)
from tests.support.owner_objects import created, define_sets, member
from tests.support.statuses import status

__all__ = ["home"]

type Hosts = dict[str, list[str]]
"""By pod set, one for each pod."""


async def asked(home: live.Cluster, sets: Hosts, flavors: bool = False) -> dict[str, Any]:
    """Create a set and its Workload with quota, and hosts or else flavours called as the pod sets; return the set."""
    group = {"size": sum(map(len, sets.values())), "workerTemplate": template()}
    if "leader" in sets:
        group["leaderTemplate"] = template()
    spec = {"leaderWorkerTemplate": group, "startupPolicy": "LeaderReady"}
    owner = await created(home, leader_worker_sets.API, leader_worker_sets.KIND, spec)
    assigned = [
        {
            "name": name,
            "topologyAssignment": {"levels": [HOST], "domains": [{"values": [host], "count": 1} for host in hosts]},
        }
        for name, hosts in sets.items()
    ]
    if flavors:
        assigned = [{"name": name, "flavors": {"cpu": name}} for name in sets]
    await queued(home, owner, [each | {"count": len(sets[str(each["name"])])} for each in assigned])
    return owner


async def queued(home: live.Cluster, owner: dict[str, Any], assigned: list[dict[str, Any]], group: int = 0) -> None:
    """Create the Workload of a replica with quota; Kueue makes the set its owner, but not its controller."""
    name = ("first", "second")[group]
    owners = [{key: value for key, value in owner.items() if key != "controller"}]
    metadata = {
        "name": f"job-{name}",
        "ownerReferences": owners,
        "annotations": {well_known.KUEUE_COMPONENT: str(group)},
    }
    podsets = [{"name": each["name"], "count": each["count"], "template": template()} for each in assigned]
    body = {"apiVersion": VERSION, "kind": "Workload", "metadata": metadata, "spec": {"podSets": podsets}}
    await home.api.create(paths.of(VERSION, "workloads", "default"), body)
    said = {
        "conditions": [{"type": "QuotaReserved", "status": "True"}],
        "admission": {"podSetAssignments": assigned},
        "admissionChecks": [{"name": CHECK, "state": "Pending"}],
    }
    await home.api.patch(workload_path(name, "status"), {"status": said})


async def make(home: live.Cluster, owner: dict[str, Any], index: int, podset: str) -> None:
    labels = {
        leader_worker_sets.NAME: "first",
        leader_worker_sets.GROUP_INDEX: "0",
        leader_worker_sets.WORKER_INDEX: str(index),
        well_known.KUEUE_POD_SET: podset,
    }
    pod = member(f"first-0-{index}", owner, labels)
    pod["metadata"]["annotations"][well_known.KUEUE_WORKLOAD] = "job-first"
    pod["spec"]["schedulingGates"].append({"name": well_known.KUEUE_TOPOLOGY_GATE})
    await home.create(pod)


async def ungate(home: live.Cluster, index: int, host: str) -> None:
    change = {"spec": {"nodeSelector": {HOST: host}, "schedulingGates": [{"name": names.GATE}]}}
    await home.api.patch(paths.of("v1", "pods", "default", f"first-0-{index}"), change)


async def waits_for_gate(home: live.Cluster, stage: str) -> None:
    """Wait until a stage lacks only the hosts of its pods: that is no contradiction."""

    def ask() -> bool:
        gang = shell(home).tracked.get(f"default/{stage}")
        return gang is not None and gang.workload.waiting_for.startswith(f"the gate {well_known.KUEUE_TOPOLOGY_GATE}")

    await until(ask)


def divided(hosts: list[str], own_template: bool) -> Hosts:
    return {"leader": hosts[:1], "worker": hosts[1:]} if own_template else {"main": hosts}


@pytest.mark.parametrize("own_template", [False, True])
async def test_leader_and_workers_start_on_the_hosts_that_kueue_assigned(
    home: live.Cluster, own_template: bool
) -> None:
    await define_sets(home)
    await home.start()
    hosts = sorted(await nodes(home))[1:]
    sets = divided(hosts, own_template)
    of_pod = [name for name, own in sets.items() for _ in own]
    owner = await asked(home, sets)
    await state(home, "first", "Ready")
    admitted = [{"type": kind, "status": "True"} for kind in ("QuotaReserved", "Admitted")]
    await home.api.patch(workload_path("first", "status"), {"status": {"conditions": admitted}})
    for stage, indices in (("lws-first-0", (0,)), ("lws-first-0.workers", (1, 2))):
        for index in indices:
            await make(home, owner, index, of_pod[index])
        await waits_for_gate(home, stage)
        for index in indices:
            await ungate(home, index, hosts[index])
        bound = await home.bound(*(f"first-0-{index}" for index in indices))
        assert list(bound.values()) == [hosts[index] for index in indices]


async def test_a_full_host_of_a_worker_is_named(home: live.Cluster) -> None:
    await define_sets(home)
    await home.start()
    hosts, other = sorted(await nodes(home))[1:], live.pod("other")
    other["spec"]["nodeSelector"] = {HOST: hosts[-1]}
    await home.create(other)
    await home.bound("other")
    await asked(home, divided(hosts, own_template=False))
    assert hosts[-1] in (await state(home, "first", "Retry"))["message"]


async def test_workers_of_another_flavour_need_no_capacity_on_that_of_their_leader(home: live.Cluster) -> None:
    """That has nodes for all three, but one of them is taken."""
    await define_sets(home)
    hosts = sorted(await nodes(home))
    for host in hosts[:3]:
        await change(home, host, metadata={"labels": {"tier": "spot"}})
    await create(home, "resourceflavors", "ResourceFlavor", "leader", {"nodeLabels": {"tier": "spot"}})
    await create(home, "resourceflavors", "ResourceFlavor", "worker", {})
    await home.start()
    other = live.pod("other")
    other["spec"]["nodeSelector"] = {HOST: hosts[0]}
    await home.create(other)
    await home.bound("other")
    owner = await asked(home, divided(hosts[1:], own_template=True), flavors=True)
    await state(home, "first", "Ready")
    await make(home, owner, 0, "leader")
    ungated = {"spec": {"nodeSelector": {"tier": "spot"}, "schedulingGates": [{"name": names.GATE}]}}
    await home.api.patch(paths.of("v1", "pods", "default", "first-0-0"), ungated)
    await home.bound("first-0-0")


async def test_nothing_is_kept_for_a_replica_that_kueue_has_evicted(home: live.Cluster) -> None:
    """The set makes the next pods at once, which wait in Kueue's queue while its quota is another's."""
    await define_sets(home)
    await home.start(reservation_s=live.LONG_S)
    hosts = sorted(await nodes(home))
    owner = await asked(home, {"main": hosts[:1]})
    await state(home, "first", "Ready")
    labels = {
        leader_worker_sets.NAME: "first",
        leader_worker_sets.GROUP_INDEX: "0",
        leader_worker_sets.WORKER_INDEX: "0",
        well_known.KUEUE_GROUP: "job-first",
    }
    await home.create(member("first-0", owner, labels))
    host = (await home.bound("first-0"))["first-0"]
    evicted = {"conditions": [{"type": "Evicted", "status": "True"}], "admission": None}
    await home.api.patch(workload_path("first", "status"), {"status": evicted})
    await until(lambda: "Evicted" in shell(home).cache.store[kueue.WORKLOADS]["default", "job-first"].true)
    await home.api.delete(paths.of("v1", "pods", "default", "first-0"), grace_s=0)
    successor, other = member("first-0", owner, labels), live.pod("other")
    successor["spec"]["schedulingGates"].append({"name": "kueue.x-k8s.io/admission"})
    other["spec"]["nodeSelector"] = {HOST: host}
    await home.create(successor, other)
    await home.bound("other")
    await home.until(status(home, "lws-first-0", "not scheduled yet: waiting for"))


@pytest.mark.parametrize("end", ["removed", "failed", "failed before the eviction"])
async def test_nor_when_its_pods_have_ended_at_once_and_the_next_ones_are_not_there(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    """The Workload that has preempted it asks just then, and would be sent away for half a minute."""
    monkeypatch.setattr(patience, "REMAKE_S", live.LONG_S)
    await define_sets(home)
    await home.start()
    owner = await asked(home, {"main": sorted(await nodes(home))[:1]})
    await state(home, "first", "Ready")
    labels = {
        leader_worker_sets.NAME: "first",
        leader_worker_sets.GROUP_INDEX: "0",
        leader_worker_sets.WORKER_INDEX: "0",
        well_known.KUEUE_GROUP: "job-first",
    }
    await home.create(member("first-0", owner, labels))
    await home.bound("first-0")
    pod, failed = paths.of("v1", "pods", "default", "first-0"), {"status": {"phase": "Failed"}}
    if end == "failed before the eviction":
        await home.api.patch(f"{pod}/status", failed)
        await until(lambda: getattr(shell(home).tracked["default/lws-first-0"].phase, "since", None) is not None)
        assert "default/lws-first-0" in shell(home).machine.placed_gangs
    evicted = {"conditions": [{"type": "Evicted", "status": "True"}], "admission": None}
    await home.api.patch(workload_path("first", "status"), {"status": evicted})
    await until(lambda: "Evicted" in shell(home).cache.store[kueue.WORKLOADS]["default", "job-first"].true)
    if end == "failed":
        await home.api.patch(f"{pod}/status", failed)
    else:
        await home.api.delete(pod, grace_s=0)
    await until(lambda: not shell(home).machine.placed_gangs)
    await job(home, "ring", 4)
    await admit(home, "ring", 4)
    await state(home, "ring", "Ready")


async def test_the_check_follows_what_the_set_itself_asks_for(home: live.Cluster) -> None:
    """The Workload has only the templates."""
    await define_sets(home)
    await home.start()
    spec = {"leaderWorkerTemplate": {"size": 2, "workerTemplate": template()}}
    owner = await created(home, leader_worker_sets.API, leader_worker_sets.KIND, spec, **{names.REQUIRED_LEVEL: "node"})
    await queued(home, owner, [{"name": "main", "count": 2}])
    assert "no node can hold" in (await state(home, "first", "Retry"))["message"]


async def test_a_leader_gets_the_node_that_was_kept_for_it(home: live.Cluster) -> None:
    """The node of another replica's worker may look better by then."""
    await define_sets(home)
    await home.start()
    spec = {"leaderWorkerTemplate": {"size": 2, "workerTemplate": template()}, "startupPolicy": "LeaderReady"}
    owner = await created(home, leader_worker_sets.API, leader_worker_sets.KIND, spec)
    for group, name in enumerate(("first", "second")):
        await queued(home, owner, [{"name": "main", "count": 2}], group)
        entry = await state(home, name, "Ready")
        assert entry["message"].endswith("; 1 more pod will follow")
        [update] = entry["podSetUpdates"]
        assert names.DOMAIN not in update["annotations"]  # the workers would get the leader's node as their domain
    [grant] = shell(home).machine.placed_gangs["default/lws-first-1"].placement.grants
    leader = member(
        "first-1",
        owner,
        {leader_worker_sets.NAME: "first", leader_worker_sets.GROUP_INDEX: "1", leader_worker_sets.WORKER_INDEX: "0"},
    )
    leader["metadata"]["annotations"][names.DECISION] = "7f3a"
    await home.create(leader)
    assert await home.bound("first-1") == {"first-1": shell(home).compiled.topology.nodes[grant.node].name}


@pytest.mark.parametrize(("reason", "kept"), [("Failed", False), ("WorkloadSliceReplaced", True)])
@clocks.virtual
async def test_nothing_is_kept_for_the_lost_pod_of_a_job_that_has_ended(
    tmp_path: Path, reason: str, kept: bool
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as cluster:
        await custom_resources.install(cluster, VERSION, "Workload")
        body = {"apiVersion": VERSION, "kind": "Workload", "metadata": {"name": "job-t"}, "spec": {"podSets": []}}
        await cluster.api.create(paths.of(VERSION, "workloads", "default"), body)
        await cluster.start()
        for name in ("master", "worker"):
            pod = live.pod(name, "t", 2)
            pod["metadata"]["annotations"][well_known.KUEUE_WORKLOAD] = "job-t"
            await cluster.create(pod)
        await cluster.bound("master", "worker")
        await cluster.api.patch(paths.of("v1", "pods", "default", "worker", "status"), {"status": {"phase": "Failed"}})
        await asyncio.sleep(30)
        finished = {"type": "Finished", "status": "True", "reason": reason}
        await cluster.api.patch(workload_path("t"), {"status": {"conditions": [finished]}})
        await asyncio.sleep(2)
        assert shell(cluster).machine.snapshot.free_gpu_count == (0 if kept else 8)
        assert ("the job has finished" in (await cluster.placement("gang-t"))["status"]["message"]) != kept
