"""Runs an episode, and finds the fewest steps that still show what was wrong."""

import asyncio
import contextlib
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from tests.support import clocks, custom_resources, invariants, live, mock_clusters, steps

SETTLE_S = 2400.0
"""Longer than anything is kept or closed for."""

AFTER_S = 400.0
"""In which a new scheduler changes what it judges in another way."""

QUOTAS = {"a": 16, "b": 24}
"""The GPUs of the Tenants that `tenants=True` creates. They may not borrow."""


@dataclass(frozen=True)
class Episode:
    """A fleet, a scheduler and what happens; `settings` are those that differ from the installed ones."""

    fleet: str
    steps: Sequence[steps.Step]
    settings: dict[str, Any] = field(default_factory=dict)

    def __str__(self) -> str:
        return "\n".join([f"{self.fleet}, {self.settings}", *map(str, self.steps)])


def of(seed: int) -> Episode:
    """Return the episode of a seed."""
    fleet = steps.fleet(seed)
    return Episode(fleet, steps.steps(seed, steps.nodes(fleet)), steps.settings(seed))


def violations(episode: Episode) -> list[str]:
    """Return what was wrong in an episode when the cluster had settled, as of the first time that something was."""
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        mock_clusters.quiet_scheduler(patched)
        return clocks.run(_live(episode, Path(folder)), patched)


def shrink(episode: Episode, report: Callable[[Episode], None] = lambda _: None) -> Episode:
    """Leave out steps as long as something is wrong; `report` is called with each shorter episode."""
    size = len(episode.steps) // 2
    while size:
        start = 0
        while start < len(episode.steps):
            less = Episode(episode.fleet, [*episode.steps[:start], *episode.steps[start + size :]], episode.settings)
            if violations(less):
                episode = less
                report(episode)
            else:
                start += size
        size //= 2
    return episode


@contextlib.asynccontextmanager
async def running_cluster(folder: Path, fleet: str, given: dict[str, Any]) -> AsyncIterator[mock_clusters.MockCluster]:
    """Run a scheduler in a cluster where everybody is at work."""
    settings = dict(given)
    quotas = QUOTAS if settings.pop("tenants", False) else {}
    owned = settings.pop("owned", False)
    async with live.cluster(folder, fleet) as home:
        await custom_resources.install(home, custom_resources.SIGS, "PodGroup")
        if settings.pop("groups", False):
            await custom_resources.install(home, custom_resources.NATIVE, "PodGroup")
        for gpus in (1, 2, 4, 8):
            await home.create(live.template(f"gpus-{gpus}", gpus))
        cluster = mock_clusters.MockCluster(home, settings, quotas)
        cluster.install()
        for name, count in quotas.items():
            cluster.add_tenant(name, count)
        if owned:
            cluster.own_devices()
        working = asyncio.create_task(cluster.work())
        await home.start(**settings)
        try:
            yield cluster
            if working.done():
                working.result()
        finally:
            working.cancel()
            await asyncio.gather(working, return_exceptions=True)


async def _live(episode: Episode, folder: Path) -> list[str]:
    async with running_cluster(folder, episode.fleet, episode.settings) as cluster:
        for step in episode.steps:
            if wrong := await _take(cluster, step):
                return wrong
        return []


async def _take(cluster: mock_clusters.MockCluster, step: steps.Step) -> list[str]:
    match step:
        case "pause", seconds:
            await asyncio.sleep(seconds)
        case ("restart",):
            await cluster.restart()
        case ("settle",):
            return await _settled(cluster)
        case _:
            steps.take(cluster, step)
    return []


async def _settled(cluster: mock_clusters.MockCluster) -> list[str]:
    """Let the cluster get quiet, and return what is wrong then or changes by a restart of the scheduler."""
    cluster.failing.clear()
    await asyncio.sleep(SETTLE_S)
    wrong = list(invariants.faults(cluster))
    pods, records = invariants.seen(cluster), invariants.records(cluster)
    with_quota = invariants.quota_keepers(cluster)
    keeps = cluster.effective_settings.queue == "quick" and (invariants.kept_nodes(cluster) or with_quota)
    places, keeper = invariants.places(cluster), invariants.keeper(cluster)
    await cluster.restart()
    await asyncio.sleep(AFTER_S)
    wrong += [f"restarted: place of {each}" for each in invariants.moved(places, invariants.places(cluster))]
    if keeps:  # who may use kept nodes or quota changes with the time alone, and so do the words of those who may not
        wrong += [f"restarted: {each}" for each in invariants.lost_quota(cluster, with_quota)]
        wrong += [f"restarted: {each}" for each in invariants.lost_turn(cluster, keeper)]
        ran = {name: pod for name, pod in pods.items() if pod.node}
        runs = {name: pod for name, pod in invariants.seen(cluster).items() if name in ran}
        return wrong + [f"restarted: {each}" for each in invariants.differences(ran, runs)]
    wrong += [f"restarted: {each}" for each in invariants.differences(pods, invariants.seen(cluster))]
    return wrong + [
        f"restarted: record {each}"
        for each in invariants.changed_records(cluster, records, invariants.records(cluster))
    ]
