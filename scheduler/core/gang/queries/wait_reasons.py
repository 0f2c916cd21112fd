"""Finds the reason why a gang waits in the queue."""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import demands, exclusions, placing
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import causes, gangs, reasons, serving_units
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks


def find_lasting_rejection(state: state_views.StateView, gang: gangs.Gang) -> reasons.Rejection | None:
    """Return a permanent rejection if a gang can never fit in the cluster or in its quota, otherwise None."""
    refused = state.ledger.find_quota_rejection(gang)
    never = refused if refused and refused.permanent else None
    if never is None or never.reason is not reasons.Reason.QUOTA:
        never = state.permanent_rejection(gang) or never
    return never


def find_basic_reason(
    state: state_views.StateView, entry: queues.QueueEntry, is_external_query: bool = False
) -> reasons.Rejection:
    """Return the basic reason why a gang waits: quota, lack of capacity, or its queue position."""
    entry = state.queue.entry_tried_for(entry)
    if entry.hold and entry.gang.replica:
        unit, roles = entry.gang.replica.unit_name, entry.hold.stages
        lacks = Cause.from_facts("UnitLacksRoles", unit=unit, roles=roles, causes=(), remedy="")
        return reasons.Rejection(entry.gang.name, reasons.Reason.QUEUED, causes=(lacks,))
    refused = (
        None if state.ledger.is_within_tenant_limits(entry.gang) else state.ledger.find_quota_rejection(entry.gang)
    )
    if refused is None and (reserved := exclusions.find_blocking_quota_reservation(state, entry)) is not None:
        return exclusions.build_reserved_quota_rejection(entry.gang, reserved)
    return (
        refused
        or _get_or_recompute_rejection(state, entry, is_external_query)
        or _build_behind_head_rejection(entry, state.queue.first_entry())
    )


def add_gang_specific_causes(
    state: state_views.StateView, entry: queues.QueueEntry, rejection: reasons.Rejection
) -> reasons.Rejection:
    """Adapt a rejection that identical gangs share to one gang, adding its name and the reservations that affect it."""
    name, entry = entry.gang.name, state.queue.entry_tried_for(entry)
    if entry.joint:
        rejection = rejection.with_causes_appended(joint_start_cause(entry.joint))
    if rejection.reason is reasons.Reason.QUOTA and entry.gang.name in state.reservations.with_purpose(Purpose.QUOTA):
        rejection = rejection.with_causes_appended(causes.QUOTA_RESERVED)
    if entry.gang.name in state.notices.postponed:
        rejection = rejection.with_causes_appended(causes.NOTICE_GIVEN)
    rejection = with_partial_search_flag(entry.gang, rejection)
    if rejection.reason not in (reasons.Reason.QUOTA, reasons.Reason.QUEUED):
        rejection = rejection.with_causes_appended(
            *advance_reservation_causes(state, entry.gang), *withheld_gpu_causes(state, entry.gang, entry.key)
        )
    own = (
        state.reservations.with_purpose(Purpose.STARVING).get(entry.gang.name)
        if state.config.mode_rules.by_deadline
        else None
    )
    return replace(
        rejection.with_causes_appended(own.nodes_reserved_cause) if own and own.nodes else rejection,
        gang=name,
    )


def joint_start_cause(joint: serving_units.JointGang) -> Cause:
    """Return the cause which says that a rejection is about one replica of each of several stages."""
    assert joint.gang.replica is not None
    return Cause.from_facts(
        "UnitStartsWhole",
        unit=joint.gang.replica.unit_name,
        roles=tuple(sorted(map(serving_units.stage_of, joint.replicas))),
        replicas=tuple(each.name for each in joint.replicas),
        milli=quotas.requested_gpu_milli(joint.gang),
        level=joint.gang.constraint.required,
    )


