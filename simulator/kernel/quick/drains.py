"""Tracks the idle GPU time that reservations have cost, compiled: twin of ``gang.parts.drain_debts``.

A pool is the set of nodes that some classes of jobs can use. There is one record for each pool and urgency, because a
second reservation of both begins only when the first has ended and is paid for.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang.parts import drain_debts
from simulator.kernel import jit
from simulator.kernel.quick import queues
from simulator.kernel.replay import NOBODY

type Ints = NDArray[np.int64]

BACKFILL_UNTIL, DEBT, AT, OUTRANKED_AT = range(4)
"""Columns of ``Drains.values``, as in `drain_debts.Drain` and ``QueueEntry``."""


class Drains(NamedTuple):
    """The `share` of GPU time that may be idle; by class its `pool`; by pool its `gpus`, and which rows are `usable`.

    By record: its `job` or `NOBODY`, its `values`, and the pools that its nodes have `touched`.
    """

    share: float
    pool: Ints
    gpus: Ints
    usable: NDArray[np.bool_]
    job: Ints
    values: NDArray[np.float64]
    touched: NDArray[np.bool_]


def new_drains(usable: Sequence[drain_debts.UsableCapacity], order: Ints, urgencies: int, percent: float) -> Drains:
    """Allocate empty records for classes that can use these nodes. `order` has the node of each row."""
    rows = np.array([each.nodes[order] for each in usable], dtype=np.bool_).reshape(len(usable), len(order))
    pools, firsts, pool = np.unique(rows, axis=0, return_index=True, return_inverse=True)
    records = urgencies * len(pools)
    return Drains(
        share=percent / 100,
        pool=pool.ravel().astype(np.int64),
        gpus=np.array([usable[first].gpus for first in firsts], dtype=np.int64),
        usable=np.ascontiguousarray(pools),
        job=np.full(records, NOBODY, dtype=np.int64),
        values=np.zeros((records, 4)),
        touched=np.zeros((records, len(pools)), dtype=np.bool_),
    )


@jit.inner
def reserve(drains, queue, job, rows, start, now):  # type: ignore[no-untyped-def]
    """Begin a job's reservation, or continue it with new rows and a new prediction; return the limit for backfill."""
    own, values = record_of(drains, queue, job), drains.values
    if not queues.is_at_front(queue, job):
        queue.due[job], values[own, BACKFILL_UNTIL], values[own, OUTRANKED_AT] = queues.FRONT, np.inf, -np.inf
    values[own, BACKFILL_UNTIL] = min(values[own, BACKFILL_UNTIL], start)
    for record in range(len(drains.job)):
        other = drains.job[record]
        if other != NOBODY and not queues.is_at_front(queue, other) and _paid_at(drains, record, np.int64(0)) <= now:
            drains.job[record], values[record, DEBT] = NOBODY, 0.0
            for pool in range(len(drains.gpus)):
                drains.touched[record, pool] = False
    drains.job[own] = job
    for pool in range(len(drains.gpus)):
        for i in range(len(rows)):
            drains.touched[own, pool] |= drains.usable[pool, rows[i]]
    charge(drains, queue, job, np.int64(0), now)
    return values[own, BACKFILL_UNTIL]


@jit.inner
def charge(drains, queue, job, idle_gpus, now):  # type: ignore[no-untyped-def]
    """Settle the debt of a job for which some GPUs have been idle since the last call, and update ``Queue.paid_at``."""
    own, values = record_of(drains, queue, job), drains.values
    growth = idle_gpus - drains.share * drains.gpus[own % len(drains.gpus)]
    values[own, DEBT] = max(0.0, values[own, DEBT] + growth * (now - values[own, AT]))
    values[own, AT] = now
    for kind in range(len(drains.pool)):
        queue.paid_at[kind] = -np.inf
    for record in range(len(drains.job)):
        for kind in range(len(drains.pool) if values[record, DEBT] else 0):
            pool = drains.pool[kind]
            if drains.touched[record, pool]:
                queue.paid_at[kind] = max(queue.paid_at[kind], _paid_at(drains, record, drains.gpus[pool]))


@jit.hot
def record_of(drains, queue, job):  # type: ignore[no-untyped-def]
    """Return the record for a waiting job's reservation."""
    return queue.urgency[job] * len(drains.gpus) + drains.pool[queue.shape[job] // queues.POWERS]


@jit.hot
def _paid_at(drains, record, gpus):  # type: ignore[no-untyped-def]
    rate = drains.share * max(1, drains.gpus[record % len(drains.gpus)], gpus)
    return drains.values[record, AT] + drains.values[record, DEBT] / rate
