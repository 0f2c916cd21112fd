"""Muster and kube-scheduler allocate the GPUs of the same nodes, and no GPU is used by two pods (S24, ADR 23)."""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from scheduler.common import faultpoint
from scheduler.controller.writer import device_fence
from tests.support import clocks, episodes, existing_workloads, invariants, live, mock_clusters, rival_schedulers
from tests.support.direct_binding import both_ways  # noqa: F401
from tests.support.mock_clusters import Gang, MockCluster
from tests.support.rival_schedulers import RivalScheduler


@contextlib.asynccontextmanager
async def shared_nodes(
    folder: Path, monkeypatch: pytest.MonkeyPatch, fleet: str = "hgx-h100=2", has_fence: bool = True
) -> AsyncIterator[tuple[MockCluster, RivalScheduler]]:
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(folder, fleet, {}) as cluster:
        if has_fence:
            rival_schedulers.install_fence(cluster)
            await cluster.restart()
        yield cluster, RivalScheduler(cluster)


def running(cluster: MockCluster, gang: str) -> list[str]:
    pods = filter(invariants.alive, cluster.pods(gang))
    return [pod["metadata"]["name"] for pod in pods if pod["status"]["phase"] == "Running"]


def at_fault_point(monkeypatch: pytest.MonkeyPatch, point: str, act: Callable[[], object], skip: int = 0) -> None:
    """Call `act` once, when Muster has made a write."""
    left = [skip + 1]

    def reach(name: str) -> None:
        left[0] -= name == point
        if name == point and not left[0]:
            act()

    monkeypatch.setattr(faultpoint, "reach", reach)


def first_device(cluster: MockCluster, gang: str) -> str:
    return min(device for pod, held in invariants.given(cluster).items() if pod.startswith(gang) for device in held)


@pytest.mark.regression
@pytest.mark.parametrize("seed", [1, 2])
@clocks.virtual
async def test_two_streams_of_pods_never_share_a_gpu(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """One unmanaged pod stays pending throughout, and the leader changes twice."""
    draws = random.Random(seed)
    async with shared_nodes(tmp_path, monkeypatch) as (cluster, rival), rival.running():
        rival.submit("unfit", fits=False)
        sizes, ends_at = {}, dict[str, float]()
        for second in range(400):
            if second < 100 and second % 2 == 0:
                rival.submit(f"theirs{second}")
                sizes[f"theirs{second}"] = 1
            if second < 100 and second % 5 == 0:
                sizes[f"ours{second}"] = draws.choice((1, 2))
                cluster.submit(Gang(f"ours{second}", "job", sizes[f"ours{second}"], draws.choice((1, 2))))
            if second in (33, 67):
                await cluster.restart()
            await asyncio.sleep(1)
            assert not list(invariants.used_twice(cluster))
            for name, size in list(sizes.items()):
                assert len(running(cluster, name)) in (0, size), "a gang runs whole or not at all"
                if running(cluster, name) and second >= ends_at.setdefault(name, second + draws.uniform(3, 8)):
                    assert cluster.made[name] <= size, "no pod was replaced"
                    cluster.end(name) if name in cluster.gangs else rival.cluster.delete("pods", name, 0)
                    del sizes[name]
            if second >= 100 and not sizes:
                break
        assert not sizes, "every pod has run"
        assert rival.refused, "the schedulers did race"
        assert "DeviceConflict" not in {event["reason"] for event in cluster.of("events")}
        await asyncio.sleep(device_fence.RETRY_HOLD_S + 5)
        assert not rival_schedulers.fenced(cluster)


@pytest.mark.regression
@clocks.virtual
async def test_the_fence_lasts_while_an_earlier_pod_is_pending_and_expires_without_a_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with shared_nodes(tmp_path, monkeypatch) as (cluster, rival):
        cluster.submit(Gang("alone", "job", 1, 1))
        await asyncio.sleep(15)
        assert running(cluster, "alone") and not rival_schedulers.fenced(cluster)
        rival.submit("slow")
        cluster.submit(Gang("ours", "job", 1, 1))
        await asyncio.sleep(200)
        await cluster.restart()
        await asyncio.sleep(200)
        assert rival_schedulers.fenced(cluster) == {first_device(cluster, "ours")}
        await cluster.home.stop()
        await asyncio.sleep(device_fence.LEASE_S)
        assert not rival_schedulers.fenced(cluster)


@pytest.mark.regression
@clocks.virtual
async def test_a_partition_is_fenced_with_its_gpu_and_the_partitions_that_overlap_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with shared_nodes(tmp_path, monkeypatch, "") as (cluster, _):
        await existing_workloads.publish(cluster.home, "mig", live.GPU_CLASS, cut=True)
        cluster.patch("nodes", "mig", {"spec": {"taints": []}})
        selector = {"cel": {"expression": "device.attributes['gpu.muster.dev'].profile == '3g.40gb'"}}
        await cluster.home.create(live.template("gpus-3", 1, "mig.muster.dev", selectors=[selector]))
        cluster.submit(Gang("ours", "job", 1, 3))
        await asyncio.sleep(4)
        gpu, _, name = first_device(cluster, "ours").partition("-mig-")
        fenced, start = rival_schedulers.fenced(cluster), int(name[-1])
        assert {gpu, f"{gpu}-mig-{name}", f"{gpu}-mig-1g10gb-19-{start + 1}", f"{gpu}-mig-7g80gb-0-0"} <= fenced
        assert f"{gpu}-mig-1g10gb-19-{4 - start}" not in fenced and all(each.startswith(gpu) for each in fenced)


@pytest.mark.regression
@pytest.mark.parametrize(("theirs", "stays"), [(0, False), (500, False), (400, True)])
@clocks.virtual
async def test_an_allocation_that_passed_before_the_fence_is_seen_before_muster_allocates(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, theirs: int, stays: bool
) -> None:
    """Muster's pod needs 600 thousandths of a GPU. The other pod gets `theirs` of them, or with 0 the whole GPU."""
    async with shared_nodes(tmp_path, monkeypatch) as (cluster, rival):
        await cluster.home.create(live.template("gpus-3", 1, capacity={"requests": {"milli": "600"}}))
        rival.submit("theirs")
        at_fault_point(
            monkeypatch,
            "claim-protected",
            lambda: rival.allocate("theirs", min(rival_schedulers.fenced(cluster)), theirs),
        )
        cluster.submit(Gang("ours", "job", 1, 3))
        await asyncio.sleep(30)
        assert running(cluster, "ours") == ["ours-0"]
        assert (first_device(cluster, "ours") == first_device(cluster, "theirs")) is stays
        assert "DeviceConflict" not in {event["reason"] for event in cluster.of("events")}


@pytest.mark.regression
@pytest.mark.parametrize("size", [1, 2])
@pytest.mark.parametrize("loses_leader", [False, True])
@clocks.virtual
async def test_without_the_fence_a_gated_gang_withdraws_its_allocation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int, loses_leader: bool
) -> None:
    async with shared_nodes(tmp_path, monkeypatch, has_fence=False) as (cluster, rival):

        def take() -> None:
            rival.allocate("theirs", first_device(cluster, "ours"))
            if loses_leader and cluster.home.task:
                cluster.home.task.cancel()

        rival.submit("theirs")
        at_fault_point(monkeypatch, "claim-allocated", take, skip=size - 1)
        cluster.submit(Gang("ours", "bare", size, 2))
        await asyncio.sleep(15)
        if loses_leader:
            await cluster.restart()
        await asyncio.sleep(30)
        assert running(cluster, "theirs") and len(running(cluster, "ours")) == cluster.made["ours"] == size
        assert not list(invariants.used_twice(cluster))
        for space, hidden in ("default", "theirs-devices"), (rival_schedulers.SPACE, "ours-"):
            told = (*cluster.of("events"), *cluster.of(mock_clusters.RECORDS))
            assert hidden not in str([each for each in told if each["metadata"]["namespace"] == space])


