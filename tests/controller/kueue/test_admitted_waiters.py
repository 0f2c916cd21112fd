"""With the setting `admit`, a Workload that has quota but does not fit is admitted. Its pods ask for nodes.

In a StrictFIFO queue it keeps its turn.
"""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.gang.parts import run_times
from scheduler.core.model import names
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import well_known
from tests.support import fake_kueue, live
from tests.support.cluster_nodes import nodes
from tests.support.fake_kueue import VERSION, admit, come, job, says, shell, state

pytestmark = pytest.mark.regression

POOL = {"example.com/pool": "on-demand"}
WAITS = "does not fit yet"


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    """Four nodes, each with capacity for one pod."""
    async with live.cluster(tmp_path) as cluster:
        await fake_kueue.install(cluster)
        await fake_kueue.set_without_capacity(cluster.api, kueue.ADMIT)
        await cluster.api.patch(paths.of(VERSION, kueue.QUEUES, "", "q"), {"spec": {"queueingStrategy": "StrictFIFO"}})
        await fake_kueue.create(cluster, "resourceflavors", "ResourceFlavor", "empty", {"nodeLabels": POOL})
        yield cluster


async def mark_admitted(home: live.Cluster, name: str) -> None:
    conditions = [{"type": each, "status": "True"} for each in ("QuotaReserved", "Admitted")]
    await home.api.patch(fake_kueue.workload_path(name, "status"), {"status": {"conditions": conditions}}, client.MERGE)


async def submit(home: live.Cluster, name: str, pods: int, flavor: str = "plain") -> dict:
    owner = await job(home, name, pods)
    await admit(home, name, pods, flavor=flavor)
    await state(home, name, "Ready")
    await mark_admitted(home, name)
    return owner


async def asks_for_nodes(home: live.Cluster, name: str) -> bool:
    await asyncio.sleep(45)
    pod = await home.api.get(paths.of("v1", "pods", "default", name))
    return any(each.get("reason") == "Unschedulable" for each in pod["status"].get("conditions", ()))


async def test_a_workload_for_an_empty_pool_asks_for_nodes_and_runs_on_them(home: live.Cluster) -> None:
    await home.start()
    await come(home, await submit(home, "queued", 2, "empty"), 2, nodeSelector=POOL)
    assert await asks_for_nodes(home, "queued-0")
    for node in (await nodes(home))[:2]:
        await home.api.patch(paths.of("v1", "nodes", "", node), {"metadata": {"labels": POOL}}, client.MERGE)
    await home.bound("queued-0", "queued-1")


@pytest.mark.parametrize("pods", [2, 5], ids=["full", "too small"])
async def test_a_workload_for_a_pool_that_must_grow_asks_for_nodes(home: live.Cluster, pods: int) -> None:
    await home.start()
    await come(home, await submit(home, "first", 3), 3)
    await come(home, await submit(home, "queued", pods), pods)
    assert await asks_for_nodes(home, "queued-0")


@pytest.mark.parametrize("published", [True, False])
async def test_the_pods_of_a_training_job_form_a_gang_without_a_reservation(
    home: live.Cluster, published: bool
) -> None:
    slices = paths.of(paths.RESOURCE, "resourceslices")
    for item in () if published else (await home.api.list(slices))[0]:
        await home.api.delete(f"{slices}/{item['metadata']['name']}")
    await home.start()
    await fake_kueue.training_job(home, "train", 4)
    await admit(home, "train", 5)
    entry = await state(home, "train", "Ready")
    assert WAITS in entry["message"]
    assert [each["annotations"][names.GANG_SIZE] for each in entry["podSetUpdates"]] == ["5", "5"]


