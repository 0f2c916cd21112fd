"""An eviction that stops half way is finished by whoever leads next; one of an old leader spoils nothing."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import backoffs, client, errors, paths
from scheduler.controller.writer import evictors, fenced_client
from scheduler.core.gang import effects
from scheduler.core.model import names
from scheduler.inputs.objects import pods
from tests.controller.writer import writing
from tests.patience import patient
from tests.support import live

MEMBERS = ("w-0", "w-1", "w-2")
REASON = "PreemptedByPriority"


class Stopped(Exception):
    """The process ends here."""


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    """A gang of plain pods that runs, and no scheduler any more."""
    async with live.cluster(tmp_path) as cluster:
        await cluster.create(*(live.pod(name, "train", 3) for name in MEMBERS))
        await cluster.start()
        await cluster.bound(*MEMBERS)
        await cluster.stop()
        yield cluster


async def members(home: live.Cluster) -> list[pods.Pod]:
    return [pods.read(item) for _, item in sorted((await home.pods()).items())]


async def evicts(home: live.Cluster, stop: int = 0, leads: Any = fenced_client.always_leader) -> list[tuple[str, str]]:
    """Evict the gang as a leader that ends before a write of a number, and return what it wrote."""
    async with await writing.Touched.connect(home.kubeconfig) as api:

        async def end(number: int, *_: str) -> None:
            if number >= stop > 0:
                raise Stopped

        api.before = end
        evictor = evictors.Evictor(fenced_client.FencedClient(api, 1, leads))
        with contextlib.suppress(Stopped, fenced_client.Fenced):
            await evictor.evict_pods(await members(home), REASON)
        return [(method, path) for method, path in api.asked if method in writing.WRITES]


async def gone(home: live.Cluster) -> bool:
    return not await home.pods() and not await home.claims() and await home.placement("gang-train") is None


async def test_all_pods_are_marked_before_one_is_deleted(home: live.Cluster) -> None:
    written = await evicts(home)
    assert [path.rpartition("/")[2] for _, path in written[:3]] == ["status"] * 3
    assert {path.rpartition("/")[2] for _, path in written[3:]} == {"eviction", "status"}
    await home.start()
    await home.until(lambda: gone(home))


@pytest.mark.parametrize("stop", range(2, 10))
async def test_the_next_leader_finishes_what_was_begun(home: live.Cluster, stop: int) -> None:
    await evicts(home, stop)
    await home.start()
    await home.until(lambda: gone(home))
    await home.create(*(live.pod(name, "train", 3) for name in MEMBERS))
    await home.bound(*MEMBERS)


async def test_pods_that_came_anew_are_not_evicted_with_the_rest(home: live.Cluster) -> None:
    await evicts(home, 5)
    left = await home.until(lambda: one_less(home))
    [lost] = set(MEMBERS) - set(left)
    await home.create(live.pod(lost, "train", 3))
    await home.start()
    await home.until(lambda: only(home, lost))
    await home.create(*(live.pod(name, "train", 3) for name in left))
    await home.bound(*MEMBERS)


async def one_less(home: live.Cluster) -> dict[str, Any] | None:
    pods = await home.pods()
    return pods if len(pods) == 2 else None


async def only(home: live.Cluster, name: str) -> bool:
    return set(await home.pods()) == {name}


async def test_a_lone_pod_that_was_marked_only_is_deleted(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        await home.create(live.pod("alone"))
        await home.start()
        await home.bound("alone")
        await home.stop()
        await evicts(home, 2)
        await home.start()
        await home.until(lambda: gone(home))


async def test_an_eviction_that_was_decided_before_its_term_ended_writes_nothing(home: live.Cluster) -> None:
    assert await evicts(home, leads=lambda: False) == []


async def running(home: live.Cluster) -> bool:
    assert home.scheduler and home.scheduler.loop
    return "default/gang-train" in home.scheduler.loop.machine.placed_gangs


async def test_marks_of_others_are_left_alone(home: live.Cluster) -> None:
    condition = {
        "type": names.DISRUPTED,
        "status": "True",
        "reason": "PreemptionByScheduler",
        "message": "default-scheduler: preempting to accommodate a higher priority pod",
    }
    path = paths.of("v1", "pods", "default", "w-0", "status")
    await home.api.patch(path, {"status": {"conditions": [condition]}}, client.STRATEGIC)
    await home.start()
    await home.until(lambda: running(home))
    assert home.scheduler and home.scheduler.loop
    [gang] = home.scheduler.loop.tracked.values()
    assert not gang.workload.evicted and gang.plan is not None


async def test_a_refusal_does_not_end_an_eviction(home: live.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Half a gang must not stay because the API server was busy for longer than a request is asked again."""
    monkeypatch.setattr(evictors, "RETRY_BACKOFF", backoffs.Backoff(0.01, 0.01))
    refused = 0
    async with await writing.Touched.connect(home.kubeconfig) as api:

        async def lose(_: int, method: str, path: str) -> None:
            nonlocal refused
            if method == "POST" and path.endswith("w-1/eviction") and refused < 3:
                refused += 1
                raise writing.Lost

        api.before = lose
        async with asyncio.timeout(patient(20)):
            await evictors.Evictor(fenced_client.FencedClient(api, 1, retry_timeout_s=0.0)).evict_pods(
                await members(home), REASON
            )
    assert refused == 3
    await home.start()
    await home.until(lambda: gone(home))


