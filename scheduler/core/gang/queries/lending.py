"""What a gang may not borrow because other gangs wait for it within their nominal quotas."""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Loan, Purpose, Reservation, Withheld
from scheduler.core.gang.queries import gang_times
from scheduler.core.gang.tenants import quotas
from scheduler.core.gang.tenants.tenant_trees import ROOT
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import placements

NOTHING = Withheld()


def without_unlent(
    state: state_views.StateView, gang: gangs.Gang, answer: placements.Placement | reasons.Rejection
) -> placements.Placement | reasons.Rejection:
    """Return the engine's answer for a waiting gang, or a rejection if it needs free GPUs that other tenants do not lend.

    If the engine has rejected the gang already, those GPUs are added to the missing ones.
    """
    if (refusal := state.ledger.refusal_for_unlent(gang)) is None:
        return answer
    if isinstance(answer, placements.Placement) or (refusal.permanent and not answer.permanent):
        return refusal
    is_total = (answer.reason, answer.resource, answer.level) == (refusal.reason, refusal.resource, "")
    if not (is_total and refusal.causes and refusal.missing > answer.missing):
        return answer
    cause = Cause.of("FreeButNotLent", gpus=refusal.missing - answer.missing, tenants=refusal.causes[0].fact("tenants"))
    return replace(answer, missing=refusal.missing).preceded_by(cause)


def may_borrow(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a waiting gang could borrow, if only for optional pods, or on another GPU model."""
    return gang.minimum < gang.size or state.ledger.tree.by_model or not state.ledger.is_within_unused(gang)


def owners_behind(state: state_views.StateView, head: gangs.Gang) -> Iterator[queues.Waiting]:
    """Yield the waiting gangs whose nominal quota `head` would have to borrow, in queue order."""
    if state.reservations.of(Purpose.NOMINAL) and not state.ledger.is_within_unused(head):
        yield from (each for each in state.queue.in_order() if state.ledger.lends_to(each.gang, head))


def withheld(state: state_views.StateView, gang: gangs.Gang) -> Withheld:
    """Return the nodes and quota that a gang may not borrow, because their owners are waiting for them.

    A waiting gang counts at its minimum size, and a running one as it grows to `gang`. A workload that has started in
    part may always complete itself, and replace the pods that it has lost.
    """
    if not state.reservations.of(Purpose.NOMINAL) or any(name in state.held for name in gang.parents):
        return NOTHING
    ledger = state.ledger
    if gang.name in state.held:
        holding = state.held[gang.name]
        if ledger.need(gang) <= ledger.need(holding.counted()) or (holding.crippled and gang.minimum == gang.size):
            return NOTHING
        ledger, gang = ledger.trial(), replace(gang, min_member=0)
        ledger.charge(holding.counted(), -1)
    if ledger.is_within_unused(gang) or not (gang.gpus or ledger.least(gang)):
        return NOTHING
    return as_borrower(state, gang, ledger.guarantor(gang))


def as_borrower(state: state_views.StateView, gang: gangs.Gang, guarantor: str = ROOT) -> Withheld:
    """Return what is withheld from a gang if it borrows from the tenants below `guarantor`."""
    if not state.reservations.of(Purpose.NOMINAL):
        return NOTHING
    limits = gang_times.limits(state, gang)
    at_once = (
        guarantor != gang.tenant and gang.preemptible and not (limits.min_runtime_s or gang_times.notice_s(state, gang))
    )
    loan = Loan(gang.tenant, guarantor, at_once, state.now + limits.limit_s, gang.serves)
    return state.reservations.nominal_against(loan, state.ledger.tree)


def ledger_beside(state: state_views.StateView, gang: gangs.Gang, against: Withheld) -> quotas.Ledger:
    """Return a ledger in which the `withheld` quota counts as used, under the limits that its owners share with `gang`."""
    ledger = state.ledger
    if not against.load:
        return ledger
    path = ledger.tree[gang.tenant].path
    ledger = ledger.trial()
    for (tenant, model), milli in against.load:
        if tenant in path:
            ledger.use.set_aside((tenant, model), milli)
    return ledger


def quota_against(state: state_views.StateView, gang: gangs.Gang, had: gangs.Gang | None = None) -> Reservation | None:
    """Return the reservation of an owner whose quota a gang would borrow by starting, or by growing from `had`."""
    if not state.ledger.tree.limited or not (against := withheld(state, gang)).load:
        return None
    found = ledger_beside(state, gang, against).excess(gang, had)
    before = 0 if state.ledger.is_within_limits(gang, had) else state.ledger.excess(gang, had).milli
    if found.node == ROOT or found.milli <= before:
        return None
    return max(against.reservations, key=lambda each: any(node == found.node for (node, _), _ in each.load))
