"""Handles changes in a gang's pods: resizes running gangs, and replaces the pods and devices that they lose."""

import functools
import math
from dataclasses import replace

from scheduler.gang import effects, events, machine_state
from scheduler.gang.constraints import replacements
from scheduler.gang.constraints.replacements import Kept
from scheduler.gang.handlers import gang_starts, notice_periods
from scheduler.gang.parts import holdings, reserved_capacity
from scheduler.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.gang.preemption import candidates
from scheduler.gang.queries import (
    competing_pods,
    exclusions,
    gang_times,
    growing_gangs,
    placing,
    refilling,
    unplanned_victims,
    wait_reasons,
)
from scheduler.gang.reservations import reserved_nodes, short_gangs
from scheduler.model import gangs, reasons
from scheduler.placement import placements
from scheduler.placement.evictions import victim_search
from scheduler.snapshot import snapshots

VICTIMS = 32
"""How many gangs, lowest priority first, are tried as the single victim for a running gang's missing pods."""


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
    before, kept = state.reservations.remove(Purpose.MISSING_PODS, gang.name), refilling.staying(state, gang, stays)
    opened = resized or (before is not None and bool(before.nodes))
    if holding.gang == gang and stays == tuple(range(len(grants))):
        state.held.set_division(gang.name, gang.division)
        return opened
    if event.evicts:
        opened |= _clear_for(state, event, now)
    beyond = exclusions.beyond_quota(state, gang)
    if beyond is not None and not stays:
        # No pod runs yet, so requeue the gang. It starts with as many pods as its quota allows, or waits.
        state.release(gang.name)
        state.admit(gang, holding.number, now)
        return True
    if beyond is not None:
        state.outbox.emit(effects.Wait(gang, beyond, state.outbox.because))
        return opened
    if _refill(state, holding, event, kept, now):
        if holding.ran_s(now) >= gang_times.endless_after_s(gang):  # Waiting gangs cannot count on what it has taken.
            reserved_nodes.after_loss(state)
        return True
    if len(kept) < gang.minimum:
        key = reserved_capacity.ahead_of_equals(gang)
        state.reservations.add(Reservation(Purpose.MISSING_PODS, gang, key, stays=stays))
        return _end_standstill(state, gang.name, now) or opened
    return opened


def _while_queued(gang: gangs.Gang) -> tuple[object, ...]:
    """Return a gang with those of its fields that are compared only while it waits."""
    return gang, gang.companions, gang.replica and gang.replica.enough


def await_pods(state: machine_state.MachineState, event: events.PodsAwaited, now: float) -> bool:
    """Allocate devices for pods that do not exist yet, or reserve the next that suit them; return whether any were freed."""
    gang = event.gang
    if gang.name not in state.held:
        return False
    before = state.reservations.remove(Purpose.MISSING_PODS, gang.name)
    opened = before is not None and bool(before.nodes)
    if not event.stays or exclusions.beyond_quota(state, gang) is not None:
        return opened
    holding, kept = state.held[gang.name], refilling.staying(state, gang, event.stays)
    gone = refilling.not_kept(holding.placement, kept)
    state.capacity.give_back(gone)
    answer = refilling.place_missing(state, gang, kept, replacements.choices(holding.placement, kept))
    if isinstance(answer, placements.Placement):
        _exchange(state, holding, answer, kept, now)
        return opened or bool(gone)
    state.capacity.hold_again(gone)
    if len(kept) < gang.minimum:
        key = reserved_capacity.ahead_of_equals(gang)
        state.reservations.add(Reservation(Purpose.MISSING_PODS, gang, key, stays=event.stays, absent=True))
    return opened


def restore_lost(state: machine_state.MachineState, event: events.LostPodsRestored) -> None:
    """Give an adopted gang the devices of its lost pods, if they are still free. Nothing is to be written for them."""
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


def _clear_for(state: machine_state.MachineState, event: events.GangChanged, now: float) -> bool:
    """Preempt other gangs so that a running gang's new pods fit; return whether any were preempted."""
    growth = growing_gangs.Growth(state, event.gang, event.stays)
    leaving = [] if growth.fits_over_unplanned() else growth.leaving(now)
    # A gang below its minimum has suffered a failure, and its GPUs would be idle during a notice.
    if leaving and sum(rank >= 0 for rank in event.stays) >= event.gang.working_minimum:
        victims = [state.eviction_context(now).running(state.held[other.name].gang) for other in leaving]
        if notice_periods.postpone(state, event.gang, leaving[-1].reason, victims, ()):
            return False
    elif notice_periods.awaits_reading(state, (other.name for other in leaving)):
        return False
    for other in leaving:
        state.preempt(state.held[other.name], other.keeps, other.reason, now, by=effects.Claimant.of(event.gang))
    return bool(leaving)


