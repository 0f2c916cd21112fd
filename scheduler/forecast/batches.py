"""Which gangs came together, and whether such gangs run for about as long.

A sweep of jobs is over early as a whole, or late. Requests of many people for the same devices say nothing of each other,
however close they come. What earlier batches were like tells the two apart.
"""

import math
from collections import OrderedDict
from dataclasses import dataclass, field, replace
from typing import Any

from scheduler.model import gangs

TOGETHER_S = 300.0
"""Gangs that ask for the same and come within so long are one batch."""

KNOWN = 5000
"""Gangs, batches and requests that are remembered."""

PAIRS = 10
"""Pairs of run times that say whether batches are alike; before that they are taken for it."""

ALIKE = 0.7
"""Run times within a batch differ by less than this share of what those of two batches differ by; chance then has less than half
a part in them.
"""

APART = 20
"""Batches between two that are compared: people often submit the same again and again for a day."""

WEIGHT = 0.05
"""Of the latest pair in a mean."""

Asked = tuple[str, str, tuple[gangs.Role, ...]]
"""Tenant, template and roles of a gang."""


@dataclass(frozen=True, slots=True)
class Differences:
    """By how much the logarithms of run times differ, for gangs that ask for the same.

    Attributes
    ----------
    within, between : float
        Means for two gangs of one batch, and of two batches.
    pairs : int
        Pairs of one batch that were compared.
    firsts_s : tuple of float
        The first run of each of the latest batches, oldest first.
    """

    within: float = 0.0
    between: float = 0.0
    pairs: int = 0
    firsts_s: tuple[float, ...] = ()

    @property
    def are_alike(self) -> bool:
        """Return whether a batch says more of its gangs than others do."""
        return self.pairs < PAIRS or self.within < ALIKE * self.between


@dataclass(slots=True, eq=False)
class Batches:
    """The batches of the latest gangs. Its values are never changed but replaced, so that copies can share them."""

    _open: OrderedDict[Asked, tuple[float, str]] = field(default_factory=OrderedDict)
    _of: OrderedDict[str, str] = field(default_factory=OrderedDict)
    _mixed: OrderedDict[str, bool] = field(default_factory=OrderedDict)
    _first_s: OrderedDict[str, float] = field(default_factory=OrderedDict)
    _differences: OrderedDict[Asked, Differences] = field(default_factory=OrderedDict)

    def copy(self) -> "Batches":
        """Return a memory of its own."""
        memories = self._open, self._of, self._mixed, self._first_s, self._differences
        return Batches(*(memory.copy() for memory in memories))  # type: ignore[arg-type]

    def submitted(self, gang: gangs.Gang, now: float) -> None:
        """Put a gang that comes into a batch."""
        asked = gang.tenant, gang.template, gang.roles
        began, batch = self._open.pop(asked, (-math.inf, ""))
        if now - began > TOGETHER_S:
            began, batch = now, gang.name
            if not self._differences.get(asked, Differences()).are_alike:
                remember(self._mixed, batch, True)
        remember(self._open, asked, (began, batch))
        remember(self._of, gang.name, batch)

    def ended(self, gang: gangs.Gang, ran_s: float) -> None:
        """Compare the first two run times of a batch, and the first with that of an earlier batch."""
        asked, batch = (gang.tenant, gang.template, gang.roles), self._of.get(gang.name, gang.name)
        known = self._differences.pop(asked, Differences())
        first_s = self._first_s.get(batch)
        if first_s:
            within = _mean(known.within, ran_s, first_s, known.pairs)
            known = replace(known, within=within, pairs=known.pairs + 1)
            self._first_s[batch] = 0.0  # the others of the batch would only say the same
        elif first_s is None:
            remember(self._first_s, batch, ran_s)
            others = known.firsts_s
            between = _mean(known.between, ran_s, others[0], len(others) - 1) if others else 0.0
            known = replace(known, between=between, firsts_s=(*others, ran_s)[-APART:])
        remember(self._differences, asked, known)

    def of(self, name: str) -> str:
        """Return a name for all gangs that came together with one and run for about as long."""
        batch = self._of.get(name, name)
        return name if batch in self._mixed else batch


def _mean(mean: float, one_s: float, other_s: float, known: int) -> float:
    """Return a mean with one more pair."""
    difference = abs(math.log(one_s / other_s))
    return mean + (difference - mean) * max(WEIGHT, 1 / (1 + known))


def remember(memory: OrderedDict[Any, Any], key: object, value: object) -> None:
    """Add what is new, and forget what is oldest."""
    memory[key] = value
    if len(memory) > KNOWN:
        memory.popitem(last=False)
