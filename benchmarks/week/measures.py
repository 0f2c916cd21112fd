"""What a week gave its jobs, in the same terms for every scheduler."""

import statistics
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from benchmarks.week import demand

WAIT, WEIGHTED, COMPLETION, LOST = "mean wait", "wait by GPUs", "completion time", "lost work"
SHORT, JOBS, UNFINISHED = "wait of short jobs", "jobs", "unfinished jobs"
LONG = "wait of jobs over 8 h"
LARGE, LARGE_JOBS = "wait of jobs with 32 GPUs or more", "jobs with 32 GPUs or more"
UNITS = {WAIT: "min", LOST: "%", WEIGHTED: "min", LONG: "min", LARGE: "min", COMPLETION: "min"}
BESIDE_IDLE, WITHIN_QUOTA = "jobs that wait beside idle GPUs", "jobs that wait within their quota"
REPEATED = "jobs that are evicted three times or more"
COUNTS = BESIDE_IDLE, WITHIN_QUOTA, REPEATED
"""Only replayed weeks have these; see `long_waits`."""

LARGE_GPUS = 32
SHORT_S, LONG_S = 600, 8 * demand.HOUR_S


class Fate(NamedTuple):
    """`wait_s` includes the waits after evictions, and `lost_s` is run time that was undone, or spent on restarts.

    Neither the wait nor the completion time includes holds and stops.
    """

    job: demand.Job
    wait_s: float
    completion_s: float
    lost_s: float
    finished: bool


def of(fates: Sequence[Fate]) -> dict[str, float]:
    """Summarise a week. Lost work is a share of the requested GPU time, and `SHORT` is a part of the mean wait."""
    waits, gpus = [each.wait_s / 60 for each in fates], [each.job.gpus for each in fates]
    requested = sum(each.job.run_s * each.job.gpus for each in fates)
    large = [each.wait_s / 60 for each in fates if each.job.gpus >= LARGE_GPUS]
    return {
        LARGE_JOBS: len(large),
        LARGE: statistics.fmean(large or [0]),
        JOBS: len(fates),
        UNFINISHED: sum(not each.finished for each in fates),
        WAIT: statistics.fmean(waits),
        WEIGHTED: statistics.fmean(waits, gpus),
        SHORT: statistics.fmean(each.wait_s / 60 * (each.job.run_s < SHORT_S) for each in fates),
        LONG: statistics.fmean([each.wait_s / 60 for each in fates if each.job.run_s > LONG_S] or [0]),
        COMPLETION: statistics.fmean(each.completion_s / 60 for each in fates),
        LOST: 100 * sum(each.lost_s * each.job.gpus for each in fates) / requested,
    }


def weight(week: Mapping[str, float], measure: str) -> float:
    """Return a week's weight in the mean of a measure. Weeks count equally, but some have hardly any large jobs."""
    return week[LARGE_JOBS] if measure == LARGE else 1
