"""Estimates a gang's run time from the latest runs of similar gangs.

A declared run time comes first, unless `history_overrides_declared_time` says that the template's runs of the same size
replace it. Otherwise the first available source is used: the tenant's gangs of the same template and size, that
template at any size, the tenant's gangs of similar size, and the gangs of all tenants.

The queue goes by the mean of those runs, because a few long ones hold most of the GPU time. It uses the runs of other
templates only if there are several tenants. Predicted ends go by the median.
"""

import statistics
from collections import Counter, OrderedDict, deque
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache

from scheduler.core.gang.parts import run_limits
from scheduler.core.model import gangs

RUNS_PER_CATEGORY = 15
"""The number of recent runs stored for each category. It is odd, so that the median is an actual run."""

MIN_RUNS_OF_TEMPLATE = 3
"""The number of runs of a template needed for a reliable estimate. A single run may have failed or been deleted."""

MIN_RUNS_OF_TENANT = 5
"""The number of runs of a tenant's other templates needed for a reliable estimate for a new template."""

KINDS = 2000
"""The maximum number of categories in the history. The least recently run is dropped first."""

UNITS = (("days", 86_400), ("h", 3600), ("min", 60), ("s", 1))

ANY = -1
"""The value of `Kind.size` that matches gangs of every size."""


@dataclass(frozen=True, slots=True)
class Kind:
    """A category of gangs that share a run time history.

    An empty `tenant` or `template` matches all. `size` is the GPU count, or its bit length if there is no template, or
    `ANY`.
    """

    tenant: str
    size: int
    template: str = ""


@dataclass(frozen=True, slots=True)
class KnownRuns:
    """The latest run times of one category of gangs, in whole seconds, oldest first."""

    kind: Kind
    seconds: tuple[int, ...]


