"""Handles changes in a gang's pods: resizes running gangs, and replaces the pods and devices that they lose."""

import math
from dataclasses import replace

from scheduler.core.gang import effects, events, machine_state
from scheduler.core.gang.constraints import replacements
from scheduler.core.gang.handlers import commits, gang_starts
from scheduler.core.gang.parts import holdings, reserved_capacity
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.gang.queries import demands, exclusions, gang_times, refilling, wait_reasons
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.reservations import reserved_nodes
from scheduler.core.gang.ways import free_capacity, repairs
from scheduler.core.gang.ways.proposals import Proposal, Way
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements
from scheduler.core.snapshot import snapshots


def change(state: machine_state.MachineState, event: events.GangChanged, now: float) -> bool:
    """Apply a change in a gang's pods: update a waiting gang, or resize a running one if capacity and quota allow."""
    gang, stays = event.gang, event.stays
    entry = state.queue.waiting.get(gang.name)
    if entry is not None:
        if entry.absent:  # The eviction may have used up the job's retries.
            state.records.set_restarts_on(gang.name, None)
        returns, entry.absent = entry.absent and (state.config.preempt or bool(state.held.resumable)), False
        has_estimate = state.records.of(gang.name).lasts_s is not None
        if has_estimate and entry.gang.expected_s != gang.expected_s:  # The user changed the estimate.
            state.records.set_estimate(gang.name, state.runs.own_s(gang))
        if differs := _while_queued(entry.gang) != _while_queued(gang):
            state.queue.remove(gang.name)
            state.admit(gang, entry.number, entry.since)
        return returns or differs
    state.records.update_back_off(gang)
    if gang.name not in state.held:
        return False
    if not stays and _got_its_id(state.held[gang.name], gang):
        stays = tuple(range(gang.size))
        event = replace(event, stays=stays)
    resized = _resize(state, event)
    holding = state.held[gang.name]
    grants = holding.placement.grants
    before = state.reservations.remove(Purpose.MISSING_PODS, gang.name)
    opened = resized or (before is not None and bool(before.nodes))
    if holding.gang == gang and stays == tuple(range(len(grants))):
        state.held.set_division(gang.name, gang.division)
        return opened
    demand = demands.of_running(state, gang, stays)
    if gang.size == len(demand.kept) < len(grants):
        state.endings.expect(gang.name, now)
    found = repairs.on_free_capacity(state, demand, event)
    proposal = (
        found if isinstance(found, Proposal) else repairs.by_preemption(state, demand, _may_evict(state, demand, event))
    )
    if (proposal and commits.commit(state, proposal)) or _requeue(state, holding, demand, has_started=bool(stays)):
        if holding.ran_s(now) >= gang_times.endless_after_s(gang):  # Waiting gangs cannot count on what it has taken.
            reserved_nodes.after_loss(state)
        return True
    assert isinstance(found, reasons.Rejection)  # Only evictions can be postponed.
    has_quota = exclusions.has_quota_to_grow(state, gang)
    refusal = found.followed_by(*wait_reasons.lending_causes(state, gang)) if has_quota else found
    state.outbox.emit(effects.Wait(gang, refusal, state.outbox.because))
    if has_quota and len(demand.kept) < gang.minimum:
        key = reserved_capacity.ahead_of_equals(gang)
        state.reservations.add(Reservation(Purpose.MISSING_PODS, gang, key, stays=stays))
        return _end_standstill(state, gang.name, now) or opened
    return opened


def _while_queued(gang: gangs.Gang) -> tuple[object, ...]:
    """Return a gang with the fields that its equality ignores, but whose change requeues a waiting gang."""
    has_survivors = any(role.followers and role.followers.are_running for role in gang.roles)
    return gang, gang.companions, gang.replica and gang.replica.enough, has_survivors


def await_pods(state: machine_state.MachineState, event: events.PodsAwaited, now: float) -> bool:
    """Allocate devices for pods that do not exist yet, or reserve the next that suit them; return whether any were freed."""
    gang = event.gang
    if gang.name not in state.held:
        return False
    before = state.reservations.remove(Purpose.MISSING_PODS, gang.name)
    opened = before is not None and bool(before.nodes)
    if not (event.stays and exclusions.has_quota_to_grow(state, gang)):
        return opened
    demand = demands.of_running(state, gang, event.stays)
    if proposal := free_capacity.propose(state, Way.REPAIR, demand):
        commits.commit(state, proposal)
        return opened or bool(demand.vacated)
    if len(demand.kept) < gang.minimum:
        key = reserved_capacity.ahead_of_equals(gang)
        state.reservations.add(Reservation(Purpose.MISSING_PODS, gang, key, stays=event.stays, absent=True))
    return opened


