"""A gang keeps its place in the queue through evictions and restarts of the scheduler, in either order."""

import asyncio
import itertools
from pathlib import Path

import pytest

from scheduler.common.apiserver import timestamps
from tests.support import clocks, episodes, invariants, mock_clusters
from tests.support.mock_clusters import Gang


def _runs(cluster: mock_clusters.MockCluster) -> set[str]:
    return {
        pod["metadata"]["labels"]["gang"]
        for pod in cluster.pods()
        if invariants.alive(pod) and not invariants.gated(pod)
    }


@pytest.mark.parametrize("queue", ["fifo", "quick"])
@pytest.mark.parametrize("restart", ["before the eviction", "without pods", "with new pods", "as other work"])
@clocks.virtual
async def test_an_evicted_gang_stays_before_a_later_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, queue: str, restart: str
) -> None:
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=1", {"queue": queue}) as cluster:
        for name in ("old", "later"):
            cluster.submit(Gang(name, "job", 1, 8))
            await asyncio.sleep(30)
        if restart == "before the eviction":
            await cluster.restart()
        cluster.submit(Gang("vip", "bare", 1, 8, 1000))
        await asyncio.sleep(5 if restart == "without pods" else 30)
        if restart == "as other work":
            await cluster.home.stop()
            cluster.end("old")
            cluster.submit(Gang("old", "job", 1, 8))
            await cluster.home.start(**cluster.settings)
        elif restart != "before the eviction":
            await cluster.restart()
        await asyncio.sleep(30)
        assert cluster.store.get(mock_clusters.RECORDS, "default", "job-old"), "a waiting gang has a status"
        cluster.end("vip")
        await asyncio.sleep(30)
        assert _runs(cluster) == {"later" if restart == "as other work" else "old"}


@pytest.mark.parametrize("queue", ["fifo", "quick"])
@clocks.virtual
async def test_gangs_of_one_second_keep_their_order_under_a_slow_new_leader(tmp_path, monkeypatch, queue):
    mock_clusters.quiet_scheduler(monkeypatch)
    order = ("holder", "walnut", "spruce", "alder")
    async with episodes.running_cluster(tmp_path, "hgx-h100=1", {"queue": queue}) as cluster:
        for name in order:
            cluster.submit(Gang(name, "job", 1, 8))
            await asyncio.sleep(0.2)
        await asyncio.sleep(30)
        # Virtual time stands still while the scheduler computes, but a real clock does not.
        wall_clock, readings = timestamps.now, itertools.count()
        monkeypatch.setattr(timestamps, "now", lambda: wall_clock() + next(readings) / 10_000)
        await cluster.restart()
        for name in order:
            await asyncio.sleep(30)
            assert _runs(cluster) == {name}
            cluster.end(name)


@pytest.mark.regression
@pytest.mark.parametrize("restarts", [False, True])
@clocks.virtual
async def test_a_colleague_stays_before_a_sweep_that_has_become_short(tmp_path, monkeypatch, restarts):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=1", {}) as cluster:
        sweep = [f"sweep-{number}" for number in range(11)]
        for name in (*sweep, "finetune"):
            cluster.submit(Gang(name, "job", 1, 8))
            await asyncio.sleep(2)
        for name in sweep[2:]:
            cluster.end(name)
        for rival in ("sweep-0", "vip"):  # The second time, the colleague's job has been evicted.
            await asyncio.sleep(30)
            if restarts:
                await cluster.restart()
            await asyncio.sleep(30)
            assert _runs(cluster) == {rival}
            cluster.end(rival)
            await asyncio.sleep(30)
            assert _runs(cluster) == {"finetune"}
            if restarts:
                await cluster.restart()
            if rival != "vip":
                cluster.submit(Gang("vip", "bare", 1, 8, 1000))


@pytest.mark.parametrize(("jobs", "is_told"), [(12, True), (3, False)])
@clocks.virtual
async def test_a_sweep_is_told_why_a_later_job_goes_first(tmp_path, monkeypatch, jobs, is_told):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=1", {}) as cluster:
        for name in (*(f"sweep-{number}" for number in range(jobs)), "finetune"):
            cluster.submit(Gang(name, "job", 1, 8))
            await asyncio.sleep(2)
        await asyncio.sleep(60)
        explained = invariants.explained(cluster)
        why = "Job default/finetune goes first, because this job is one of many waiting jobs with similar names"
        assert (why in explained["job-sweep-1"]) == is_told and "goes first" not in explained["job-finetune"]
