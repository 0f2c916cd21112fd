"""Paces the refreshes of wait reasons, so that no status in a long queue grows old and none is computed in vain."""

import itertools
import math
from collections.abc import Callable, Container, Iterator
from dataclasses import dataclass, field

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues

FRONT, FRONT_S = 128, 35.0
"""The number of gangs at the front of the queue, and the time after which their outdated statuses go before all others."""

ROUND_S = 240.0
"""The time in which all other statuses are refreshed, if `MAX_RATE` allows."""

MAX_RATE = 20.0
"""The maximum number of those refreshes in a second."""

SHARED = 100
"""The maximum number of statuses that one refresh confirms. The next refresh waits for as long as they would have taken."""


@dataclass(slots=True, eq=False)
class StatusRefreshes:
    """Knows which statuses were computed before the last change of the cluster.

    Attributes
    ----------
    outdated : set of gang
    _refreshed_at : dict of gang to float
        All waiting gangs, the least recently refreshed first.
    _confirmed : int
        The number of turns to skip, because those statuses were confirmed ahead of their turns.
    """

    outdated: set[str] = field(default_factory=set)
    _refreshed_at: dict[str, float] = field(default_factory=dict)
    _followed: tuple[int, int] = (0, 0)
    _confirmed: int = 0

    def update(self, queue: queues.Queue, changed: bool, now: float) -> None:
        """Follow the queue. A new gang has got its status on arrival. All are outdated if the cluster has `changed`."""
        if self._followed != (version := (queue.added, len(queue.waiting))):
            self._followed = version
            for name in self._refreshed_at.keys() - queue.waiting.keys():
                del self._refreshed_at[name]
            self.outdated.intersection_update(queue.waiting)
            self._refreshed_at.update(dict.fromkeys(sorted(queue.waiting.keys() - self._refreshed_at.keys()), now))
        if changed:
            self.outdated = set(queue.waiting)

    def mark_refreshed(self, name: str, now: float) -> None:
        self.outdated.discard(name)
        self._refreshed_at.pop(name, None)
        self._refreshed_at[name] = now

    def confirm_equals(
        self, state: state_views.StateView, name: str, shown: Callable[[str], object], now: float
    ) -> None:
        """Count as refreshed the gangs that would be told the same as one whose status has just been found unchanged.

        They are behind it, have its request, tenant and priority, and their statuses show the same. No gang with a
        reservation lies in between, since that would exclude only those behind it. The front is refreshed one by one.
        """
        queue = state.queue
        entry, first = queue.waiting.get(name), next(itertools.islice(queue.entries_in_order(), FRONT, None), None)
        if entry is None or entry.hold or first is None or entry.attempt_order_key < first.attempt_order_key:
            return
        owners = filter(None, (queue.waiting.get(each.owner.name) for each in state.reservations))
        end = min((each.key for each in owners if each.key >= entry.key), default=entry.key_at_end_of_priority)
        behind = (
            each.gang.name
            for each in itertools.islice(queue.equivalent_entries_behind(entry), SHARED)
            if each.key < end
        )
        own = shown(name)
        for other in behind:
            if other in self.outdated and shown(other) == own:
                self.mark_refreshed(other, now)
                self._confirmed += 1

    def take(self, queue: queues.Queue, searched: Container[str], span_s: float, now: float) -> Iterator[str]:
        """Yield the gangs to refresh in a time of `span_s`. The `searched` ones are refreshed elsewhere, unless late."""
        front = (entry.gang.name for entry in itertools.islice(queue.entries_in_order(), FRONT))
        late = [name for name in front if name in self.outdated and self._refreshed_at[name] + FRONT_S <= now]
        for name in sorted(late, key=self._refreshed_at.__getitem__):
            self.mark_refreshed(name, now)
            yield name
        for _ in range(math.ceil(span_s * min(len(queue.waiting) / ROUND_S, MAX_RATE))):
            if self._confirmed:
                self._confirmed -= 1
                continue
            others = (name for name in self._refreshed_at if name in self.outdated and name not in searched)
            if (oldest := next(others, None)) is None:
                return
            self.mark_refreshed(oldest, now)
            yield oldest
