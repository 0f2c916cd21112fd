"""A move that one leader has begun is finished by the next as that one would have: it waits for disruption budgets."""

import asyncio

import pytest

from scheduler.writer import evictors
from tests.support import clocks, days, towns, truths
from tests.testbed.embedded import failure


@pytest.mark.parametrize("one_has_left", [False, True])
def test_the_next_leader_asks_the_budget_unless_a_pod_has_left(one_has_left, tmp_path, monkeypatch):
    def refuse(*_):
        raise failure.Failure(429, "TooManyRequests", "the eviction would violate the pod's disruption budget")

    async def live_through():
        settings = {"defragment": "execute", "move_after_s": 0}
        async with days.lived_in(tmp_path, "hgx-h100=2", settings) as town:
            for name, kind, size, gpus in (("fills", "bare", 1, 4), ("a", "job", 2, 2), ("b", "job", 2, 2)):
                town.submit(towns.Gang(name, kind, size, gpus))
                await asyncio.sleep(5)
            town.end("fills")
            await asyncio.sleep(5)
            with monkeypatch.context() as budget:
                budget.setattr(type(town.server.objects), "evict", refuse)
                town.submit(towns.Gang("big", "job", 1, 8))
                await asyncio.sleep(20)
                marked = [pod["metadata"]["name"] for pod in town.pods() if evictors.WHOLE in str(pod["status"])]
                assert len(marked) == 2
                await town.home.stop()
                if one_has_left:
                    town.delete("pods", marked[0])
                    await asyncio.sleep(5)
                await town.home.start(**town.settings)
                await asyncio.sleep(200)
                staying = [pod for pod in town.pods() if pod["metadata"]["name"] in marked and truths.alive(pod)]
                assert len(staying) == (0 if one_has_left else 2)
            await asyncio.sleep(100)
            assert [bool(pod["spec"].get("nodeName")) for pod in town.pods()] == [True] * 5

    towns.quiet_scheduler(monkeypatch)
    clocks.run(live_through(), monkeypatch)
