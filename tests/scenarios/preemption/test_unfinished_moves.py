"""A move that one leader has begun is finished by the next as that one would have: it waits for disruption budgets."""

import asyncio

import pytest

from scheduler.controller.writer import evictors
from tests.support import clocks, episodes, invariants, mock_clusters
from tests.testbed.embedded import failure


@pytest.mark.parametrize("one_has_left", [False, True])
def test_the_next_leader_asks_the_budget_unless_a_pod_has_left(one_has_left, tmp_path, monkeypatch):
    def refuse(*_):
        raise failure.Failure(429, "TooManyRequests", "the eviction would violate the pod's disruption budget")

    async def live_through():
        settings = {"defragment": "execute", "move_after_s": 0}
        async with episodes.running_cluster(tmp_path, "hgx-h100=2", settings) as cluster:
            for name, kind, size, gpus in (("fills", "bare", 1, 4), ("a", "job", 2, 2), ("b", "job", 2, 2)):
                cluster.submit(mock_clusters.Gang(name, kind, size, gpus))
                await asyncio.sleep(5)
            cluster.end("fills")
            await asyncio.sleep(5)
            with monkeypatch.context() as budget:
                budget.setattr(type(cluster.server.objects), "evict", refuse)
                cluster.submit(mock_clusters.Gang("big", "job", 1, 8))
                await asyncio.sleep(20)
                marked = [
                    pod["metadata"]["name"]
                    for pod in cluster.pods()
                    if evictors.WHOLE_GANG_MESSAGE in str(pod["status"])
                ]
                assert len(marked) == 2
                await cluster.home.stop()
                if one_has_left:
                    cluster.delete("pods", marked[0])
                    await asyncio.sleep(5)
                await cluster.home.start(**cluster.settings)
                await asyncio.sleep(200)
                staying = [pod for pod in cluster.pods() if pod["metadata"]["name"] in marked and invariants.alive(pod)]
                assert len(staying) == (0 if one_has_left else 2)
            await asyncio.sleep(100)
            assert [bool(pod["spec"].get("nodeName")) for pod in cluster.pods()] == [True] * 5

    mock_clusters.quiet_scheduler(monkeypatch)
    clocks.run(live_through(), monkeypatch)
