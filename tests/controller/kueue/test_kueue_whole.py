"""The scheduler and Kueue's objects over the embedded API server: what is asked, answered, kept and forgotten.

Kueue itself is played by the test: it writes quota, assignments and evictions into Workloads.
"""

import asyncio
import math
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths, watch
from scheduler.controller.kueue import reservations
from scheduler.core.model import names
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import kueue
from scheduler.programs.service.loop import control_loop
from tests.support import custom_resources, live
from tests.support.cluster_nodes import change, nodes
from tests.support.fake_kueue import (
    HOST,
    VERSION,
    admit,
    come,
    create,
    evict,
    forgotten,
    home,
    job,
    placed,
    says,
    shell,
    state,
    template,
    training_job,
    workload_path,
)

__all__ = ["home"]  # fixtures


async def test_a_workload_is_kept_what_its_pods_then_get(home: live.Cluster) -> None:
    await home.start(reservation_s=0.5)
    owner = await job(home, "ring", 2)
    await admit(home, "ring", 2)
    entry = await state(home, "ring", "Ready")
    kept = placed(home, "ring")
    held = shell(home).machine.placed_gangs["default/job-ring"]
    assert held.expires == math.inf, "it is kept until the pods come or the quota goes, not for a time"
    [update] = entry["podSetUpdates"]
    assert update["labels"] == {names.GANG: "job-ring"} and "nodeSelector" not in update
    assert update["annotations"][names.DECISION] == held.gang.decision_id != ""
    assert update["annotations"][names.DOMAIN] == f"{held.placement.level} {held.placement.domain}"
    decisions = shell(home).machine.decision_count
    await come(home, owner, 2)
    where = await home.bound("ring-0", "ring-1")
    assert [where[f"ring-{rank}"] for rank in range(2)] == kept
    assert shell(home).machine.decision_count == decisions, "the reservation was theirs as it was"


async def test_pods_that_have_to_run_beside_each_other_are_kept_devices_in_one_domain(home: live.Cluster) -> None:
    """The label that their affinity is about comes only with the pods."""
    zone, names_of = "topology.kubernetes.io/zone", await nodes(home)
    for name, where in zip(names_of, "abab", strict=False):
        await change(home, name, metadata={"labels": {zone: where}})
    await home.start()
    term = {"topologyKey": zone, "labelSelector": {"matchLabels": {"job": "ring"}}}
    near = {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}
    owner = await job(home, "ring", 2, **near)
    await admit(home, "ring", 2)
    await state(home, "ring", "Ready")
    kept = placed(home, "ring")
    assert len({names_of.index(node) % 2 for node in kept}) == 1
    await come(home, owner, 2, labels={"job": "ring"}, **near)
    assert sorted((await home.bound("ring-0", "ring-1")).values()) == sorted(kept)


async def test_the_pods_of_a_training_job_start_together(home: live.Cluster) -> None:
    """Nothing on the pods of a PyTorchJob says that they belong together, but Kueue has asked for all of them."""
    await home.start()
    await training_job(home, "large", 4)
    await admit(home, "large", 1)
    assert "lacks 8 GPUs" in (await state(home, "large", "Retry"))["message"]
    owner = await training_job(home, "small", 1)
    await admit(home, "small", 1)
    updates = (await state(home, "small", "Ready"))["podSetUpdates"]
    for update in updates:
        assert await home.claims() == {}, "one of two"
        pod = live.pod(f"small-{update['name']}-0")
        pod["metadata"] |= {"labels": update["labels"], "annotations": update["annotations"]}
        pod["metadata"]["ownerReferences"] = [owner]
        await home.create(pod)
    await home.bound("small-master-0", "small-worker-0")
    assert shell(home).machine.placed_gangs["default/gang-pytorchjob-small"].gang.size == 2