@pytest.mark.regression
@pytest.mark.parametrize("has_started_peer", [False, True])
@pytest.mark.parametrize("loses_leader", [False, True])
@clocks.virtual
async def test_a_pod_that_is_bound_and_has_not_started_is_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_started_peer: bool, loses_leader: bool
) -> None:
    async with shared_nodes(tmp_path, monkeypatch, has_fence=False) as (cluster, rival):
        slow, kubelet = {"ours-0"} if has_started_peer else {"ours-0", "ours-1"}, cluster._kubelet
        monkeypatch.setattr(
            cluster, "_kubelet", lambda pod: (pod["metadata"]["name"] in slow and invariants.alive(pod)) or kubelet(pod)
        )
        cluster.submit(Gang("ours", "job", 2, 2))
        await asyncio.sleep(10)
        rival.submit("theirs")
        await asyncio.sleep(1)
        if loses_leader:
            await cluster.home.stop()
        rival.allocate("theirs", first_device(cluster, "ours-0"))
        if loses_leader:
            await cluster.home.start(**cluster.settings)
        await asyncio.sleep(60)
        assert running(cluster, "theirs") and len(running(cluster, "ours")) == 2
        assert ("ours-1" in running(cluster, "ours")) is has_started_peer
        assert not list(invariants.used_twice(cluster))


@clocks.virtual
async def test_a_pod_that_has_started_keeps_running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with shared_nodes(tmp_path, monkeypatch, has_fence=False) as (cluster, rival):
        cluster.submit(Gang("ours", "job", 1, 1))
        rival.submit("theirs")
        await asyncio.sleep(15)
        rival.allocate("theirs", first_device(cluster, "ours"))
        await asyncio.sleep(60)
        assert running(cluster, "ours") == ["ours-0"]
        told = [event for event in cluster.of("events") if event["reason"] == "DeviceConflict"]
        assert {event["metadata"]["namespace"] for event in told} == {"default", rival_schedulers.SPACE}
        for event in told:
            assert ("theirs" if event["metadata"]["namespace"] == "default" else "ours-0") not in event["message"]
