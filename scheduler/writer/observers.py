"""Notifies metrics and traces of what a leader does.

The control loop, the executor and the plan writer notify the observer. It keeps the timeline of each gang from its first pod
to its last binding, and notifies the listeners. Nothing here decides anything, and a listener must neither wait nor raise.
"""

import contextvars
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import structlog

from scheduler.cluster import mirror
from scheduler.gang import effects, events
from scheduler.lifecycle import tracked_gangs
from scheduler.workloads import observed_gangs, plans
from scheduler.writer import timelines

BOUND = "pods"
"""The kind whose changes show bindings."""

WRITE = "write"
"""The stage that all others of a plan are in."""


class Listener:
    """What is notified; each method may be left as it is, which does nothing."""

    def turned(self, seconds: float) -> None:
        """A turn of the loop has ended."""

    def decided(self, event: events.Event, follows: Sequence[effects.Effect], seconds: float) -> None:
        """The machine has answered an event."""

    def planned(self, timeline: timelines.Timeline, effect: effects.Start | effects.Refill, seconds: float) -> None:
        """A gang was given its devices; the decision took `seconds`."""

    def waits(self, timeline: timelines.Timeline, effect: effects.Wait | effects.Reject) -> None:
        """The machine said why a gang does not start."""

    def began(self, timeline: timelines.Timeline, name: str) -> None:
        """Part of the writing of a gang begins."""

    def stage(self, timeline: timelines.Timeline, name: str, began: float, ended: float, problem: str) -> None:
        """Part of the writing of a gang has ended, in seconds of the monotonic clock; "" for no problem."""

    def written(self, timeline: timelines.Timeline, seconds: float) -> None:
        """All pods of a gang were released, so long after it was complete."""

    def bound(self, timeline: timelines.Timeline, seconds: float) -> None:
        """The last pod of a gang has its node, so long after it was complete."""

    def failed(self, timeline: timelines.Timeline, problem: str) -> None:
        """A plan could not be written."""

    def ended(self, timeline: timelines.Timeline) -> None:
        """A gang is tracked no more."""

    def fenced(self) -> None:
        """A write was refused because this process does not lead any more."""

    def recovered(self, plans: int) -> None:
        """Unfinished plans of a leader before were finished or undone."""


@dataclass(slots=True, eq=False)
class Stage:
    """Part of the writing of a gang, from the beginning of a block to its end."""

    timeline: timelines.Timeline | None
    name: str
    listeners: tuple[Listener, ...]
    trace: Callable[[observed_gangs.ObservedGang], str]
    began: float = 0.0
    tokens: Mapping[str, contextvars.Token[Any]] = field(default_factory=dict)

    def __enter__(self) -> None:
        self.began = time.monotonic()
        if self.timeline is None:
            return
        if self.name == WRITE:
            trace = self.trace(self.timeline.workload) if self.timeline.workload is not None else ""
            names = {"gang": self.timeline.key, "trace_id": trace[3:35]} if trace else {"gang": self.timeline.key}
            self.tokens = structlog.contextvars.bind_contextvars(**names)
        for listener in self.listeners:
            listener.began(self.timeline, self.name)

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: Any) -> None:
        if self.timeline is None:
            return
        problem = f"{type(error).__name__}: {error}" if error is not None else ""
        for listener in self.listeners:
            listener.stage(self.timeline, self.name, self.began, time.monotonic(), problem)
        if self.tokens:
            structlog.contextvars.reset_contextvars(**self.tokens)