def _resize(state: machine_state.MachineState, event: events.GangChanged) -> bool:
    """Update the remaining pods' grants to their current CPU, memory and other requests; return whether any changed."""
    holding = state.held[event.gang.name]
    before = holding.placement.grants
    grants = list(before)
    for old, (_, role, _) in zip(event.stays, event.gang.ranks(), strict=False):
        if 0 <= old < len(grants):
            asked = role.request
            grants[old] = replace(
                grants[old], cpu_milli=asked.cpu_milli, memory_mib=asked.memory_mib, resources=asked.resources
            )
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
        # The holding has the settings from the gang's last allocation. The reservation has the current ones.
        if not leaves.may_move or short[leaves.gang.name].owner.waits_in_place:
            continue
        if any(_works(short[each.gang.name]) for each in both):
            continue
        asks = short[stays.gang.name]
        kept = refilling.staying(state, asks.owner, asks.stays)
        if refilling.fits_now(state, stays, asks.owner, kept):
            continue  # Capacity has appeared, and the gang has not retried yet.
        free = state.capacity.open_to(asks.owner, leaves.placement.grants)
        asked = placing.restricted_request(state, asks.owner, gone=(leaves.gang.name,))
        if isinstance(refilling.fill_in(state, free, asked, kept, gone=(leaves.gang.name,)), placements.Placement):
            state.evict(leaves, effects.Eviction.MEMBER_LOST, now, by=effects.Claimant.of(stays.gang))
            return True
    return False


def _works(short: Reservation) -> bool:
    """Return whether a gang that misses pods makes progress without them."""
    return sum(rank >= 0 for rank in short.stays) >= short.owner.working_minimum


def _refill(
    state: machine_state.MachineState, holding: holdings.Holding, event: events.GangChanged, kept: Kept, now: float
) -> bool:
    """Allocate devices for a running gang's missing pods next to those in `kept`; return whether its allocation changed.

    Without capacity, a gang that still has its minimum size keeps running. A smaller one is evicted if it fits
    elsewhere as a whole. Otherwise it keeps its allocation, including nodes that may come back.
    """
    gang, before = event.gang, holding.placement
    gone = refilling.not_kept(before, kept)
    state.capacity.give_back(gone)  # A device that was tainted meanwhile must not go to the replacement.
    answer = refilling.fill_beside(state, before, event, kept) or refilling.place_missing(
        state, gang, kept, replacements.choices(before, kept)
    )
    if isinstance(answer, reasons.Rejection):
        answer = refilling.fill_as_before(state, before, gang, kept, gone) or answer
    if isinstance(answer, reasons.Rejection):
        again = functools.partial(refilling.place_missing, state, gang, kept, replacements.choices(before, kept))
        answer = unplanned_victims.place(state, gang, again) or answer
    stands = isinstance(answer, reasons.Rejection) and len(kept) < gang.working_minimum
    if stands and not refilling.should_move(state, gang, kept) and _preempt_one(state, event, kept, now):
        answer = refilling.place_missing(state, gang, kept, replacements.choices(before, kept))
    if isinstance(answer, placements.Placement):
        _exchange(state, holding, answer, kept, now)
        return True
    lacks = len(kept) < gang.minimum and (holding.crippled or len(kept) < len(before.grants))
    if lacks and refilling.should_move(state, gang, kept):
        state.forget_holding(gang.name)
        state.capacity.give_back(tuple(kept.values()))
        state.capacity.settle(gone)
        state.requeue(replace(holding, gang=gang), effects.Eviction.MEMBER_LOST, now)
        return True
    state.capacity.hold_again(gone)
    if not kept and holding.expires < math.inf:
        # No pod has used the reserved devices, so free them and queue the changed gang.
        state.release(gang.name)
        state.admit(gang, holding.number, now)
        return True
    answer = answer.followed_by(*wait_reasons.lending_causes(state, gang))
    state.outbox.emit(effects.Wait(gang, answer, state.outbox.because))
    return False


def _preempt_one(state: machine_state.MachineState, event: events.GangChanged, kept: Kept, now: float) -> bool:
    """Preempt a single gang so that a gang below its minimum size gets its missing pods; return whether one was found."""
    if not (state.config.preempt and event.gang.preempts):
        return False
    for reason, weaker in candidates.victim_sets(event.gang, state.eviction_context(now), shrink=state.config.shrink):
        others = [victim for victim in weaker if victim.gang.name != event.gang.name]
        others.sort(key=lambda other: (not state.held[other.gang.name].ending, other.gang.priority, other.burden))
        for victim in others[:VICTIMS]:
            holding = state.held[victim.gang.name]
            gone = (victim.gang.name,) if len(victim.grants) == len(holding.placement.grants) else ()
            free, asked = (
                state.capacity.open_to(event.gang, victim.grants),
                placing.restricted_request(state, event.gang, gone=gone),
            )
            answer = refilling.fill_in(state, free, asked, kept, gone=gone)
            if isinstance(answer, placements.Placement):
                if competing_pods.prevent_growth(state, event.gang, victim.grants, answer):
                    continue
                if notice_periods.awaits_reading(state, (victim.gang.name,)):
                    return False
                state.preempt(
                    holding,
                    _may_keep(state, victim, event.gang, kept, now),
                    reason.between(holding.gang, event.gang),
                    now,
                    by=effects.Claimant.of(event.gang),
                )
                return True
    return False


