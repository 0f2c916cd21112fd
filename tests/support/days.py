"""Lives through a day, and finds the fewest steps that still show what was wrong."""

import asyncio
import contextlib
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support import clocks, custom_resources, live, steps, towns, truths

SETTLE_S = 2400.0
"""Longer than anything is kept or closed for."""

AFTER_S = 400.0
"""In which a new scheduler changes what it judges in another way."""

QUOTAS = {"a": 16, "b": 24}


@dataclass(frozen=True)
class Day:
    """A fleet, a scheduler and what happens; `settings` are those that differ from `SETTINGS`."""

    fleet: str
    steps: Sequence[steps.Step]
    settings: dict[str, Any] = field(default_factory=dict)

    def __str__(self) -> str:
        return "\n".join([f"{self.fleet}, {self.settings}", *map(str, self.steps)])


SETTINGS: dict[str, Any] = {"queue": "skip", "preempt": "never", "patience_s": 0.0, "least_bandwidth": 0}


def of(seed: int) -> Day:
    """Return the day of a seed."""
    fleet = steps.fleet(seed)
    return Day(fleet, steps.steps(seed, steps.nodes(fleet)), steps.settings(seed))


def wrongs(day: Day) -> list[str]:
    """Return what was wrong on a day when the cluster had settled, as of the first time that something was."""
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        towns.quiet_scheduler(patched)
        return clocks.run(_live(day, Path(folder)), patched)


def shrink(day: Day, report: Callable[[Day], None] = lambda _: None) -> Day:
    """Leave out steps as long as something is wrong; `report` is called with each shorter day."""
    size = len(day.steps) // 2
    while size:
        start = 0
        while start < len(day.steps):
            less = Day(day.fleet, [*day.steps[:start], *day.steps[start + size :]], day.settings)
            if wrongs(less):
                day = less
                report(day)
            else:
                start += size
        size //= 2
    return day


@contextlib.asynccontextmanager
async def lived_in(folder: Path, fleet: str, given: dict[str, Any]) -> AsyncIterator[towns.Town]:
    """Run a scheduler in a cluster where everybody is at work."""
    settings = SETTINGS | given
    quotas = QUOTAS if settings.pop("quotas", False) else {}
    owned = settings.pop("owned", False)
    if quotas:
        tenants = [{"name": name, "nominal": count} for name, count in quotas.items()]
        document = {"apiVersion": "muster.dev/v1alpha1", "kind": "Quotas", "spec": {"tenants": tenants}}
        settings["quotas"] = str(folder / "quotas.yaml")
        Path(settings["quotas"]).write_text(yaml.safe_dump(document))
    async with live.cluster(folder, fleet) as home:
        await custom_resources.install(home, custom_resources.SIGS, "PodGroup")
        if settings.pop("groups", False):
            await custom_resources.install(home, custom_resources.NATIVE, "PodGroup")
        for gpus in (1, 2, 4, 8):
            await home.create(live.template(f"gpus-{gpus}", gpus))
        town = towns.Town(home, settings, quotas)
        town.install()
        if owned:
            town.own_devices()
        working = asyncio.create_task(town.work())
        await home.start(**settings)
        try:
            yield town
            if working.done():
                working.result()
        finally:
            working.cancel()
            await asyncio.gather(working, return_exceptions=True)


async def _live(day: Day, folder: Path) -> list[str]:
    async with lived_in(folder, day.fleet, day.settings) as town:
        for step in day.steps:
            if wrong := await _take(town, step):
                return wrong
        return []


async def _take(town: towns.Town, step: steps.Step) -> list[str]:
    match step:
        case "pause", seconds:
            await asyncio.sleep(seconds)
        case ("restart",):
            await town.restart()
        case ("settle",):
            return await _settled(town)
        case _:
            steps.take(town, step)
    return []


async def _settled(town: towns.Town) -> list[str]:
    """Let the cluster get quiet, and return what is wrong then or changes by a restart of the scheduler."""
    town.failing.clear()
    await asyncio.sleep(SETTLE_S)
    wrong = list(truths.faults(town))
    pods, records = truths.seen(town), truths.records(town)
    with_quota = truths.quota_keepers(town)
    keeps = town.settings["queue"] == "quick" and (truths.kept_nodes(town) or with_quota)
    places, keeper = truths.places(town), truths.keeper(town)
    await town.restart()
    await asyncio.sleep(AFTER_S)
    wrong += [f"restarted: place of {each}" for each in truths.moved(places, truths.places(town))]
    if keeps:  # who may use kept nodes or quota changes with the time alone, and so do the words of those who may not
        wrong += [f"restarted: {each}" for each in truths.lost_quota(town, with_quota)]
        wrong += [f"restarted: {each}" for each in truths.lost_turn(town, keeper)]
        ran = {name: pod for name, pod in pods.items() if pod.node}
        runs = {name: pod for name, pod in truths.seen(town).items() if name in ran}
        return wrong + [f"restarted: {each}" for each in truths.differences(ran, runs)]
    wrong += [f"restarted: {each}" for each in truths.differences(pods, truths.seen(town))]
    return wrong + [f"restarted: record {each}" for each in truths.said_anew(town, records, truths.records(town))]
