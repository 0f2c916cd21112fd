"""A pod that is evicted and never ends keeps its own devices, and nothing else waits for it."""

import asyncio

from tests.kube.days import clocks, days, steps, towns, truths


async def _contest(town):
    """Have an elastic gang grow in the place of a pod that hangs; of its gang only the other pod can leave."""
    town.submit(towns.Gang("job", "job", 1, 8, 100))
    town.submit(towns.Gang("hangs", "bare", 2, 8, 0, least=1))
    await asyncio.sleep(30)
    steps.take(town, ("linger", "hangs", 1))
    town.submit(towns.Gang("grows", "owned", 2, 8, 300, least=1))
    await asyncio.sleep(300)


def _bound(town, gang):
    return sum(bool(pod["spec"].get("nodeName")) for pod in town.pods(gang))


def test_a_gang_that_grows_evicts_another_pod(tmp_path, monkeypatch):
    async def live_through():
        async with days.lived_in(tmp_path, "hgx-h100=4", {"preempt": "execute"}) as town:
            await _contest(town)
            return _bound(town, "grows"), _bound(town, "job")

    towns.quiet_scheduler(monkeypatch)
    assert clocks.run(live_through(), monkeypatch) == (2, 1)


def test_the_gang_of_the_pod_waits_for_no_room(tmp_path, monkeypatch):
    async def live_through():
        async with days.lived_in(tmp_path, "hgx-h100=4", {"preempt": "execute"}) as town:
            await _contest(town)
            return truths.records(town)["gang-hangs"]

    towns.quiet_scheduler(monkeypatch)
    _, reason, message = clocks.run(live_through(), monkeypatch)
    assert reason == "Incomplete"
    assert "should have ended" in message