def _may_keep(
    state: machine_state.MachineState, victim: victim_search.Running, gang: gangs.Gang, kept: Kept, now: float
) -> tuple[int, ...]:
    """Return the ranks that a victim can keep while the missing pods of `gang` still fit."""
    divisible = state.eviction_context(now).divisible(victim) if state.config.shrink else None

    def suffices(part: victim_search.Running) -> bool:
        free, asked = state.capacity.open_to(gang, part.grants), placing.restricted_request(state, gang)
        return isinstance(refilling.fill_in(state, free, asked, kept), placements.Placement)

    return ((divisible and divisible.least_loss(suffices)) or victim).keeps


def _exchange(
    state: machine_state.MachineState,
    holding: holdings.Holding,
    placement: placements.Placement,
    kept: Kept,
    now: float,
    keeps: tuple[int, ...] = (),
) -> None:
    """Switch a running gang to `placement`: allocate devices for the pods not in `kept`, and emit the decision.

    If the gang shrinks, `keeps` has the previous ranks of its remaining pods.
    """
    new = tuple(rank for rank in range(len(placement.grants)) if rank not in kept)
    state.capacity.take(placement.gang, [placement.grants[rank] for rank in new])
    followed = state.reservations.of(Purpose.FOLLOWERS).get(holding.gang.name)
    state.forget_holding(holding.gang.name)
    state.count_decision()
    ran_s = holding.ran_s(now)
    changed = holdings.Holding(
        placement.gang,
        placement,
        holding.number,
        state.decisions,
        now,
        crippled=bool(keeps),
        earlier_s=ran_s,
        saved_at=holding.saved_at,
        hangs=holding.hangs,
        lacks_retries=holding.lacks_retries,
        cooldown=holding.cooldown,
    )
    state.keep(changed, confirmed=True)  # The gang is running, so its allocation must not expire.
    if new:
        gang_starts.recount_followers(state, placement.gang)
        gang_starts.reserve_for_followers(state, placement.gang, placement.grants, now)
    elif followed is not None and placement.gang.later_roles:
        gang_starts.reserve_for_followers(
            state, placement.gang, placement.grants, followed.until - short_gangs.LEADER_S
        )
    elif followed is not None and _followers(holding.gang) == _followers(placement.gang):
        key = reserved_capacity.ahead_of_equals(placement.gang)
        state.reservations.add(replace(followed, owner=placement.gang, key=key))
    state.outbox.emit(effects.Refill(placement.gang, placement, new, state.decisions, state.outbox.because, keeps))


def mend(
    state: machine_state.MachineState, holding: holdings.Holding, kept: dict[int, snapshots.Grant], now: float
) -> None:
    """Replace the devices that a running gang lost in a topology change.

    If that fails, the gang is evicted when it is below its minimum size and fits elsewhere as a whole. Otherwise
    its remaining pods keep running.
    """
    if kept and holding.expires == math.inf:
        gang, before = holding.counted(), dict(enumerate(holding.placement.choices))
        answer = refilling.place_missing(
            state, gang, kept, {rank: pick for rank, pick in before.items() if rank in kept}
        )
        if isinstance(answer, placements.Placement):
            _exchange(state, holding, replace(answer, gang=holding.gang), kept, now)
            return
        # Whether a budget allows evicting the rest is only decided when the replacement pods arrive.
        stays = len(kept) >= gang.minimum or holding.lacks_retries or gang.name in state.records.broken_budgets
        if stays or not refilling.fits_elsewhere(state, gang, kept):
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
    _exchange(state, holding, rest, dict(enumerate(grants)), now, keeps)


def _got_its_id(holding: holdings.Holding, gang: gangs.Gang) -> bool:
    """Return whether `gang` differs from the fully allocated gang in `holding` only by having gained a decision ID."""
    whole = len(holding.placement.grants) == gang.size
    return whole and bool(gang.decision_id) and holding.gang == replace(gang, decision_id="")


def _followers(gang: gangs.Gang) -> list[tuple[int, gangs.Followers | None]]:
    """Return each role's pod count and its followers, the pods that are created once the role's own pods are placed."""
    return [(role.count, role.followers) for role in gang.roles]
