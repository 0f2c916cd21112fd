"""Finds the reason why a gang waits in the queue."""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import demands, exclusions, placing
from scheduler.core.model import causes, gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks


def basic(state: state_views.StateView, entry: queues.Waiting, asks: bool = False) -> reasons.Rejection:
    """Return the basic reason why a gang waits: quota, lack of capacity, or its queue position."""
    refused = None if state.ledger.is_within_limits(entry.gang) else state.ledger.refusal(entry.gang)
    if refused is None and (reserved := exclusions.quota_against(state, entry)) is not None:
        return exclusions.behind_quota(entry.gang, reserved)
    return refused or _refusal(state, entry, asks) or _behind(entry, state.queue.head())


def detailed(state: state_views.StateView, entry: queues.Waiting, refused: reasons.Rejection) -> reasons.Rejection:
    """Adapt a rejection that identical gangs share to one gang, adding its name and the reservations that affect it."""
    if refused.reason is reasons.Reason.QUOTA and entry.gang.name in state.reservations.of(Purpose.QUOTA):
        refused = refused.followed_by(causes.QUOTA_RESERVED)
    if entry.gang.name in state.notices.postponed:
        refused = refused.followed_by(causes.NOTICE_GIVEN)
    refused = confined(entry.gang, refused)
    if refused.reason not in (reasons.Reason.QUOTA, reasons.Reason.QUEUED):
        refused = refused.followed_by(
            *calendar_causes(state, entry.gang), *lending_causes(state, entry.gang, entry.key)
        )
    own = state.reservations.of(Purpose.STARVING).get(entry.gang.name) if state.config.rules.by_deadline else None
    return replace(refused.followed_by(own.cause) if own and own.nodes else refused, gang=entry.gang.name)


def calendar_causes(state: state_views.StateView, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield the advance reservations that keep a gang off nodes which it could use otherwise."""
    fleet = state.scoring.topology
    for each in exclusions.against(state, gang).of(Purpose.CALENDAR):
        name, usable = each.owner.name, node_masks.of_any_pod(fleet, gang).lasting
        booking, nodes = (
            state.calendar.entries[name].booking,
            sum(bool(usable[fleet.row[node]]) for node in each.nodes if node in fleet.row),
        )
        if booking is not None and nodes:
            started = each.needed_at <= state.now
            yield Cause.of(
                "AdvanceReservation",
                name=name,
                nodes=nodes,
                tenant=booking.tenant,
                start=None if started else booking.start,
                end=booking.end,
            )


def lending_causes(state: state_views.StateView, gang: gangs.Gang, key: queues.Key | None = None) -> Iterator[Cause]:
    """Yield a cause that names the first waiting gang, if any, for which idle GPUs are withheld from a borrower."""
    against, fleet = exclusions.against(state, gang, key).withheld, state.scoring.topology
    if not against.nodes:
        return
    idle = node_masks.of_any_pod(fleet, gang).lasting & state.snapshot.gpu_free.any(axis=1)
    for each in against.reservations:
        if nodes := sorted(node for node in each.nodes if node in fleet.row and idle[fleet.row[node]]):
            yield Cause.of("OwnerWaits", gang=each.owner.name, tenant=each.guarantor, nodes=tuple(nodes))
            return


def _refusal(state: state_views.StateView, entry: queues.Waiting, asks: bool) -> reasons.Rejection | None:
    """Return the rejection cached for a gang's request group, recomputed if free capacity has changed, or None.

    The result of an external query is cached separately and never affects decisions or their messages, because the
    decision log must replay identically.
    """
    shape, version = entry.shape, state.snapshot.version
    if shape.refusal is None:
        return None
    if not asks:
        if shape.asked == version:
            return shape.refusal
        cached_version, refusal = shape.last_answer
        if cached_version != version:
            shape.last_answer = version, (refusal := _refusal_now(state, entry, shape.refusal))
        return refusal
    # Excluded nodes may have been reserved for a gang that has since started.
    reusable = shape.asked == version and shape.refusal.reason is not reasons.Reason.CLOSED
    reserved = exclusions.against(state, entry.gang, entry.key).nodes
    if reusable and shape.kept_nodes == reserved:
        return shape.refusal
    # Reservations change without a new snapshot version.
    known = version, state.reservations.starving, reserved
    cached_inputs, refusal = shape.last_question
    if cached_inputs != known:
        shape.last_question = known, (refusal := _refusal_now(state, entry, shape.refusal))
    return refusal


def _refusal_now(
    state: state_views.StateView, entry: queues.Waiting, before: reasons.Rejection
) -> reasons.Rejection | None:
    """Try again to place a gang that was rejected before; return the current rejection, or None if it would fit."""
    answer = placing.place(state, demands.of_waiting(entry))
    if isinstance(answer, reasons.Rejection):
        return answer
    # It fits now, so it only waits for its turn or for a faster placement.
    return before if before.reason is reasons.Reason.SLOW else None


def confined(gang: gangs.Gang, refused: reasons.Rejection) -> reasons.Rejection:
    """Flag a rejection as `confined` if only the gang's assigned domains were searched, not the whole cluster."""
    assigned = gang.within or any(role.places for role in gang.roles)
    return replace(refused, confined=True) if assigned and refused.nearest else refused


def _behind(entry: queues.Waiting, head: queues.Waiting | None) -> reasons.Rejection:
    """Build the rejection for a gang that only waits for its turn, naming the head of the queue."""
    behind = () if head is None or head is entry else (Cause.of("Behind", gang=head.gang.name),)
    return reasons.Rejection(entry.gang.name, reasons.Reason.QUEUED, causes=behind)
