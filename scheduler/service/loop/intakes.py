"""Orders the gangs to reconcile into batches. A batch may take several turns, and ends before the next one begins.

The gangs that are waiting when a leader starts form many small batches, so that running gangs are served in between.
These follow the queue order, so no gang overtakes another by being loaded early. Only gangs within a nominal quota are
loaded ahead of their turn, or a borrower would take the GPUs that the last leader had withheld for them.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.gang.tenants import quotas
from scheduler.gang.tenants.tenant_trees import ROOT
from scheduler.model import gangs
from scheduler.workloads import observed_gangs

AT_ONCE = 50
"""The number of waiting gangs in a batch. Each API round trip of a plan may have to wait for one batch."""


class Position(NamedTuple):
    """The key that orders gangs for reconciliation, smallest first."""

    holds_nothing: bool
    waits: bool
    precedence: int
    minus_priority: int
    turn_s: float


Placed = tuple[observed_gangs.Identity, Position]


def precedence(ledger: quotas.Ledger, waiting: Mapping[str, gangs.Gang]) -> dict[str, int]:
    """Return a negative `Position.precedence` for the gangs within a nominal quota. `waiting` is in queue order.

    Each tenant keeps its own order: a gang behind borrowers of its tenant takes them along, after the other owners.
    """
    trial, found, borrowers = ledger.trial(), dict[str, int](), dict[str, list[str]]()
    for key, gang in waiting.items():
        if trial.guarantor(gang) == ROOT:
            borrowers.setdefault(gang.tenant, []).append(key)
            continue
        trial.charge(quotas.minimum(gang), +1)
        found |= dict.fromkeys([*borrowers[gang.tenant], key], -1) if gang.tenant in borrowers else {key: -2}
    return found


@dataclass(slots=True, eq=False)
class Intake:
    """The rest of the current batch, and the waiting gangs that a new leader has yet to put into one.

    Attributes
    ----------
    done : Event
        Set at the end of a new leader's last batch.
    _turns_left : int or None
        Fixed in the first iteration, so that newly arriving gangs can't prolong the intake.
    """

    done: asyncio.Event = field(default_factory=asyncio.Event)
    batch: deque[observed_gangs.Identity] = field(default_factory=deque, init=False)
    _postponed: dict[str, Placed] = field(default_factory=dict)
    _turns_left: int | None = None

    @property
    def is_under_way(self) -> bool:
        """Return whether some gangs are postponed to later iterations."""
        return bool(self.batch or self._postponed)

    @property
    def postponed(self) -> list[observed_gangs.Identity]:
        """Return the gangs that are postponed to later iterations."""
        return [*self.batch, *(gang for gang, _ in self._postponed.values())]

    def next_gangs(self, changed: Mapping[str, Placed], queued: Container[str]) -> list[observed_gangs.Identity]:
        """Begin a batch, and return it in order. Running and already `queued` gangs are never postponed."""
        every, self._postponed = self._postponed, {}
        for key, placed in changed.items():
            # `turn_s` may be relative to the current time, so only values from the same iteration compare exactly.
            if key not in every or every[key][1][:-1] != placed[1][:-1]:
                every[key] = placed
        ordered = sorted(every.values(), key=lambda placed: placed[1])
        if not self.done.is_set():
            waiting = [(gang, at) for gang, at in ordered if at.holds_nothing and at.waits and gang.key not in queued]
            self._turns_left = len(waiting) // AT_ONCE if self._turns_left is None else self._turns_left - 1
            self._postponed = {gang.key: (gang, at) for gang, at in waiting[AT_ONCE:] if self._turns_left}
        self.batch.extend(gang for gang, _ in ordered if gang.key not in self._postponed)
        return list(self.batch)

    def take(self, has_time: Callable[[], bool]) -> Iterator[observed_gangs.Identity]:
        """Yield the next gang of the batch, and more while the turn has time."""
        while self.batch:
            yield self.batch.popleft()
            if not has_time():
                break
        if not self.is_under_way:
            self.done.set()