async def test_a_training_job_that_an_earlier_release_has_started_is_kept_nothing(home: live.Cluster) -> None:
    """Its pods do not know of each other, and nobody would take what is kept for all of them."""
    cause = await training_job(home, "old", 1)
    await admit(home, "old", 1)
    status = (await home.api.get(workload_path("old")))["status"]
    status["conditions"].append({"type": "Admitted", "status": "True", "reason": "x", "message": ""})
    status["admissionChecks"][0] |= {"state": "Ready", "podSetUpdates": [{"name": "master"}, {"name": "worker"}]}
    await home.api.patch(workload_path("old", "status"), {"status": status}, client.MERGE)
    pod = live.pod("old-master-0")
    pod["metadata"]["ownerReferences"] = [cause]
    await home.create(pod)
    await home.start()
    await home.bound("old-master-0")
    assert [holding.gang.name for holding in shell(home).machine.placed_gangs] == ["default/pod-old-master-0"]


async def test_the_next_leader_keeps_what_was_promised_before_anybody_else_gets_it(home: live.Cluster) -> None:
    """Neither pods that wait nor a Workload that only asks take the devices of one that is Ready."""
    await home.start()
    await job(home, "ring", 4)
    await admit(home, "ring", 4)
    await state(home, "ring", "Ready")
    await home.stop()
    await home.create(*(live.pod(f"w-{i}", "other", 4) for i in range(4)))
    await job(home, "asks", 4, priority=5)
    await admit(home, "asks", 4)
    await home.start(preempt="offer")
    await state(home, "asks", "Retry")
    assert [holding.gang.name for holding in shell(home).machine.placed_gangs] == ["default/job-ring"]


async def test_a_gang_keeps_the_priority_of_its_workload(home: live.Cluster) -> None:
    """A WorkloadPriorityClass is written into the Workload; the pods have priority 0."""
    await home.start()
    owner = await job(home, "important", 4, priority=1000)
    await admit(home, "important", 4)
    await state(home, "important", "Ready")
    await come(home, owner, 4)
    await home.bound(*(f"important-{rank}" for rank in range(4)))
    for restarted in (False, True):
        if restarted:
            await home.stop()
            await home.start()
        assert shell(home).machine.placed_gangs["default/job-important"].gang.priority == 1000
    await job(home, "minor", 1, priority=10)
    await admit(home, "minor", 1)
    await state(home, "minor", "Retry")
    assert len(await home.pods()) == 4


async def test_a_workload_stays_queued_while_its_victim_has_notice(home: live.Cluster) -> None:
    await home.start()
    await home.create(live.pod("low", "low", 1, notice_period="1m"))
    await home.bound("low")
    await asyncio.sleep(5)
    owner = await job(home, "important", 4, priority=1000)
    await admit(home, "important", 4)
    await asyncio.sleep(50)
    assert await says(home, "important", "waits in Muster's queue") == "Pending"
    assert names.EVICTION_TIME in (await home.pods())["low"]["metadata"]["annotations"]
    await asyncio.sleep(15)
    assert "low" not in await home.pods()
    await state(home, "important", "Ready")
    await come(home, owner, 4)
    await home.bound(*(f"important-{rank}" for rank in range(4)))


async def test_pods_that_ask_for_more_than_was_reserved_wait_and_are_not_deleted(home: live.Cluster) -> None:
    """A RuntimeClass adds overhead, and other webhooks add sidecars, that the Workload does not have."""
    await home.start()
    containers = [{"name": "main", "image": "test", "resources": {"requests": {"cpu": "220"}}}]
    owner = await job(home, "kata", 1, containers=containers)
    await admit(home, "kata", 1)
    await state(home, "kata", "Ready")
    await come(home, owner, 1, containers=containers, overhead={"cpu": "10"})
    gang = shell(home).tracked["default/job-kata"]

    async def said() -> bool:
        return "PodLargerThanNode" in gang.status.message

    await home.until(said)
    assert set(await home.pods()) == {"kata-0"}
    assert (await state(home, "kata", "Ready"))["state"] == "Ready"