@pytest.mark.parametrize("moves", [False, True], ids=["has-to-leave", "moves"])
async def test_a_gang_that_only_moves_waits_for_a_disruption_budget(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch, moves: bool
) -> None:
    monkeypatch.setattr(evictors, "RETRY_BACKOFF", backoffs.Backoff(0.01, 0.01))
    asked = 0
    async with await writing.Touched.connect(home.kubeconfig) as api:

        async def refuse(_: int, method: str, path: str) -> None:
            nonlocal asked
            if path.endswith("/eviction") and asked < 5:
                asked += 1
                assert not moves or len(await home.pods()) == 3
                causes = {"causes": [{"reason": "DisruptionBudget", "message": "needs 3 healthy pods"}]}
                raise errors.ApiError(429, "TooManyRequests", "Cannot evict pod", details=causes)

        api.before = refuse
        notes: list[str] = []
        evictor = evictors.Evictor(fenced_client.FencedClient(api, 1), record=lambda _, __, note: notes.append(note))
        await evictor.evict_pods(await members(home), effects.Eviction.PREEMPTED.value, politely=moves)
    assert asked == (5 if moves else 3)
    assert len(notes) == (0 if moves else 3)
    assert all("despite a PodDisruptionBudget" in note and names.PREEMPTIBLE in note for note in notes)
    await home.until(lambda: gone(home))


REFUSALS = {
    "two-budgets": errors.ApiError(500, "", "This pod has more than one PodDisruptionBudget, which ..."),
    "webhook": errors.ApiError(403, "Forbidden", 'admission webhook "drains.example.com" denied the request'),
}


@pytest.mark.parametrize("refusal", REFUSALS)
async def test_a_pod_that_can_never_be_evicted_leaves_with_its_gang(home: live.Cluster, refusal: str) -> None:
    async with await writing.Touched.connect(home.kubeconfig) as api:
        asked = 0

        async def refuse(_: int, method: str, path: str) -> None:
            nonlocal asked
            if path.endswith("w-1/eviction"):
                asked += 1
                assert asked == 1, "it is refused for good"
                raise REFUSALS[refusal]

        api.before = refuse
        await evictors.Evictor(fenced_client.FencedClient(api, 1)).evict_pods(await members(home), REASON)
    await home.until(lambda: gone(home))


@pytest.mark.parametrize(
    "written",
    [{"reason": "EvictionByEvictionAPI", "message": "Eviction API: evicting"}, {"status": "False"}],
    ids=["eviction-cut-short", "reset-as-stale"],
)
async def test_a_mark_outlasts_what_kubernetes_writes(home: live.Cluster, written: dict[str, str]) -> None:
    """An eviction writes its condition before it deletes, and a controller resets one that is two minutes old."""
    await evicts(home, 4)
    await home.api.delete(paths.of("v1", "pods", "default", "w-2"))
    for name in MEMBERS[:2]:
        change = {"status": {"conditions": [{"type": names.DISRUPTED} | written]}}
        await home.api.patch(paths.of("v1", "pods", "default", name, "status"), change, client.STRATEGIC)
    await home.start()
    await home.until(lambda: gone(home))


def test_the_mark_of_an_earlier_release_counts() -> None:
    condition = {"type": names.DISRUPTED, "status": "True", "reason": REASON, "message": evictors.WHOLE_GANG_MESSAGE}
    item = live.pod("w-0") | {"status": {"conditions": [condition]}}
    item["metadata"] |= {"uid": "u", "namespace": "default", "resourceVersion": "1"}
    assert pods.read(item).evicted == REASON
