"""Passes the devices, the quota and the queue position of a service's ended replicas to the gangs that replace them."""

import math
from collections.abc import Sequence
from dataclasses import replace

from scheduler.core.gang import events, machine_state
from scheduler.core.gang.constraints import blocking_gangs, excluded_domains, followed_gangs
from scheduler.core.gang.handlers import commits
from scheduler.core.gang.parts import handovers
from scheduler.core.gang.queries import demands, exclusions, placing, replicas, vacant_devices
from scheduler.core.gang.strategies import free_capacity
from scheduler.core.gang.strategies.proposals import Proposal, Strategy
from scheduler.core.model import gangs


def begin_replica_replacement(state: machine_state.MachineState, old_replica_names: Sequence[str], now: float) -> None:
    """Record the nodes, quota and queue positions of replicas that are about to be removed, for their replacements."""
    ended = tuple(gang for name in old_replica_names if (gang := vacant_devices.find_gang_by_name(state, name)))
    if not ended:
        return
    entries = [
        state.placed_gangs[name] if name in state.placed_gangs else state.queue.waiting.get(name)
        for name in old_replica_names
    ]
    positions = sorted(
        (each.submission_number, state.gang_history.first_submission_time(each.gang.name, now))
        for each in entries
        if each
    )
    grants = [grant for name in old_replica_names for grant in vacant_devices.get_gang_grants(state, name)]
    milli, nodes = sum(map(state.ledger.full_cost_milli, ended)), frozenset(state.capacity.node_names_of(grants))
    was_moved = all(
        name in state.placed_gangs and state.placed_gangs[name].expires < math.inf for name in old_replica_names
    )
    state.handover = handovers.Handover(now, ended, milli, tuple(positions), nodes, was_moved=was_moved)


def end_replica_replacement_if_due(state: machine_state.MachineState, event: events.Event, now: float) -> bool:
    """Close the open handover unless `event` is part of it, and return whether one was closed.

    A handover is the batch of events in which a service's replicas are removed and their replacements submitted.
    """
    handover = state.handover
    if handover is None or (now == handover.at and not isinstance(event, events.HandoverBegan | events.HandoverEnded)):
        return False
    state.handover = None
    for name in handover.queued:
        state.outbox.record_queued_gang(name)
    return True


def defer_scheduling_if_replacing_replicas(state: machine_state.MachineState) -> bool:
    """Hold back the gangs that this event has queued while a service's replicas are being replaced (a handover).

    Returns whether a handover is open. The caller then skips the scheduling pass until it ends.
    """
    if state.handover is not None:
        state.handover = replace(state.handover, queued=(*state.handover.queued, *state.outbox.queued))
    return state.handover is not None


def submit_replacement_replica(
    state: machine_state.MachineState, event: events.GangSubmitted, handover: handovers.Handover, now: float
) -> None:
    """Queue a replacement, and start it ahead of the queue if its predecessors had devices and it fits.

    One that needs more than is left of their quota inherits no position, and no exemption from reservations.
    """
    gang, need = event.gang, state.ledger.full_cost_milli(event.gang)
    inherits = need <= handover.milli and all(each.tenant == gang.tenant for each in handover.ended)
    number, since = state.gang_history.assign_submission_number(event.queued_us), now - event.waited_s
    if inherits:
        number, since = next(iter(handover.positions), (number, since))
    state.handover = replace(handover, milli=handover.milli - need, positions=handover.positions[1:])
    state.gang_history.set_run_time_estimate(gang.name, event.lasts_s)
    state.enqueue_or_reject(gang, number, since)
    entry = state.queue.waiting.get(gang.name)
    if entry is None or not handover.nodes or handover.milli < min(need, 1):
        return
    if not (state.ledger.has_quota_for(gang) and (inherits or exclusions.has_unreserved_quota(state, entry))):
        return

    request = (
        _request_ignoring_future_reservations(state, gang, handover)
        if inherits
        else placing.build_restricted_request(state, gang, entry.key)
    )
    fleet, demand = state.scoring.topology, demands.build_for_waiting_gang(entry)
    confined = gangs.with_excluded_domains(
        followed_gangs.add_all_future_followers(request, fleet), fleet.row.keys() - handover.nodes
    )
    in_place = free_capacity.propose_placement(state, Strategy.HANDOVER, demand, confined, state.foreign.terminating)
    if in_place and len(handover.nodes) <= confined.size:  # No preference has chosen its nodes.
        in_place = replace(in_place, placement=replace(in_place.placement, wish=""))
    anywhere = (
        None if handover.was_moved and in_place else free_capacity.propose_placement(state, Strategy.HANDOVER, demand)
    )
    if found := [each for each in (anywhere, in_place) if each]:
        commits.try_commit_proposal(state, max(found, key=lambda each: _proposal_preference_key(state, each)))


def _proposal_preference_key(state: machine_state.MachineState, proposal: Proposal) -> tuple[bool, list[int], bool]:
    """Return the sort key for a replacement's placements, of which the highest wins.

    Healthy nodes count most, then the service's redundancy, then leaving nodes to waiting gangs. Free devices are
    available sooner than those of terminating pods, but that only breaks ties.
    """
    placement = followed_gangs.remove_followers_from_placement(
        proposal.demand.gang, proposal.placement, state.scoring, state.tiers
    )
    is_healthy = state.faults.signals.keys().isdisjoint(state.capacity.node_names_of(placement.grants))
    return (
        is_healthy,
        replicas.score_redundancy(state, placement),
        not replicas.would_rollout_waste_idle_node(state, placement),
    )


def _request_ignoring_future_reservations(
    state: machine_state.MachineState, gang: gangs.Gang, handover: handovers.Handover
) -> gangs.Gang:
    """Return a replacement replica with its excluded domains, ignoring reservations whose nodes are not needed yet.

    A running gang that replaces its pods is treated the same way.
    """
    fleet, placed_gangs = state.scoring.topology, state.placed_gangs
    closed = {
        *excluded_domains.domains_with_anti_affine_gangs(gang, placed_gangs, fleet),
        *excluded_domains.domains_at_spread_limit(gang, placed_gangs, fleet),
    }
    closed.update(
        *(each.nodes for each in exclusions.find_exclusions(state, gang).reservations if each.needed_at <= state.now)
    )
    opened = blocking_gangs.drop_exclusions_caused_by(gang, [each.name for each in handover.ended])
    return state.ledger.restrict_to_models_with_quota(
        gangs.with_excluded_domains(
            excluded_domains.exclude_domains_at_role_spread_limit(opened, placed_gangs, fleet), closed
        )
    )
