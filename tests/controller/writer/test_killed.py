"""The scheduler dies after each kind of write: the next one leaves gangs whole or absent, and no device twice or leaked."""

import asyncio
import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from scheduler.common import faultpoint
from tests.controller.writer.crashes import killed
from tests.live import instant, work
from tests.live.failures import kill_scenes
from tests.support import cluster_pods, direct_binding, live, mock_clusters
from tests.testbed.fleet import nodes, presets

ROOT = Path(__file__).resolve().parents[3]
PODS = "/api/v1/namespaces/default/pods"
MEMBERS = ("w-0", "w-1", "w-2")


def each_pod(*points: str) -> tuple[str, ...]:
    return tuple(f"{point}:{turn}" for point in points for turn in (1, 2, 3))


LONE = ("claim-protected", "claim-allocated", "pod-released")
REFILLS = ("record-written", "status-written", *LONE)
STARTS = ("record-written", "status-written", "status-written:2", *each_pod(*LONE))
EVICTIONS = each_pod("pod-marked", "pod-deleted")
UNDOING = ("recovery-stamped", "claim-taken-back", "claim-unprotected", "record-cleared", "status-written")
REJECTIONS = ("state-recorded", "status-written")
ENDS = ("record-deleted",)
OF_JOBS = ("job-suspended", "job-resumed", "pod-untracked")
"""`test_suspended_jobs.py` tries these beside a Job controller."""


def test_the_points_are_those_in_the_code() -> None:
    code = "".join(path.read_text() for path in (ROOT / "scheduler").rglob("*.py"))
    assert set(re.findall(r'faultpoint\.reach\("([^"]+)"\)', code)) == set(faultpoint.POINTS)


def test_no_kind_of_write_is_left_out() -> None:
    on_real_cluster = [point for scene in kill_scenes.SCENES.values() for point in scene.kills]
    tried = (*STARTS, *EVICTIONS, *UNDOING, *REJECTIONS, *ENDS, *OF_JOBS, *on_real_cluster)
    assert {point.partition(":")[0] for point in tried} == set(faultpoint.POINTS)


