"""What a start costs in derivations and Events, also when every event of a watch comes by itself."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.inputs.cluster import reconcile_debounce
from scheduler.inputs.workloads import derivations
from tests.support import mock_clusters, scenarios
from tests.testbed.embedded import watches

LAG_S = 0.02


@pytest.fixture
def derived(monkeypatch: pytest.MonkeyPatch) -> list[derivations.Derivation]:
    """Slow the watches down, and collect all derivations."""
    events, derive, made = watches.Watch.events, derivations.derive, []

    async def one_by_one(watch: watches.Watch) -> AsyncIterator[Any]:
        async for event in events(watch):
            await asyncio.sleep(LAG_S)
            yield event

    def collected(*args: Any) -> derivations.Derivation:
        made.append(derive(*args))
        return made[-1]

    monkeypatch.setattr(watches.Watch, "events", one_by_one)
    monkeypatch.setattr(derivations, "derive", collected)
    return made


def bound(derivation: derivations.Derivation) -> int:
    return sum(bool(pod.node) for pod in derivation.members)


@pytest.mark.parametrize(("kind", "size"), [("bare", 1), ("job", 4), ("job", 8)])
def test_a_gang_is_derived_when_it_is_complete_and_when_it_is_bound(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, derived: list[derivations.Derivation], kind: str, size: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(mock_clusters.Gang("train", kind, size, 1))
        await asyncio.sleep(600)
        planned = next(turn for turn, each in enumerate(derived, 1) if each.stages[0].complete)
        assert planned <= min(size, 2), "once to learn its size, and once when all pods and claims are there"
        assert len(derived) - planned == 1 and bound(derived[-1]) == size
        assert cluster.home.scheduler is not None and cluster.home.scheduler.loop is not None
        index = cluster.home.scheduler.loop.cache.gangs
        assert len(index.derived) == 1
        cluster.end("train")
        await asyncio.sleep(60)
        assert not index.derived

    scenarios.run(tmp_path, monkeypatch, play)


def test_nominations_and_the_counts_of_a_job_derive_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, derived: list[derivations.Derivation]
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        bind = cluster.server.controllers._bind
        monkeypatch.setattr(cluster.server.controllers, "_bind", lambda _: "")
        cluster.submit(mock_clusters.Gang("train", "job", 4, 1))
        await asyncio.sleep(3)
        [node], before = scenarios.nodes(cluster), len(derived)
        assert cluster.home.scheduler is not None and cluster.home.scheduler.loop is not None
        index = cluster.home.scheduler.loop.cache.gangs
        for count, pod in enumerate(cluster.pods(), 1):
            seen = index.derived["default/job-train"]
            cluster.patch("pods", pod["metadata"]["name"], {"status": {"nominatedNodeName": node}}, "status")
            cluster.patch("jobs.batch", "train", {"status": {"active": count}}, "status")
            await asyncio.sleep(3 * LAG_S)
            assert index.derived["default/job-train"] is seen, "the gang was not even reconciled"
            bind(pod)
        await asyncio.sleep(60)
        assert len(derived) == before + 1 and bound(derived[-1]) == 4

    scenarios.run(tmp_path, monkeypatch, play)


def test_in_a_burst_pods_wait_longer_for_their_bindings_and_are_reported_in_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, derived: list[derivations.Derivation]
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        monkeypatch.setattr(cluster.server.controllers, "_bind", lambda _: "")
        monkeypatch.setattr(reconcile_debounce, "DEFER_POD_S", 2.0)
        for number in range(8):
            cluster.submit(mock_clusters.Gang(f"pod{number}", "bare", 1, 1))
        await asyncio.sleep(reconcile_debounce.DEFER_MAX_S - 1)
        assert not any(pod["spec"].get("schedulingGates") for pod in cluster.pods())
        assert not any(each.members[0].ungated for each in derived)
        await asyncio.sleep(5)
        assert all(scenarios.last_event(cluster, pod["metadata"]["name"], "GangNotBound") for pod in cluster.pods())

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_job_that_starts_at_once_gets_two_events_and_one_that_waited_gets_one_on_each_pod(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for name in ("first", "second"):
            cluster.submit(mock_clusters.Gang(name, "job", 4, 2))
            await asyncio.sleep(15)
        cluster.end("first")
        await asyncio.sleep(30)
        about = [event["involvedObject"]["name"] for event in cluster.of("events") if event["reason"] == "GangPlanned"]
        # The GangPlacement job-second repeats the Events of the gang that has waited.
        assert Counter(name.partition("-")[0] for name in about) == {"first": 2, "second": 5, "job": 1}

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_gang_that_waits_is_not_derived_for_timers_or_other_gangs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, derived: list[derivations.Derivation]
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for name in ("runs", "waits"):
            cluster.submit(mock_clusters.Gang(name, "job", 2, 4))
            await asyncio.sleep(5)
        derived.clear()
        await asyncio.sleep(600)
        assert scenarios.running(cluster) == {"runs"} and not derived

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_pod_that_is_never_bound_defers_its_gang_only_briefly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, derived: list[derivations.Derivation]
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        bind = cluster.server.controllers._bind
        monkeypatch.setattr(cluster.server.controllers, "_bind", lambda _: "")
        cluster.submit(mock_clusters.Gang("train", "job", 4, 1))
        await asyncio.sleep(3)
        for pod in cluster.pods()[:3]:
            bind(pod)
        await asyncio.sleep(reconcile_debounce.DEFER_S / 2)
        assert cluster.home.scheduler is not None and cluster.home.scheduler.loop is not None
        [gang] = cluster.home.scheduler.loop.tracked.values()
        assert sum(bool(member.pod.node) for member in gang.workload.members) == 3 and bound(derived[-1]) == 0
        await asyncio.sleep(reconcile_debounce.DEFER_S)
        assert bound(derived[-1]) == 3

    scenarios.run(tmp_path, monkeypatch, play)
