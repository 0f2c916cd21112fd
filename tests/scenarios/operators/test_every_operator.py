"""What the manual promises of a gang holds whichever operator creates it. The operators are in `operator_table`."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.scenarios.operators.operator_table import OPERATORS, SIZE, Workload
from tests.support import days, towns
from tests.support.groups import job, running


@pytest.fixture
async def town(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[towns.Town]:
    """Three nodes, of which the Job `other` fills one."""
    towns.quiet_scheduler(monkeypatch)
    async with days.lived_in(tmp_path, "hgx-h100=3", {"preempt": "execute"}) as town:
        await job(town, "other", priority=9)
        yield town


@pytest.fixture(params=OPERATORS)
async def workload(request: pytest.FixtureRequest, town: towns.Town) -> Workload:
    workload = Workload(town, OPERATORS[request.param])
    await workload.install()
    return workload


def evictions(town: towns.Town) -> list[str]:
    return [event["message"] for event in town.of("events") if event["reason"] == "GangEvicted"]


async def test_a_gang_starts_whole_or_not_at_all(town: towns.Town, workload: Workload) -> None:
    await workload.create_pods(0)
    assert workload.nodes() == [], "a pod is missing"
    await job(town, "first")
    await workload.create_pods(1)
    assert workload.nodes() == [], "a node is missing"
    town.end("first")
    await asyncio.sleep(10)
    assert len(workload.nodes()) == SIZE


async def test_the_replacement_of_a_lost_pod_gets_its_devices(town: towns.Town, workload: Workload) -> None:
    _, lost = await workload.create_pods(0, 1)
    before = workload.nodes()
    await job(town, "next")
    town.delete("pods", lost)
    await asyncio.sleep(4)
    await workload.create_pods(1)
    assert (len(before), workload.nodes(), running(town, "next")) == (SIZE, before, 0)


async def test_a_replacement_does_not_wait_for_a_pod_that_hangs(
    town: towns.Town, workload: Workload, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, lost = await workload.create_pods(0, 1)
    town.end("other")
    await asyncio.sleep(5)
    town.patch("pods", lost, {"metadata": {"finalizers": [towns.SLOW]}})
    monkeypatch.setattr(towns, "END_S", 1e6)
    town.delete("pods", lost)
    await workload.create_pods(1)
    await asyncio.sleep(55)
    assert len(workload.nodes()) == SIZE


async def test_a_gang_is_evicted_whole(town: towns.Town, workload: Workload) -> None:
    await workload.create_pods(0, 1)
    assert len(workload.nodes()) == SIZE
    await job(town, "urgent", priority=9)
    await asyncio.sleep(5)
    assert (workload.nodes(), running(town, "urgent"), running(town, "other")) == ([], 1, 1)
    assert evictions(town)


async def test_a_deleted_gang_is_not_evicted_while_it_terminates(
    town: towns.Town, workload: Workload, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(towns, "END_S", 25.0)
    await workload.create_pods(0, 1)
    assert len(workload.nodes()) == SIZE
    workload.delete()
    await job(town, "urgent", SIZE, priority=9)
    await asyncio.sleep(25)
    assert (running(town, "urgent"), evictions(town)) == (SIZE, [])


async def test_a_gang_waits_and_runs_through_restarts_of_the_scheduler(town: towns.Town, workload: Workload) -> None:
    await job(town, "first")
    await workload.create_pods(0, 1)
    await town.restart()
    await asyncio.sleep(5)
    assert workload.nodes() == []
    town.end("first")
    await asyncio.sleep(10)
    before = workload.nodes()
    await job(town, "next")
    await town.restart()
    await asyncio.sleep(30)
    assert (len(before), workload.nodes(), running(town, "next")) == (SIZE, before, 0)
