"""How long jobs are expected to run, compiled: twin of ``gang.run_times`` for gangs without templates."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.gang.parts import deadlines, run_times
from scheduler.gang.queries import gang_times
from scheduler.model import gangs
from simulator.kernel import jit

Ints = NDArray[np.int64]
Floats = NDArray[np.float64]

UNKNOWN = -1.0
"""Sentinel for a run time that cannot be estimated."""


class RunTimes(NamedTuple):
    """What every job has `declared`, and the row of `likes` that lists its kinds, nearest first.

    `runs` has the latest runs of each kind as a ring, `learned` how many it has had. A job without a declared run time
    or history is assumed to run for `unknown_s`. At most `most` kinds have runs; `latest` numbers the last use of each.
    A job that has run for `endless_s`, and for what it declared, has no end.
    """

    declared: Floats
    row: Ints
    likes: Ints
    runs: Floats
    learned: Ints
    unknown_s: float
    most: int = run_times.KINDS
    latest: Ints = np.zeros(0, dtype=np.int64)
    endless_s: float = gang_times.ENDLESS_S


def new_run_times(declared: Floats, examples: Sequence[gangs.Gang], row: Ints) -> RunTimes:
    """Number the kinds of jobs, each of which is like the example in its `row`; none of them has ended."""
    kinds: dict[run_times.Kind, int] = {}
    likes = [[kinds.setdefault(kind, len(kinds)) for kind in run_times.other_kinds(gang)] for gang in examples]
    return RunTimes(
        declared=declared,
        row=row,
        likes=np.array(likes or [[]], dtype=np.int64),
        runs=np.zeros((len(kinds), run_times.LATEST)),
        learned=np.zeros(len(kinds), dtype=np.int64),
        unknown_s=deadlines.UNKNOWN_S,
        most=run_times.KINDS,
        latest=np.zeros(len(kinds) + 1, dtype=np.int64),  # the last entry counts all uses
        endless_s=gang_times.ENDLESS_S,
    )


@jit.inner
def learn(known, job, ran_s):  # type: ignore[no-untyped-def]
    """Record the run time of a finished job."""
    for i in range(known.likes.shape[1]):
        kind = known.likes[known.row[job], i]
        known.runs[kind, known.learned[kind] % known.runs.shape[1]] = np.rint(ran_s)
        known.learned[kind] += 1
        known.latest[-1] += 1
        known.latest[kind] = known.latest[-1]
        if known.learned[kind] == 1:
            _limit_kinds(known, kind)


@jit.inner
def _limit_kinds(known, newest):  # type: ignore[no-untyped-def]
    """Forget the least recently run kind if there are too many."""
    count, oldest = 0, newest
    for kind in range(len(known.learned)):
        if known.learned[kind]:
            count += 1
            if known.latest[kind] < known.latest[oldest]:
                oldest = kind
    if count > known.most:
        known.learned[oldest] = 0


@jit.inner
def expected_s(known, job, ran_s):  # type: ignore[no-untyped-def]
    """Return for how long a job that has run for some time is expected to run in all, or `UNKNOWN`."""
    if known.declared[job]:
        return known.declared[job] if known.declared[job] > ran_s else 2 * ran_s
    for i in range(known.likes.shape[1]):
        kind = known.likes[known.row[job], i]
        if known.learned[kind]:
            return _median_of_longer(known, kind, ran_s)
    return UNKNOWN


@jit.inner
def expected_end(known, job, started, now):  # type: ignore[no-untyped-def]
    """Return when a job that runs is expected to end, or infinity."""
    ran_s = now - started
    if ran_s >= max(known.endless_s, known.declared[job]):
        return np.inf
    lasts_s = expected_s(known, job, ran_s)
    return now + max(1.0, known.unknown_s if lasts_s == UNKNOWN else lasts_s - ran_s)


@jit.hot
def endless_at(known, jobs, job):  # type: ignore[no-untyped-def]
    """Return the time from which a job that still runs is not expected to end."""
    return jobs.start[job] + max(known.endless_s, known.declared[job])


@jit.inner
def _median_of_longer(known, kind, ran_s):  # type: ignore[no-untyped-def]
    """Return the upper median of a kind's run times above `ran_s`, or twice `ran_s` if there are none."""
    count = min(known.runs.shape[1], known.learned[kind])
    longer = 0
    for i in range(count):
        longer += known.runs[kind, i] > ran_s
    if longer == 0:
        return 2 * ran_s
    median = np.inf
    for i in range(count):
        if not ran_s < known.runs[kind, i] < median:
            continue
        above = 0
        for j in range(count):
            above += known.runs[kind, j] > known.runs[kind, i]
        if above <= (longer - 1) // 2:
            median = known.runs[kind, i]
    return median
