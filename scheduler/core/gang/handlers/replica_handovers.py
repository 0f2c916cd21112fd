"""Passes the devices, the quota and the queue position of a service's ended replicas to the gangs that replace them."""

import math
from collections.abc import Sequence
from dataclasses import replace

from scheduler.core.gang import events, machine_state
from scheduler.core.gang.constraints import blocking_gangs, excluded_domains, followed_gangs
from scheduler.core.gang.handlers import commits
from scheduler.core.gang.parts import handovers
from scheduler.core.gang.queries import demands, exclusions, placing, replicas, vacant_devices
from scheduler.core.gang.ways import free_capacity
from scheduler.core.gang.ways.proposals import Proposal, Way
from scheduler.core.model import gangs


def begin(state: machine_state.MachineState, names: Sequence[str], now: float) -> None:
    """Record the nodes, quota and queue positions of replicas that are about to be removed, for their replacements."""
    ended = tuple(gang for name in names if (gang := vacant_devices.gang_of(state, name)))
    if not ended:
        return
    entries = [state.held[name] if name in state.held else state.queue.waiting.get(name) for name in names]
    positions = sorted((each.number, state.records.submitted(each.gang.name, now)) for each in entries if each)
    grants = [grant for name in names for grant in vacant_devices.grants_of(state, name)]
    milli, nodes = sum(map(state.ledger.need, ended)), frozenset(state.capacity.nodes_of(grants))
    was_moved = all(name in state.held and state.held[name].expires < math.inf for name in names)
    state.handover = handovers.Handover(now, ended, milli, tuple(positions), nodes, was_moved=was_moved)


def end_if_due(state: machine_state.MachineState, event: events.Event, now: float) -> bool:
    """End the open handover unless `event` is part of it; return whether one has ended."""
    handover = state.handover
    if handover is None or (now == handover.at and not isinstance(event, events.HandoverBegan | events.HandoverEnded)):
        return False
    state.handover = None
    for name in handover.queued:
        state.outbox.add_queued(name)
    return True


def defer_pass(state: machine_state.MachineState) -> bool:
    """Return whether a handover is open. The gangs that this event has queued then wait for its end."""
    if state.handover is not None:
        state.handover = replace(state.handover, queued=(*state.handover.queued, *state.outbox.queued))
    return state.handover is not None


def submit(
    state: machine_state.MachineState, event: events.GangSubmitted, handover: handovers.Handover, now: float
) -> None:
    """Queue a replacement, and start it ahead of the queue if its predecessors had devices and it fits.

    One that needs more than is left of their quota inherits no position, and no exemption from reservations.
    """
    gang, need = event.gang, state.ledger.need(event.gang)
    inherits = need <= handover.milli and all(each.tenant == gang.tenant for each in handover.ended)
    number, since = state.records.take_number(event.queued_us), now - event.waited_s
    if inherits:
        number, since = next(iter(handover.positions), (number, since))
    state.handover = replace(handover, milli=handover.milli - need, positions=handover.positions[1:])
    state.records.set_estimate(gang.name, event.lasts_s)
    state.admit(gang, number, since)
    entry = state.queue.waiting.get(gang.name)
    if entry is None or not handover.nodes or handover.milli < min(need, 1):
        return
    if not (state.ledger.allows(gang) and (inherits or exclusions.quota_allows(state, entry))):
        return

    request = _as_running(state, gang, handover) if inherits else placing.restricted_request(state, gang, entry.key)
    fleet, demand = state.scoring.topology, demands.of_waiting(entry)
    confined = gangs.closed_to(followed_gangs.with_followers(request, fleet), fleet.row.keys() - handover.nodes)
    in_place = free_capacity.propose(state, Way.HANDOVER, demand, confined, state.foreign.ending)
    if in_place and len(handover.nodes) <= confined.size:  # No preference has chosen its nodes.
        in_place = replace(in_place, placement=replace(in_place.placement, wish=""))
    anywhere = None if handover.was_moved and in_place else free_capacity.propose(state, Way.HANDOVER, demand)
    if found := [each for each in (anywhere, in_place) if each]:
        commits.commit(state, max(found, key=lambda each: _rank(state, each)))


def _rank(state: machine_state.MachineState, proposal: Proposal) -> tuple[bool, list[int], bool]:
    """Return the sort key for a replacement's placements, of which the highest wins.

    Healthy nodes count most, then the service's redundancy, then leaving nodes to waiting gangs. Free devices are
    available sooner than those of terminating pods, but that only breaks ties.
    """
    placement = followed_gangs.leaders(proposal.demand.gang, proposal.placement, state.scoring, state.tiers)
    is_healthy = state.faults.signals.keys().isdisjoint(state.capacity.nodes_of(placement.grants))
    return is_healthy, replicas.redundancy(state, placement), not replicas.rolls_onto_wanted_node(state, placement)


def _as_running(state: machine_state.MachineState, gang: gangs.Gang, handover: handovers.Handover) -> gangs.Gang:
    """Prepare a gang for the engine like a running gang that replaces its pods: only active reservations exclude it."""
    fleet, held = state.scoring.topology, state.held
    closed = {*excluded_domains.occupied(gang, held, fleet), *excluded_domains.overfull(gang, held, fleet)}
    closed.update(*(each.nodes for each in exclusions.against(state, gang).reservations if each.needed_at <= state.now))
    opened = blocking_gangs.opened(gang, [each.name for each in handover.ended])
    return state.ledger.restricted(gangs.closed_to(excluded_domains.exclude_by_role(opened, held, fleet), closed))
