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

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.writer import timelines
from scheduler.core.gang import effects, events
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, plans

BOUND = "pods"
"""The kind in the informer store whose changes show that pods were bound."""

WRITE = "write"
"""The name of the stage that contains all other stages of writing a plan."""


class Listener:
    """The base class for receivers of scheduling notifications, such as metrics and tracing.

    Every method does nothing by default.
    """

    def turned(self, seconds: float) -> None:
        """Handle the end of a control loop iteration that took `seconds`."""

    def decided(self, event: events.Event, follows: Sequence[effects.Effect], seconds: float) -> None:
        """Handle a decision: the decision machine took `seconds` to answer `event` with the effects `follows`."""

    def planned(self, timeline: timelines.Timeline, effect: effects.Start | effects.Refill, seconds: float) -> None:
        """Handle the placement of a gang, whose decision took `seconds`."""

    def waits(self, timeline: timelines.Timeline, effect: effects.Wait | effects.Reject) -> None:
        """Handle the decision that a gang must wait or is rejected."""

    def began(self, timeline: timelines.Timeline, name: str) -> None:
        """Handle the start of the stage `name` of writing a gang's plan."""

    def stage(self, timeline: timelines.Timeline, name: str, began: float, ended: float, problem: str) -> None:
        """Handle the end of a stage of writing a plan. The times are monotonic, and `problem` is empty on success."""

    def written(self, timeline: timelines.Timeline, seconds: float) -> None:
        """Handle the ungating of all pods of a gang, `seconds` after the gang became complete."""

    def bound(self, timeline: timelines.Timeline, seconds: float) -> None:
        """Handle the binding of a gang's last pod, `seconds` after the gang became complete."""

    def failed(self, timeline: timelines.Timeline, problem: str) -> None:
        """Handle a failure to write a gang's plan."""

    def ended(self, timeline: timelines.Timeline) -> None:
        """Handle the notification that a gang was evicted or is no longer tracked."""

    def fenced(self) -> None:
        """Handle a write that was refused because this process is no longer the leader."""

    def recovered(self, plans: int) -> None:
        """Handle the recovery of a previous leader's unfinished plans. `plans` is their number."""


@dataclass(slots=True, eq=False)
class Stage:
    """A context manager that times one stage of writing a gang's plan and notifies the listeners."""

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
    """Records when each gang reaches the milestones of its start, and notifies listeners such as metrics and tracing.

    Parameters
    ----------
    trace : callable
        Returns the traceparent of a gang, or "".

    Attributes
    ----------
    by_gang : dict of key to Timeline
        The timelines of the tracked gangs.
    """

    listeners: tuple[Listener, ...] = ()
    trace: Callable[[observed_gangs.ObservedGang], str] = lambda _: ""
    by_gang: dict[str, timelines.Timeline] = field(default_factory=dict)
    _gang_of: dict[str, str] = field(default_factory=dict)

    def turned(self, seconds: float) -> None:
        """Notify the listeners that a control loop iteration has ended after `seconds`."""
        for listener in self.listeners:
            listener.turned(seconds)

    def met(self, gang: tracked_gangs.TrackedGang) -> None:
        """Begin recording the milestones of a newly seen gang's start, for metrics and traces."""
        self.by_gang.setdefault(gang.key, timelines.Timeline(gang.key, time.monotonic()))

    def completed(self, gang: tracked_gangs.TrackedGang) -> None:
        """Record when a gang became complete, unless a pod is terminating. A new pod resets that time."""
        timeline = self.by_gang.get(gang.key)
        if timeline is None or any(member.pod.deleting for member in gang.workload.members):
            return
        members = frozenset(gang.uids)
        if timeline.complete is None or not members <= timeline.members:
            timeline.complete = time.monotonic()
            timeline.workload = gang.workload
        timeline.members = members

    def decided(self, event: events.Event, follows: Sequence[effects.Effect], seconds: float) -> None:
        """Notify the listeners of a decision, and update the timelines of the affected gangs."""
        for listener in self.listeners:
            listener.decided(event, follows, seconds)
        for effect in follows:
            timeline = self.by_gang.get(effect.gang.name)
            if timeline is not None:
                self._effect(timeline, effect, seconds)

    def writing(self, gang: tracked_gangs.TrackedGang, new: plans.Plan) -> None:
        """Record that a plan is about to be written, and start tracking the binding of its pods."""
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

    def stage(self, key: str, name: str) -> Stage:
        """Return a context manager that times a stage of a plan write. The `WRITE` stage adds the gang and trace to logs."""
        return Stage(self.by_gang.get(key), name, self.listeners, self.trace)

    def written(self, gang: tracked_gangs.TrackedGang) -> None:
        """Record that all pods of a gang were ungated, and notify the listeners."""
        timeline = self.by_gang.get(gang.key)
        if timeline is None or timeline.written is not None:
            return
        timeline.written = time.monotonic()
        for listener in self.listeners if timeline.complete is not None else ():
            listener.written(timeline, timeline.written - (timeline.complete or timeline.written))
        self._settle(timeline)

    def failed(self, gang: tracked_gangs.TrackedGang, problem: str) -> None:
        """Notify the listeners that a gang's plan could not be written."""
        timeline = self.by_gang.get(gang.key)
        if timeline is not None:
            for listener in self.listeners:
                listener.failed(timeline, problem)

    def ended(self, key: str, last_pods: Sequence[pods.Pod] = ()) -> None:
        """Drop a gang's timeline and notify the listeners."""
        timeline = self.by_gang.pop(key, None)
        if timeline is not None:
            self._forget(timeline)
            timeline.last_pods = last_pods
            for listener in self.listeners:
                listener.ended(timeline)

    def fenced(self) -> None:
        """Notify the listeners that a write was refused because this process is no longer the leader."""
        for listener in self.listeners:
            listener.fenced()

    def recovered(self, plans: int) -> None:
        """Notify the listeners of how many unfinished plans of a previous leader were completed or rolled back."""
        for listener in self.listeners:
            listener.recovered(plans)

    def changed(self, change: informer_store.Change) -> None:
        """Record the binding time if a watch event shows that a gang's planned pod is bound."""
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
                # The recreated pods start a new timeline.
                self.by_gang[timeline.key] = timelines.Timeline(timeline.key, time.monotonic())

    def _settle(self, timeline: timelines.Timeline) -> None:
        """Notify the listeners, once, when all pods of a gang are ungated and bound."""
        if timeline.written is None or timeline.pending or timeline.bound is not None:
            return
        timeline.bound = max(timeline.written, timeline.last_bound)
        for listener in self.listeners if timeline.complete is not None else ():
            listener.bound(timeline, timeline.bound - (timeline.complete or timeline.bound))

    def _forget(self, timeline: timelines.Timeline) -> None:
        for uid in timeline.pending:
            self._gang_of.pop(uid, None)
        timeline.pending = set()