@dataclass(slots=True, eq=False)
class RunTimes:
    """The run time history of finished gangs, used to estimate new runs. `learned` counts the recorded runs."""

    learned: int = 0
    _runs: OrderedDict[Kind, deque[int]] = field(default_factory=OrderedDict)
    _tenants: Counter[str] = field(default_factory=Counter, kw_only=True)

    def copy(self) -> RunTimes:
        runs = OrderedDict((kind, runs.copy()) for kind, runs in self._runs.items())
        return RunTimes(self.learned, runs, _tenants=self._tenants.copy())

    def record_run_time(self, gang: gangs.Gang, ran_s: float) -> None:
        """Record a finished gang's run time in every category that the gang belongs to."""
        self.learned += 1
        for kind in (*same_template_categories(gang), *fallback_categories(gang)):
            self._touch_or_create_category(kind).append(round(ran_s))

    def restore_history(self, saved_runs: Iterable[KnownRuns]) -> None:
        """Import the history saved by an earlier leader, skipping categories that already have runs."""
        for runs in saved_runs:
            if runs.kind not in self._runs:
                self._touch_or_create_category(runs.kind).extend(runs.seconds)

    def export_history(self) -> tuple[KnownRuns, ...]:
        """Export the whole run time history, the least recently run category first."""
        return tuple(KnownRuns(kind, tuple(seconds)) for kind, seconds in self._runs.items())

    def estimate_total_run_time_s(self, gang: gangs.Gang, ran_s: float = 0.0) -> float | None:
        """Estimate a gang's total run time as the median of similar runs, or return None without any data.

        Runs no longer than `ran_s`, the time already run, are ignored. If none is longer, the estimate is twice
        `ran_s`.
        """
        if not (runs := self._run_times_for_estimate(gang)):
            return None
        longer = [seconds for seconds in runs if seconds > ran_s]
        return float(statistics.median_high(longer)) if longer else 2 * ran_s

    def run_time_for_queue_order_s(self, gang: gangs.Gang) -> float:
        """Return the run time by which a gang is queued, or 0 if nothing predicts it.

        The runs of other templates tell the tenants with short jobs from those with long ones. With a single tenant
        they are noise, and would give large gangs early deadlines for which the cluster is drained.
        """
        if gang.expected_s:
            return self.estimate_total_run_time_s(gang) or 1.0
        runs = self._runs_of_first_known_category(
            same_template_categories(gang)
            if _may_be_interactive_or_endless(gang) or len(self._tenants) < 2
            else history_categories(gang)
        )
        return float(max(1, sum(runs) // len(runs))) if runs else 0.0

    def has_declared_time_or_own_history(self, gang: gangs.Gang) -> bool:
        """Return whether a gang's estimate rests on its declaration or its template, and not on other gangs."""
        return bool(gang.expected_s or self._runs_of_first_known_category(same_template_categories(gang)))

    def is_estimate_a_guess(self, gang: gangs.Gang) -> bool:
        """Return whether a gang is expected to end only because other tenants' or unlike gangs did, or without any data."""
        if gang.serves or gang.resident or self.has_declared_time_or_own_history(gang):
            return False
        return _may_be_interactive_or_endless(gang) or fallback_categories(gang)[0] not in self._runs

    def run_time_at_quantile_s(self, gang: gangs.Gang, ran_s: float, share: float) -> float | None:
        """Return a `quantile` (above 0, below 1) of the total run time of a gang that has run for `ran_s`, or None."""
        if not (runs := self._run_times_for_estimate(gang)):
            return None
        return estimate_quantile(sorted(seconds for seconds in runs if seconds > ran_s) or [2 * ran_s], ran_s, share)

    def has_reliable_estimate(self, gang: gangs.Gang) -> bool:
        """Return whether a gang's estimate is reliable: it declares a run time, or its template or tenant has enough runs."""
        if gang.expected_s:
            return True
        if own := [self._runs[kind] for kind in same_template_categories(gang) if kind in self._runs]:
            return len(own[-1]) >= MIN_RUNS_OF_TEMPLATE
        return any(
            kind.tenant == gang.tenant and len(self._runs.get(kind, ())) >= MIN_RUNS_OF_TENANT
            for kind in fallback_categories(gang)
        )

    def sorted_run_times_of_similar_gangs(self, gang: gangs.Gang) -> list[float] | None:
        """Return the run times of the most similar category of gangs, shortest first, or None without any data."""
        return sorted(self._run_times_for_estimate(gang)) or None

    def category_used_for_estimate(self, gang: gangs.Gang) -> Kind | None:
        """Return the category whose runs predict a gang, or None if its declaration does, or nothing."""
        sample = self._run_times_for_estimate(gang)
        return next((kind for kind in history_categories(gang) if self._runs.get(kind) is sample), None)

    def _run_times_for_estimate(self, gang: gangs.Gang) -> Collection[float]:
        """Return the run times on which every estimate for a gang rests. Its declaration counts as one run."""
        runs = self._runs_of_first_known_category(history_categories(gang))
        return runs if history_overrides_declared_time(runs, gang) else (gang.expected_s,)

    def _runs_of_first_known_category(self, categories: Iterable[Kind]) -> Collection[int]:
        """Return the run times of the first of these categories that has any."""
        return next(filter(None, map(self._runs.get, categories)), ())

    def _touch_or_create_category(self, kind: Kind) -> deque[int]:
        """Return a category's run buffer, creating it if necessary, and mark the category as most recently used."""
        if kind not in self._runs:
            self._runs[kind] = deque(maxlen=RUNS_PER_CATEGORY)
            self._adjust_category_count_of_tenant(kind, +1)
            if len(self._runs) > KINDS:
                self._adjust_category_count_of_tenant(self._runs.popitem(last=False)[0], -1)
        self._runs.move_to_end(kind)
        return self._runs[kind]

    def _adjust_category_count_of_tenant(self, kind: Kind, change: int) -> None:
        """Update a tenant's number of categories after one was added or dropped. Those of a template do not count."""
        if kind.tenant and not kind.template:
            self._tenants[kind.tenant] += change
            if not self._tenants[kind.tenant]:
                del self._tenants[kind.tenant]


def _may_be_interactive_or_endless(gang: gangs.Gang) -> bool:
    """Return whether a gang is resident (it has no end) or a standalone pod (it may be a notebook).

    The runs of other templates predict nothing for either.
    """
    return gang.resident or gang.template.startswith(run_limits.STANDALONE_POD_PREFIX)


def history_overrides_declared_time(past_run_times_s: Collection[float], gang: gangs.Gang) -> bool:
    """Return whether earlier runs replace a gang's declaration: it has none, or their median is longer.

    History lengthens a declaration, because understating would pay off forever in a queue that favours short gangs. It
    never shortens one, because smoke tests and crashes have the same name as the real run.
    """
    return (
        not gang.expected_s
        or 2 * sum(seconds > gang.expected_s for seconds in past_run_times_s) >= len(past_run_times_s) > 0
    )


def estimate_quantile(sorted_run_times_s: Sequence[float], ran_s: float, quantile: float) -> float:
    """Estimate a `quantile` (between 0 and 1) from a small sample, `sorted_run_times_s`, all longer than `ran_s`.

    A small sample underestimates the extremes, so the tail is extrapolated as a power law, which job run times roughly
    follow.

    >>> estimate_quantile([100, 200, 400], 0, 0.5), estimate_quantile([100, 200, 400], 0, 0.95)
    (200.0, 2000.0)
    """
    place = quantile * (len(sorted_run_times_s) + 1)
    before = int(place)
    if before < 1:
        return ran_s + (sorted_run_times_s[0] - ran_s) * place
    if before >= len(sorted_run_times_s):
        return round(sorted_run_times_s[-1] / (len(sorted_run_times_s) + 1 - place), 6)
    return float(
        sorted_run_times_s[before - 1]
        * (sorted_run_times_s[before] / sorted_run_times_s[before - 1]) ** (place - before)
    )


def history_categories(gang: gangs.Gang) -> tuple[Kind, ...]:
    """Return the categories of run time history that may predict a gang's run time, the best first.

    A declaration is a better guide than other templates, and than the same template at another size.
    """
    return (
        same_template_categories(gang)[:1]
        if gang.expected_s
        else same_template_categories(gang) + fallback_categories(gang)
    )


def same_template_categories(gang: gangs.Gang) -> tuple[Kind, ...]:
    """Return the keys of the run time history of gangs with the same template: at the same GPU count, then at any size."""
    return _build_template_categories(gang.tenant, gang.gpus, gang.template) if gang.template else ()


@lru_cache(maxsize=KINDS)
def _build_template_categories(tenant: str, gpus: int, template: str) -> tuple[Kind, ...]:
    """Return a template's categories of run time history: at this GPU count, then at any size."""
    return Kind(tenant, gpus, template), Kind(tenant, ANY, template)


def fallback_categories(gang: gangs.Gang) -> tuple[Kind, ...]:
    """Return the keys of the run time histories by tenant and size, the most specific first. A serving gang has none."""
    return () if gang.serves else _build_fallback_categories(gang.tenant, gang.gpus.bit_length())


@lru_cache(maxsize=KINDS)
def _build_fallback_categories(tenant: str, gpu_count_bit_length: int) -> tuple[Kind, ...]:
    """Return the categories of run time history for this size in the tenant, this size anywhere, and any size."""
    return Kind(tenant, gpu_count_bit_length), Kind("", gpu_count_bit_length), Kind("", ANY)


def format_duration(seconds: float) -> str:
    """Format a duration in the largest unit in which it is at least 2.

    >>> format_duration(100), format_duration(5400)
    ('100 s', '90 min')
    """
    unit, size = next((unit, size) for unit, size in UNITS if seconds >= 2 * size or size == 1)
    return f"{seconds / size:.0f} {unit}"
