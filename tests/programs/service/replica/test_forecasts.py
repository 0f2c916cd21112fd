"""Whoever waits learns when it is expected to start: over HTTP, in an Event, and in the status of its GangPlacement."""

import asyncio
import types
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import tracked_gangs
from scheduler.core.forecast import past_gangs, start_times
from scheduler.core.gang import decision_machine, events
from scheduler.core.model import causes, reasons
from scheduler.inputs.cluster import foreign_usage
from scheduler.programs.service.replica import forecast_workers, forecasts
from tests.endpoints.explain import questions
from tests.support import live
from tests.support.small_core import core, gang
from tests.support.statuses import events_with_reason


@pytest.fixture
async def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[live.Cluster]:
    monkeypatch.setattr(forecasts, "REST_S", 0.1)
    async with live.cluster(tmp_path, "hgx-h100=2") as cluster:
        yield cluster


async def test_a_gang_that_waits_learns_when_it_starts_and_a_running_one_says_nothing_more(home: live.Cluster) -> None:
    asker = questions.Asker(questions.free_port())
    await home.start(port=asker.port)
    await home.create(*(live.pod(f"now-{i}", "now", 2, expected_seconds="7200") for i in range(2)))
    await home.bound("now-0", "now-1")
    await home.create(*(live.pod(f"later-{i}", "later", 2) for i in range(2)))

    async def starts() -> Any:
        return (await asker.ask("/explain/gangs/default/gang/later"))["gang"]["starts"]

    expected = await home.until(starts)
    assert expected["text"].startswith("starts in about ") and "(80 % chance that it starts in " in expected["text"]
    early, median, late = (timestamps.seconds(expected[name]) for name in ("earliest", "median", "latest"))
    assert early < median < late

    async def status() -> dict[str, Any]:
        return ((await home.placement("gang-later")) or {}).get("status", {})

    async def written() -> bool:
        return "starts" in await status()

    await home.until(written)
    assert (await status())["starts"]["median"]
    await home.until(lambda: events_with_reason(home, "StartExpected", "Pod"))
    for name in ("now-0", "now-1"):
        await home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)
    await home.bound("later-0", "later-1")
    await home.until(lambda: _gone(status))
    assert await starts() is None


async def test_devices_of_a_pod_that_ends_are_expected_when_its_grace_period_is_over(home: live.Cluster) -> None:
    """A Deployment whose old pod ends slowly has made the new one already."""
    await home.start()
    await home.create(*(live.pod(name, expected_seconds="7200") for name in ("old", "other")))
    await home.bound("old", "other")
    assert home.scheduler and home.scheduler.loop
    loop = home.scheduler.loop
    await home.api.delete("/api/v1/namespaces/default/pods/old", grace_s=600)
    await home.create(live.pod("new"))

    async def soon() -> bool:
        start = loop.expected.get("default/pod-new")
        return start is not None and start.latest - loop.clock() < 1200

    await home.until(soon)


class Worker:
    """Looks ahead in this process."""

    async def ask(
        self, machine: decision_machine.Machine, past: past_gangs.GangHistory
    ) -> forecast_workers.Expectations:
        return forecast_workers.looked(machine, past)

    async def close(self) -> None:
        """There is nothing to end."""


async def test_no_forecast_is_over_while_the_gang_still_waits() -> None:
    """Nothing happens for hours: the gang before it runs longer than its likes, and no event tells how late it is."""
    machine = core(mode="quick")
    machine.handle(events.GangSubmitted(gang("long", 6, expected_s=7200.0)), 0)
    machine.handle(events.GangSubmitted(gang("next", 6)), 0)
    now, said = 0.0, []
    executor = types.SimpleNamespace(
        reports=types.SimpleNamespace(report_expected=lambda _, start, at, quiet: said.append(start.median - at))
    )
    loop = types.SimpleNamespace(
        machine=machine,
        foreign=foreign_usage.ForeignUsage(),
        clock=lambda: now,
        expected={},
        tracked={"next": ""},
        executor=executor,
    )
    told_by = forecasts.Forecasts(loop, Worker())  # type: ignore[arg-type]
    for now in (60.0, 4 * 3600.0, 4 * 3600.0 + 60, 40 * 3600.0):
        await told_by.renew()
        assert loop.expected["next"].median > now
    assert len(said) == 3 and min(said) > 0, "once the time that was said is over, another is said"