@pytest.mark.parametrize("pods", [4, 5])
async def test_a_job_that_grows_is_admitted_if_the_new_pods_have_capacity(home: live.Cluster, pods: int) -> None:
    """Kueue makes another Workload for an elastic Job, with all its pods."""
    await home.start()
    owner = await job(home, "train", 3)
    await admit(home, "train", 3)
    await state(home, "train", "Ready")
    await come(home, owner, 3)
    await home.bound("train-0", "train-1", "train-2")
    more = {"spec": {"parallelism": pods, "completions": pods}}
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "train"), more, client.MERGE)
    body = {
        "apiVersion": VERSION,
        "kind": "Workload",
        "metadata": {"name": "job-larger", "ownerReferences": [owner]},
        "spec": {"podSets": [{"name": "main", "count": pods, "template": template()}], "queueName": "q"},
    }
    await home.api.create(paths.of(VERSION, "workloads", "default"), body)
    await admit(home, "larger", pods)
    text = (
        "3 pods are running, and 1 more can be added"
        if pods == 4
        else "3 pods are running, and there is no capacity for 2 more"
    )
    assert await says(home, "larger", text) == ("Ready" if pods == 4 else "Pending")
    assert len(await home.pods()) == 3

    async def said() -> bool:
        events, _ = await home.api.list("/apis/events.k8s.io/v1/events")
        on_job = [event["note"] for event in events if event["regarding"]["kind"] == "Job"]
        message = ((await home.placement("job-train") or {}).get("status") or {}).get("message", "")
        return any(note.startswith(text) for note in on_job) and (pods == 4 or message.startswith(text))

    await home.until(said)


async def test_a_workload_that_multikueue_has_copied_is_admitted_only_where_its_job_fits(home: live.Cluster) -> None:
    """Each cluster is asked, and the first that says yes gets the job."""
    await home.start()
    await home.create(*(live.pod(f"full-{i}", "full", 3) for i in range(3)))
    await home.bound("full-0", "full-1", "full-2")
    for name, pods in (("large-0a1b2", 2), ("ring-0a1b2", 1)):
        body = {
            "apiVersion": VERSION,
            "kind": "Workload",
            "metadata": {"name": f"job-{name}", "labels": {"kueue.x-k8s.io/multikueue-origin": "multikueue"}},
            "spec": {"podSets": [{"name": "main", "count": pods, "template": template()}], "queueName": "q"},
        }
        await home.api.create(paths.of(VERSION, "workloads", "default"), body)
        await admit(home, name, pods)
    assert await says(home, "large-0a1b2", "GPUs") == "Pending"
    await state(home, "ring-0a1b2", "Ready")
    kept = placed(home, "ring")
    await home.create(live.pod("later"))
    spec = {"parallelism": 1, "completions": 1, "completionMode": "Indexed", "template": template()}
    body = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "ring"}, "spec": spec}
    made = await home.api.create(paths.of("batch/v1", "jobs", "default"), body)
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "ring", "uid": made["metadata"]["uid"]}
    pod = live.pod("ring-0")
    notes = {"batch.kubernetes.io/job-completion-index": "0", "kueue.x-k8s.io/workload": "job-ring-0a1b2"}
    pod["metadata"] |= {"ownerReferences": [owner | {"controller": True}], "annotations": notes}
    await home.create(pod)
    assert list((await home.bound("ring-0")).values()) == kept


@pytest.mark.parametrize(("room", "leaves"), [(True, False), (False, False), (False, True)])
async def test_devices_are_kept_elsewhere_when_their_node_closes(home: live.Cluster, room: bool, leaves: bool) -> None:
    """cluster-autoscaler removes an idle node although devices of it are kept; others are cordoned or fail."""
    await home.start()
    pods = 2 if room else 4
    owner = await job(home, "train", pods)
    await admit(home, "train", pods)
    await state(home, "train", "Ready")
    lost = placed(home, "train")[0]
    taint = {"key": "ToBeDeletedByClusterAutoscaler", "value": "1", "effect": "NoSchedule"}
    if leaves:
        await home.api.delete(f"/api/v1/nodes/{lost}")
    else:
        await home.api.patch(f"/api/v1/nodes/{lost}", {"spec": {"taints": [taint]}})
    if not room:
        cause = f"node {lost} {'was deleted' if leaves else 'has taint'}"
        assert cause in (await state(home, "train", "Retry"))["message"]
        return

    async def moved() -> bool:
        return "default/job-train" in shell(home).machine.placed_gangs and lost not in placed(home, "train")

    await home.until(moved)
    await come(home, owner, pods)
    assert lost not in (await home.bound("train-0", "train-1")).values()