@pytest.mark.parametrize("stage", ["no pods yet", "pods", "new leader", "known run times"])
async def test_small_workloads_do_not_take_the_nodes_of_an_earlier_large_one(
    home: live.Cluster, stage: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    await home.start()
    await come(home, await submit(home, "first", 1), 1)
    await home.bound("first-0")
    if stage == "known run times":
        monkeypatch.setattr(
            run_times.RunTimes, "run_time_for_queue_order_s", lambda _, gang: 5.0 if "small" in gang.name else 0.0
        )
    large = await submit(home, "large", 4)
    if stage != "no pods yet":
        await come(home, large, 4)
    for name in ("b-small", "a-small"):
        await asyncio.sleep(2)
        small = await submit(home, name, 1)
        assert await says(home, name, WAITS) == "Ready"
        await come(home, small, 1)
    await asyncio.sleep(10)
    if stage == "new leader":
        await home.stop()
        await home.start()
        await asyncio.sleep(10)
    assert [each.gang.name for each in shell(home).machine.placed_gangs] == ["default/job-first"]
    await home.api.delete(paths.of("batch/v1", "jobs", "default", "first"), propagation="Background")
    if stage == "no pods yet":
        await says(home, "large", "4 pods on 4 nodes")
        await come(home, large, 4)
    await home.bound(*(f"large-{index}" for index in range(4)))


@pytest.mark.parametrize("policy", ["Background", "Orphan"])
async def test_the_nodes_stay_reserved_while_the_pods_of_a_deleted_job_remain(home: live.Cluster, policy: str) -> None:
    await home.start()
    await come(home, await submit(home, "first", 1), 1, terminationGracePeriodSeconds=live.LONG_S)
    await home.bound("first-0")
    for name, pods in (("large", 4), ("small", 1)):
        await come(home, await submit(home, name, pods), pods)
    await home.api.delete(paths.of("batch/v1", "jobs", "default", "first"), propagation=policy)
    await asyncio.sleep(90)
    assert set(await home.claims()) == {"first-0"}
    await home.api.delete(paths.of("v1", "pods", "default", "first-0"), grace_s=0)
    await home.bound(*(f"large-{index}" for index in range(4)))


@pytest.mark.parametrize("flavor", ["plain", "empty"])
async def test_a_waiting_workload_that_loses_its_quota_leaves_nothing_behind(home: live.Cluster, flavor: str) -> None:
    await home.start()
    await submit(home, "first", 1)
    await submit(home, "large", 4, flavor)
    await fake_kueue.evict(home, "large")
    await fake_kueue.forgotten(home, "large")
    await submit(home, "next", 3)
    assert len(fake_kueue.placed(home, "next")) == 3


async def test_a_running_job_that_grows_beyond_its_pool_asks_for_nodes(home: live.Cluster) -> None:
    await home.start()
    await come(home, owner := await submit(home, "ring", 4), 4)
    await home.bound(*(f"ring-{index}" for index in range(4)))
    await home.api.patch(
        paths.of("batch/v1", "jobs", "default", "ring"), {"spec": {"parallelism": 5, "completions": 5}}
    )
    await job(home, "larger", 5)
    await home.api.patch(fake_kueue.workload_path("larger"), {"metadata": {"ownerReferences": [owner]}})
    await admit(home, "larger", 5)
    await state(home, "larger", "Ready")
    await mark_admitted(home, "larger")
    pod = live.pod("ring-4")
    pod["metadata"] |= {"ownerReferences": [owner], "annotations": {well_known.COMPLETION_INDEX: "4"}}
    await home.create(pod)
    assert await asks_for_nodes(home, "ring-4") and len(await home.claims()) == 4


async def test_a_plain_pod_group_for_an_empty_pool_asks_for_nodes(home: live.Cluster) -> None:
    await job(home, "group", 2)
    for name in "ab":
        pod = live.pod(name)
        pod["metadata"] |= {
            "labels": {well_known.KUEUE_GROUP: "job-group"},
            "annotations": {well_known.KUEUE_TOTAL: "2"},
        }
        pod["spec"]["schedulingGates"].append({"name": well_known.KUEUE_ADMISSION_GATE})
        await home.create(pod)
    owners = [{"apiVersion": "v1", "kind": "Pod", "name": name, "uid": name} for name in "ab"]
    await home.api.patch(fake_kueue.workload_path("group"), {"metadata": {"ownerReferences": owners}})
    await home.start()
    await admit(home, "group", 2, flavor="empty")
    assert await says(home, "group", WAITS) == "Ready"
    await mark_admitted(home, "group")
    for name in "ab":
        admitted = {"spec": {"schedulingGates": [{"name": names.GATE}], "nodeSelector": POOL}}
        await home.api.patch(paths.of("v1", "pods", "default", name), admitted, client.MERGE)
    assert await asks_for_nodes(home, "a")


async def test_a_flavor_with_a_topology_admits_only_what_its_nodes_can_hold(home: live.Cluster) -> None:
    await fake_kueue.create(home, "resourceflavors", "ResourceFlavor", "racks", {"topologyName": "racks"})
    await home.start()
    await job(home, "huge", 5)
    await admit(home, "huge", 5, flavor="racks")
    assert await says(home, "huge", "GangLargerThanCluster") == "Retry"


async def test_nothing_is_reserved_for_a_job_that_got_the_check_after_its_admission(home: live.Cluster) -> None:
    await job(home, "early", 2)
    await admit(home, "early", 2)
    await mark_admitted(home, "early")
    await home.start()
    assert await says(home, "early", "without this check") == "Ready"
    assert not len(shell(home).machine.placed_gangs)
