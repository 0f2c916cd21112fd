"""Handles jobs that never started: decides which of them count as demand, and estimates their run times."""

import numpy as np
from numpy.typing import ArrayLike, NDArray

type Floats = NDArray[np.float64]

WITHDRAWN_S = 60.0
"""A job that was cancelled within this time may not have seen a scheduling cycle, so it shows no lack of GPUs."""

SAMPLES, CRASH_S = 3, 60.0
"""An estimate needs so many similar jobs that ran for longer than this. One crash must not set that of a whole backlog."""

UNKNOWN_RUN_S = 3600.0
"""The estimate if no job has run and none is declared."""

ESTIMATED = "waited and never started, replayed with an estimated run time"


def latest(*times: ArrayLike | None) -> float:
    """Return the newest of some times, which is the best guess for when a file was written."""
    return max(float(np.nan_to_num(np.asarray(each, dtype=np.float64)).max(initial=0.0)) for each in times)


def waited_s(since_s: Floats, until_s: Floats, now: float) -> Floats:
    """Return the waits so far, and NaN for jobs that are no demand. `until_s` is infinite for a job that still waits."""
    still = np.isinf(until_s)
    waits = np.where(still, now, until_s) - since_s
    return np.where(np.where(still, waits >= 0, waits > WITHDRAWN_S), waits, np.nan)


def with_estimates(duration_s: Floats, expected_s: Floats, gpus: Floats, tenant: NDArray[np.int32]) -> Floats:
    """Replace each NaN by the median run time of the most similar jobs, but at most by what the job declared."""
    known = ~np.isnan(duration_s)
    made, telling = duration_s.copy(), duration_s > CRASH_S
    for size, owner in set(zip(gpus[~known].tolist(), tenant[~known].tolist(), strict=True)):
        alike = (gpus == size) & (tenant == owner)
        similar = (duration_s[rows] for rows in (telling & alike, telling & (gpus == size), telling))
        made[alike & ~known] = next((np.median(runs) for runs in similar if len(runs) >= SAMPLES), np.nan)
    capped = np.where(~known & (expected_s > 0), np.fmin(made, expected_s), made)
    return np.where(np.isnan(capped), np.median(duration_s[known]) if known.any() else UNKNOWN_RUN_S, capped)