@pytest.mark.parametrize("ranked", [True, False])
async def test_what_kueue_assigned_is_a_constraint_at_the_check_and_for_the_pods(
    home: live.Cluster, ranked: bool
) -> None:
    """Where Kueue can't read the ranks of pods, it gives them the hosts in any order."""
    await home.start()
    *_, third, last = await nodes(home)
    owner = await job(home, "ring", 2)
    await admit(home, "ring", 2, {last: 1, third: 1})
    await state(home, "ring", "Ready")
    assert placed(home, "ring") == [last, third], "Kueue gives ranks to hosts in the order of its list"
    decisions = shell(home).machine.decision_count
    gate = {"schedulingGates": [{"name": names.GATE}, {"name": "kueue.x-k8s.io/topology"}]}
    await come(home, owner, 2, **gate)
    # Kueue's ungater goes by its own order: the later rank is told first, and its selector differs from the other's.
    hosts = {1: third, 0: last} if ranked else {1: last, 0: third}
    for index, host in hosts.items():
        path = f"/api/v1/namespaces/default/pods/ring-{index}"

        async def ungate(path: str = path, host: str = host) -> bool:
            pod = await home.api.get(path)
            gates = [gate for gate in pod["spec"].get("schedulingGates", ()) if gate["name"] == names.GATE]
            pod["spec"] |= {"schedulingGates": gates, "nodeSelector": {HOST: host}}
            try:
                await home.api.replace(path, pod)
            except Exception as error:  # it was released in between, say: read it again
                return bool(getattr(error, "conflict", False)) and False
            return True

        await home.until(ungate)
    assert await home.bound("ring-0", "ring-1") == {f"ring-{index}": host for index, host in hosts.items()}
    assert not ranked or shell(home).machine.decision_count == decisions, "the reservation was theirs as it was"


@pytest.mark.parametrize("level", [HOST, "muster.dev/rack"])
async def test_a_closed_host_that_kueue_assigned_is_not_blamed_on_uncounted_devices(
    home: live.Cluster, level: str
) -> None:
    hosts = await nodes(home)
    for host in hosts:
        rack = {"labels": {"muster.dev/rack": "a" if host in hosts[:2] else "b"}}
        await home.api.patch(paths.of("v1", "nodes", "", host), {"metadata": rack}, client.MERGE)
    await change(home, hosts[0], spec={"taints": [{"key": "broken", "effect": "NoSchedule"}]})
    await job(home, "ring", 2)
    await admit(home, "ring", 2, dict.fromkeys(hosts[:2], 1))
    if level != HOST:
        in_rack = {"levels": [level], "domains": [{"values": ["a"], "count": 2}]}
        admission = {"podSetAssignments": [{"name": "main", "count": 2, "topologyAssignment": in_rack}]}
        await home.api.patch(workload_path("ring", "status"), {"status": {"admission": admission}}, client.MERGE)
    await home.start()
    message = (await state(home, "ring", "Retry"))["message"]
    assert "has taint broken" in message and "in proportion" not in message


