"""Groups gangs that were submitted together into batches, and learns whether a batch has similar run times.

The jobs of a parameter sweep all finish early or all finish late. Identical requests from different people are
unrelated, however close in time. The history of earlier batches distinguishes the two cases.
"""

import math
from collections import OrderedDict
from dataclasses import dataclass, field, replace
from typing import Any

from scheduler.core.model import gangs

BATCH_WINDOW_S = 300.0
"""Gangs with identical requests that are submitted within this time of the first form one batch."""

MAX_HISTORY_ENTRIES = 5000
"""The maximum number of entries in each history of gangs, batches or requests."""

MIN_PAIRS = 10
"""The number of run time pairs needed to evaluate batches. Until then, a batch is assumed to have similar run times."""

MAX_SIMILARITY_RATIO = 0.7
"""A batch is correlated if its run times differ by less than this fraction of the difference between batches.

Chance then explains less than half of the variance.
"""

COMPARED_BATCH_DISTANCE = 20
"""How many batches apart two compared batches are, because people often resubmit the same job for a day."""

MIN_SAMPLE_WEIGHT = 0.05
"""The minimum weight of the newest sample in a moving average."""

type RequestKey = tuple[str, str, tuple[gangs.Role, ...]]
"""Tenant, template and roles of a gang."""


@dataclass(frozen=True, slots=True)
class RunTimeVariation:
    """How much the run times of identical gangs differ within and between batches, on a logarithmic scale.

    A batch is a set of identical gangs that were submitted together. `within` and `between` are moving averages, and
    `pairs` is the number of samples in `within`. `firsts_s` has the first run time of each recent batch, oldest first.
    """

    within: float = 0.0
    between: float = 0.0
    pairs: int = 0
    firsts_s: tuple[float, ...] = ()

    @property
    def are_similar_within_batch(self) -> bool:
        """Whether run times are clearly more similar within a batch than between batches. True while data is scarce.

        A batch is a set of identical gangs that were submitted together.
        """
        return self.pairs < MIN_PAIRS or self.within < MAX_SIMILARITY_RATIO * self.between


@dataclass(slots=True, eq=False)
class Batches:
    """Tracks which recent gangs were submitted together. Values are replaced and never mutated, so copies share them."""

    _open: OrderedDict[RequestKey, tuple[float, str]] = field(default_factory=OrderedDict)
    _batch_by_gang: OrderedDict[str, str] = field(default_factory=OrderedDict)
    _uncorrelated_batches: OrderedDict[str, bool] = field(default_factory=OrderedDict)
    _first_s: OrderedDict[str, float] = field(default_factory=OrderedDict)
    _differences: OrderedDict[RequestKey, RunTimeVariation] = field(default_factory=OrderedDict)

    def copy(self) -> Batches:
        memories = self._open, self._batch_by_gang, self._uncorrelated_batches, self._first_s, self._differences
        return Batches(*(memory.copy() for memory in memories))  # type: ignore[arg-type]

    def record_submission(self, gang: gangs.Gang, now: float) -> None:
        """Add a new gang to the current batch of identical gangs, or start a new batch after `BATCH_WINDOW_S`."""
        asked = gang.tenant, gang.template, gang.roles
        began, batch = self._open.pop(asked, (-math.inf, ""))
        if now - began > BATCH_WINDOW_S:
            began, batch = now, gang.name
            if not self._differences.get(asked, RunTimeVariation()).are_similar_within_batch:
                store_in_bounded_history(self._uncorrelated_batches, batch, True)
        store_in_bounded_history(self._open, asked, (began, batch))
        store_in_bounded_history(self._batch_by_gang, gang.name, batch)

    def record_run_time(self, gang: gangs.Gang, ran_s: float) -> None:
        """Update the batch statistics with a finished gang's run time.

        A batch is a set of identical gangs that were submitted together. A batch's first run is compared with an
        earlier batch, and its second run with its first.
        """
        asked, batch = (gang.tenant, gang.template, gang.roles), self._batch_by_gang.get(gang.name, gang.name)
        known = self._differences.pop(asked, RunTimeVariation())
        first_s = self._first_s.get(batch)
        if first_s:
            within = _mean_log_ratio_after_sample(known.within, ran_s, first_s, known.pairs)
            known = replace(known, within=within, pairs=known.pairs + 1)
            self._first_s[batch] = 0.0  # Use only one pair from each batch.
        elif first_s is None:
            store_in_bounded_history(self._first_s, batch, ran_s)
            others = known.firsts_s
            between = _mean_log_ratio_after_sample(known.between, ran_s, others[0], len(others) - 1) if others else 0.0
            known = replace(known, between=between, firsts_s=(*others, ran_s)[-COMPARED_BATCH_DISTANCE:])
        store_in_bounded_history(self._differences, asked, known)

    def correlated_batch_id(self, gang_name: str) -> str:
        """Return the ID of a gang's batch, or the gang's own name if the batch's run times are unrelated.

        A batch is a set of identical gangs that were submitted together.
        """
        batch = self._batch_by_gang.get(gang_name, gang_name)
        return gang_name if batch in self._uncorrelated_batches else batch


def _mean_log_ratio_after_sample(mean: float, run_time_s: float, other_run_time_s: float, sample_count: int) -> float:
    """Return the moving average `mean` after adding the absolute log ratio of two run times.

    `sample_count` is the number of its earlier samples.
    """
    difference = abs(math.log(run_time_s / other_run_time_s))
    return mean + (difference - mean) * max(MIN_SAMPLE_WEIGHT, 1 / (1 + sample_count))


def store_in_bounded_history(history: OrderedDict[Any, Any], key: object, value: object) -> None:
    """Store a value in a bounded history, dropping the oldest entry if it is full."""
    history[key] = value
    if len(history) > MAX_HISTORY_ENTRIES:
        history.popitem(last=False)
