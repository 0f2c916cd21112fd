"""Paces the refreshes of wait reasons, so that no status in a long queue grows old and none is computed in vain."""

import itertools
import math
from collections.abc import Container, Iterator
from dataclasses import dataclass, field

from scheduler.gang.parts import queues

FRONT, FRONT_S = 128, 35.0
"""The number of gangs at the front of the queue, and the time after which their outdated statuses go before all others."""

ROUND_S = 240.0
"""The time in which all other statuses are refreshed, if `MAX_RATE` allows."""

MAX_RATE = 20.0
"""The maximum number of those refreshes in a second."""


@dataclass(slots=True, eq=False)
class StatusRefreshes:
    """Knows which statuses were computed before the last change of the cluster.

    Attributes
    ----------
    outdated : set of gang
    _refreshed_at : dict of gang to float
        All waiting gangs, the least recently refreshed first.
    """

    outdated: set[str] = field(default_factory=set)
    _refreshed_at: dict[str, float] = field(default_factory=dict)
    _followed: tuple[int, int] = (0, 0)

    def update(self, queue: queues.Queue, changed: bool, now: float) -> None:
        """Follow the queue. A new gang has got its status on arrival. All are outdated if the cluster has `changed`."""
        if self._followed != (version := (queue.added, len(queue.waiting))):
            self._followed = version
            for name in self._refreshed_at.keys() - queue.waiting.keys():
                del self._refreshed_at[name]
                self.outdated.discard(name)
            self._refreshed_at.update(dict.fromkeys(sorted(queue.waiting.keys() - self._refreshed_at.keys()), now))
        if changed:
            self.outdated = set(queue.waiting)

    def mark_refreshed(self, name: str, now: float) -> None:
        self.outdated.discard(name)
        self._refreshed_at.pop(name, None)
        self._refreshed_at[name] = now

    def take(self, queue: queues.Queue, searched: Container[str], span_s: float, now: float) -> Iterator[str]:
        """Yield the gangs to refresh in a time of `span_s`. The `searched` ones are refreshed elsewhere, unless late."""
        front = (entry.gang.name for entry in itertools.islice(queue.in_order(), FRONT))
        late = [name for name in front if name in self.outdated and self._refreshed_at[name] + FRONT_S <= now]
        others = (
            name for name in self._refreshed_at if name in self.outdated and not (name in searched or name in late)
        )
        count = math.ceil(span_s * min(len(queue.waiting) / ROUND_S, MAX_RATE))
        for name in (*sorted(late, key=self._refreshed_at.__getitem__), *itertools.islice(others, count)):
            self.mark_refreshed(name, now)
            yield name