@dataclass(slots=True, eq=False)
class Observer:
    """Keeps the timelines of one term.

    Parameters
    ----------
    trace : callable
        Returns the traceparent of a gang, "" for none.

    Attributes
    ----------
    by_gang : dict of key to Timeline
        Those of the gangs that are tracked.
    """

    listeners: tuple[Listener, ...] = ()
    trace: Callable[[observed_gangs.ObservedGang], str] = lambda _: ""
    by_gang: dict[str, timelines.Timeline] = field(default_factory=dict)
    _gang_of: dict[str, str] = field(default_factory=dict)

    def turned(self, seconds: float) -> None:
        """A turn of the loop has ended."""
        for listener in self.listeners:
            listener.turned(seconds)

    def met(self, gang: tracked_gangs.TrackedGang) -> None:
        """Begin the timeline of a gang."""
        self.by_gang.setdefault(gang.key, timelines.Timeline(gang.key, time.monotonic()))

    def completed(self, gang: tracked_gangs.TrackedGang) -> None:
        """All members of a gang are there, and none of them is about to go; with a new pod the time begins anew."""
        timeline = self.by_gang.get(gang.key)
        if timeline is None or any(member.pod.deleting for member in gang.workload.members):
            return
        members = frozenset(gang.uids)
        if timeline.complete is None or not members <= timeline.members:
            timeline.complete = time.monotonic()
            timeline.workload = gang.workload
        timeline.members = members

    def decided(self, event: events.Event, follows: Sequence[effects.Effect], seconds: float) -> None:
        """The machine has answered an event."""
        for listener in self.listeners:
            listener.decided(event, follows, seconds)
        for effect in follows:
            timeline = self.by_gang.get(effect.gang.name)
            if timeline is not None:
                self._effect(timeline, effect, seconds)

    def writing(self, gang: tracked_gangs.TrackedGang, new: plans.Plan) -> None:
        """A plan is about to be written."""
        timeline = self.by_gang.get(gang.key)
        if timeline is None:
            return
        planned = {pod.uid for pod in timeline.plan.pods} if timeline.plan else set()
        timeline.workload = gang.workload
        timeline.plan = new
        if all(pod.uid in planned for pod in new.pods):
            return  # the gang only became smaller
        timeline.written = None
        nodes = {member.pod.uid: member.pod.node for member in gang.workload.members}
        self._forget(timeline)
        timeline.pending = {pod.uid for pod in new.pods if not nodes.get(pod.uid)}
        self._gang_of.update(dict.fromkeys(timeline.pending, gang.key))

    def stage(self, key: str, name: str) -> "Stage":
        """Measure part of the writing of a gang; what is logged in the whole of it names gang and trace."""
        return Stage(self.by_gang.get(key), name, self.listeners, self.trace)

    def written(self, gang: tracked_gangs.TrackedGang) -> None:
        """All pods of a gang were released."""
        timeline = self.by_gang.get(gang.key)
        if timeline is None or timeline.written is not None:
            return
        timeline.written = time.monotonic()
        for listener in self.listeners if timeline.complete is not None else ():
            listener.written(timeline, timeline.written - (timeline.complete or timeline.written))
        self._settle(timeline)

    def failed(self, gang: tracked_gangs.TrackedGang, problem: str) -> None:
        """A plan could not be written."""
        timeline = self.by_gang.get(gang.key)
        if timeline is not None:
            for listener in self.listeners:
                listener.failed(timeline, problem)

    def ended(self, key: str) -> None:
        """A gang is tracked no more."""
        timeline = self.by_gang.pop(key, None)
        if timeline is not None:
            self._forget(timeline)
            for listener in self.listeners:
                listener.ended(timeline)

    def fenced(self) -> None:
        """A write was refused because this process does not lead any more."""
        for listener in self.listeners:
            listener.fenced()

    def recovered(self, plans: int) -> None:
        """Unfinished plans of a leader before were finished or undone."""
        for listener in self.listeners:
            listener.recovered(plans)

    def changed(self, change: mirror.Change) -> None:
        """An object changed in the mirror; a pod of ours that has its node now is bound."""
        if change.kind != BOUND or change.after is None or not change.after.node:
            return
        key = self._gang_of.pop(change.after.uid, None)
        timeline = self.by_gang.get(key) if key is not None else None
        if timeline is not None:
            timeline.pending.discard(change.after.uid)
            timeline.last_bound = time.monotonic()
            self._settle(timeline)

    def _effect(self, timeline: timelines.Timeline, effect: effects.Effect, seconds: float) -> None:
        match effect:
            case effects.Start() | effects.Refill():
                timeline.planned = time.monotonic()
                for listener in self.listeners:
                    listener.planned(timeline, effect, seconds)
            case effects.Wait() | effects.Reject():
                timeline.waited = True
                for listener in self.listeners:
                    listener.waits(timeline, effect)
            case effects.Evict():
                self.ended(timeline.key)
                self.by_gang[timeline.key] = timelines.Timeline(
                    timeline.key, time.monotonic()
                )  # the pods are recreated

    def _settle(self, timeline: timelines.Timeline) -> None:
        """Notify once that a gang is bound: released, and each pod on its node."""
        if timeline.written is None or timeline.pending or timeline.bound is not None:
            return
        timeline.bound = max(timeline.written, timeline.last_bound)
        for listener in self.listeners if timeline.complete is not None else ():
            listener.bound(timeline, timeline.bound - (timeline.complete or timeline.bound))

    def _forget(self, timeline: timelines.Timeline) -> None:
        for uid in timeline.pending:
            self._gang_of.pop(uid, None)
        timeline.pending = set()