def restore_lost(state: machine_state.MachineState, event: events.LostPodsRestored) -> None:
    """Give an adopted gang the devices of its lost pods, if they are still free. No effect is emitted."""
    gang, rows = event.gang, state.scoring.topology.row
    if gang.name not in state.held or exclusions.beyond_quota(state, gang) is not None:
        return
    free, kept = state.snapshot.copy(), refilling.staying(state, gang, event.stays)
    for node in rows.keys() & event.nodes:
        free.set_up(rows[node], True)
    answer = refilling.fill(state, free, gangs.closed_to(gang, rows.keys() - event.nodes), kept)
    if isinstance(answer, placements.Placement) and len(answer.grants) == gang.size:
        holding = state.forget_holding(gang.name)
        state.capacity.hold_again([grant for rank, grant in enumerate(answer.grants) if rank not in kept])
        state.keep(replace(holding, gang=gang, placement=replace(answer, gang=gang)), confirmed=True)


def _resize(state: machine_state.MachineState, event: events.GangChanged) -> bool:
    """Update the remaining pods' grants to their current CPU, memory and other requests; return whether any changed."""
    holding = state.held[event.gang.name]
    before = holding.placement.grants
    grants = list(before)
    for old, (_, role, _) in zip(event.stays, event.gang.ranks(), strict=False):
        if 0 <= old < len(grants):
            asked, grant = role.request, grants[old]
            resources = asked.resources_on(state.snapshot.topology.nodes[grant.node].gpus, grant.mask)
            grants[old] = replace(grant, cpu_milli=asked.cpu_milli, memory_mib=asked.memory_mib, resources=resources)
    changed = [rank for rank, grant in enumerate(before) if grant != grants[rank]]
    if not changed:
        return False
    had, has = [before[rank] for rank in changed], [grants[rank] for rank in changed]
    state.capacity.release(had)
    state.capacity.hold_again(has)  # The pods are running, so this may overcommit the node.
    state.held.replace(holding, replace(holding.placement, grants=tuple(grants)))
    state.capacity.settle(has)
    return True


def _end_standstill(state: machine_state.MachineState, name: str, now: float) -> bool:
    """Break a deadlock between two gangs that both miss pods, by evicting one if that lets the other become complete.

    The survivor is chosen by priority, then by disruption budget or lack of retries, then by submission order.
    Returns whether a gang was evicted.
    """
    short = state.reservations.of(Purpose.MISSING_PODS)

    def order(holding: holdings.Holding) -> tuple[int, bool, int]:
        key = holding.gang.name
        guarded = key in state.records.broken_budgets and short[key].owner.waits_in_place
        return -holding.gang.priority, not (guarded or holding.lacks_retries), holding.number

    for other in [other for other in short if other != name and not short[other].absent]:
        both = state.held[name], state.held[other]
        stays, leaves = sorted(both, key=order)
        # The placed gang has the settings from the gang's last allocation. The reservation has the current ones.
        if not leaves.may_move or short[leaves.gang.name].owner.waits_in_place:
            continue
        if any(_works(short[each.gang.name]) for each in both):
            continue
        asks = short[stays.gang.name]
        demand = demands.of_running(state, asks.owner, asks.stays)
        # If it fits already, capacity has appeared, and the gang has not retried yet.
        if not repairs.fits(state, demand) and repairs.fits(state, demand, without=leaves):
            state.evict(leaves, effects.Eviction.MEMBER_LOST, now, by=effects.Claimant.of(stays.gang))
            return True
    return False


def _works(short: Reservation) -> bool:
    """Return whether a gang that misses pods makes progress without them."""
    return sum(rank >= 0 for rank in short.stays) >= short.owner.working_minimum


