"""The compiled replay of the queue ``quick``: twin of ``scheduling_pass``."""

import numpy as np

from simulator.kernel import jit, references, replay
from simulator.kernel.quick import (
    better_placements,
    drains,
    overdue_starts,
    queues,
    reservations,
    run_times,
    states,
    sweeps,
)
from simulator.kernel.quick.states import AGAINST_LOWER, ENDLESS_AT, IDLE_GPU_S, JOB, SEARCH_AT, WAKES_AT
from simulator.kernel.replay import NO_ROOM, NOBODY, NOW


@jit.outer
def advance(s, steps, slowed):  # type: ignore[no-untyped-def]
    """Do what ``replay.advance`` does, for a `states.State`."""
    s = references.to(s)
    run, time = s.run, s.plans.time
    for _ in range(steps):
        if not replay.schedule_ends(run, s.jobs, s.nodes, s.fabric, slowed):
            return True
        if time[SEARCH_AT] < time[WAKES_AT]:
            time[WAKES_AT] = time[SEARCH_AT]
            replay.wake_at(run, max(time[SEARCH_AT], run.time[NOW]))
        charges = s.plans.kept[JOB] != NOBODY and not s.plans.kept[AGAINST_LOWER]
        before, idle_gpus = run.time[NOW], states.reserved_free_gpus(s.plans, s.nodes, s.counts) if charges else 0
        happens, job = replay.happening(run, s.jobs, s.classes, s.nodes, s.pods, s.rule, s.scored, s.fabric, s.counts)
        if happens == replay.NOTHING:
            return False
        if charges:
            time[IDLE_GPU_S] += idle_gpus * (run.time[NOW] - before)
            drains.charge(s.drains, s.queue, s.plans.kept[JOB], idle_gpus, run.time[NOW])
        if _note(s, happens, job):
            _serve(s)
        replay.sample_if_due(run, s.nodes, s.rule)
    return True


@jit.inner
def _note(s, happens, job):  # type: ignore[no-untyped-def]
    """Handle an arrival, a job's end or a wake-up, and return whether a scheduling pass is needed."""
    now, time = s.run.time[NOW], s.plans.time
    if happens == replay.ARRIVAL:
        if s.jobs.state[job] == replay.PENDING:
            _enqueue(s, job)
        return s.jobs.state[job] == replay.PENDING
    if happens == replay.END:
        run_times.learn(s.known, job, now - s.jobs.start[job])
        time[ENDLESS_AT] = min(time[ENDLESS_AT], run_times.endless_at(s.known, s.jobs, job))
    else:
        time[WAKES_AT] = np.inf
        if time[SEARCH_AT] > now:
            return False
        time[SEARCH_AT] = np.inf
    _unblock(s)
    return True


@jit.inner
def _enqueue(s, job):  # type: ignore[no-untyped-def]
    own_s = s.known.queued_s[job] = run_times.own_s(s.known, job)
    lasts_s = own_s or s.known.fallback_s[s.known.row[job]] or run_times.expected_s(s.known, job, 0.0)
    kind = s.jobs.kind[job]
    s.sweeps.percent[job] = sweeps.deadline_percent(s.sweeps, job, kind, s.queue.urgency[job])
    sweeps.count(s.sweeps, job, kind, np.int64(1))
    due = states.deadline(s.rules, s.jobs, s.known, s.sweeps, job)
    queues.add(s.queue, job, kind, due, s.known.unknown_s if lasts_s == run_times.UNKNOWN else lasts_s)
    s.queue.priority_due[job] = s.jobs.submit[job] + s.rules.priority_stretch * (own_s or s.known.unknown_s)
    if s.plans.kept[JOB] != NOBODY and not states.is_behind_reservation(s, job):
        # Jobs of this group may have been refused only because they were behind the job with the reservation.
        s.queue.blocked[s.queue.shape[job]] = False


@jit.hot
def _unblock(s):  # type: ignore[no-untyped-def]
    queues.unblock(s.queue, s.classes.whole, s.counts.free_in[0])


@jit.inner
def _serve(s):  # type: ignore[no-untyped-def]
    """Start all jobs that may start, and repeat the pass whenever the job with the reservation has started."""
    while True:
        reservations.update(s)
        if s.plans.kept[JOB] != NOBODY:
            overdue_starts.extend_backfill(s)
        reservations.note_other_pools(s)
        while True:
            job = queues.first_open(s.queue, s.classes.whole, s.counts.free_in[0])
            if job == NOBODY:
                break
            _try(s, job)
        kept = s.plans.kept[JOB]
        if kept == NOBODY or s.jobs.state[kept] == replay.PENDING:
            return
        s.plans.kept[JOB] = NOBODY
        _unblock(s)


@jit.inner
def _try(s, job):  # type: ignore[no-untyped-def]
    """Start a job, or block its request group."""
    speed = better_placements.place(s, job)
    if speed != NO_ROOM and s.rules.least_bandwidth:
        until = better_placements.waits_until(s, job, speed)
        if until:
            speed, s.plans.time[SEARCH_AT] = NO_ROOM, min(s.plans.time[SEARCH_AT], until)
    if speed == NO_ROOM:
        s.queue.refused[s.queue.shape[job]] = True
        s.queue.blocked[s.queue.shape[job]] = True
        return
    queues.remove(s.queue, job)
    sweeps.count(s.sweeps, job, s.jobs.kind[job], np.int64(-1))
    replay.start(s.run, s.jobs, s.classes, s.nodes, s.pods, s.rule, s.scored, s.fabric, s.counts, job, speed)
    s.plans.time[ENDLESS_AT] = min(s.plans.time[ENDLESS_AT], run_times.endless_at(s.known, s.jobs, job))