async def test_a_host_that_only_the_other_role_may_use_is_not_blamed_on_uncounted_devices(home: live.Cluster) -> None:
    """Kueue assigns places to a group of pod sets by what the workers select."""
    version, hosts = "jobset.x-k8s.io/v1alpha2", await nodes(home)
    await custom_resources.install(home, version, "JobSet")
    await home.api.patch(paths.of("v1", "nodes", "", hosts[2]), {"metadata": {"labels": {"lead": "y"}}}, client.MERGE)
    templates = {"leader": template({"nodeSelector": {"lead": "y"}}), "workers": template()}
    roles = [
        {"name": name, "replicas": 1, "template": {"spec": {"parallelism": 1, "completions": 1, "template": pods}}}
        for name, pods in templates.items()
    ]
    body = {"apiVersion": version, "kind": "JobSet", "metadata": {"name": "ring"}, "spec": {"replicatedJobs": roles}}
    uid = (await home.api.create(paths.of(version, "jobsets", "default"), body))["metadata"]["uid"]
    owner = {"apiVersion": version, "kind": "JobSet", "name": "ring", "uid": uid, "controller": True}
    sets = [{"name": name, "count": 1, "template": pods} for name, pods in templates.items()]
    await create(home, "workloads", "Workload", "job-ring", {"podSets": sets, "queueName": "q"}, "default")
    await home.api.patch(workload_path("ring"), {"metadata": {"ownerReferences": [owner]}}, client.MERGE)
    await admit(home, "ring", 1)
    places = ({"levels": [HOST], "domains": [{"values": [host], "count": 1}]} for host in hosts)
    assigned = [{"name": name, "count": 1, "topologyAssignment": next(places)} for name in templates]
    admission = {"admission": {"podSetAssignments": assigned}}
    await home.api.patch(workload_path("ring", "status"), {"status": admission}, client.MERGE)
    await home.start()
    message = (await state(home, "ring", "Retry"))["message"]
    assert f"free GPUs do not help: Kueue has assigned {hosts[0]} to role leader" in message
    assert "in proportion" not in message
    assert message.startswith("NoNodeMatchesSelector: the assigned domains cannot hold") and "lacks" not in message


@pytest.mark.parametrize("hosts", [1, 2])
async def test_a_full_host_that_kueue_assigned_is_named_although_others_are_free(
    home: live.Cluster, hosts: int
) -> None:
    await home.start()
    await home.create(live.pod("old", "old", 1))
    busy = (await home.bound("old"))["old"]
    free = next(node for node in await nodes(home) if node != busy)
    await job(home, "ring", hosts)
    await admit(home, "ring", hosts, dict.fromkeys((busy, free)[:hosts], 1))
    entry = await state(home, "ring", "Retry")
    assert f"the closest fit is {busy}, which lacks 8 GPUs" in entry["message"]
    assert "the assigned domains cannot hold" in entry["message"] and "Kueue has assigned them" in entry["message"]
    await forgotten(home, "ring")
    await evict(home, "ring")
    others = [node for node in await nodes(home) if node != busy][:hosts]
    await admit(home, "ring", hosts, dict.fromkeys(others, 1))
    await state(home, "ring", "Ready")
    assert placed(home, "ring") == sorted(others)


async def test_a_flavour_of_kueue_is_planned_on_its_own_nodes(home: live.Cluster) -> None:
    await home.start()
    *_, last = await nodes(home)
    taint = {"key": "pool", "value": "ml", "effect": "NoSchedule"}
    await change(home, last, metadata={"labels": {"pool": "ml"}}, spec={"taints": [taint]})
    tolerations = [{"key": "pool", "operator": "Exists"}]
    spec = {"nodeLabels": {"pool": "ml"}, "tolerations": tolerations}
    await create(home, "resourceflavors", "ResourceFlavor", "pool", spec)
    owner = await job(home, "one", 1)
    await admit(home, "one", 1, flavor="pool")
    await state(home, "one", "Ready")
    assert placed(home, "one") == [last]
    decisions = shell(home).machine.decision_count
    await come(home, owner, 1, nodeSelector={"pool": "ml"}, tolerations=tolerations)
    assert await home.bound("one-0") == {"one-0": last}
    assert shell(home).machine.decision_count == decisions, "the reservation was theirs as it was"


