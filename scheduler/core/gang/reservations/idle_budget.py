"""Limits how much GPU time the reservations of starving gangs may leave idle.

The idle time is recorded as debt, and new reservations are postponed until the debt is paid. The debt of reserved nodes
is charged to those nodes, and that of reserved quota to its tenant. A gang for which quota was reserved gets its nodes
without waiting for debt again, because it would lose the quota meanwhile. ADR 20 has the reasons and exemptions.
"""

import math
from collections.abc import Iterable

import numpy as np

from scheduler.core.gang import machine_state, state_views
from scheduler.core.gang.parts import drain_debts, holdings, queues
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.reservations import unlent_nodes
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs


def applies_to(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether the GPU time that a gang's reservation leaves idle counts as debt.

    It does not for a gang whose order is set by Kueue, because that order holds at any cost.
    """
    return state.config.rules.by_deadline and not gang.keeps_order


def postponed_until(state: state_views.StateView, entry: queues.Waiting) -> float:
    """Return the time before which a waiting gang gets no reservation, because earlier ones left too many GPUs idle.

    The result is -inf if there is no such debt. A service is never postponed, because the debt of one training run
    would keep it down for weeks.
    """
    gang, drains, percent = entry.gang, state.drains, state.config.reservation_idle_percent
    if not any(drains) or gang.serves or not applies_to(state, gang):
        return -math.inf
    if entry.at_front or drains.has_begun(entry.number, gang.tenant):
        return -math.inf
    if not state.ledger.is_within_limits(gang):
        return drains.quota_paid_at(gang.tenant, percent)
    return drains.paid_at(state.usable(gang), state.scoring.topology.row, percent)


def excludes_equals(state: state_views.StateView, entry: queues.Waiting, now: float) -> bool:
    """Return whether a gang's reservation also excludes gangs of the same priority, and not only lower priorities."""
    return entry.at_front or (entry.deadline <= now and postponed_until(state, entry) <= now)


def drain_nodes(state: machine_state.MachineState, entry: queues.Waiting, nodes: frozenset[str], start: float) -> float:
    """Start or continue counting the idle GPU time of the `nodes` reserved for a gang that is expected at time `start`.

    Returns the time by which backfilled jobs on those nodes must finish.
    """
    gpus = state.usable(entry.gang).gpus
    return _record(state, drain_debts.Drain(entry.number, tuple(nodes), gpus, start, 0.0, state.now))


def drain_quota(state: machine_state.MachineState, entry: queues.Waiting) -> None:
    """Start or resume counting the idle GPU time of the quota that is reserved for a gang.

    For this debt, the GPUs that the tenant may use take the place of the cluster's size.
    """
    tenant = entry.gang.tenant
    gpus = max(entry.shape.least_milli, state.ledger.use.of(tenant) + _spare_milli(state, entry)) // quotas.WHOLE
    _record(state, drain_debts.Drain(entry.number, (), gpus, state.now, 0.0, state.now, tenant))


def _record(state: machine_state.MachineState, drain: drain_debts.Drain) -> float:
    """Store the idle-time record of a reservation, and return the time by which backfilled jobs must finish."""
    percent = state.config.reservation_idle_percent
    if not state.drains.has_begun(*drain.key):
        state.drains.forget_paid({each.number for each in state.queue.waiting.values()}, percent, state.now)
    return state.drains.reserve(drain, percent)


def note_overtakers(
    state: machine_state.MachineState, entry: queues.Waiting, holders: Iterable[holdings.Holding], needed_at: float
) -> bool:
    """Record it if only jobs that overtook a gang use its reserved capacity; return whether that has recurred.

    Such jobs have a higher priority, or a nominal quota while the gang has to borrow. One urgent job is worth waiting
    for. A series of them may never end, so the caller then ends the reservation, and its debt has to be paid.
    """
    ledger, gang, since = state.ledger, entry.gang, max(needed_at, entry.outranked_at)
    if state.now <= since:
        return False

    def outranks(other: gangs.Gang) -> bool:
        borrows = ledger.quotas and not ledger.entitled(gang)
        theirs = set(state.lineage(other.tenant)).difference(state.lineage(gang.tenant)) if borrows else ()
        return other.priority > gang.priority or any(ledger.tree[name].limit().nominal for name in theirs)

    overtook = (each.started_at > since and outranks(each.gang) for each in holders if not each.gang.serves)
    if not (next(overtook, False) and all(overtook)):
        return False
    before, entry.outranked_at = entry.outranked_at, state.now
    return before > -math.inf


def give_up(state: machine_state.MachineState, entry: queues.Waiting) -> None:
    """End a waiting gang's claim to its started reservations, so that its next one waits until their debt is paid."""
    entry.reserved_since, entry.outranked_at = math.inf, -math.inf
    state.drains.end(entry.number, entry.gang.tenant)
    state.queue.move(entry, at_front=False, is_large=entry.is_large)


def charge(state: machine_state.MachineState, now: float) -> None:
    """Add the GPU time that reservations have left idle since the last event to their debts.

    Call it before an event changes anything.
    """
    for key, gpus in idle_gpus(state).items():
        state.drains.charge(key, gpus, state.config.reservation_idle_percent, now)


def drains_at(state: state_views.StateView, now: float) -> tuple[drain_debts.Drain, ...]:
    """Return the idle-time records of all reservations, including the idle time between the last event and `now`."""
    idle, percent = idle_gpus(state), state.config.reservation_idle_percent
    return tuple(each.settled(idle[each.key], percent, now) if each.key in idle else each for each in state.drains)


def debt_gpu_s(state: state_views.StateView, now: float) -> float:
    """Return the idle GPU time of reservations that is not paid for yet."""
    return sum(each.settled(0, state.config.reservation_idle_percent, now).debt_gpu_s for each in drains_at(state, now))


def idle_gpus(state: state_views.StateView) -> dict[drain_debts.Key, int]:
    """Return the number of idle GPUs of each reservation whose idle time currently counts as debt."""
    free, found = state.snapshot, {}
    for reserved in state.reservations.starving:
        if state.drains.has_begun(number := reserved.submission_number):
            rows = [free.topology.row[node] for node in reserved.nodes if node in free.topology.row]
            idle = int((np.bitwise_count(free.free_mask[rows]) * free.up[rows]).sum())
            unlent = unlent_nodes.free_but_unlent(state, reserved.owner) // quotas.WHOLE  # They are idle anyway.
            found[number, ""] = max(0, idle - unlent)
    for entry in filter(None, map(state.queue.waiting.get, state.reservations.of(Purpose.QUOTA))):
        if state.drains.has_begun(*(key := (entry.number, entry.gang.tenant))):
            found[key] = min(free.free_gpus, _spare_milli(state, entry) // quotas.WHOLE)
    return found


def _spare_milli(state: state_views.StateView, entry: queues.Waiting) -> int:
    """Return how much of the quota that a gang needs is unused."""
    return max(0, entry.shape.least_milli - state.ledger.excess(entry.gang).milli)
