"""Queues the gangs that are waiting when a leader starts, one batch in each iteration.

Queueing and diagnosing thousands of gangs at once would block all writes for many seconds. The batches follow the queue
order, so no gang overtakes another by being loaded early. Only gangs within a nominal quota are loaded ahead of their
turn, or a borrower would take the GPUs that the last leader had withheld for them.
"""

import asyncio
from collections.abc import Container, Mapping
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
    """The backlog of waiting gangs that a new leader has not reconciled yet.

    Attributes
    ----------
    done : Event
        Set by the iteration that takes the last batch.
    _turns_left : int or None
        Fixed in the first iteration, so that newly arriving gangs can't prolong the intake.
    """

    done: asyncio.Event = field(default_factory=asyncio.Event)
    _postponed: dict[str, Placed] = field(default_factory=dict)
    _turns_left: int | None = None

    @property
    def is_under_way(self) -> bool:
        """Return whether some gangs of the startup backlog are still postponed."""
        return bool(self._postponed)

    @property
    def postponed(self) -> list[observed_gangs.Identity]:
        """Return the gangs that are postponed to later iterations."""
        return [gang for gang, _ in self._postponed.values()]

    def next_gangs(self, changed: Mapping[str, Placed], queued: Container[str]) -> list[observed_gangs.Identity]:
        """Return the gangs to reconcile in this iteration, in order. Running and already `queued` gangs are never postponed."""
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
            if not self._postponed:
                self.done.set()
        return [gang for gang, _ in ordered if gang.key not in self._postponed]