@pytest.mark.parametrize("end", ["deleted", "evicted"])
async def test_a_workload_that_was_sent_away_takes_nothing_from_anybody(home: live.Cluster, end: str) -> None:
    await home.start()
    for index in range(3):
        await home.create(live.pod(f"firm-{index}", f"firm-{index}", 1, preemptible="false"))
    await home.create(live.pod("weak", "weak", 1))
    await home.bound("weak", *(f"firm-{index}" for index in range(3)))
    await job(home, "greedy", 2, priority=1000)
    await admit(home, "greedy", 2)
    entry = await state(home, "greedy", "Retry")
    assert home.scheduler and home.scheduler.loop
    [waiting] = home.scheduler.loop.declined()
    assert (waiting.state.value, waiting.workload.identity.owner) == ("Waiting", "greedy") and waiting.status.message
    assert "Ended" not in {entry.what for entry in home.scheduler.past.of(waiting.key)}
    assert waiting.workload.identity not in home.scheduler.past.ended_identities()
    assert "not a valid gang" in entry["message"] or "lacks" in entry["message"]
    await forgotten(home, "greedy")
    if end == "deleted":
        await home.api.delete(workload_path("greedy"))
    else:
        await evict(home, "greedy")
    before = (await home.pods())["weak"]["metadata"]["uid"]
    await home.api.delete("/api/v1/namespaces/default/pods/firm-0", grace_s=0)
    await home.create(live.pod("next", "next", 1))
    await home.bound("next")  # by then the ghost would have had its turn: it is older, and of higher priority
    weak = (await home.pods())["weak"]
    assert weak["metadata"]["uid"] == before and "deletionTimestamp" not in weak["metadata"]
    assert not shell(home).machine.queue.waiting


async def test_a_workload_that_is_larger_than_the_cluster_waits_for_a_larger_one(home: live.Cluster) -> None:
    """Kueue deactivates a Workload for good whose check is Rejected, and an autoscaler may add nodes."""
    await home.start()
    await job(home, "huge", 5)
    await admit(home, "huge", 5)
    entry = await state(home, "huge", "Retry")
    assert "GangLargerThanCluster" in entry["message"]
    await forgotten(home, "huge")
    assert not shell(home).core.registry._stages


@pytest.mark.parametrize(("template_name", "text"), [("unmade", "unmade"), ("early", "class-of-tomorrow")])
async def test_what_may_still_come_is_no_reason_to_deactivate_a_workload(
    home: live.Cluster, template_name: str, text: str
) -> None:
    request = {"name": "gpus", "exactly": {"deviceClassName": "class-of-tomorrow"}}
    spec = {"spec": {"devices": {"requests": [request]}}}
    path = paths.of("resource.k8s.io/v1", "resourceclaimtemplates", "default")
    await home.api.create(path, {"metadata": {"name": "early"}, "spec": spec})
    await home.start()
    await job(home, "early", 1, resourceClaims=[{"name": "gpus", "resourceClaimTemplateName": template_name}])
    await admit(home, "early", 1)
    assert text in (await state(home, "early", "Retry"))["message"]


async def test_a_contradiction_is_rejected(home: live.Cluster) -> None:
    await home.start()
    notes = {names.SEGMENT_SIZE: "3", names.SEGMENT_LEVEL: "rack"}
    await job(home, "odd", 4)
    path = workload_path("odd")
    podset = {"name": "main", "count": 4, "template": template() | {"metadata": {"annotations": notes}}}
    await home.api.patch(path, {"spec": {"podSets": [podset]}}, client.MERGE)
    owner = paths.of("batch/v1", "jobs", "default", "odd")
    template_notes = {"template": {"metadata": {"annotations": notes}}}
    await home.api.patch(owner, {"spec": template_notes}, client.MERGE)
    await admit(home, "odd", 4)
    assert "segment" in (await state(home, "odd", "Rejected"))["message"]


async def test_a_job_without_devices_is_admitted_and_nothing_is_kept_for_it(home: live.Cluster) -> None:
    """Its pods are no gang: CPU that was kept for them would be taken twice."""
    await home.start()
    await job(home, "prepare", 2, resourceClaims=[])
    await admit(home, "prepare", 2)
    assert "no devices" in (await state(home, "prepare", "Ready"))["message"]
    assert not shell(home).machine.placed_gangs


