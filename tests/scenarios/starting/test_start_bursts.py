"""Events and statuses wait while gangs start, but not for ever, and nothing that a new leader needs waits."""

import asyncio

import pytest

from scheduler.controller.writer import kubernetes_events, report_channels, start_bursts
from tests.support import mock_clusters, scenarios
from tests.support.mock_clusters import Gang

pytestmark = pytest.mark.slow


def phases(cluster):
    return {each["metadata"]["name"]: each.get("status", {}).get("phase") for each in cluster.of(mock_clusters.RECORDS)}


def recorded_writes(cluster):
    writes = []
    cluster.home.api.observe = lambda method, path, *_: method == "GET" or writes.append(path)
    return writes


def endless_start(cluster):
    return cluster.home.scheduler.loop.executor.writer.records.burst.starting()


@pytest.mark.regression
def test_only_plans_are_written_before_the_last_pod_is_ungated(tmp_path, monkeypatch):
    async def play(cluster):
        await asyncio.sleep(1)
        writes = recorded_writes(cluster)
        for name in "abcd":
            cluster.submit(Gang(name, "job", 2, 1))
        await asyncio.sleep(1)
        before = writes[: 1 + max(number for number, path in enumerate(writes) if "/pods/" in path)]
        assert len(before) == 4 * (1 + 2 * 3)  # a GangPlacement, and for each pod two writes of its claim and a patch
        assert list(phases(cluster).values()) == 4 * ["Running"]
        assert all(scenarios.last_event(cluster, name, "GangPlanned") for name in "abcd")

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.regression
@pytest.mark.parametrize("restarts", [False, True])
def test_a_deferred_status_is_written_after_the_longest_delay_or_by_the_next_leader(tmp_path, monkeypatch, restarts):
    async def play(cluster):
        with endless_start(cluster):
            cluster.submit(Gang("runs", "job", 2, 4))
            await asyncio.sleep(1)
            cluster.submit(Gang("waits", "job", 2, 4))
            await asyncio.sleep(1)
            assert scenarios.running(cluster) == {"runs"} and not scenarios.last_event(cluster, "runs", "GangPlanned")
            assert phases(cluster) == {"job-runs": None, "job-waits": "Waiting"}
            await (cluster.restart() if restarts else asyncio.sleep(start_bursts.MAX_DELAY_S - 1))
            assert phases(cluster)["job-runs"] == "Running"
            assert restarts or scenarios.last_event(cluster, "runs", "GangPlanned")

    scenarios.run(tmp_path, monkeypatch, play)


def test_superseded_statuses_are_dropped_and_warnings_do_not_wait(tmp_path, monkeypatch):
    async def play(cluster):
        for name in ("runs", "waits"):
            cluster.submit(Gang(name, "job", 2, 4))
            await asyncio.sleep(20)
        loop, writes = cluster.home.scheduler.loop, recorded_writes(cluster)
        gang = loop.tracked["default/job-waits"]
        with endless_start(cluster):
            for text in ("first", "second", "last"):
                loop.executor.reports.publish(gang, report_channels.Channel(None, gang.status.reason), text)
            loop.executor.reports.record(gang, kubernetes_events.Reason.GANG_UNHEALTHY, "at once")
            await asyncio.sleep(1)
            assert scenarios.last_event(cluster, "waits", "GangUnhealthy") == "at once"
        await asyncio.sleep(2)
        assert scenarios.message(cluster, "job-waits") == "last"
        assert sum("gangplacements" in path for path in writes) == 1

    scenarios.run(tmp_path, monkeypatch, play)
