"""Lets gangs backfill on a starving gang's nodes after its predicted start has passed.

Jobs often outlast their estimates by a day, and the other reserved nodes would be idle for all that time. A limit that
simply followed the predictions would admit gangs that overrun in turn, for ever. So only the jobs that started before
the first predicted start move the limit: they are finitely many, and the starving gang has to wait for them anyway.
At worst, that delays it by the run time of one more job. If the gang has to borrow, so do the jobs that other tenants'
quotas cover. They may overtake it in any case.
"""

import math
from collections.abc import Iterator
from dataclasses import replace

from scheduler.core.gang import machine_state, state_views
from scheduler.core.gang.parts.reserved_capacity import Reservation
from scheduler.core.gang.preemption import covered_gangs
from scheduler.core.gang.queries import evictable_backfill, gang_times
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs


def refresh_backfill_deadline(state: machine_state.MachineState, reserved: Reservation) -> Reservation:
    """Update until when gangs may backfill on a starving gang's nodes, and return its reservation."""
    if (limit := backfill_deadline(state, reserved)) == reserved.needed_at:
        return reserved
    if _count_run_time_buckets_within(limit - state.now) > _count_run_time_buckets_within(
        reserved.needed_at - state.now
    ):
        state.queue.unblock_groups_that_may_fit(state.snapshot.free_gpu_count)
    state.reservations.add(extended := replace(reserved, needed_at=limit))
    return extended


def backfill_deadline(state: state_views.StateView, reserved: Reservation) -> float:
    """Return the time by which gangs that backfill on a starving gang's nodes must be expected to finish."""
    if not (
        -math.inf < reserved.predicted_at <= state.now
        and gang_times.allows_backfill_on_its_reservation(state, reserved.owner)
    ):
        return reserved.predicted_at
    return max(reserved.predicted_at, _time_earlier_jobs_free_enough_gpus(state, reserved))


def _count_run_time_buckets_within(left_s: float) -> int:
    """Return how many of the rounded run times (1 s, 2 s, 4 s and so on) are no longer than `left_s`."""
    return int(max(0.0, round(left_s, 3))).bit_length()


def _time_earlier_jobs_free_enough_gpus(state: state_views.StateView, reserved: Reservation) -> float:
    """Return when the jobs that a starving gang must wait for are expected to have freed enough of its reserved GPUs.

    The result is -inf if they leave enough GPUs already.
    """
    fleet = state.scoring.topology
    rows = {fleet.row[node] for node in reserved.nodes if node in fleet.row}
    spare = (
        sum(int(fleet.gpus[row]) for row in rows) - state.queue.waiting[reserved.owner.name].request_group.whole_gpus
    )
    for end, gpus in sorted(_end_and_gpus_of_earlier_jobs(state, reserved, rows), reverse=True):
        if (spare := spare - gpus) < 0:
            return end
    return -math.inf


def _end_and_gpus_of_earlier_jobs(
    state: state_views.StateView, reserved: Reservation, reserved_node_rows: set[int]
) -> Iterator[tuple[float, int]]:
    """Yield the expected end, and the whole GPUs on the reserved nodes, of each job that a starving gang must wait for.

    These are the jobs that started before its predicted start, or that may overtake it.
    """
    backfillers = evictable_backfill.find_evictable_backfillers(state, reserved.owner.name)
    for job in {each for row in reserved_node_rows for each in state.placed_gangs.on_node(row)}:
        is_earlier = job.started_at < reserved.predicted_at or _has_quota_priority_over_starving(
            state, job.gang, reserved.owner
        )
        if not is_earlier or job.is_terminating or job.gang.name in backfillers:
            continue
        whole = (each for each in job.placement.grants if each.milli == quotas.WHOLE and not each.partitions)
        gpus = sum(each.mask.bit_count() for each in whole if each.node in reserved_node_rows)
        if gpus and (end := gang_times.estimate_end_time(state, job)) < math.inf:
            yield end, gpus


def _has_quota_priority_over_starving(state: state_views.StateView, job: gangs.Gang, starving: gangs.Gang) -> bool:
    """Return whether a running job is within another tenant's nominal quota, while the starving gang has to borrow."""
    if not state.ledger.quotas or job.tenant == starving.tenant or state.ledger.is_entitled_to_nominal_quota(starving):
        return False
    return bool(covered_gangs.CoveredGangs.from_state(state).count_pods_within_quota(job))
