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


@dataclass(slots=True, eq=False)
class Burst:
    """The events that wait, each as the call that takes it."""

    _waiting: dict[Hashable, Callable[[], None]] = field(default_factory=dict)
    _count: int = 0
    _timer: asyncio.TimerHandle | None = None
    _hurries_until: float = -math.inf

    def add(self, about: Hashable, take: Callable[[], None]) -> None:
        """Take an event now or at the end of the period; it replaces one that waits about the same object."""
        running = asyncio.get_running_loop()
        if self._timer is None:
            self._timer = running.call_later(PERIOD_S, self._end)
        self._count += 1
        if self._count <= AT_ONCE or running.time() < self._hurries_until:
            self._waiting.pop(about, None)
            take()
        else:
            self._waiting[about] = take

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
        self.close()
        self.take_all()