def _may_evict(state: machine_state.MachineState, demand: Demand, event: events.GangChanged) -> bool:
    """Return whether new pods may preempt gangs: on request, or if their gang has stalled and cannot restart elsewhere.

    A gang that has not started is queued again instead. Its earlier victims may still be terminating.
    """
    is_urgent = state.config.preempt and demand.is_stalled and bool(event.stays)
    return event.evicts or (
        is_urgent and exclusions.has_quota_to_grow(state, demand.gang) and not repairs.should_move(state, demand)
    )


def _requeue(state: machine_state.MachineState, holding: holdings.Holding, demand: Demand, has_started: bool) -> bool:
    """Free and requeue a placed gang whose new pods get no devices, if that serves it better; return whether it did.

    A gang below its minimum size is evicted if it fits elsewhere as a whole. One whose pods have not used their devices
    just frees them. Any other keeps its allocation, including nodes that may come back.
    """
    gang, has_quota = demand.gang, exclusions.has_quota_to_grow(state, demand.gang)
    has_lost_pods = len(demand.kept) < gang.minimum and (holding.crippled or demand.vacated)
    if has_lost_pods and repairs.should_move(state, demand):
        state.capacity.give_back(state.forget_holding(gang.name).placement.grants)
        state.requeue(replace(holding, gang=gang), effects.Eviction.MEMBER_LOST, state.now)
    elif (not demand.kept and holding.expires < math.inf) if has_quota else not has_started:
        state.release(gang.name)
        state.admit(gang, holding.number, state.now)
    return gang.name not in state.held


def mend(
    state: machine_state.MachineState, holding: holdings.Holding, kept: dict[int, snapshots.Grant], now: float
) -> None:
    """Replace the devices that a running gang lost in a topology change.

    If that fails, the gang is evicted when it is below its minimum size and fits elsewhere as a whole. Otherwise
    its remaining pods keep running.
    """
    if kept and holding.expires == math.inf:
        gang, before = holding.counted(), dict(enumerate(holding.placement.choices))
        demand = Demand(gang, None, kept, {rank: pick for rank, pick in before.items() if rank in kept})
        if proposal := free_capacity.propose(state, Way.REPAIR, demand):
            commits.commit(state, replace(proposal, demand=replace(demand, gang=holding.gang)))
            return
        # Whether a budget allows evicting the rest is only decided when the replacement pods arrive.
        stays = len(kept) >= gang.minimum or holding.lacks_retries or gang.name in state.records.broken_budgets
        if stays or not repairs.fits_elsewhere(state, demand):
            _run_on(state, holding, kept, now)
            return
    state.capacity.give_back(tuple(kept.values()))
    state.forget_holding(holding.gang.name)
    state.requeue(holding, effects.Eviction.NODE_REMOVED, now)


def free_lost(state: machine_state.MachineState, name: str, ranks: tuple[int, ...], now: float) -> bool:
    """Free the devices of some lost pods, and return whether any were freed. As after a lost node, the gang may move."""
    if name not in state.held:
        return False
    holding = state.held[name]
    kept = {rank: grant for rank, grant in enumerate(holding.placement.grants) if rank not in ranks}
    if not 0 < len(kept) < len(holding.placement.grants):
        return False
    state.capacity.give_back([grant for rank, grant in enumerate(holding.placement.grants) if rank in ranks])
    _run_on(state, holding, kept, now)
    return True


def _run_on(
    state: machine_state.MachineState, holding: holdings.Holding, kept: dict[int, snapshots.Grant], now: float
) -> None:
    """Shrink a gang to its surviving pods in `kept`, renumbering their ranks, until replacements are requested."""
    keeps = tuple(sorted(kept))
    grants, picks = tuple(kept[rank] for rank in keeps), holding.placement.choices
    gang = gangs.left(holding.gang, keeps)
    rest = replacements.located(state.snapshot.topology, gang, grants, state.scoring, state.tiers)
    rest = replace(rest, choices=tuple(picks[rank] for rank in keeps) if picks else ())
    gang_starts.switch_placement(state, holding, rest, dict(enumerate(grants)), now, keeps)


def _got_its_id(holding: holdings.Holding, gang: gangs.Gang) -> bool:
    """Return whether `gang` differs from the completely placed gang only by having gained a decision ID."""
    whole = len(holding.placement.grants) == gang.size
    return whole and bool(gang.decision_id) and holding.gang == replace(gang, decision_id="")
