"""Carries out a proposal: gives notice of eviction, evicts the victims, and allocates the devices."""

from dataclasses import replace

from scheduler.core.gang import effects, machine_state
from scheduler.core.gang.constraints import followed_gangs
from scheduler.core.gang.handlers import gang_starts, notice_periods
from scheduler.core.gang.preemption import eviction_search, rights
from scheduler.core.gang.queries import demands
from scheduler.core.gang.ways.proposals import Proposal, Way


def commit(state: machine_state.MachineState, proposal: Proposal) -> bool:
    """Carry out a checked proposal. Return False if its evictions have to wait; it is then proposed again later."""
    demand, now = proposal.demand, state.now
    if proposal.evicted:
        needed = proposal.needed if demand.entry else ()
        if notice_periods.postpone(state, demand.gang, proposal.reason, proposal.evicted, needed):
            return False
        if _must_wait_for_next_event(state, proposal):
            return False
    if proposal.victims:
        _preempt(state, proposal)
    moved = [state.held[each.running.gang.name] for each in proposal.moves]
    for holding in moved:
        state.evict(holding, effects.Eviction.MOVED, now, by=effects.Claimant.of(demand.gang))
    services = [replica.service for each in moved if (replica := each.gang.replica) and replica.service]
    for service in services if proposal.way is Way.REPLICA_MOVE else ():
        state.disruptions.set_movable(service, ())

    placement = followed_gangs.leaders(demand.gang, proposal.placement, state.scoring, state.tiers)
    if demand.entry is None:
        state.capacity.give_back(demand.vacated)
        gang_starts.switch_placement(state, state.held[demand.gang.name], placement, demand.kept, now)
    elif proposal.later_moves is None:
        gang_starts.start(state, demand.entry, placement, now)
    else:
        demand.entry.moved_services, demand.entry.planned_moves = tuple(services), proposal.later_moves
    for each in proposal.moves:
        entry = state.queue.waiting[each.running.gang.name]
        gang_starts.start(state, entry, replace(each.placement, gang=entry.gang), now)
    return True


def _must_wait_for_next_event(state: machine_state.MachineState, proposal: Proposal) -> bool:
    """Return whether a proposal shrinks a gang that has got new pods during this event, or evicts a new preemptor."""
    shrinks_again = any(each.keeps and each.gang.name in state.outbox.refilled() for each in proposal.evicted)
    return shrinks_again or evicts_new_preemptor(state, proposal)


def evicts_new_preemptor(state: machine_state.MachineState, proposal: Proposal) -> bool:
    """Return whether a proposal evicts a gang that this event has started by evicting, shrinking or moving others.

    Such a start is never withdrawn, because its victims would then lose their devices to a gang that may have no right
    to preempt them. `contested_starts` avoids most of these starts in the first place.
    """
    started = {each.gang.name for each in proposal.evicted} & state.outbox.started.keys()
    evictions = (each for each in state.outbox.emitted if isinstance(each, effects.Evict | effects.Refill))
    return bool(started) and any(each.by and each.by.gang in started for each in evictions)


def _preempt(state: machine_state.MachineState, proposal: Proposal) -> None:
    """Evict or shrink a proposal's victims. If this event has started a victim, its `Start` is withdrawn instead."""
    gang, reason, context = proposal.request, proposal.reason, demands.eviction_context(state, proposal.demand)
    left = {each.gang.name: each.keeps for each in proposal.victims}
    rivals = eviction_search.in_the_way(state.snapshot.topology, gang, proposal.candidates)
    why = {name: eviction_search.why_cheaper_were_spared(name, left, rivals, context) for name in left}
    reclaim = rights.Rights(gang, context) if reason is effects.Eviction.RECLAIMED else None
    displaces = reclaim is not None and reclaim.standing.displaces_higher
    exchanged = proposal.exchanged_victims(state) if reclaim else set()
    if reason is effects.Eviction.FAIR_SHARE or displaces:
        state.records.set_claimed_share(gang.name)
    for name, keeps in left.items():
        if name in state.outbox.started:
            _withdraw_start(state, name)
            continue
        holding, by = state.held[name], effects.Claimant(gang.name, gang.tenant, in_exchange=name in exchanged)
        state.preempt(holding, keeps, context.reason_for(holding.gang, gang, reason), state.now, why[name], by)


def _withdraw_start(state: machine_state.MachineState, name: str) -> None:
    """Undo a start that this event has made, and put the gang back in the queue as it was before."""
    holding = state.forget_holding(name)
    state.capacity.give_back(holding.placement.grants)
    waited = state.outbox.withdraw_start(name)
    state.enqueue(holding.gang, holding.number, waited.since)
    state.queue.waiting[name].absent = waited.absent