async def test_devices_are_kept_for_the_stage_that_needs_them(home: live.Cluster) -> None:
    """A training job may load its data first, on pods without devices."""
    version = "jobset.x-k8s.io/v1alpha2"
    await custom_resources.install(home, version, "JobSet")
    await home.start()
    load, train = template({"resourceClaims": []}), template()
    stages = [
        {"name": name, "template": {"spec": {"parallelism": pods, "completions": pods, "template": made}}}
        for name, pods, made in (("load", 1, load), ("train", 2, train))
    ]
    stages[1]["dependsOn"] = [{"name": "load", "status": "Complete"}]
    body = {"apiVersion": version, "kind": "JobSet", "metadata": {"name": "ring"}, "spec": {"replicatedJobs": stages}}
    made = await home.api.create(paths.of(version, "jobsets", "default"), body)
    await job(home, "ring", 2)
    owner = {
        "apiVersion": version,
        "kind": "JobSet",
        "name": "ring",
        "uid": made["metadata"]["uid"],
        "controller": True,
    }
    podsets = [{"name": "load", "count": 1, "template": load}, {"name": "train", "count": 2, "template": train}]
    change = {"metadata": {"ownerReferences": [owner]}, "spec": {"podSets": podsets}}
    await home.api.patch(workload_path("ring"), change, client.MERGE)
    await admit(home, "ring", 2)
    await state(home, "ring", "Ready")
    [holding] = shell(home).machine.placed_gangs
    assert (holding.gang.name, holding.gang.size) == ("default/jobset-ring.train", 2)


async def test_nothing_is_kept_for_pods_that_ended_before_an_eviction(home: live.Cluster) -> None:
    await home.start()
    await job(home, "ring", 3)
    podsets = [{"name": name, "count": 3, "template": template()} for name in ("prepare", "main")]
    await home.api.patch(workload_path("ring"), {"spec": {"podSets": podsets}}, client.MERGE)
    await admit(home, "ring", 3, ended="prepare")
    assert "3 pods on 3 nodes" in (await state(home, "ring", "Ready"))["message"], "four nodes can't hold both"


async def test_pods_that_are_placed_as_they_come_need_no_reservation(home: live.Cluster) -> None:
    await home.start()
    await job(home, "ray", 2)
    owner = {"apiVersion": "ray.io/v1", "kind": "RayService", "name": "ray", "uid": "r", "controller": True}
    await home.api.patch(workload_path("ray"), {"metadata": {"ownerReferences": [owner]}}, client.MERGE)
    await admit(home, "ray", 2)
    assert "when they are created" in (await state(home, "ray", "Ready"))["message"]


