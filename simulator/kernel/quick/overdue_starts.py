"""Lets jobs backfill after the predicted start of a starving one, compiled: twin of ``overdue_starts``."""

import numpy as np

from simulator.kernel import jit, replay
from simulator.kernel.quick import queues, run_times
from simulator.kernel.quick.states import EARLIER, JOB, PREDICTED_AT, ROWS, UNLISTED, UNTIL
from simulator.kernel.replay import NOBODY, NOW


@jit.inner
def extend_backfill(s):  # type: ignore[no-untyped-def]
    """Update until when jobs may backfill on the reserved nodes."""
    plans, now = s.plans, s.run.time[NOW]
    if now < plans.time[PREDICTED_AT] or s.sweeps.percent[plans.kept[JOB]] < s.sweeps.usual_percent:
        return
    if plans.kept[EARLIER] == UNLISTED:
        _list_earlier_jobs(s.run, s.jobs, s.classes, plans)
    limit = max(plans.time[PREDICTED_AT], _earliest_start(s.jobs, s.classes, s.known, plans, now))
    if _admitted_steps(limit - now) > _admitted_steps(plans.time[UNTIL] - now):
        queues.unblock(s.queue, s.classes.whole, s.counts.free_in[0])
    plans.time[UNTIL] = limit


@jit.hot
def _admitted_steps(left_s):  # type: ignore[no-untyped-def]
    steps = 0
    while left_s - (1 << steps) > -0.0005:  # the machine rounds to milliseconds
        steps += 1
    return steps


@jit.inner
def _list_earlier_jobs(run, jobs, classes, plans):  # type: ignore[no-untyped-def]
    """Fill ``plans.earlier``. The predicted start has passed, so no further job can join the list."""
    count = 0
    for at in range(run.totals[replay.HEAP] + run.totals[replay.BEGUN]):
        job, gpus = run.heap_job[at], 0
        if job == NOBODY or jobs.start[job] >= plans.time[PREDICTED_AT] or not classes.whole[jobs.kind[job]]:
            continue
        for slot in range(jobs.slot[job], jobs.slot[job] + jobs.nodes[job]):
            for i in range(plans.kept[ROWS]):
                mask = run.slot_mask[slot] if plans.kept_rows[i] == run.slot_row[slot] else 0
                while mask:
                    gpus, mask = gpus + 1, mask & (mask - 1)
        if gpus:
            plans.earlier[count, 0], plans.earlier[count, 1] = job, gpus
            count += 1
    plans.kept[EARLIER] = count


@jit.inner
def _earliest_start(jobs, classes, known, plans, now):  # type: ignore[no-untyped-def]
    """Return when the earlier jobs are expected to leave the starving job enough GPUs, or -inf if they do already."""
    earlier, ends, spare = plans.earlier, plans.ends, -classes.whole[jobs.kind[plans.kept[JOB]]]
    for i in range(plans.kept[ROWS]):
        spare += plans.gpus[plans.kept_rows[i]]
    for i in range(plans.kept[EARLIER]):
        job = earlier[i, 0]
        runs = jobs.state[job] == replay.RUNNING
        ends[job] = run_times.expected_end(known, job, jobs.start[job], now) if runs else np.inf
    last = np.inf
    while spare >= 0 and last > -np.inf:
        before, last, gpus = last, -np.inf, 0
        for i in range(plans.kept[EARLIER]):
            end = ends[earlier[i, 0]]
            if last <= end < before:
                last, gpus = end, earlier[i, 1] + (gpus if end == last else 0)
        spare -= gpus
    return last
