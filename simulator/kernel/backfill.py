"""The queues ``easy`` and ``backfill``, compiled: twin of ``scheduling_pass``, ``queries.backfill`` and ``timetables``.

Jobs wait in one list for each priority, in row 0 of ``Run.head``. Future placements are searched as in the queue
``quick``, so both share a `states.State` and the code that was compiled for it.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import queue_config
from scheduler.core.gang.passes import timetables
from scheduler.core.model.gangs import Gang
from simulator.kernel import jit, references, replay
from simulator.kernel.quick import states
from simulator.kernel.replay import NO_ROOM, NOBODY, NOW

type Ints = NDArray[np.int64]
type Floats = NDArray[np.float64]

RUNNING, ENDED, STEPS = range(3)
"""Indexes into ``Backfill.sizes``: the entries of `by_end`, of `gone`, and of the timetable."""

UNKNOWN, FITS, HARMLESS, HARMFUL = range(4)
"""The cached verdict on a job class, valid until the next job starts."""


class Backfill(NamedTuple):
    """Settings; by class, GPU `milli` and a `verdict`; by job, the declared run time and end, infinite without one.

    `by_end` lists the running jobs that have an end, earliest first. The others are buffers of one pass: the jobs that are
    `gone` when the head starts, those that were `passed` over and have no reservation yet, and the timetable.
    """

    reserves_for_all: bool
    depth: int
    overdue_s: float
    milli: Ints
    verdict: Ints
    lasts: Floats
    ends: Floats
    by_end: Ints
    gone: Ints
    passed: Ints
    times: Floats
    free: Ints
    sizes: Ints


def new_backfill(config: queue_config.QueueConfig, examples: Sequence[Gang], declared: Floats) -> Backfill:
    """Allocate for classes of jobs, by an example of each, and for jobs with some declared run times."""
    jobs, steps = len(declared), len(declared) + config.easy_depth + 2
    return Backfill(
        reserves_for_all=config.mode == "backfill",
        depth=config.easy_depth,
        overdue_s=timetables.OVERDUE_S,
        milli=np.array([timetables.requested_gpu_milli(gang) for gang in examples], dtype=np.int64),
        verdict=np.zeros(len(examples), dtype=np.int64),
        lasts=np.where(declared > 0, declared, np.inf),
        ends=np.zeros(jobs),
        by_end=np.zeros(jobs, dtype=np.int64),
        gone=np.zeros(jobs, dtype=np.int64),
        passed=np.zeros(config.easy_depth, dtype=np.int64),
        times=np.zeros(steps),
        free=np.zeros(steps, dtype=np.int64),
        sizes=np.zeros(3, dtype=np.int64),
    )


@jit.outer
def advance(s, b, steps, slowed):  # type: ignore[no-untyped-def]
    """Do what ``replay.advance`` does, for a `states.State` and a `Backfill`."""
    s, b = references.to(s), references.to(b)
    run, jobs = s.run, s.jobs
    for _ in range(steps):
        if not replay.schedule_ends(run, jobs, s.nodes, s.fabric, slowed):
            return True
        happens, job = replay.happening(run, jobs, s.classes, s.nodes, s.pods, s.rule, s.scored, s.fabric, s.counts)
        if happens == replay.NOTHING:
            return False
        if happens == replay.END:
            _remove_running(b, job)
            for c in range(len(run.blocked)):
                run.blocked[c] = run.blocked[c] and s.classes.whole[c] > s.counts.free_in[0]
        elif jobs.state[job] == replay.PENDING:
            q = jobs.urgency[job]
            if run.head[0, q] == NOBODY:
                run.head[0, q] = job
            else:
                run.next[run.tail[0, q]] = job
            run.tail[0, q] = job
        if jobs.state[job] != replay.REJECTED and run.totals[replay.WAITING]:
            _serve(s, b)
        replay.sample_if_due(run, s.nodes, s.rule)
    return True


@jit.inner
def _serve(s, b):  # type: ignore[no-untyped-def]
    """Start jobs in order until one does not fit, then those behind it that delay no reservation."""
    run, jobs, now = s.run, s.jobs, s.run.time[NOW]
    # with a literal, numba would compile the called functions again
    nobody, no_room = np.int64(NOBODY), np.int64(NO_ROOM)
    head, ahead, looked, passed = nobody, -np.inf, 0, 0
    _forget_verdicts(b)
    for q in range(run.head.shape[1]):
        before, job = nobody, run.head[0, q]
        while job != NOBODY and looked < b.depth:
            looked += head != NOBODY
            c, speed = jobs.kind[job], no_room
            if not run.blocked[c] and b.verdict[c] == UNKNOWN:
                speed = states.find(s, job)
                run.blocked[c] = speed == NO_ROOM
                b.verdict[c] = FITS
            starts, stays = not run.blocked[c], False
            if starts and head != NOBODY:
                if ahead == -np.inf:
                    ahead = _shadow(s, b, head)
                    if b.reserves_for_all:
                        _new_timetable(run, jobs, b)
                        _reserve(b, b.milli[jobs.kind[head]], b.lasts[head], ahead)
                if b.reserves_for_all:
                    for i in range(passed):
                        _reserve(b, b.milli[jobs.kind[b.passed[i]]], b.lasts[b.passed[i]], now)
                    passed = 0
                    starts = _shortage(b, b.milli[c], b.lasts[job], np.int64(0)) < 0
                stays = now + b.lasts[job] > ahead
                starts = starts and not (stays and b.verdict[c] == HARMFUL)
            if starts and speed == NO_ROOM:
                speed = states.find(s, job)
            if starts and stays:
                starts = _is_harmless(s, b, head, job)
                b.verdict[c] = HARMLESS if starts else HARMFUL
            if starts:
                replay.start(run, jobs, s.classes, s.nodes, s.pods, s.rule, s.scored, s.fabric, s.counts, job, speed)
                _note_start(run, b, job, c, head != NOBODY, stays)
                _unlink(run, q, before, job)
            elif head == NOBODY:
                head, before = job, job
            else:
                b.passed[passed] = job
                passed += 1
                before = job
            job = run.next[job]


@jit.hot
def _forget_verdicts(b):  # type: ignore[no-untyped-def]
    for c in range(len(b.verdict)):
        b.verdict[c] = UNKNOWN


@jit.hot
def _unlink(run, q, before, job):  # type: ignore[no-untyped-def]
    if before == NOBODY:
        run.head[0, q] = run.next[job]
    else:
        run.next[before] = run.next[job]
    if run.tail[0, q] == job:
        run.tail[0, q] = before


@jit.hot
def _note_start(run, b, job, c, overtakes, stays):  # type: ignore[no-untyped-def]
    """Add a started job to the running jobs, and update this pass's forecast of free capacity."""
    _forget_verdicts(b)
    if overtakes and not stays:
        b.gone[b.sizes[ENDED]] = job
        b.sizes[ENDED] += 1
    if overtakes and b.reserves_for_all:
        _take(b, b.milli[c], b.lasts[job], np.int64(0))
    b.ends[job] = run.time[NOW] + b.lasts[job]
    if b.ends[job] < np.inf:
        at = b.sizes[RUNNING]
        while at > 0 and b.ends[b.by_end[at - 1]] > b.ends[job]:
            b.by_end[at] = b.by_end[at - 1]
            at -= 1
        b.by_end[at] = job
        b.sizes[RUNNING] += 1


