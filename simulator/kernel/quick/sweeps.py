"""The waiting jobs of each template, compiled: twin of ``gang.parts.sweeps``."""

from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang.parts import sweeps
from simulator.kernel import jit

type Ints = NDArray[np.int64]

NO_SWEEP = -1


class Sweeps(NamedTuple):
    """By job: its `sweep`, and the `percent` that it got at its arrival.

    By class: the `least_milli` of a job, and the milli-GPUs of a round. By sweep: its waiting `jobs`, their `milli`, and
    their `urgency`. `numerous` lists the sweeps with `least_jobs` or more, as many as `listed` says.
    """

    sweep: Ints
    percent: Ints
    least_milli: Ints
    round_milli: Ints
    jobs: Ints
    milli: Ints
    urgency: Ints
    numerous: Ints
    listed: Ints
    least_jobs: int
    usual_percent: int


def new_sweeps(tenant: Ints, urgency: Ints, templates: NDArray[Any], least_milli: Ints, round_milli: Ints) -> Sweeps:
    """Number the sweeps of some jobs, none of which is waiting."""
    sweep, named = np.full(len(tenant), NO_SWEEP, dtype=np.int64), templates != ""
    if named.any():
        template = np.unique(templates[named], return_inverse=True)[1]
        keys = (template * (tenant.max() + 1) + tenant[named]) * (urgency.max() + 1) + urgency[named]
        sweep[named] = np.unique(keys, return_inverse=True)[1]
    jobs, milli, urgencies, numerous = np.zeros((4, sweep.max(initial=0) + 1), dtype=np.int64)
    urgencies[sweep[named]] = urgency[named]
    return Sweeps(
        sweep=sweep,
        percent=np.zeros(len(tenant), dtype=np.int64),
        least_milli=least_milli,
        round_milli=round_milli,
        jobs=jobs,
        milli=milli,
        urgency=urgencies,
        numerous=numerous,
        listed=np.zeros(1, dtype=np.int64),
        least_jobs=sweeps.LEAST_JOBS,
        usual_percent=sweeps.USUAL_PERCENT,
    )


@jit.inner
def count(waiting, job, kind, change):  # type: ignore[no-untyped-def]
    """Count a job of a class that enters the queue (`change` is +1) or leaves it (-1)."""
    own = waiting.sweep[job]
    if own == NO_SWEEP:
        return
    waiting.jobs[own] += change
    waiting.milli[own] += change * waiting.least_milli[kind]
    if change > 0 and waiting.jobs[own] == waiting.least_jobs:
        waiting.numerous[waiting.listed[0]] = own
        waiting.listed[0] += 1
    elif change < 0 and waiting.jobs[own] == waiting.least_jobs - 1:
        waiting.listed[0] -= 1
        for i in range(waiting.listed[0]):
            if waiting.numerous[i] == own:
                waiting.numerous[i] = waiting.numerous[waiting.listed[0]]


@jit.inner
def deadline_percent(waiting, job, kind, urgency):  # type: ignore[no-untyped-def]
    """Return the delay until the starvation deadline of a job that arrives now, in percent of the usual delay."""
    own, round_milli = waiting.sweep[job], waiting.round_milli[kind]
    if not round_milli:
        return waiting.usual_percent
    percent = 0 if own == NO_SWEEP else waiting.usual_percent * waiting.milli[own] // round_milli
    for i in range(waiting.listed[0]):
        other = waiting.numerous[i]
        if other != own and waiting.urgency[other] == urgency and waiting.milli[other] >= round_milli:
            return percent
    return max(waiting.usual_percent, percent)
