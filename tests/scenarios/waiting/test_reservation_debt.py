"""A reservation and its debt outlast the leader, and show in the status and a metric."""

import asyncio

import pytest

from scheduler.controller.messages import calendar_messages
from scheduler.programs.service.metrics import reservations
from tests.support import clocks, episodes, invariants, mock_clusters
from tests.support.mock_clusters import Gang


def debt_gpu_s(cluster):
    loop = cluster.home.scheduler.loop
    return next(reservations.families(loop.machine, loop.clock())).samples[0].value


@pytest.mark.regression
@clocks.virtual
async def test_a_new_leader_continues_a_reservation_and_waits_for_its_debt(tmp_path, monkeypatch):
    """Eight of 16 GPUs are idle for the first wide gang, and the budget is four."""
    mock_clusters.quiet_scheduler(monkeypatch)
    settings = {"preempt": "never", "patience_s": 60.0, "reservation_idle_percent": 25.0}
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", settings) as cluster:
        for gang, wait_s in (Gang("runs", "job", 1, 8), 10), (Gang("wide", "job", 2, 8), 660):
            cluster.submit(gang)
            await asyncio.sleep(wait_s)
        assert debt_gpu_s(cluster) == pytest.approx(600 * 4, rel=0.1)
        await cluster.restart()
        cluster.submit(Gang("small", "job", 1, 8))
        await asyncio.sleep(30)
        assert invariants.keeper(cluster) == "job-wide" and invariants.gated(cluster.pods("small")[0])
        for name in "runs", "wide":
            cluster.end(name)
            await asyncio.sleep(15)
        cluster.submit(Gang("next", "job", 2, 8))
        await asyncio.sleep(130)
        loop = cluster.home.scheduler.loop
        paid_at = loop.core.epoch_s + loop.clock() + debt_gpu_s(cluster) / 4
        postponed = f"may overtake it until {calendar_messages.moment(paid_at - paid_at % -60)}"
        assert postponed in invariants.records(cluster)["job-next"][2]
        await cluster.restart()
        await asyncio.sleep(30)
        assert postponed in invariants.records(cluster)["job-next"][2] and not invariants.kept_nodes(cluster)
        await asyncio.sleep(debt_gpu_s(cluster) / 4 + 70)
        assert invariants.keeper(cluster) == "job-next"


@pytest.mark.regression
@clocks.virtual
async def test_a_new_leader_continues_the_reservation_of_each_pool(tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {"patience_s": 60.0, "preempt": "never"}) as cluster:
        pools = dict(zip("ab", (each["metadata"]["name"] for each in cluster.of("nodes")), strict=True))
        for name, gpus in ("runs", 2), ("large", 8):
            for pool, node in pools.items():
                cluster.submit(Gang(f"{name}-{pool}", "job", 1, gpus, node=node))
            await asyncio.sleep(150)
        await cluster.restart()
        for pool, node in pools.items():
            cluster.submit(Gang(f"small-{pool}", "job", 1, 2, node=node))
        await asyncio.sleep(30)
        for pool, other in "ab", "ba":
            message = invariants.records(cluster)[f"job-small-{pool}"][2]
            assert f"large-{pool}" in message and f"large-{other}" not in message
        cluster.end("runs-b")
        await asyncio.sleep(15)
        assert not invariants.gated(cluster.pods("large-b")[0]) and invariants.keeper(cluster) == "job-large-a"