def advance_reservation_causes(state: state_views.StateView, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield the advance reservations that keep a gang off nodes which it could use otherwise."""
    fleet = state.scoring.topology
    for each in exclusions.find_exclusions(state, gang).reservations_with_purpose(Purpose.CALENDAR):
        name, usable = (
            each.owner.name,
            node_masks.nodes_eligible_for_any_pod(fleet, gang).allowed_by_permanent_constraints,
        )
        booking, nodes = (
            state.calendar.entries[name].booking,
            sum(bool(usable[fleet.row[node]]) for node in each.nodes if node in fleet.row),
        )
        if booking is not None and nodes:
            started = each.needed_at <= state.now
            yield Cause.from_facts(
                "AdvanceReservation",
                name=name,
                nodes=nodes,
                tenant=booking.tenant,
                start=None if started else booking.start,
                end=booking.end,
            )


def withheld_gpu_causes(
    state: state_views.StateView, gang: gangs.Gang, key: queues.Key | None = None
) -> Iterator[Cause]:
    """Yield a cause that names the first waiting gang, if any, for which idle GPUs are withheld from a borrower."""
    against, fleet = exclusions.find_exclusions(state, gang, key).withheld, state.scoring.topology
    if not against.nodes:
        return
    idle = node_masks.nodes_eligible_for_any_pod(
        fleet, gang
    ).allowed_by_permanent_constraints & state.snapshot.gpu_free.any(axis=1)
    for each in against.reservations:
        if nodes := sorted(node for node in each.nodes if node in fleet.row and idle[fleet.row[node]]):
            yield Cause.from_facts("OwnerWaits", gang=each.owner.name, tenant=each.guarantor, nodes=tuple(nodes))
            return


def _get_or_recompute_rejection(
    state: state_views.StateView, entry: queues.QueueEntry, is_external_query: bool
) -> reasons.Rejection | None:
    """Return the rejection cached for a gang's request group, recomputed if free capacity has changed, or None.

    The result of an external query is cached separately and never affects decisions or their messages, because the
    decision log must replay identically.
    """
    group, version = entry.request_group, state.snapshot.version
    if group.refusal is None:
        return None
    if not is_external_query:
        if group.refusal_version == version:
            return group.refusal
        cached_version, refusal = group.last_answer
        if cached_version != version:
            group.last_answer = version, (refusal := _recompute_rejection(state, entry, group.refusal))
        return refusal
    # Excluded nodes may have been reserved for a gang that has since started.
    reusable = group.refusal_version == version and group.refusal.reason is not reasons.Reason.CLOSED
    reserved = exclusions.find_exclusions(state, entry.gang, entry.key).nodes
    if reusable and group.excluded_reserved_nodes == reserved:
        return group.refusal
    # Reservations change without a new snapshot version.
    known = version, state.reservations.of_starving_gangs, reserved
    cached_inputs, refusal = group.last_question
    if cached_inputs != known:
        group.last_question = known, (refusal := _recompute_rejection(state, entry, group.refusal))
    return refusal


def _recompute_rejection(
    state: state_views.StateView, entry: queues.QueueEntry, previous_rejection: reasons.Rejection
) -> reasons.Rejection | None:
    """Try again to place a gang that was rejected before; return the current rejection, or None if it would fit."""
    answer = placing.place_demand(state, demands.build_for_waiting_gang(entry))
    if isinstance(answer, reasons.Rejection):
        return answer
    # It fits now, so it only waits for its turn or for a faster placement.
    return previous_rejection if previous_rejection.reason is reasons.Reason.SLOW else None


def with_partial_search_flag(gang: gangs.Gang, rejection: reasons.Rejection) -> reasons.Rejection:
    """Flag a rejection as `confined` if only the gang's assigned domains were searched, not the whole cluster."""
    assigned = gang.within or any(role.places for role in gang.roles)
    return replace(rejection, confined=True) if assigned and rejection.nearest else rejection


def _build_behind_head_rejection(entry: queues.QueueEntry, head: queues.QueueEntry | None) -> reasons.Rejection:
    """Build the rejection for a gang that only waits for its turn, naming the head of the queue."""
    behind = () if head is None or head is entry else (Cause.from_facts("Behind", gang=head.gang.name),)
    return reasons.Rejection(entry.gang.name, reasons.Reason.QUEUED, causes=behind)
