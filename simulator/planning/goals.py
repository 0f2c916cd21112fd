"""Parses and evaluates goals such as ``wait p90 of 64 GPUs < 30min``: a statistic, a selection of jobs and a limit."""

import functools
import re
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from scheduler.common import bad_input
from simulator.report import figures
from simulator.trace import cell_values, jobs, submissions, summary

FORM = re.compile(
    r"^\s*(?P<kind>wait|completion|utilisation)\s*(?P<statistic>mean|median|max|p\d{1,2}(?:\.\d+)?)?"
    r"(?:\s+of\s+(?P<size>\d+)(?P<more>\+)?\s*GPUs?)?(?:\s+of\s+tenant\s+(?P<tenant>\S+))?"
    r"(?:\s+(?:by|per)\s+(?:(?P<once>submissions?)|(?P<hours>GPU[- ]?hours?)))?"
    r"\s*<=?\s*(?P<limit>\S.*?)\s*$",
    re.I,
)
EXAMPLES = (
    '"wait p90 by submission < 1h", "wait p90 of 64 GPUs < 30min", "wait mean of tenant nlp by GPU-hours < 1h",'
    ' "completion p50 of 8+ GPUs < 1d", "utilisation < 80%"'
)

SUBMISSION, GPU_HOURS = "submission", "GPU-hours"


class GoalError(bad_input.BadInput):
    """The text is not a valid goal."""


@dataclass(frozen=True, slots=True)
class Measure:
    """A statistic over a selection of jobs, such as the 90th percentile of the waits of one tenant.

    Attributes
    ----------
    kind : str
        ``wait``, ``completion`` (wait and run) or ``utilisation``.
    statistic : str
        ``mean``, ``median``, ``max`` or ``p90``.
    size : int
        GPUs of the jobs, 0 for all sizes.
    more : bool
        Larger jobs too.
    tenant : str
        "" for all.
    by : str
        `SUBMISSION` if the jobs of a submission together count once, `GPU_HOURS` if each counts by its work, else "".
    """

    kind: str = "wait"
    statistic: str = "p90"
    size: int = 0
    more: bool = False
    tenant: str = ""
    by: str = ""

    def __str__(self) -> str:
        plus = "+" if self.more else ""
        size = f"of {self.size}{plus} GPUs" if self.size else ""
        tenant, by = self.tenant and f"of {self.tenant}", self.by and f"by {self.by}"
        return " ".join(filter(None, (self.kind, self.statistic, size, tenant, by)))

    def rows(self, trace: jobs.Trace) -> np.ndarray:
        """Return the jobs that it is about."""
        size = figures.sizes(trace)
        rows = np.ones(len(trace), dtype=np.bool_)
        if self.size:
            rows = size >= self.size if self.more else size == self.size
        if self.tenant:
            rows = rows & (np.array(trace.tenants)[trace.tenant] == self.tenant)
        return rows

    def weights(self, trace: jobs.Trace) -> jobs.Floats:
        """Return how much each job counts. GPU-hours are the recorded ones, so that no purchase changes a weight."""
        if self.by == SUBMISSION:
            _, own, counts = np.unique(submissions.of(trace), return_inverse=True, return_counts=True)
            return 1 / counts[own]
        return trace.gpus() * trace.duration_s if self.by == GPU_HOURS else np.ones(len(trace))

    def of(self, seconds: np.ndarray, weights: jobs.Floats | None = None) -> float:
        """Return the statistic; jobs that never start count as infinite. A weighted percentile is the value of a job."""
        if not len(seconds):
            return 0.0
        if self.statistic == "max":
            return float(seconds.max())
        if not self.by or weights is None or not weights.any():
            weights = None
        if self.statistic == "mean":
            return np.inf if np.isinf(seconds).any() else float(np.average(seconds, weights=weights))
        share = 50.0 if self.statistic == "median" else float(self.statistic.removeprefix("p"))
        if weights is None:
            return summary.percentile(seconds, share)
        # The margin keeps rounded sums of weights from passing over a job that completes the share exactly.
        return float(np.percentile(seconds, share * (1 - 1e-9), weights=weights, method="inverted_cdf"))


