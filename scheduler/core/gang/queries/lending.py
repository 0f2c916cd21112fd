"""What a gang may not borrow because other gangs wait for it within their nominal quotas."""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import BorrowingTerms, Purpose, Reservation, WithheldCapacity
from scheduler.core.gang.queries import gang_times
from scheduler.core.gang.tenants import quotas
from scheduler.core.gang.tenants.tenant_trees import ROOT
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import placements

NOTHING_WITHHELD = WithheldCapacity()


def apply_lending_limits_to_placement(
    state: state_views.StateView, gang: gangs.Gang, placement_or_rejection: placements.Placement | reasons.Rejection
) -> placements.Placement | reasons.Rejection:
    """Return the engine's answer for a waiting gang, or a rejection if it needs free GPUs that other tenants do not lend.

    If the engine has rejected the gang already, those GPUs are added to the missing ones.
    """
    if (refusal := state.ledger.find_unlent_gpus_rejection(gang)) is None:
        return placement_or_rejection
    if isinstance(placement_or_rejection, placements.Placement) or (
        refusal.permanent and not placement_or_rejection.permanent
    ):
        return refusal
    is_total = (placement_or_rejection.reason, placement_or_rejection.resource, placement_or_rejection.level) == (
        refusal.reason,
        refusal.resource,
        "",
    )
    if not (is_total and refusal.causes and refusal.missing > placement_or_rejection.missing):
        return placement_or_rejection
    cause = Cause.from_facts(
        "FreeButNotLent",
        gpus=refusal.missing - placement_or_rejection.missing,
        tenants=refusal.causes[0].get_fact("tenants"),
    )
    return replace(placement_or_rejection, missing=refusal.missing).with_causes_prepended(cause)


def may_need_to_borrow(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a waiting gang could borrow, if only for optional pods, or on another GPU model."""
    return (
        gang.min_pods_to_start < gang.size
        or state.ledger.tree.by_model
        or not state.ledger.can_start_without_borrowing(gang)
    )


def find_waiting_gangs_borrowed_from(state: state_views.StateView, borrower: gangs.Gang) -> Iterator[queues.QueueEntry]:
    """Yield the waiting gangs whose nominal quota `borrower` would have to borrow, in queue order."""
    if state.reservations.with_purpose(Purpose.NOMINAL) and not state.ledger.can_start_without_borrowing(borrower):
        yield from (
            each
            for each in state.queue.entries_in_order()
            if state.ledger.needs_quota_other_would_borrow(each.gang, borrower)
        )


def find_withheld_capacity(state: state_views.StateView, gang: gangs.Gang) -> WithheldCapacity:
    """Return the nodes and quota that a gang may not borrow, because their owners are waiting for them.

    A waiting gang counts at its minimum size, and a running one as it grows to `gang`. A workload that has started in
    part may always complete itself, and replace the pods that it has lost.
    """
    if not state.reservations.with_purpose(Purpose.NOMINAL) or any(name in state.placed_gangs for name in gang.parents):
        return NOTHING_WITHHELD
    ledger = state.ledger
    if gang.name in state.placed_gangs:
        placed = state.placed_gangs[gang.name]
        if ledger.full_cost_milli(gang) <= ledger.full_cost_milli(placed.gang_with_allocated_pods_only()) or (
            placed.has_unreplaced_pods and gang.min_pods_to_start == gang.size
        ):
            return NOTHING_WITHHELD
        ledger, gang = ledger.what_if_copy(), replace(gang, min_member=0)
        ledger.adjust_usage_by_gang(placed.gang_with_allocated_pods_only(), -1)
    if ledger.can_start_without_borrowing(gang) or not (gang.gpus or ledger.minimum_cost_milli(gang)):
        return NOTHING_WITHHELD
    return find_capacity_withheld_if_borrowing(state, gang, ledger.lowest_tenant_with_nominal_room(gang))


def find_capacity_withheld_if_borrowing(
    state: state_views.StateView, gang: gangs.Gang, tenant_whose_quota_fits: str = ROOT
) -> WithheldCapacity:
    """Return what is withheld from a gang if it borrows from the tenants below `tenant_whose_quota_fits`."""
    if not state.reservations.with_purpose(Purpose.NOMINAL):
        return NOTHING_WITHHELD
    limits = gang_times.effective_time_limits(state, gang)
    at_once = (
        tenant_whose_quota_fits != gang.tenant
        and gang.preemptible
        and not (limits.min_runtime_s or gang_times.eviction_notice_s(state, gang))
    )
    loan = BorrowingTerms(gang.tenant, tenant_whose_quota_fits, at_once, state.now + limits.limit_s, gang.serves)
    return state.reservations.capacity_withheld_from_borrower(loan, state.ledger.tree)


def ledger_with_withheld_quota_used(
    state: state_views.StateView, gang: gangs.Gang, withheld: WithheldCapacity
) -> quotas.Ledger:
    """Return a ledger in which the withheld quota counts as used, under the limits that its owners share with `gang`."""
    ledger = state.ledger
    if not withheld.load:
        return ledger
    path = ledger.tree[gang.tenant].path
    ledger = ledger.what_if_copy()
    for (tenant, model), milli in withheld.load:
        if tenant in path:
            ledger.use.charge_single_limit((tenant, model), milli)
    return ledger


def find_blocking_nominal_reservation(
    state: state_views.StateView, gang: gangs.Gang, gang_before_growth: gangs.Gang | None = None
) -> Reservation | None:
    """Return the reservation of a waiting gang whose nominal quota `gang` would borrow, or None.

    It would borrow by starting, or by growing from `gang_before_growth`.
    """
    if not state.ledger.tree.limited or not (against := find_withheld_capacity(state, gang)).load:
        return None
    found = ledger_with_withheld_quota_used(state, gang, against).find_exceeded_limit(gang, gang_before_growth)
    before = (
        0
        if state.ledger.is_within_tenant_limits(gang, gang_before_growth)
        else state.ledger.find_exceeded_limit(gang, gang_before_growth).milli
    )
    if found.node == ROOT or found.milli <= before:
        return None
    return max(against.reservations, key=lambda each: any(node == found.node for (node, _), _ in each.load))
