"""When to look for what would let waiting gangs start, so that looking never holds the loop up for long."""

import math
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from scheduler.gang import capacity_search, decision_machine
from scheduler.gang.reservations.reserved_capacity import Purpose

LOOKED = 16
"""Gangs at the head of the queue for which it is looked; the others come nearer first."""

GAP_S = 0.5
"""At most one search in this time."""

SHARE = 10.0
"""And none before so many times what the last one took: some tenths of a second on a large fleet."""

AGAIN_S = 5.0
"""A gang is looked at again after this, if the fleet has changed."""

BEHIND_S = 0.5
"""Between two of the gangs behind those: nobody looks for room for them, but what they lack is said anew."""


@dataclass(slots=True, eq=False)
class RoomSearch:
    """What was looked for.

    Attributes
    ----------
    standing : dict of gang to Offer
        RoomSearch that hold, as far as was looked.
    _behind : list of str
        Gangs behind the first that are still to be told what they lack by now.
    _told_of : int
        The fleet of which they are told, by `_fleet`.
    """

    clock: Callable[[], float] = time.perf_counter
    standing: dict[str, capacity_search.Offer] = field(default_factory=dict)
    _asked: dict[str, tuple[int, float]] = field(default_factory=dict)
    _free_at: float = -math.inf
    _behind: list[str] = field(default_factory=list)
    _told_of: int = -1
    _next_at: float = -math.inf

    def due(self, core: decision_machine.Machine) -> float:
        """Return when the next search is due; infinite for never."""
        first = max(self._free_at, min((at for _, at in self._waiting(core)), default=math.inf))
        news = len(core.queue.waiting) > LOOKED and self._told_of != _fleet(core)
        return min(first, self._next_at) if news or self._behind else first

    def turn(self, core: decision_machine.Machine, now: float) -> Iterator[tuple[str, capacity_search.Offer | None]]:
        """Yield what came of a search, if one was due: None where others could make no room."""
        for name in [name for name in self._asked if name not in core.queue.waiting]:
            del self._asked[name]
            self.standing.pop(name, None)
        if behind := self._next_behind(core, now):
            yield behind, None
        name = next((name for name, at in self._waiting(core) if at <= now), "")
        if not name or now < self._free_at:
            return
        self._asked[name] = _state(core), now
        began = self.clock()
        offer = core.offer(name, now)
        self._free_at = now + max(GAP_S, SHARE * (self.clock() - began))
        self.standing.pop(name, None)
        if offer is not None:
            self.standing[name] = offer
        yield name, offer

    def _next_behind(self, core: decision_machine.Machine, now: float) -> str:
        """Return a gang behind the first that is to be told what it lacks by now, "" for none."""
        if now < self._next_at:
            return ""
        if not self._behind and self._told_of != _fleet(core) and len(core.queue.waiting) > LOOKED:
            self._told_of = _fleet(core)
            self._behind = [name for name in core.queue.waiting if name not in self._asked]
        while self._behind:
            name = self._behind.pop()
            if name in core.queue.waiting and name not in self._asked:
                self._next_at = now + BEHIND_S
                return name
        return ""

    def pause(self, now: float) -> None:
        """Search for nothing during `GAP_S`."""
        self._free_at = max(self._free_at, now + GAP_S)

    def forget(self) -> None:
        """Look again at every gang: what is said of it may have changed though the fleet has not."""
        self._told_of = -1
        self._asked = {name: (-1, at) for name, (_, at) in self._asked.items()}

    def _waiting(self, core: decision_machine.Machine) -> Iterator[tuple[str, float]]:
        """Yield the first waiting gangs with the time from which they may be looked at."""
        for _, entry in zip(range(LOOKED), core.queue.in_order(), strict=False):
            asked, at = self._asked.get(entry.gang.name, (-1, -math.inf))
            if asked != _state(core):
                yield entry.gang.name, at + AGAIN_S


@dataclass(slots=True, eq=False)
class ImmediateSearch:
    """Looks for gangs that are in the queue only until Kueue has its answer, and so can't wait for their turn.

    Such questions come in bursts. So searches may use their `SHARE` of the next `AGAIN_S` in advance.
    """

    clock: Callable[[], float] = time.perf_counter
    _free_at: float = -math.inf

    def offer(self, core: decision_machine.Machine, name: str, now: float) -> capacity_search.Offer | None:
        """Return what would let a gang start; None also where there is no time to look."""
        if not core.config.offers or self._free_at > now + AGAIN_S:
            return None
        began = self.clock()
        offer = core.offer(name, now)
        self._free_at = max(self._free_at, now) + SHARE * (self.clock() - began)
        return offer


def _first(core: decision_machine.Machine) -> str:
    """Return the gang that others are said to be behind; "" where they may overtake."""
    head = core.queue.head() if core.config.mode in ("fifo", "easy") else None
    return head.gang.name if head else ""


def _rivals(core: decision_machine.Machine) -> int:
    """Return how many tenants wait, where their shares decide who is first."""
    return len(core.queue.of_tenant) if core.ledger.tree.fair else 0


def _fleet(core: decision_machine.Machine) -> int:
    """Return a number that changes with what is free, and with who is first."""
    return hash((core.snapshot.version, _first(core), _rivals(core)))


def _state(core: decision_machine.Machine) -> int:
    """Return a number that changes with what is free or kept, with who is first, and with who may leave."""
    starving = core.reservations.starving
    kept = starving and (starving.owner.name, starving.nodes), frozenset(core.reservations.of(Purpose.QUOTA))
    timed = core.next_deadline() if core.calendar.entries else 0.0, len(core.held.past_soft_limit)
    return hash((core.snapshot.version, core.decisions, frozenset(core.budgets.items()), kept, timed, _fleet(core)))