@jit.hot
def _remove_running(b, job):  # type: ignore[no-untyped-def]
    if b.ends[job] < np.inf:
        at = 0
        while b.by_end[at] != job:
            at += 1
        b.sizes[RUNNING] -= 1
        for i in range(at, b.sizes[RUNNING]):
            b.by_end[i] = b.by_end[i + 1]


@jit.inner
def _shadow(s, b, head):  # type: ignore[no-untyped-def]
    """Return when the head of the queue is expected to start, and list the jobs that end by then in ``b.gone``."""
    time, count = np.inf, 0
    while count < b.sizes[RUNNING] and time == np.inf:
        job = b.by_end[count]
        b.gone[count] = job
        count += 1
        states.hold(s, job, False)
        if states.find(s, head) != NO_ROOM:
            time = b.ends[job]
    for i in range(count):
        states.hold(s, b.gone[i], True)
    b.sizes[ENDED] = count
    return time


@jit.inner
def _is_harmless(s, b, head, job):  # type: ignore[no-untyped-def]
    """Return whether the head of the queue still fits at its expected start if `job` takes the placement found for it."""
    for i in range(b.sizes[ENDED]):
        states.hold(s, b.gone[i], False)
    states.hold(s, job, True)
    fits = states.find(s, head) != NO_ROOM
    states.hold(s, job, False)
    for i in range(b.sizes[ENDED]):
        states.hold(s, b.gone[i], True)
    return fits


@jit.inner
def _new_timetable(run, jobs, b):  # type: ignore[no-untyped-def]
    """Fill the timetable, up to the time when all jobs of this pass fit at once: later ends decide nothing."""
    wanted, looked = 0, 0
    for q in range(run.head.shape[1]):
        job = run.head[0, q]
        while job != NOBODY and looked <= b.depth:
            wanted += b.milli[jobs.kind[job]]
            looked += 1
            job = run.next[job]
    last = 0
    b.times[0], b.free[0] = run.time[NOW], run.totals[replay.FREE]
    for i in range(b.sizes[RUNNING]):
        end = max(b.ends[b.by_end[i]], run.time[NOW] + b.overdue_s)
        if end > b.times[last]:
            if b.free[last] >= wanted:
                break
            last += 1
            b.times[last], b.free[last] = end, b.free[last - 1]
        b.free[last] += b.milli[jobs.kind[b.by_end[i]]]
    b.sizes[STEPS] = last + 1


@jit.inner
def _reserve(b, milli, lasts, earliest):  # type: ignore[no-untyped-def]
    start = np.int64(1)
    while start < b.sizes[STEPS] and b.times[start] < earliest:
        start += 1
    while start < b.sizes[STEPS]:
        short = _shortage(b, milli, lasts, start)
        if short < 0:
            _take(b, milli, lasts, start)
            return
        start = short + 1


@jit.hot
def _shortage(b, milli, lasts, start):  # type: ignore[no-untyped-def]
    step = start
    while step < b.sizes[STEPS] and b.times[step] < b.times[start] + lasts:
        if b.free[step] < milli:
            return step
        step += 1
    return -1


@jit.hot
def _take(b, milli, lasts, start):  # type: ignore[no-untyped-def]
    end, stop = b.times[start] + lasts, start
    while stop < b.sizes[STEPS] and b.times[stop] < end:
        stop += 1
    if end < np.inf and (stop == b.sizes[STEPS] or b.times[stop] > end):
        for i in range(b.sizes[STEPS], stop, -1):
            b.times[i], b.free[i] = b.times[i - 1], b.free[i - 1]
        b.times[stop], b.free[stop] = end, b.free[stop - 1]
        b.sizes[STEPS] += 1
    for i in range(start, stop):
        b.free[i] -= milli
