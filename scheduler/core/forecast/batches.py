"""Groups gangs that were submitted together into batches, and learns whether a batch has similar run times.

The jobs of a parameter sweep all finish early or all finish late. Identical requests from different people are
unrelated, however close in time. The history of earlier batches distinguishes the two cases.
"""

import math
from collections import OrderedDict
from dataclasses import dataclass, field, replace
from typing import Any

from scheduler.core.model import gangs

TOGETHER_S = 300.0
"""Gangs with identical requests that are submitted within this time of the first form one batch."""

KNOWN = 5000
"""The maximum number of entries in each history of gangs, batches or requests."""

PAIRS = 10
"""The number of run time pairs needed to evaluate batches. Until then, a batch is assumed to have similar run times."""

ALIKE = 0.7
"""A batch is correlated if its run times differ by less than this fraction of the difference between batches.

Chance then explains less than half of the variance.
"""

APART = 20
"""How many batches apart two compared batches are, because people often resubmit the same job for a day."""

WEIGHT = 0.05
"""The minimum weight of the newest sample in a moving average."""

Asked = tuple[str, str, tuple[gangs.Role, ...]]
"""Tenant, template and roles of a gang."""


@dataclass(frozen=True, slots=True)
class Differences:
    """How much the run times of identical gangs differ within and between batches, on a logarithmic scale.

    A batch is a set of identical gangs that were submitted together. `within` and `between` are moving averages, and
    `pairs` is the number of samples in `within`. `firsts_s` has the first run time of each recent batch, oldest first.
    """

    within: float = 0.0
    between: float = 0.0
    pairs: int = 0
    firsts_s: tuple[float, ...] = ()

    @property
    def are_alike(self) -> bool:
        """Whether run times are clearly more similar within a batch than between batches. True while data is scarce.

        A batch is a set of identical gangs that were submitted together.
        """
        return self.pairs < PAIRS or self.within < ALIKE * self.between


@dataclass(slots=True, eq=False)
class Batches:
    """Tracks which recent gangs were submitted together. Values are replaced and never mutated, so copies share them."""

    _open: OrderedDict[Asked, tuple[float, str]] = field(default_factory=OrderedDict)
    _of: OrderedDict[str, str] = field(default_factory=OrderedDict)
    _mixed: OrderedDict[str, bool] = field(default_factory=OrderedDict)
    _first_s: OrderedDict[str, float] = field(default_factory=OrderedDict)
    _differences: OrderedDict[Asked, Differences] = field(default_factory=OrderedDict)

    def copy(self) -> Batches:
        memories = self._open, self._of, self._mixed, self._first_s, self._differences
        return Batches(*(memory.copy() for memory in memories))  # type: ignore[arg-type]

    def submitted(self, gang: gangs.Gang, now: float) -> None:
        """Add a new gang to the current batch of identical gangs, or start a new batch after `BATCH_WINDOW_S`."""
        asked = gang.tenant, gang.template, gang.roles
        began, batch = self._open.pop(asked, (-math.inf, ""))
        if now - began > TOGETHER_S:
            began, batch = now, gang.name
            if not self._differences.get(asked, Differences()).are_alike:
                remember(self._mixed, batch, True)
        remember(self._open, asked, (began, batch))
        remember(self._of, gang.name, batch)

    def ended(self, gang: gangs.Gang, ran_s: float) -> None:
        """Update the batch statistics with a finished gang's run time.

        A batch is a set of identical gangs that were submitted together. A batch's first run is compared with an
        earlier batch, and its second run with its first.
        """
        asked, batch = (gang.tenant, gang.template, gang.roles), self._of.get(gang.name, gang.name)
        known = self._differences.pop(asked, Differences())
        first_s = self._first_s.get(batch)
        if first_s:
            within = _mean(known.within, ran_s, first_s, known.pairs)
            known = replace(known, within=within, pairs=known.pairs + 1)
            self._first_s[batch] = 0.0  # Use only one pair from each batch.
        elif first_s is None:
            remember(self._first_s, batch, ran_s)
            others = known.firsts_s
            between = _mean(known.between, ran_s, others[0], len(others) - 1) if others else 0.0
            known = replace(known, between=between, firsts_s=(*others, ran_s)[-APART:])
        remember(self._differences, asked, known)

    def of(self, name: str) -> str:
        """Return the ID of a gang's batch, or the gang's own name if the batch's run times are unrelated.

        A batch is a set of identical gangs that were submitted together.
        """
        batch = self._of.get(name, name)
        return name if batch in self._mixed else batch


def _mean(mean: float, one_s: float, other_s: float, known: int) -> float:
    """Update a moving average with the absolute log ratio of two run times, given its number of earlier samples."""
    difference = abs(math.log(one_s / other_s))
    return mean + (difference - mean) * max(WEIGHT, 1 / (1 + known))


def remember(memory: OrderedDict[Any, Any], key: object, value: object) -> None:
    """Store a value in a bounded history, dropping the oldest entry if it is full."""
    memory[key] = value
    if len(memory) > KNOWN:
        memory.popitem(last=False)
