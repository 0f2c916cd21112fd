"""Reserves nodes for a starving job, compiled: twin of ``reserved_nodes`` and ``endless_gangs``."""

import numpy as np

from simulator.kernel import jit, replay
from simulator.kernel.quick import better_placements, drains, queues, run_times, states
from simulator.kernel.quick.states import AGAINST_LOWER, ENDLESS_AT, JOB, REVIEW_AT, ROWS, UNTIL
from simulator.kernel.replay import NO_ROOM, NOBODY, NOW


@jit.inner
def update(s):  # type: ignore[no-untyped-def]
    """Reserve nodes for the first starving job that has a prospect, unless the existing reservation is still valid."""
    plans, queue, now = s.plans, s.queue, s.run.time[NOW]
    if plans.time[ENDLESS_AT] <= now:
        _review_endless(s.run, s.jobs, s.known, plans, queue)
    if plans.kept[JOB] != NOBODY and _is_outranked(s.run, s.jobs, s.known, plans, queue, s.drains):
        queue.due[plans.kept[JOB]] = states.deadline(s.rules, s.jobs, s.known, s.sweeps, plans.kept[JOB])
        plans.time[REVIEW_AT] = -np.inf
    while True:
        job = _doubtful_front(s.drains, queue, s.jobs)
        if job == NOBODY:
            job = queues.first_due(queue, now, s.run.head.shape[1])
        if job == NOBODY or queue.outlook[s.jobs.kind[job]] == queues.PROSPECT:
            break
        if _earliest(s, job) < np.inf:
            queue.outlook[s.jobs.kind[job]] = queues.PROSPECT
        else:
            queue.outlook[s.jobs.kind[job]] = queues.NO_PROSPECT
            queue.due[job] = states.deadline(s.rules, s.jobs, s.known, s.sweeps, job)
    against_lower = np.int64(job != NOBODY and not queues.excludes_equals(queue, job, now))
    if plans.kept[JOB] != NOBODY:
        same = job == plans.kept[JOB] and against_lower == plans.kept[AGAINST_LOWER]
        if same and now < plans.time[REVIEW_AT] and not _is_in_vain(plans, s.nodes, queue, job):
            return
        queues.unblock(queue, s.classes.whole, s.counts.free_in[0])
    plans.kept[JOB] = job
    plans.kept[AGAINST_LOWER] = against_lower
    if job == NOBODY:
        return
    start, size = _earliest_on_one_model(s, job), s.classes.size[s.jobs.kind[job]]
    plans.kept[ROWS] = size
    for i in range(size):
        plans.kept_rows[i] = s.run.slot_row[s.jobs.slot[job] + i]
    until = now if s.sweeps.percent[job] < s.sweeps.usual_percent else start
    if against_lower:
        plans.time[UNTIL] = plans.backfill_until[job] = min(plans.backfill_until[job], until)
    else:
        plans.time[UNTIL] = drains.reserve(s.drains, queue, job, plans.kept_rows[:size], until, now)
    plans.time[states.CHOSEN_AT], plans.time[states.PREDICTED_AT] = now, plans.time[UNTIL]
    plans.kept[states.EARLIER] = states.UNLISTED
    overdue_s = now - plans.time[UNTIL]
    plans.time[REVIEW_AT] = min(max(start, now + overdue_s), _next_endless_at(s.run, s.jobs, s.known))
    if queues.has_several(queue, queue.shape[job]):
        queue.blocked[queue.shape[job]] = False


