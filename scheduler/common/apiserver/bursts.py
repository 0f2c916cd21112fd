"""Events that can wait: of a burst only the last one about each object is taken, a little later."""

import asyncio
import math
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field

AT_ONCE = 50
"""So many events of a period are taken as they come: a quiet cluster is followed without delay."""

PERIOD_S = 2.0
"""The longest wait of an event. A new pod is made, bound and started within about that time."""

HURRY_S = 10.0
"""For so long no event waits after somebody could not wait: questions come in bursts too."""

NEW_S = 20.0
"""The longest wait of a new object that means nothing before its next change: kube-scheduler's queue is rarely longer."""


@dataclass(slots=True, eq=False)
class Burst:
    """The events that wait, each as the call that takes it."""

    _waiting: dict[Hashable, Callable[[], None]] = field(default_factory=dict)
    _count: int = 0
    _timer: asyncio.TimerHandle | None = None
    _hurries_until: float = -math.inf

    def add(self, about: Hashable, take: Callable[[], None]) -> None:
        """Take an event now or at the end of the period; it replaces one that waits about the same object."""
        if not self.count():
            self._waiting.pop(about, None)
            take()
        else:
            self._waiting[about] = take

    def count(self) -> bool:
        """Count an event; return whether it is of a burst, and may wait."""
        running = asyncio.get_running_loop()
        if self._timer is None:
            self._timer = running.call_later(PERIOD_S, self._end)
        self._count += 1
        return self._count > AT_ONCE and running.time() >= self._hurries_until

    def hurry(self) -> bool:
        """Take new events as they come for a while; return whether older ones wait."""
        self._hurries_until = asyncio.get_running_loop().time() + HURRY_S
        return bool(self._waiting)

    def take(self, about: Hashable) -> None:
        """Take the event that waits about one object, if any."""
        if (take := self._waiting.pop(about, None)) is not None:
            take()

    def take_all(self) -> None:
        """Take all events that wait."""
        for about in list(self._waiting):
            self.take(about)

    def close(self) -> None:
        """End the period without taking anything."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._count = None, 0

    def _end(self) -> None:
        goes_on = self._count > 2 * AT_ONCE
        self.close()
        if goes_on:  # the cluster is not quiet, and an event that is taken alone costs a turn of the control loop
            self._timer, self._count = asyncio.get_running_loop().call_later(PERIOD_S, self._end), AT_ONCE
        self.take_all()


@dataclass(slots=True, eq=False)
class Newcomers:
    """New objects of a burst that no decision depends on, in groups. Most change soon, and are never read as they were made."""

    _groups: dict[Hashable, dict[str, Callable[[], None]]] = field(default_factory=dict)
    _timer: asyncio.TimerHandle | None = None

    def add(self, group: Hashable, name: str, take: Callable[[], None]) -> None:
        """Take an object within `NEW_S`."""
        self._groups.setdefault(group, {})[name] = take
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(NEW_S, self.take_all)

    def drop(self, group: Hashable, name: str) -> None:
        """Forget an object that has changed."""
        if name in self._groups.get(group, ()):
            del self._groups[group][name]
            if not any(self._groups.values()):
                self.take_all()  # none: the next burst gets all of its time

    def take(self, group: Hashable) -> None:
        """Take the objects of one group."""
        for take in self._groups.pop(group, {}).values():
            take()

    def take_all(self) -> None:
        """Take all objects."""
        self.close()
        for group in list(self._groups):
            self.take(group)

    def close(self) -> None:
        """Stop the clock without taking anything."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
