"""A leader of today goes on with the holds, priorities, stops and backfilling jobs that a released one left."""

import asyncio
import copy
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from scheduler.common.apiserver import timestamps
from scheduler.kubectl import controls
from tests.released import stored
from tests.support import clocks, episodes, mock_clusters, scenarios

PLURALS = ("configmaps", "jobs", "pods", "resourceclaims", "gangplacements", "priorityoverrides", "queuestops")
"""Owners come first, so that the garbage collector finds them."""


def take_over(was: dict, folder: Path, story: Callable[[mock_clusters.MockCluster], Awaitable[None]]) -> None:
    async def play() -> None:
        async with episodes.running_cluster(folder, "hgx-h100=2", was["settings"]) as cluster:
            await cluster.home.stop()
            storages = {kind.plural: kind.storage for kind in cluster.server.objects.served.values()}
            for plural in PLURALS:
                for item in copy.deepcopy(was[plural]):
                    cluster.store.put(storages[plural], item)
            await cluster.restart()
            await story(cluster)

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(clocks, "START", timestamps.seconds(was["stopped"]))
        mock_clusters.quiet_scheduler(patched)
        clocks.run(play(), patched)


async def running(cluster: mock_clusters.MockCluster, after: str = "") -> set[str]:
    """Delete the Job `after`, wait, and return the jobs that run."""
    if after:
        cluster.delete("jobs.batch", after)
    await asyncio.sleep(60)
    jobs = (job["metadata"]["name"] for job in cluster.of("jobs.batch"))
    return {name for name in jobs if scenarios.count_running(cluster, name)}


@stored.having("cluster/controls.json")
def test_the_controls_stay_in_force_until_they_are_lifted(release: Path, tmp_path: Path) -> None:
    """The jobs were submitted in the opposite order."""

    async def story(cluster: mock_clusters.MockCluster) -> None:
        assert await running(cluster) == {"runs"}
        assert await running(cluster, after="runs") == {"raised"}
        assert await running(cluster, after="raised") == {"plain"}
        assert await running(cluster, after="plain") == set()
        await controls.resume(cluster.home.api, "blue")
        assert await running(cluster) == {"stopped"}
        await controls.release(cluster.home.api, "default", "job/held")
        assert await running(cluster, after="stopped") == {"held"}

    take_over(stored.load("cluster/controls.json", release), tmp_path, story)


@stored.having("cluster/backfill.json")
def test_a_resumable_job_still_yields_the_reserved_node(release: Path, tmp_path: Path) -> None:
    async def story(cluster: mock_clusters.MockCluster) -> None:
        assert await running(cluster) == {"runs", "early"}
        assert await running(cluster, after="runs") == {"wide"}

    take_over(stored.load("cluster/backfill.json", release), tmp_path, story)