@pytest.fixture(params=[pytest.param(way, marks=pytest.mark.slow) for way in ("gated", "named")])
async def home(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[live.Cluster]:
    """Four nodes. After the test, every instant of it is judged, and all GPUs must become free."""
    if request.param == "named":
        direct_binding.name_muster(monkeypatch)
    kubelet = live.Cluster.kubelet
    mock_clusters.quiet_scheduler(monkeypatch)
    monkeypatch.setattr(live.Cluster, "kubelet", kubelet)
    async with live.cluster(tmp_path) as home:
        yield home
        now, kinds = instant.Instant({}), {"pods": instant.POD, "resourceclaims": instant.CLAIM, "nodes": instant.NODE}
        for change in home.server.store.log:
            if kind := kinds.get(change.storage.partition(".")[0]):
                now.hear(instant.Seen(change.version, kind, change.after is not None, change.last))
                assert not list(now.faults(change.version))
        assert now.held_back, "the witness saw no pod"
        await delete(home, *await home.pods())
        await asyncio.sleep(5)
        assert home.scheduler and home.scheduler.loop and not await home.claims()
        assert home.scheduler.loop.machine.snapshot.free_gpu_count == 8 * len(now.nodes) > 0


async def create(home: live.Cluster, *names: str) -> None:
    await home.create(*(live.pod(name, "train", 3, rank=name[-1]) for name in names))


async def delete(home: live.Cluster, *names: str) -> None:
    for name in names:
        await home.api.delete(f"{PODS}/{name}", grace_s=0)


async def whole(home: live.Cluster, *names: str) -> None:
    """Wait until pods are bound. Each must have the eight devices of its node, and no other pod any."""
    bound = await home.bound(*names)
    await asyncio.sleep(2)
    claims = await home.claims()
    devices = [device for claim in claims.values() for device in claim]
    assert len(devices) == len(set(devices)) == 8 * len(names)
    assert {name: {device.partition("/")[0] for device in own} for name, own in claims.items()} == {
        name: {node} for name, node in bound.items()
    }


async def runs(home: live.Cluster, *names: str) -> None:
    await whole(home, *names)
    record = await home.placement("gang-train")
    assert record and record["status"]["phase"] == "Running"
    assert {pod["name"] for pod in record["spec"]["plan"]["pods"]} == set(names)


@pytest.fixture
async def running(home: live.Cluster) -> None:
    """A gang runs, and no scheduler."""
    await create(home, *MEMBERS)
    await home.start()
    await runs(home, *MEMBERS)
    await home.stop()


@pytest.mark.parametrize("point", STARTS)
async def test_a_gang_is_whole_after_a_kill(home: live.Cluster, point: str) -> None:
    await create(home, *MEMBERS)
    await killed(home, point)
    if point.startswith("claim-allocated"):
        assert len(await home.claims()) == int(point[-1]), "the dead scheduler went on writing"
    await home.start()
    await runs(home, *MEMBERS)


@pytest.mark.parametrize("point", LONE)
async def test_a_lone_pod_starts(home: live.Cluster, point: str) -> None:
    await killed(home, point, lambda: home.create(live.pod("alone")))
    await home.start()
    await whole(home, "alone")


@pytest.mark.parametrize("point", ["", *UNDOING])
async def test_a_gang_that_lost_a_pod_meanwhile_is_undone_and_placed_anew(home: live.Cluster, point: str) -> None:
    await create(home, *MEMBERS)
    await killed(home, "claim-allocated:2")
    await delete(home, "w-1")
    if point:
        await killed(home, point)
    await home.start()
    assert await home.claims() == {}, "half a gang holds nothing"
    await create(home, "new-1")
    await runs(home, "w-0", "new-1", "w-2")


@pytest.mark.usefixtures("running")
@pytest.mark.parametrize("point", REFILLS)
async def test_a_replacement_joins_its_gang(home: live.Cluster, point: str) -> None:
    async def replace() -> None:
        await delete(home, "w-0")
        await create(home, "new-0")

    await killed(home, point, replace)
    await home.start()
    await runs(home, "new-0", "w-1", "w-2")


@pytest.mark.usefixtures("running")
@pytest.mark.parametrize("recreated", [False, True], ids=["bare", "recreated"])
@pytest.mark.parametrize("point", EVICTIONS)
async def test_a_preemption_is_finished(home: live.Cluster, point: str, recreated: bool) -> None:
    """One node of the victim would be enough. Its controller may recreate pods while no scheduler runs."""
    high = [live.pod(name, "high", 2) for name in ("high-0", "high-1")]
    for pod in high:
        pod["spec"]["priority"] = 1000

    async def recreate() -> None:
        await asyncio.sleep(2)
        pods = await home.pods()
        await create(home, *(name for name in new if name not in pods and name.removeprefix("new-") not in pods))

    new = [f"new-{name}" for name in MEMBERS if recreated]
    await killed(home, point, lambda: home.create(*high))
    await recreate()
    await home.start()
    await recreate()
    await whole(home, "high-0", "high-1")
    await home.only("high-0", "high-1", *new)
    if recreated:
        await delete(home, "high-0", "high-1")
        await runs(home, *new)


@pytest.mark.parametrize("point", EVICTIONS)
async def test_a_gang_that_lost_a_node_of_its_full_rack_leaves_whole(home: live.Cluster, point: str) -> None:
    spare = presets.Fleet("spare", ((presets.Rack("hgx-h100", 4),),))
    await live.furnish(home.api, nodes.bodies(spare, 37))
    owners = (await cluster_pods.owned(home, "any"))["metadata"]["ownerReferences"]
    members = (*MEMBERS, "w-3")
    for name in members:
        pod = live.pod(name, "train", 4)
        pod["metadata"]["annotations"] |= work.IN_ONE_RACK
        pod["metadata"]["ownerReferences"] = owners
        await home.create(pod)

    async def unplug() -> None:
        await runs(home, *members)
        path = f"/api/v1/nodes/{(await home.bound('w-0'))['w-0']}"
        await home.api.patch(path, {"spec": {"unschedulable": True}})
        await home.api.delete(path)

    await killed(home, point, unplug)
    await home.start()
    await home.only()


@pytest.mark.parametrize("point", REJECTIONS)
async def test_an_impossible_gang_is_rejected(home: live.Cluster, point: str) -> None:
    await killed(home, point, lambda: home.create(*(live.pod(f"w-{rank}", "huge", 5) for rank in range(5))))
    await home.start()
    await asyncio.sleep(5)
    record = await home.placement("gang-huge")
    assert record and record["status"]["phase"] == "Rejected" and not await home.claims()


@pytest.mark.usefixtures("running")
@pytest.mark.parametrize("point", ENDS)
async def test_a_gang_that_ended_leaves_nothing(home: live.Cluster, point: str) -> None:
    async def end() -> None:
        for name in MEMBERS:
            await home.api.patch(f"{PODS}/{name}/status", {"status": {"phase": "Succeeded"}})

    await killed(home, point, end)
    await home.start()
    await asyncio.sleep(5)
    assert await home.placement("gang-train") is None