async def test_a_forecast_that_swings_is_in_the_status_at_once_and_in_an_event_after_a_pause() -> None:
    machine = core(mode="quick")
    machine.handle(events.GangSubmitted(gang("long", 6, expected_s=7200.0)), 0)
    machine.handle(events.GangSubmitted(gang("next", 6)), 0)
    now, median, said = 0.0, 0.0, []

    class Swinging(Worker):
        async def ask(self, *_: object) -> forecast_workers.Expectations:  # type: ignore[override]
            return {"next": start_times.StartForecast(median - 100, median, median + 100)}

    loop = types.SimpleNamespace(
        machine=machine,
        foreign=foreign_usage.ForeignUsage(),
        clock=lambda: now,
        expected={},
        tracked={"next": ""},
        executor=types.SimpleNamespace(
            reports=types.SimpleNamespace(report_expected=lambda *_, quiet: said.append((now, not quiet)))
        ),
    )
    told_by = forecasts.Forecasts(loop, Swinging())  # type: ignore[arg-type]
    for now, median in ((15.0, 900.0), (30.0, 5000.0), (45.0, 20_000.0), (60.0, 20_000.0), (700.0, 20_000.0)):
        await told_by.renew()
    assert said == [(15.0, True), (30.0, False), (45.0, False), (700.0, True)]


async def test_a_service_is_not_expected_to_end_as_the_jobs_of_its_tenant_do() -> None:
    """Else the next pod of a rolling update reads that it starts in seconds."""
    machine = core(mode="quick")
    machine.handle(events.GangSubmitted(gang("job", 6)), 0)
    machine.handle(events.GangFinished("job"), 5)
    machine.handle(events.GangSubmitted(gang("old", 6)), 10)
    machine.handle(events.GangSubmitted(gang("surge", 6)), 20)
    pod = types.SimpleNamespace(
        is_finished_or_abandoned=False, ends="", owner=types.SimpleNamespace(kind="StatefulSet")
    )
    workload = types.SimpleNamespace(members=(types.SimpleNamespace(pod=pod),))
    tracked = {"old": types.SimpleNamespace(workload=workload)}
    loop = types.SimpleNamespace(
        machine=machine, foreign=foreign_usage.ForeignUsage(), clock=lambda: 30.0, expected={}, tracked=tracked
    )
    await forecasts.Forecasts(loop, Worker()).renew()  # type: ignore[arg-type]
    assert loop.expected == {}


async def _gone(status: Any) -> bool:
    return "starts" not in await status()


async def test_a_worker_whose_end_was_not_awaited_is_awaited_by_the_next_close() -> None:
    """A term may end while a forecast is given up."""
    process = await asyncio.create_subprocess_exec("sleep", "60")
    worker = forecast_workers.Worker(process)
    closing = asyncio.create_task(worker.close())
    await asyncio.sleep(0)
    closing.cancel()
    await worker.close()
    ended = process.returncode is not None
    await process.wait()
    assert ended


@pytest.mark.parametrize("meanwhile", ["came again", "lost its nodes"])
async def test_a_slow_forecast_is_not_reported_of_a_gang_for_which_it_does_not_hold_any_more(meanwhile: str) -> None:
    machine = core(mode="quick")
    machine.handle(events.GangSubmitted(gang("long", 6, expected_s=7200.0)), 0)
    machine.handle(events.GangSubmitted(gang("next", 6)), 0)
    tracked = types.SimpleNamespace(left=False, status=types.SimpleNamespace(about=tracked_gangs.NO_FACTS))

    class Slow(Worker):
        async def ask(self, *_: object) -> forecast_workers.Expectations:  # type: ignore[override]
            if meanwhile == "came again":
                machine.handle(events.GangCancelled("next"), 1)
                machine.handle(events.GangSubmitted(gang("next", 6)), 2)
            else:
                refusal = reasons.Rejection("next", reasons.Reason.CLOSED, causes=(causes.TOO_FEW_NODES,))
                tracked.status.about = tracked_gangs.MessageFacts(refusal)
            return {"next": start_times.StartForecast(10, 20, 30)}

    loop = types.SimpleNamespace(
        machine=machine,
        foreign=foreign_usage.ForeignUsage(),
        clock=lambda: 0.0,
        expected={},
        tracked={"next": tracked},
        executor=types.SimpleNamespace(reports=types.SimpleNamespace(report_expected=lambda *_, quiet: None)),
    )
    await forecasts.Forecasts(loop, Slow()).renew()  # type: ignore[arg-type]
    assert not loop.expected
