"""Coalesce bursts of non-urgent watch events, so that only the latest event of each object is handled.

The scheduler uses this for pods without a claim, a gate or an annotation of Muster, which only take capacity:

- The first 50 events in 2 s are read at once. Of the others, only the last one about each pod is read, at the end of
  those 2 s. While the burst goes on, none is read at once. Each turn of the loop and each answer of the extender first
  reads what waits.
- A new pod of a burst holds nothing while it is in kube-scheduler's queue. It is not read until it changes, 20 s have
  passed, or a pod that can't wait changes in its namespace. A gang member without claims and gate can so keep its gang
  incomplete for that time. Pods with `nodeName`, `affinity` or `schedulingGroup` are exempt.
- A bound pod that differs from an earlier one only in name, node, annotations and times is read as its copy.
  Consecutive pods that hold the same are one event for the machine.
"""

import asyncio
import math
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field

AT_ONCE = 50
"""The number of events per period that are handled immediately, so that a quiet cluster sees no delay."""

PERIOD_S = 2.0
"""The longest time an event is deferred. A pod is created, bound and started in about this time."""

HURRY_S = 10.0
"""How long `Burst.hurry` disables deferral. Requests that need fresh state also arrive in bursts."""

NEW_S = 20.0
"""The longest time `Newcomers` defers a new object. Pods rarely spend longer in kube-scheduler's queue."""


@dataclass(slots=True, eq=False)
class Burst:
    """Defers watch events while many arrive at once, so that only the latest event of each object is handled."""

    _waiting: dict[Hashable, Callable[[], None]] = field(default_factory=dict)
    _count: int = 0
    _timer: asyncio.TimerHandle | None = None
    _hurries_until: float = -math.inf

    def add(self, about: Hashable, take: Callable[[], None]) -> None:
        """Run a watch event's handler `take` now or, during a burst of events, within `PERIOD_S`.

        It replaces any handler that is still deferred for the object `about`.
        """
        if not self.count():
            self._waiting.pop(about, None)
            take()
        else:
            self._waiting[about] = take

    def count(self) -> bool:
        """Count an event, and return whether it is part of a burst and may be deferred."""
        running = asyncio.get_running_loop()
        if self._timer is None:
            self._timer = running.call_later(PERIOD_S, self._end)
        self._count += 1
        return self._count > AT_ONCE and running.time() >= self._hurries_until

    def hurry(self) -> bool:
        """Stop deferring new events for `HURRY_S`, and return whether earlier events are still pending."""
        self._hurries_until = asyncio.get_running_loop().time() + HURRY_S
        return bool(self._waiting)

    def take(self, about: Hashable) -> None:
        """Run the pending callback of one object, if any."""
        if (take := self._waiting.pop(about, None)) is not None:
            take()

    def take_all(self) -> None:
        """Run all pending callbacks."""
        for about in list(self._waiting):
            self.take(about)

    def close(self) -> None:
        """Cancel the period's timer and reset the count, without running pending callbacks."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._count = None, 0

    def _end(self) -> None:
        goes_on = self._count > 2 * AT_ONCE
        self.close()
        if goes_on:  # keep deferring: each event handled separately costs an iteration of the control loop
            self._timer, self._count = asyncio.get_running_loop().call_later(PERIOD_S, self._end), AT_ONCE
        self.take_all()


@dataclass(slots=True, eq=False)
class Newcomers:
    """Defers handling the ADDED watch events of objects that affect no scheduling decision yet.

    Most such objects are updated soon, so their first version never has to be processed. Events can be flushed by
    group.
    """

    _groups: dict[Hashable, dict[str, Callable[[], None]]] = field(default_factory=dict)
    _timer: asyncio.TimerHandle | None = None

    def add(self, group: Hashable, name: str, take: Callable[[], None]) -> None:
        """Schedule the callback `take` for a new object to run within `NEW_S`."""
        self._groups.setdefault(group, {})[name] = take
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(NEW_S, self.take_all)

    def drop(self, group: Hashable, name: str) -> None:
        """Discard an object's pending callback because a newer event supersedes it."""
        if name in self._groups.get(group, ()):
            del self._groups[group][name]
            if not any(self._groups.values()):
                self.take_all()  # only resets the timer, so that the next burst gets the full delay

    def take(self, group: Hashable) -> None:
        """Run the pending callbacks of one group."""
        for take in self._groups.pop(group, {}).values():
            take()

    def take_all(self) -> None:
        """Cancel the timer and run all pending callbacks."""
        self.close()
        for group in list(self._groups):
            self.take(group)

    def close(self) -> None:
        """Cancel the timer without running pending callbacks."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
