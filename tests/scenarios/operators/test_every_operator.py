"""What the manual promises of a gang holds whichever operator creates it. The operators are in `operator_table`."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.scenarios.operators.operator_table import OPERATORS, SIZE, Workload
from tests.support import episodes, mock_clusters
from tests.support.direct_binding import both_ways
from tests.support.groups import job, running

__all__ = ["both_ways"]  # fixtures

ONE_OF_EACH_SHAPE = ("job", "raycluster", "kubernetes-composite")
"""An owner of the pods, a gang with a companion, and a tree of PodGroups. Binding depends on no more than that."""
CASES = [*(("gated", name) for name in OPERATORS), *(("named", name) for name in ONE_OF_EACH_SHAPE)]
every_operator = pytest.mark.parametrize(("both_ways", "workload"), CASES, indirect=True)


@pytest.fixture
async def mock_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[mock_clusters.MockCluster]:
    """Three nodes, of which the Job `other` fills one."""
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=3", {}) as mock_cluster:
        await job(mock_cluster, "other", priority=9)
        yield mock_cluster


@pytest.fixture(params=OPERATORS)
async def workload(request: pytest.FixtureRequest, mock_cluster: mock_clusters.MockCluster) -> Workload:
    workload = Workload(mock_cluster, OPERATORS[request.param])
    await workload.install()
    return workload


def evictions(mock_cluster: mock_clusters.MockCluster) -> list[str]:
    return [event["message"] for event in mock_cluster.of("events") if event["reason"] == "GangEvicted"]


async def test_a_gang_starts_whole_or_not_at_all(mock_cluster: mock_clusters.MockCluster, workload: Workload) -> None:
    await workload.create_pods(0)
    assert workload.nodes() == [], "a pod is missing"
    await job(mock_cluster, "first")
    await workload.create_pods(1)
    assert workload.nodes() == [], "a node is missing"
    mock_cluster.end("first")
    await asyncio.sleep(10)
    assert len(workload.nodes()) == SIZE


@every_operator
async def test_the_replacement_of_a_lost_pod_gets_its_devices(
    mock_cluster: mock_clusters.MockCluster, workload: Workload
) -> None:
    _, lost = await workload.create_pods(0, 1)
    before = workload.nodes()
    await job(mock_cluster, "next")
    mock_cluster.delete("pods", lost)
    await asyncio.sleep(4)
    await workload.create_pods(1)
    assert (len(before), workload.nodes(), running(mock_cluster, "next")) == (SIZE, before, 0)


@every_operator
async def test_a_replacement_does_not_wait_for_a_pod_that_hangs(
    mock_cluster: mock_clusters.MockCluster, workload: Workload, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, lost = await workload.create_pods(0, 1)
    mock_cluster.end("other")
    await asyncio.sleep(5)
    mock_cluster.patch("pods", lost, {"metadata": {"finalizers": [mock_clusters.SLOW]}})
    monkeypatch.setattr(mock_clusters, "END_S", 1e6)
    mock_cluster.delete("pods", lost)
    await workload.create_pods(1)
    await asyncio.sleep(55)
    assert len(workload.nodes()) == SIZE


@every_operator
async def test_a_gang_is_evicted_whole(mock_cluster: mock_clusters.MockCluster, workload: Workload) -> None:
    await workload.create_pods(0, 1)
    assert len(workload.nodes()) == SIZE
    await job(mock_cluster, "urgent", priority=9)
    await asyncio.sleep(5)
    assert (workload.nodes(), running(mock_cluster, "urgent"), running(mock_cluster, "other")) == ([], 1, 1)
    assert evictions(mock_cluster)


@every_operator
async def test_a_deleted_gang_is_not_evicted_while_it_terminates(
    mock_cluster: mock_clusters.MockCluster, workload: Workload, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 25.0)
    await workload.create_pods(0, 1)
    assert len(workload.nodes()) == SIZE
    workload.delete()
    await job(mock_cluster, "urgent", SIZE, priority=9)
    await asyncio.sleep(25)
    assert (running(mock_cluster, "urgent"), evictions(mock_cluster)) == (SIZE, [])


@every_operator
async def test_a_gang_waits_and_runs_through_restarts_of_the_scheduler(
    mock_cluster: mock_clusters.MockCluster, workload: Workload
) -> None:
    await job(mock_cluster, "first")
    await workload.create_pods(0, 1)
    await mock_cluster.restart()
    await asyncio.sleep(5)
    assert workload.nodes() == []
    mock_cluster.end("first")
    await asyncio.sleep(10)
    before = workload.nodes()
    await job(mock_cluster, "next")
    await mock_cluster.restart()
    await asyncio.sleep(30)
    assert (len(before), workload.nodes(), running(mock_cluster, "next")) == (SIZE, before, 0)


@pytest.mark.parametrize(
    ("both_ways", "workload", "is_corrected"),
    [*((*case, False) for case in CASES), *(("gated", name, True) for name in (*ONE_OF_EACH_SHAPE, "leaderworkerset"))],
    indirect=["both_ways", "workload"],
)
async def test_a_new_leader_manages_a_running_gang_with_a_mistyped_annotation(
    mock_cluster: mock_clusters.MockCluster, workload: Workload, is_corrected: bool
) -> None:
    first, _ = await workload.create_pods(0, 1)
    await job(mock_cluster, "next")
    mock_cluster.patch("pods", first, {"metadata": {"annotations": {"muster.dev/time-limit": "two hours"}}})
    await mock_cluster.restart()
    await asyncio.sleep(30)
    if is_corrected:
        mock_cluster.patch("pods", first, {"metadata": {"annotations": {"muster.dev/time-limit": None}}})
        await asyncio.sleep(30)
    assert (len(workload.nodes()), running(mock_cluster, "next"), evictions(mock_cluster)) == (SIZE, 0, [])
    await job(mock_cluster, "urgent", priority=9)
    await asyncio.sleep(5)
    assert (workload.nodes(), running(mock_cluster, "urgent")) == ([], 1)
