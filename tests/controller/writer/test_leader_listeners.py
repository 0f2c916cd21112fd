"""The observer follows a gang from its last pod to its last binding, whatever the order of the news."""

from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.writer import leader_listeners, timelines
from scheduler.core.gang import effects, events
from scheduler.core.model import gangs, requests
from scheduler.core.placement import placements
from scheduler.endpoints.explain import history
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, plans

GANG = gangs.Gang("ml/g", (gangs.Role("worker", 2, requests.PodRequest(gpus=8)),))
IDENTITY = observed_gangs.Identity("ml", "g", "Annotated")


@dataclass
class Heard(leader_listeners.Listener):
    """Keeps what it hears."""

    events: list[tuple[str, Any]] = field(default_factory=list)

    def written(self, timeline: timelines.Timeline, seconds: float) -> None:
        self.events.append(("written", timeline.waited))

    def bound(self, timeline: timelines.Timeline, seconds: float) -> None:
        self.events.append(("bound", timeline.waited))

    def stage(self, timeline: timelines.Timeline, name: str, began: float, ended: float, problem: str) -> None:
        self.events.append((name, problem))

    def ended(self, timeline: timelines.Timeline) -> None:
        self.events.append(("ended", timeline.key))


def member(number: int, node: str = "", deleting: bool = False) -> observed_gangs.Member:
    pod = pods.Pod("ml", f"w-{number}", f"u{number}", "1", {}, {}, node=node, deleting=deleting)
    return observed_gangs.Member(number, "worker", number, pod)


def gang(*members: observed_gangs.Member) -> tracked_gangs.TrackedGang:
    return tracked_gangs.TrackedGang(observed_gangs.ObservedGang(IDENTITY, pods.Owner(), GANG, members))


def planned() -> plans.Plan:
    pods = tuple(plans.PlannedPod(i, "worker", f"w-{i}", f"u{i}", "n") for i in range(2))
    return plans.Plan(IDENTITY, pods, 1)


def moved(number: int, node: str) -> informer_store.Change:
    return informer_store.Change("pods", ("ml", f"w-{number}"), None, member(number, node).pod)


@pytest.fixture
def heard() -> Heard:
    return Heard()


@pytest.fixture
def observer(heard: Heard) -> leader_listeners.Observer:
    return leader_listeners.Observer((heard,))


def begun(observer: leader_listeners.Observer, *members: observed_gangs.Member) -> tracked_gangs.TrackedGang:
    tracked = gang(*members)
    observer.met(tracked)
    observer.completed(tracked)
    observer.writing(tracked, planned())
    return tracked


def test_a_gang_is_bound_with_its_last_pod_and_only_once(observer: leader_listeners.Observer, heard: Heard) -> None:
    tracked = begun(observer, member(0), member(1))
    observer.written(tracked)
    observer.changed(moved(0, "n"))
    observer.changed(moved(1, ""))
    assert heard.events == [("written", False)]
    observer.changed(moved(1, "n"))
    observer.changed(moved(1, "n"))
    observer.written(tracked)
    assert heard.events == [("written", False), ("bound", False)]


def test_bindings_may_be_seen_before_the_writing_has_ended(observer: leader_listeners.Observer, heard: Heard) -> None:
    tracked = begun(observer, member(0), member(1))
    observer.changed(moved(0, "n"))
    observer.changed(moved(1, "n"))
    assert heard.events == []
    observer.written(tracked)
    assert heard.events == [("written", False), ("bound", False)]


def test_pods_that_run_already_are_not_waited_for(observer: leader_listeners.Observer, heard: Heard) -> None:
    tracked = begun(observer, member(0, "n"), member(1))
    observer.written(tracked)
    observer.changed(moved(1, "n"))
    assert heard.events[-1] == ("bound", False)


def test_a_gang_that_becomes_smaller_is_not_ungated_again(observer: leader_listeners.Observer, heard: Heard) -> None:
    whole = begun(observer, member(0, "n"), member(1, "n"))
    observer.written(whole)
    before = list(heard.events)
    observer.writing(whole, replace(planned(), pods=planned().pods[:1]))
    observer.written(whole)
    assert heard.events == before


def test_a_replacement_is_timed_from_its_own_coming(
    observer: leader_listeners.Observer, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = 100.0
    monkeypatch.setattr("time.monotonic", lambda: now)
    begun(observer, member(0, "n"), member(1, "n"))
    now = 9000.0
    observer.completed(gang(member(0, "n"), member(1, "n")))
    assert observer.by_gang["ml/g"].complete == 100.0
    observer.completed(gang(member(0, "n"), member(2)))
    assert observer.by_gang["ml/g"].complete == 9000.0


def test_the_history_of_a_gang_has_no_refills_with_nothing(heard: Heard) -> None:
    past = history.History()
    held = placements.Placement(GANG, (), "r", "rack")
    refills = [effects.Refill(GANG, held, ranks, 2, "test") for ranks in ((), (1,))]
    past.decided(events.Tick(), refills, 0.0)
    assert [entry.text() for entry in past.of("ml/g")] == ["1 more pod; now 0 pods on 0 nodes in rack r, 0 devices"]


def test_an_evicted_gang_begins_anew_with_its_new_pods(observer: leader_listeners.Observer, heard: Heard) -> None:
    tracked = begun(observer, member(0), member(1))
    observer.written(tracked)
    observer.changed(moved(0, "n"))
    observer.changed(moved(1, "n"))
    held = placements.Placement(GANG, (), "r", "rack")
    evict = effects.Evict(GANG, held, effects.Eviction.PREEMPTED, "test")
    observer.decided(events.GangSubmitted(GANG), [evict], 0.0)
    assert heard.events[-1] == ("ended", "ml/g")
    leaving = gang(member(0, "n", deleting=True), member(1, "n", deleting=True))
    observer.completed(leaving)
    assert observer.by_gang["ml/g"].complete is None, "the old pods are no new gang"
    again = gang(*(replace(member(i), pod=replace(member(i).pod, uid=f"v{i}")) for i in range(2)))
    observer.completed(again)
    assert observer.by_gang["ml/g"].complete is not None


def test_a_stage_that_fails_is_reported_with_its_problem_and_raises_on(
    observer: leader_listeners.Observer, heard: Heard
) -> None:
    begun(observer, member(0), member(1))
    with pytest.raises(LookupError, match="gone"), observer.stage("ml/g", "claims"):
        raise LookupError("gone")
    with observer.stage("ml/g", "status"):
        pass
    with observer.stage("ml/unknown", "status"):
        pass
    assert heard.events == [("claims", "LookupError: gone"), ("status", "")]


def test_a_gang_that_has_ended_leaves_nothing_behind(observer: leader_listeners.Observer) -> None:
    begun(observer, member(0), member(1))
    observer.ended("ml/g")
    observer.changed(moved(0, "n"))
    assert not observer.by_gang and not observer._gang_of