@jit.inner
def note_other_pools(s):  # type: ignore[no-untyped-def]
    """Set `SEVERAL_POOLS` if a second job could reserve nodes, or the first may have reserved against another pool."""
    plans, queue, usable = s.plans, s.queue, s.drains.usable
    if plans.kept[JOB] == NOBODY or len(usable) == 1:
        return
    own = s.drains.pool[s.jobs.kind[plans.kept[JOB]]]
    for at in range(queue.listed[0]):
        kind = queue.shapes[at] // queues.POWERS
        pool, is_blocked, competes = s.drains.pool[kind], False, False
        for i in range(plans.kept[ROWS]):
            is_blocked |= usable[pool, plans.kept_rows[i]]
        if is_blocked:
            queue.outlook[kind] = queue.outlook[kind] % queues.SKIPPED + queues.SKIPPED
        elif plans.kept[AGAINST_LOWER]:
            for row in range(usable.shape[1]):
                competes |= usable[pool, row] and usable[own, row]
            if not competes:
                plans.kept[states.SEVERAL_POOLS] = 1
    if queues.first_due(queue, s.run.time[NOW], s.run.head.shape[1]) != NOBODY:
        plans.kept[states.SEVERAL_POOLS] = 1
    for at in range(queue.listed[0]):
        queue.outlook[queue.shapes[at] // queues.POWERS] %= queues.SKIPPED


@jit.inner
def _review_endless(run, jobs, known, plans, queue):  # type: ignore[no-untyped-def]
    """Forget all prospects, and have nodes chosen again if a job on the reserved ones has lost its end."""
    plans.time[ENDLESS_AT] = _next_endless_at(run, jobs, known)
    for kind in range(len(queue.outlook)):
        queue.outlook[kind] = queues.UNKNOWN
    for at in range(run.totals[replay.HEAP] + run.totals[replay.BEGUN]):
        job = run.heap_job[at]
        lost = job != NOBODY and plans.time[states.CHOSEN_AT] < run_times.endless_at(known, jobs, job) <= run.time[NOW]
        if lost and _is_on_reserved(run, jobs, plans, job):
            plans.time[REVIEW_AT] = -np.inf


@jit.inner
def _is_outranked(run, jobs, known, plans, queue, debts):  # type: ignore[no-untyped-def]
    """Note when only newer jobs of higher priorities hold the reserved nodes; return whether that is the second time."""
    own, now, is_outranked = plans.kept[JOB], run.time[NOW], False
    record = drains.record_of(debts, queue, own)
    before = debts.values[record, drains.OUTRANKED_AT]
    since = max(plans.time[states.PREDICTED_AT], before)
    if queue.urgency[own] == 0 or now <= since or not queues.is_at_front(queue, own):
        return False
    for at in range(run.totals[replay.HEAP] + run.totals[replay.BEGUN]):
        job = run.heap_job[at]
        if job != NOBODY and now < run_times.endless_at(known, jobs, job) and _is_on_reserved(run, jobs, plans, job):
            if jobs.start[job] <= since or queue.urgency[job] >= queue.urgency[own]:
                return False
            is_outranked = True
    if is_outranked:
        debts.values[record, drains.OUTRANKED_AT] = now
    return is_outranked and before > -np.inf


@jit.hot
def _doubtful_front(debts, queue, jobs):  # type: ignore[no-untyped-def]
    """Return a job whose reservation has begun but that is not known to have a prospect, or `NOBODY`."""
    for record in range(len(debts.job)):
        job = debts.job[record]
        if job != NOBODY and queues.is_at_front(queue, job) and queue.outlook[jobs.kind[job]] != queues.PROSPECT:
            return job
    return NOBODY


@jit.inner
def _earliest_on_one_model(s, job):  # type: ignore[no-untyped-def]
    start = _earliest(s, job)
    if not better_placements.is_mixed(s, job):
        return start
    start, model = np.inf, better_placements.EVERY_MODEL
    for i in range(len(s.rules.models)):
        better_placements.only_model(s, s.rules.models[i])
        there = _earliest(s, job)
        if there < start and there <= max(s.run.time[NOW], better_placements.one_model_until(s, job)):
            start, model = there, s.rules.models[i]
    better_placements.only_model(s, model)
    start = _earliest(s, job)
    better_placements.only_model(s, better_placements.EVERY_MODEL)
    return start


@jit.inner
def _earliest(s, job):  # type: ignore[no-untyped-def]
    """Write the placement that a job can have soonest into its slots, and return that time or infinity."""
    now, count, ends = s.run.time[NOW], states.list_running(s), s.plans.ends
    for turn in range(count):  # Rounding can make the engine's two tests for a lost end disagree.
        other = states.running(s, turn)
        if run_times.endless_at(s.known, s.jobs, other) <= now:
            ends[other] = np.inf
        elif ends[other] == np.inf:
            ends[other] = now + s.rules.rest_s
    start, ended = now, np.int64(0)
    while start < np.inf and states.find(s, job) == NO_ROOM:
        start = np.inf
        if ended < count:
            states.bring_first_end(s, ended, count)
            other = states.running(s, ended)
            states.hold(s, other, False)
            start, ended = ends[other], ended + 1
    states.hold_again(s, ended)
    return start


@jit.inner
def _next_endless_at(run, jobs, known):  # type: ignore[no-untyped-def]
    """Return when the next running job loses its end, if it still runs then."""
    first = np.inf
    for at in range(run.totals[replay.HEAP] + run.totals[replay.BEGUN]):
        job = run.heap_job[at]
        if job != NOBODY and run.time[NOW] < run_times.endless_at(known, jobs, job) < first:
            first = run_times.endless_at(known, jobs, job)
    return first


@jit.hot
def _is_on_reserved(run, jobs, plans, job):  # type: ignore[no-untyped-def]
    for slot in range(jobs.slot[job], jobs.slot[job] + jobs.nodes[job]):
        for i in range(plans.kept[ROWS]):
            if plans.kept_rows[i] == run.slot_row[slot]:
                return True
    return False


@jit.hot
def _is_in_vain(plans, nodes, queue, job):  # type: ignore[no-untyped-def]
    """Return whether a job was refused although all its reserved nodes are empty."""
    for i in range(plans.kept[ROWS]):
        row = plans.kept_rows[i]
        if nodes.pods[row] != plans.empty[row]:
            return False
    return queue.blocked[queue.shape[job]]