@dataclass(frozen=True, slots=True)
class Goal:
    """An upper limit on a measure, in seconds or, for utilisation, as a fraction. With ``<=``, the limit itself is allowed."""

    measure: Measure
    limit: float
    words: str

    def met(self, value: float) -> bool:
        """Return whether a value is good enough."""
        return value <= self.limit if "<=" in self.words else value < self.limit

    def by_submission(self) -> str:
        """Return the words of an unweighted goal, changed to count each submission once."""
        return re.sub(r"\s*<", f" by {SUBMISSION} <", self.words, count=1)


def parse(words: str) -> Goal:
    """Read a goal.

    Raises
    ------
    GoalError
    """
    match = FORM.match(words)
    if match is None:
        raise GoalError("no goal", value=words, remedy=f"write it like {EXAMPLES}")
    kind = match["kind"].lower()
    measure = Measure(
        kind,
        "" if kind == "utilisation" else (match["statistic"] or "mean").lower(),
        int(match["size"] or 0),
        bool(match["more"]),
        match["tenant"] or "",
        SUBMISSION if match["once"] else GPU_HOURS * bool(match["hours"]),
    )
    if measure.by and kind == "utilisation":
        raise GoalError("utilisation has no weights", value=words, remedy=f'leave out "by {measure.by}"')
    limit = _share(match["limit"]) if kind == "utilisation" else cell_values.span(match["limit"])
    if limit is None:
        remedy = "write a share such as 80%" if kind == "utilisation" else "write a time such as 30min"
        raise GoalError("no limit", value=match["limit"], remedy=remedy)
    return Goal(measure, limit, " ".join(words.split()))


def measure(words: str) -> Measure:
    """Read a measure of time alone, such as ``wait p90 of 64+ GPUs``.

    Raises
    ------
    GoalError
    """
    match = FORM.match(f"{words} < 1s")
    if match is None or match["kind"].lower() == "utilisation":
        examples = '"completion mean", "wait p90 of 64+ GPUs", "wait mean of tenant nlp"'
        raise GoalError("no measure of time", value=words, remedy=f"write it like {examples}")
    return parse(f"{words} < 1s").measure


def _share(words: str) -> float | None:
    match = re.match(r"^(\d+(?:\.\d+)?)\s*%$", words)
    return float(match[1]) / 100 if match else None


def check(goal: Goal, trace: jobs.Trace) -> None:
    """Refuse a goal about jobs that a trace does not have; the message names those that it has.

    Raises
    ------
    GoalError
    """
    if goal.measure.rows(trace).any():
        return
    sizes = ", ".join(f"{size:g}" for size in np.unique(figures.sizes(trace)))
    remedy = f"the trace has jobs of {sizes} GPUs, of tenants {', '.join(trace.tenants[:20])}"
    raise GoalError("no job is meant", value=goal.words, remedy=remedy)


CHECKED = 8
"""Up to this answer, `fewest` tries every smaller number."""


def fewest(enough: Callable[[int], bool], most: int) -> int | None:
    """Return what `least` does, where more may be worse: a new node can let a large job in that blocks small ones.

    >>> fewest(lambda number: number in (3, 7, 8), 100), fewest(lambda number: number == 0, 100)
    (3, 0)
    """
    tried = functools.cache(enough)
    found = 0 if tried(0) else least(tried, most)
    return next(filter(tried, range(found + 1))) if found and found <= CHECKED else found


def least(enough: Callable[[int], bool], most: int, start: int = 1) -> int | None:
    """Return the least number from 0 to `most` that is enough, None if not even `most` is.

    More is taken to be no worse. `start` is where the answer is thought to be: near it few numbers are tried.

    Examples
    --------
    >>> least(lambda number: number >= 12, 100), least(lambda number: number >= 12, 10), least(lambda number: True, 10)
    (12, None, 0)
    """
    low, high, step = -1, max(0, min(start, most)), 1
    while not enough(high):
        if high == most:
            return None
        low, high, step = high, min(most, high + step), 2 * step
    step = 1
    while low < 0 and high > 0:
        tried = max(0, high - step)
        if not enough(tried):
            low = tried
            break
        high, step = tried, 2 * step
    while high - low > 1 and high > 0:
        middle = (low + high) // 2
        low, high = (low, middle) if enough(middle) else (middle, high)
    return high