@pytest.mark.parametrize("wished", [False, True], ids=["written-by-a-plan", "wished"])
async def test_a_pin_that_kueue_has_copied_from_a_placed_pod_binds_no_other(home: live.Cluster, wished: bool) -> None:
    """Of a plain group, Kueue makes the pod set from a pod that exists. Its next pods say themselves what they wish."""
    node = (await home.api.list("/api/v1/nodes"))[0][0]["metadata"]["name"]
    terms = [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
    pin = {"affinity": {"nodeAffinity": required}}
    await job(home, "group", 2, **pin)
    for name in ("a", "b"):
        pod = live.pod(name)
        pod["metadata"]["labels"] = {"kueue.x-k8s.io/pod-group-name": "job-group"}
        pod["metadata"]["annotations"] = {"kueue.x-k8s.io/pod-group-total-count": "2"}
        pod["spec"]["schedulingGates"].append({"name": "kueue.x-k8s.io/admission"})
        pod["spec"] |= pin if wished else {}
        await home.create(pod)
    owners = [{"apiVersion": "v1", "kind": "Pod", "name": name, "uid": name} for name in ("a", "b")]
    await home.api.patch(workload_path("group"), {"metadata": {"ownerReferences": owners}}, client.MERGE)
    await home.start()
    await admit(home, "group", 2)
    answer = await state(home, "group", "Retry" if wished else "Ready")
    assert (f"have the name {node}" if wished else "2 pods on 2 nodes") in answer["message"]


async def test_a_workload_that_comes_back_at_once_is_kept_new_devices(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a busy machine one turn sees the end of its pods and the next question."""
    await home.start()
    owner = await job(home, "ring", 2)
    await admit(home, "ring", 2)
    await state(home, "ring", "Ready")
    await come(home, owner, 2)
    await home.bound("ring-0", "ring-1")
    cache = shell(home).cache
    with monkeypatch.context() as busy:
        busy.setattr(control_loop.ControlLoop, "turn", lambda loop: loop.cache.pending.wake.clear())
        suspended = {"spec": {"suspend": True}}
        await home.api.patch(paths.of("batch/v1", "jobs", "default", "ring"), suspended, client.MERGE)
        await evict(home, "ring")
        for name in ("ring-0", "ring-1"):
            await home.api.delete(paths.of("v1", "pods", "default", name), grace_s=0)

        async def seen() -> bool:
            workload = cache.store[kueue.WORKLOADS]["default", "job-ring"]
            return not cache.store["pods"] and not workload.reserved

        await home.until(seen)
        await admit(home, "ring", 2)
        await home.until(lambda: reserved(home, "ring"))
    cache.pending.wake.set()
    await state(home, "ring", "Ready")
    assert len(placed(home, "ring")) == 2


async def reserved(home: live.Cluster, name: str) -> bool:
    workload = shell(home).cache.store[kueue.WORKLOADS].get(("default", f"job-{name}"))
    return workload is not None and workload.reserved


async def test_an_object_that_is_seen_later_than_the_workload_is_waited_for(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each kind has its own watch; the answer Retry would cost the Workload its quota."""
    monkeypatch.setattr(reservations, "NOT_YET_S", 1000.0)
    await home.start()
    await job(home, "ring", 2)
    await admit(home, "ring", 2, flavor="late")
    await home.until(lambda: reserved(home, "ring"))
    await create(home, "resourceflavors", "ResourceFlavor", "late", {})
    await state(home, "ring", "Ready")


async def test_a_question_that_is_taken_back_and_asked_anew_is_answered(home: live.Cluster) -> None:
    await home.start()
    *_, third, last = await nodes(home)
    await job(home, "ring", 1)
    await admit(home, "ring", 1, {third: 1})
    await state(home, "ring", "Ready")
    await admit(home, "ring", 1, {last: 1})  # Kueue has admitted it anew, elsewhere

    async def moved() -> bool:
        await state(home, "ring", "Ready")
        return placed(home, "ring") == [last]

    await home.until(moved)


@pytest.mark.parametrize("container", [{}, {"limits": {"cpu": "70"}}, {"requests": {"cpu": "80"}}])
async def test_what_the_api_server_adds_to_pods_is_kept_for_them_too(
    home: live.Cluster, container: dict[str, Any]
) -> None:
    """A RuntimeClass has an overhead, and a LimitRange requests for containers that have none."""
    await home.start()
    spec = {"limits": [{"type": "Container", "default": {"memory": "2Gi"}, "defaultRequest": {"cpu": "60"}}]}
    added = {
        "limitranges": {"metadata": {"namespace": "default", "name": "usual"}, "spec": spec},
        "runtimeclasses": {"metadata": {"name": "kata"}, "overhead": {"podFixed": {"cpu": "10", "memory": "1Gi"}}},
    }
    cache = shell(home).cache
    for kind in (kind for kind in caches.KINDS if kind.name in added):
        cache.store._note(kind, watch.Changed(added[kind.name]))
    containers = [{"name": "main", "image": "x", "resources": container}]
    await job(home, "kata", 2, containers=containers, runtimeClassName="kata")
    await admit(home, "kata", 2)
    await state(home, "kata", "Ready")
    request = shell(home).machine.placed_gangs["default/job-kata"].gang.roles[0].request
    cpu = int((container.get("requests") or container.get("limits") or {"cpu": "60"})["cpu"])
    assert (request.cpu_milli, request.memory_mib) == ((cpu + 10) * 1000, 3 * 1024)
