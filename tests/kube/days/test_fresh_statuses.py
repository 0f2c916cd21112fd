"""A status follows what other gangs do, and names the first thing that its gang lacks."""

import asyncio

import pytest

from tests.kube.days import clocks, days, steps, towns, truths


@pytest.mark.parametrize(
    ("loss", "words"),
    [(("lose", "late", 1, 0), "waiting for 1 of 2 pods"), (("unclaim", "late", 0), "waiting for claims of pod")],
    ids=["pod", "claim"],
)
@clocks.virtual
async def test_a_gang_that_lacks_a_part_is_not_said_to_lack_room(loss, words, tmp_path, monkeypatch):
    """Room would not start it."""
    towns.quiet_scheduler(monkeypatch)
    async with days.lived_in(tmp_path, "hgx-h100=2", {}) as town:
        town.submit(towns.Gang("first", "bare", 1, 4))
        await asyncio.sleep(30)
        town.submit(towns.Gang("late", "bare", 2, 8, 1000))
        await asyncio.sleep(30)
        steps.take(town, loss)
        await asyncio.sleep(30)
        assert words in truths.records(town)["gang-late"][2]
        version = town.store.get(towns.RECORDS, "default", "gang-late")["metadata"]["resourceVersion"]
        town.submit(towns.Gang("small", "bare", 1, 1))
        await asyncio.sleep(30)
        assert town.store.get(towns.RECORDS, "default", "gang-late")["metadata"]["resourceVersion"] == version


@clocks.virtual
async def test_a_gang_that_runs_short_learns_what_others_have_taken_since(tmp_path, monkeypatch):
    towns.quiet_scheduler(monkeypatch)
    async with days.lived_in(tmp_path, "hgx-h100=2", {}) as town:
        town.submit(towns.Gang("first", "bare", 1, 4))
        await asyncio.sleep(30)
        town.submit(towns.Gang("elastic", "bare", 2, 8, least=1))
        await asyncio.sleep(300)
        assert "lacks 4 GPUs" in truths.records(town)["gang-elastic"][2]
        town.submit(towns.Gang("small", "bare", 1, 2))
        await asyncio.sleep(60)
        assert "lacks 6 GPUs" in truths.records(town)["gang-elastic"][2]
        assert not any("lacks 6 GPUs" in event["message"] for event in town.of("events"))


@clocks.virtual
async def test_a_new_scheduler_says_at_once_that_it_keeps_no_devices(tmp_path, monkeypatch):
    """Only the leader before knew which devices were kept for the next pods."""
    towns.quiet_scheduler(monkeypatch)
    async with days.lived_in(tmp_path, "hgx-h100=2", {}) as town:
        town.submit(gang := towns.Gang("ring", "bare", 3, 4))
        await asyncio.sleep(30)
        for name in ("ring-1", "ring-2"):
            town.delete("pods", name, 0)
        await asyncio.sleep(5)
        town._make(gang)
        await asyncio.sleep(1)
        town.delete("pods", "ring-0", 0)
        await asyncio.sleep(15)
        assert "are kept for the next pod" in truths.records(town)["gang-ring"][2]
        await town.restart()
        await asyncio.sleep(1)
        assert truths.records(town)["gang-ring"][2] == "not planned yet: waiting for 2 of 3 pods"
