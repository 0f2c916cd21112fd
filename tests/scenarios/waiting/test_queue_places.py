"""A gang keeps its place in the queue through evictions and restarts of the scheduler, in either order."""

import asyncio
from pathlib import Path

import pytest

from tests.support import clocks, days, towns, truths
from tests.support.towns import Gang


def _runs(town: towns.Town) -> set[str]:
    return {pod["metadata"]["labels"]["gang"] for pod in town.pods() if truths.alive(pod) and not truths.gated(pod)}


@pytest.mark.parametrize("queue", ["fifo", "quick"])
@pytest.mark.parametrize("restart", ["before the eviction", "without pods", "with new pods", "as other work"])
@clocks.virtual
async def test_an_evicted_gang_stays_before_a_later_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, queue: str, restart: str
) -> None:
    towns.quiet_scheduler(monkeypatch)
    async with days.lived_in(tmp_path, "hgx-h100=1", {"preempt": "execute", "queue": queue}) as town:
        for name in ("old", "later"):
            town.submit(Gang(name, "job", 1, 8))
            await asyncio.sleep(30)
        if restart == "before the eviction":
            await town.restart()
        town.submit(Gang("vip", "bare", 1, 8, 1000))
        await asyncio.sleep(5 if restart == "without pods" else 30)
        if restart == "as other work":
            await town.home.stop()
            town.end("old")
            town.submit(Gang("old", "job", 1, 8))
            await town.home.start(**town.settings)
        elif restart != "before the eviction":
            await town.restart()
        await asyncio.sleep(30)
        town.end("vip")
        await asyncio.sleep(30)
        assert _runs(town) == {"later" if restart == "as other work" else "old"}
