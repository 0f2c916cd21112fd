"""Subgroups of a LeaderWorkerSet each get a domain for themselves, in every form that its controller knows."""

from collections import defaultdict
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.kueue import admission_check
from scheduler.core.model import names
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import leader_worker_sets
from tests.patience import until
from tests.support import fake_kueue, live
from tests.support.cluster_nodes import change
from tests.support.owner_objects import KEY, POOL, created, member, pooled


def subgroup(index: int, size: int, each: int) -> int:
    """Return the subgroup of a pod, as the set's webhook counts."""
    return max(0, index - 1) // each if (size - 1) % each == 0 else index // each


def exclusive(key: str) -> dict[str, Any]:
    """Return the affinity that the set's webhook writes."""

    def term(*expressions: dict[str, Any]) -> dict[str, Any]:
        selector = {"matchExpressions": [{"key": KEY, **expression} for expression in expressions]}
        return {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": POOL, "labelSelector": selector}]}

    return {
        "podAffinity": term({"operator": "In", "values": [key]}),
        "podAntiAffinity": term({"operator": "Exists"}, {"operator": "NotIn", "values": [key]}),
    }


def pod(owner: dict[str, Any], index: int, size: int, each: int, claim: str = "eight") -> dict[str, Any]:
    key = str(subgroup(index, size, each))
    labels = {
        leader_worker_sets.NAME: "first",
        leader_worker_sets.GROUP_INDEX: "0",
        leader_worker_sets.WORKER_INDEX: str(index),
        KEY: key,
    }
    made = member(f"first-0-{index}", owner, labels)
    made["spec"] |= {"affinity": exclusive(key), "resourceClaims": live.pod("x", claim=claim)["spec"]["resourceClaims"]}
    return made


async def with_subgroups(home: live.Cluster, size: int, each: int, leader: str = "", startup: str = "") -> Any:
    group = {"size": size, "subGroupPolicy": {"subGroupSize": each}, "workerTemplate": fake_kueue.template()}
    if leader:
        group["leaderTemplate"] = {"spec": live.pod("x", claim=leader)["spec"]}
    spec = {"leaderWorkerTemplate": group, "startupPolicy": startup or "LeaderCreated"}
    return await created(
        home, leader_worker_sets.API, leader_worker_sets.KIND, spec, **{leader_worker_sets.SUBGROUP_EXCLUSIVE: POOL}
    )


async def check(home: live.Cluster, pools: dict[str, str], size: int, each: int) -> None:
    """Wait until all pods are bound: each subgroup in one pool, no two in the same, and the ranks are the indices."""
    bound = await home.bound(*(f"first-0-{index}" for index in range(size)))
    used, pods = defaultdict(set), await home.pods()
    for index in range(size):
        used[subgroup(index, size, each)].add(pools[bound[f"first-0-{index}"]])
        assert pods[f"first-0-{index}"]["metadata"]["annotations"][names.PLANNED_RANK] == str(index)
    assert all(len(own) == 1 for own in used.values()) and len(set.union(*used.values())) == len(used), used


@pytest.mark.parametrize("startup", ["LeaderCreated", "LeaderReady"])
@pytest.mark.parametrize(
    ("size", "each", "leader"),
    [(5, 2, ""), (4, 2, ""), (4, 2, "eight"), (6, 2, "four"), (6, 3, ""), (3, 2, ""), (3, 1, "eight"), (4, 1, "")],
)
async def test_each_subgroup_has_a_domain(tmp_path: Path, size: int, each: int, leader: str, startup: str) -> None:
    """One pool could hold them all, and the first one not even a subgroup."""
    async with live.cluster(tmp_path, "hgx-h100=12") as home:
        pools = await pooled(home, 1, 6, 3, 2)
        await home.start(level_labels=POOL)
        owner = await with_subgroups(home, size, each, leader, startup)
        await home.create(pod(owner, 0, size, each, leader or "eight"))
        if startup == "LeaderReady":
            await home.bound("first-0-0")
        await home.create(*(pod(owner, index, size, each) for index in range(1, size)))
        await check(home, pools, size, each)
        for index in (1, size - 1, size // 2):
            await home.api.delete(paths.of("v1", "pods", "default", f"first-0-{index}"), grace_s=0)
            await home.create(pod(owner, index, size, each))
            await check(home, pools, size, each)


async def test_workers_join_a_leader_without_devices(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=9") as home:
        pools = await pooled(home, 2, 2, 5)
        await home.start(level_labels=POOL)
        owner = await with_subgroups(home, 5, 2, "eight")
        leader = pod(owner, 0, 5, 2)
        del leader["spec"]["resourceClaims"], leader["spec"]["schedulingGates"]
        leader["spec"]["nodeName"] = list(pools)[-1]
        await home.create(leader, *(pod(owner, index, 5, 2) for index in range(1, 5)))
        bound = await home.bound(*(f"first-0-{index}" for index in range(5)))
        used = [pools[node] for node in bound.values()]
        assert used[:3] == ["p2"] * 3 and used[3] == used[4] != "p2"


async def test_subgroups_are_parted_where_many_domains_could_hold_them_all(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=280") as home:
        pools = await pooled(home, *[4] * 70)
        await home.start(level_labels=POOL)
        owner = await with_subgroups(home, 4, 2, "eight")
        await home.create(*(pod(owner, index, 4, 2) for index in range(4)))
        await check(home, pools, 4, 2)


@pytest.mark.parametrize("sizes", [(2, 2, 2, 2), (1, 4, 1, 2)], ids=["even", "one-could-hold-all"])
async def test_kueue_is_told_of_capacity_for_each_subgroup_in_its_flavour(
    tmp_path: Path, sizes: tuple[int, ...]
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=8") as home:
        pools = await pooled(home, *sizes)
        for node in (node for node, pool in pools.items() if pool in ("p1", "p3")):
            await change(home, node, metadata={"labels": {"tier": "spot"}})
        kinds = ("workloads", "Workload", "Namespaced"), ("admissionchecks", "AdmissionCheck")
        for kind in (*kinds, ("resourceflavors", "ResourceFlavor")):
            await home.api.create(
                paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), fake_kueue.definition(*kind)
            )
        await fake_kueue.create(
            home,
            "admissionchecks",
            "AdmissionCheck",
            fake_kueue.CHECK,
            {"controllerName": admission_check.CONTROLLER},
        )
        await fake_kueue.create(home, "resourceflavors", "ResourceFlavor", "spot", {"nodeLabels": {"tier": "spot"}})
        await home.start(level_labels=POOL)
        owner, counts = await with_subgroups(home, 4, 2, "eight"), {"leader": 1, "worker": 3}
        metadata = {"name": "job-first", "ownerReferences": [owner], "annotations": {well_known.KUEUE_COMPONENT: "0"}}
        sets = [{"name": name, "count": count, "template": fake_kueue.template()} for name, count in counts.items()]
        body = {
            "apiVersion": fake_kueue.VERSION,
            "kind": "Workload",
            "metadata": metadata,
            "spec": {"podSets": sets},
        }
        await home.api.create(paths.of(fake_kueue.VERSION, "workloads", "default"), body)
        status = {
            "conditions": [{"type": "QuotaReserved", "status": "True"}],
            "admission": {"podSetAssignments": [{"name": name, "flavors": {"cpu": "spot"}} for name in counts]},
            "admissionChecks": [{"name": fake_kueue.CHECK, "state": "Pending"}],
        }
        await home.api.patch(fake_kueue.workload_path("first", "status"), {"status": status})
        await fake_kueue.state(home, "first", "Ready")
        loop = fake_kueue.shell(home)
        placement = loop.machine.placed_gangs["default/lws-first-0"].placement
        kept = [pools[loop.compiled.topology.nodes[grant.node].name] for grant in placement.grants]
        assert kept in (["p1", "p1", "p3", "p3"], ["p3", "p3", "p1", "p1"])
        assert all(role.request.nodes.selector for role in placement.gang.roles)


@pytest.mark.parametrize(("before", "after"), [("LeaderReady", "LeaderCreated"), ("LeaderCreated", "LeaderReady")])
async def test_a_group_that_runs_stays_as_it_is_under_another_startup_policy(
    tmp_path: Path, before: str, after: str
) -> None:
    """The controller makes no new pods for that change."""
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        pools = await pooled(home, 3)
        await home.start(level_labels=POOL)
        owner = await with_subgroups(home, 2, 2, startup=before)
        await home.create(*(pod(owner, index, 2, 2) for index in range(2)))
        await check(home, pools, 2, 2)
        loop = fake_kueue.shell(home)
        gangs = set(loop.tracked)
        path = paths.of(leader_worker_sets.API, "leaderworkersets", "default", "first")
        await home.api.patch(path, {"spec": {"startupPolicy": after}})
        await until(
            lambda: loop.view.objects.get(leader_worker_sets.KIND, "default", "first")["spec"]["startupPolicy"] == after
        )
        await home.create(live.pod("other"))
        await home.bound("other")
        assert set(loop.tracked) - {"default/pod-other"} == gangs


EXCLUSIVELY = {"type": "ExclusiveTopology", "topology": POOL}


@pytest.mark.regression
async def test_the_placement_policy_gives_each_subgroup_a_domain(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=12") as home:
        pools = await pooled(home, 1, 6, 3, 2)
        await home.start(level_labels=POOL)
        group = {"size": 4, "subGroupPolicy": {"subGroupSize": 2}, "workerTemplate": fake_kueue.template()}
        spec = {"leaderWorkerTemplate": group, "placementPolicy": {"type": "None", "subGroup": EXCLUSIVELY}}
        owner = await created(home, leader_worker_sets.API, leader_worker_sets.KIND, spec)
        await home.create(*(pod(owner, index, 4, 2) for index in range(4)))
        await check(home, pools, 4, 2)


@pytest.mark.regression
@pytest.mark.parametrize(
    ("of_set", "of_leader"),
    [({"placementPolicy": EXCLUSIVELY}, {}), ({}, {leader_worker_sets.EXCLUSIVE: POOL})],
    ids=["the set's policy", "the leader of an older revision"],
)
async def test_an_exclusive_leader_starts_before_its_workers_exist(
    tmp_path: Path, of_set: dict[str, Any], of_leader: dict[str, str]
) -> None:
    """The controller creates the workers only once the leader is bound, and pins them to its domain."""
    async with live.cluster(tmp_path, "hgx-h100=6") as home:
        pools = await pooled(home, 1, 3, 2)
        await home.start(level_labels=POOL)
        spec = {"leaderWorkerTemplate": {"size": 3, "workerTemplate": fake_kueue.template()}, **of_set}
        owner = await created(home, leader_worker_sets.API, leader_worker_sets.KIND, spec)
        leader, *workers = (pod(owner, index, 3, 3) for index in range(3))
        for each in (leader, *workers):
            del each["spec"]["affinity"], each["metadata"]["labels"][KEY]
        leader["metadata"].setdefault("annotations", {}).update(of_leader)
        await home.create(leader)
        await home.bound("first-0-0")
        await home.create(*workers)
        bound = await home.bound(*(f"first-0-{index}" for index in range(3)))
        assert {pools[node] for node in bound.values()} == {"p1"}
