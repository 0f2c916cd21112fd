"""Limits how much GPU time the reservations of starving gangs may leave idle.

The idle time is recorded as debt, and new reservations are postponed until the debt is paid. The debt of reserved nodes
is charged to those nodes, and that of reserved quota to its tenant. A gang for which quota was reserved gets its nodes
without waiting for debt again, because it would lose the quota meanwhile. ADR 20 has the reasons and exemptions.
"""

import math
from collections.abc import Iterable

import numpy as np

from scheduler.core.gang import machine_state, state_views
from scheduler.core.gang.parts import drain_debts, gang_allocations, queues
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.reservations import unlent_nodes
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs


def does_idle_time_count_against_budget(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether the GPU time that a gang's reservation leaves idle postpones later reservations.

    It does only in the queue modes that order by deadline, and not for a gang whose order is set by Kueue, because
    that order holds at any cost.
    """
    return state.config.mode_rules.by_deadline and not gang.keeps_order


def reservation_postponed_until(state: state_views.StateView, entry: queues.QueueEntry) -> float:
    """Return the time before which a waiting gang gets no reservation, because earlier ones left too many GPUs idle.

    The result is -inf if there is no such debt. A service is never postponed, because the debt of one training run
    would keep it down for weeks.
    """
    gang, drains, percent = entry.gang, state.reservation_debts, state.config.reservation_idle_percent
    if not any(drains) or gang.serves or not does_idle_time_count_against_budget(state, gang):
        return -math.inf
    if entry.is_at_front_of_priority or drains.has_active_reservation(entry.submission_number, gang.tenant):
        return -math.inf
    if not state.ledger.is_within_tenant_limits(gang):
        return drains.next_quota_reservation_allowed_at(gang.tenant, percent)
    return drains.next_node_reservation_allowed_at(
        state.usable_nodes_in_empty_cluster(gang), state.scoring.topology.row, percent
    )


def reserves_against_equal_priority(state: state_views.StateView, entry: queues.QueueEntry, now: float) -> bool:
    """Return whether a gang's reservation also excludes gangs of the same priority, and not only lower priorities."""
    return entry.is_at_front_of_priority or (entry.deadline <= now and reservation_postponed_until(state, entry) <= now)


def track_idle_and_get_backfill_deadline(
    state: machine_state.MachineState, entry: queues.QueueEntry, nodes: frozenset[str], expected_start_time: float
) -> float:
    """Start or continue counting the idle GPU time of the `nodes` reserved for a gang.

    Returns the time by which backfilled jobs on those nodes must finish.
    """
    gpus = state.usable_nodes_in_empty_cluster(entry.gang).gpus
    return _store_and_get_backfill_deadline(
        state, drain_debts.Drain(entry.submission_number, tuple(nodes), gpus, expected_start_time, 0.0, state.now)
    )


def track_idle_time_of_reserved_quota(state: machine_state.MachineState, entry: queues.QueueEntry) -> None:
    """Start or resume counting the idle GPU time of the quota that is reserved for a gang.

    For this debt, the GPUs that the tenant may use take the place of the cluster's size.
    """
    tenant = entry.gang.tenant
    gpus = (
        max(
            entry.request_group.least_milli,
            state.ledger.use.used_milli(tenant) + _unused_milli_of_needed_quota(state, entry),
        )
        // quotas.WHOLE
    )
    _store_and_get_backfill_deadline(
        state, drain_debts.Drain(entry.submission_number, (), gpus, state.now, 0.0, state.now, tenant)
    )


def _store_and_get_backfill_deadline(state: machine_state.MachineState, idle_time_record: drain_debts.Drain) -> float:
    """Store the idle-time record of a reservation, and return the time by which backfilled jobs must finish."""
    percent = state.config.reservation_idle_percent
    if not state.reservation_debts.has_active_reservation(*idle_time_record.key):
        state.reservation_debts.drop_records_within_idle_budget(
            {each.submission_number for each in state.queue.waiting.values()}, percent, state.now
        )
    return state.reservation_debts.reserve_and_get_backfill_deadline(idle_time_record, percent)


def record_overtaking_and_check_repeat(
    state: machine_state.MachineState,
    entry: queues.QueueEntry,
    gangs_using_reservation: Iterable[gang_allocations.PlacedGang],
    needed_at: float,
) -> bool:
    """Record it if only jobs that overtook a gang use its reserved capacity; return whether that happened before too.

    Such jobs have a higher priority, or a nominal quota while the gang has to borrow. One urgent job is worth
    waiting for. A series of them may never end, so the caller then ends the reservation. The GPU time that it has
    left idle then postpones the next one.
    """
    ledger, gang, since = state.ledger, entry.gang, max(needed_at, entry.outranked_at)
    if state.now <= since:
        return False

    def outranks(other: gangs.Gang) -> bool:
        borrows = ledger.quotas and not ledger.is_entitled_to_nominal_quota(gang)
        theirs = (
            set(state.tenant_and_ancestors(other.tenant)).difference(state.tenant_and_ancestors(gang.tenant))
            if borrows
            else ()
        )
        return other.priority > gang.priority or any(ledger.tree[name].quota_limit().nominal for name in theirs)

    overtook = (
        each.started_at > since and outranks(each.gang) for each in gangs_using_reservation if not each.gang.serves
    )
    if not (next(overtook, False) and all(overtook)):
        return False
    before, entry.outranked_at = entry.outranked_at, state.now
    return before > -math.inf


def abandon_started_reservations(state: machine_state.MachineState, entry: queues.QueueEntry) -> None:
    """End a waiting gang's claim to its started reservations.

    Its next one waits until the idle budget has made up for the GPU time that they have left idle.
    """
    entry.reserved_since, entry.outranked_at = math.inf, -math.inf
    state.reservation_debts.end_reservations_of_gang(entry.submission_number, entry.gang.tenant)
    state.queue.reposition_entry(entry, at_front=False, is_large=entry.is_large)


def charge_idle_time_to_budgets(state: machine_state.MachineState, now: float) -> None:
    """Add the GPU time that reservations have left idle since the last event to their debts, which postpone new ones.

    Call it before an event changes anything.
    """
    for key, gpus in idle_gpus_by_reservation(state).items():
        state.reservation_debts.add_idle_gpu_time(key, gpus, state.config.reservation_idle_percent, now)


def idle_time_records_as_of(state: state_views.StateView, now: float) -> tuple[drain_debts.Drain, ...]:
    """Return the idle-time records of all reservations, including the idle time between the last event and `now`."""
    idle, percent = idle_gpus_by_reservation(state), state.config.reservation_idle_percent
    return tuple(
        each.with_idle_gpu_time_added(idle[each.key], percent, now) if each.key in idle else each
        for each in state.reservation_debts
    )


def idle_gpu_seconds_over_budget(state: state_views.StateView, now: float) -> float:
    """Return the GPU-seconds that reservations have left idle, and that the idle budget has not yet made up for."""
    return sum(
        each.with_idle_gpu_time_added(0, state.config.reservation_idle_percent, now).debt_gpu_s
        for each in idle_time_records_as_of(state, now)
    )


def idle_gpus_by_reservation(state: state_views.StateView) -> dict[drain_debts.Key, int]:
    """Return the number of idle GPUs of each reservation whose idle time currently counts against the idle budget."""
    free, found = state.snapshot, {}
    for reserved in state.reservations.of_starving_gangs:
        if state.reservation_debts.has_active_reservation(number := reserved.submission_number):
            rows = [free.topology.row[node] for node in reserved.nodes if node in free.topology.row]
            idle = int((np.bitwise_count(free.free_mask[rows]) * free.up[rows]).sum())
            unlent = (
                unlent_nodes.free_milli_other_tenants_withhold(state, reserved.owner) // quotas.WHOLE
            )  # They are idle anyway.
            found[number, ""] = max(0, idle - unlent)
    for entry in filter(None, map(state.queue.waiting.get, state.reservations.with_purpose(Purpose.QUOTA))):
        if state.reservation_debts.has_active_reservation(*(key := (entry.submission_number, entry.gang.tenant))):
            found[key] = min(free.free_gpu_count, _unused_milli_of_needed_quota(state, entry) // quotas.WHOLE)
    return found


def _unused_milli_of_needed_quota(state: state_views.StateView, entry: queues.QueueEntry) -> int:
    """Return how much of the quota that a gang needs is unused."""
    return max(0, entry.request_group.least_milli - state.ledger.find_exceeded_limit(entry.gang).milli)
