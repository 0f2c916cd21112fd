"""Handles the submission, adoption, back-off and end of gangs, and their timers."""

import itertools
import math
from dataclasses import replace

from scheduler.core.gang import effects, events, machine_state
from scheduler.core.gang.constraints import replacements
from scheduler.core.gang.handlers import commits, replica_handovers
from scheduler.core.gang.parts import gang_memory, holdings, run_limits
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.preemption import covered_gangs
from scheduler.core.gang.queries import demands, exclusions, gang_times
from scheduler.core.gang.reservations import calendars
from scheduler.core.gang.ways import free_capacity
from scheduler.core.gang.ways.proposals import Way
from scheduler.core.model import time_limits
from scheduler.core.snapshot import plugin_gpus

AHEAD = 8
"""How many higher-priority waiting gangs are checked before a reconsidered gang may start again."""


def submit(state: machine_state.MachineState, event: events.GangSubmitted, now: float) -> bool:
    """Queue a new gang, unless it is a duplicate or can never run; return whether capacity may have become free.

    A gang for which a placeholder or its leaders have set capacity aside starts ahead of the queue.
    """
    if state.knows(event.gang.name):
        return False
    if state.handover is not None and state.handover.is_for(event.gang):
        replica_handovers.submit(state, event, state.handover, now)
        return True
    freed = event.instead_of in state.held and forget(state, event.instead_of)
    if event.lasts_s is not None:
        state.records.set_estimate(event.gang.name, event.lasts_s)
    state.records.restore_evictions(event.gang.name, event.evictions or int(event.was_evicted))
    state.records.set_deadline_percent(event.gang.name, event.deadline_percent)
    state.admit(event.gang, state.records.take_number(event.queued_us), now - event.waited_s)
    entry = state.queue.waiting.get(event.gang.name)
    if entry is not None:
        entry.absent = event.absent
    freed = freed or exclusions.completes_leaders(state, event.gang)
    if freed and entry is not None and state.ledger.allows(entry.gang):
        _keep_loan(state)
        if proposal := free_capacity.propose(state, Way.HANDOVER, demands.of_waiting(entry)):
            commits.commit(state, proposal)
    return freed


def _keep_loan(state: machine_state.MachineState) -> None:
    """Drop the reservations that keep borrowers from nominal quota, for a gang that only exchanges devices it had.

    The scheduling pass that follows makes those reservations again.
    """
    state.reservations.reset(Purpose.NOMINAL)


def confirm(state: machine_state.MachineState, name: str) -> bool:
    """Make a gang's start final, and return whether that lets other tenants reclaim further pods of its tenant.

    Until then, a start that fails continues the gang's reservation.
    """
    if name not in state.held:
        return False
    holding, ledger = state.held[name], state.ledger
    owners_wait = state.config.preempt and state.reservations.of(Purpose.NOMINAL)
    matters = owners_wait and holding.expires < math.inf and ledger.borrows(holding.gang.tenant)
    cover = covered_gangs.CoveredGangs.from_state(state)
    exposes = bool(matters) and (
        cover.is_provisional(holding.gang.tenant) or 0 < cover.pods(holding.gang) < len(holding.placement.grants)
    )
    state.held.confirm(name)
    state.drains.end(holding.number, holding.gang.tenant)
    return exposes


def learn(state: machine_state.MachineState, name: str, now: float) -> None:
    """Record a finished gang's run time for future estimates, unless its start was never confirmed."""
    if name in state.held and state.held[name].expires == math.inf:
        state.disruptions.forget_overrun(state.held[name].gang)
        state.runs.learn(state.held[name].gang, state.held[name].ran_s(now) + state.records.of(name).resumed_s)


def forget(state: machine_state.MachineState, name: str) -> bool:
    """Remove a gang from all state and free its devices; return whether a scheduling pass is needed."""
    was_hidden = state.forget_hidden(name)
    state.records.forget(name)
    if was_hidden:
        return True
    if name in state.held:
        state.endings.note_ended_gang(state.release(name), state.held)
        return True
    # The head of a strict queue may have been the one that held the others back.
    return state.queue.remove(name) is not None


def withhold(state: machine_state.MachineState, names: tuple[str, ...]) -> bool:
    """Remove gangs that were put on hold or stopped, unless they have devices; return whether any was queued.

    Their reservations end but the debts stay, so that holding and releasing a gang cannot drain nodes beyond the budget
    for idle GPU time.
    """
    entries = [entry for name in names if (entry := state.queue.waiting.get(name))]
    for entry in entries:
        state.drains.end(entry.number, entry.gang.tenant)
    for name in names:
        if name not in state.held:
            forget(state, name)
    return bool(entries)


def evict_on_request(state: machine_state.MachineState, event: events.EvictionRequested, now: float) -> bool:
    """Evict a gang or some of its pods. A whole gang backs off, or it would get the same placement again at once.

    A gang that has lost a node cannot get that placement, and must be in the queue when its devices are given out.
    """
    name, reason, detail = event.name, event.reason, event.detail
    if event.pods is not None:
        state.outbox.emit(
            effects.EvictPods(effects.GangName(name), event.pods, reason, state.outbox.because, detail, event.by)
        )
        return False
    if name in state.held and reason is effects.Eviction.NOT_RECOVERED:
        state.evict(state.held[name], reason, now)
        return True
    if name in state.held:
        gang, placement = state.held[name].gang, state.held[name].placement
        state.outbox.emit(
            effects.Evict(gang, placement, reason, state.outbox.because, requested=True, detail=detail, by=event.by)
        )
        state.records.set_first_start(name, math.inf)
        state.records.count_eviction(name)
    return back_off(state, name, now)


def back_off(state: machine_state.MachineState, name: str, now: float) -> bool:
    """Free a gang's devices and requeue it after an exponential back-off; return whether it was placed."""
    if name not in state.held:
        return False
    state.records.back_off(state.release(name), now)
    return True


def reconsider(state: machine_state.MachineState, name: str, yielding: tuple[str, ...], now: float) -> bool:
    """Free and place again a gang whose allocated devices are still in use, after evicting `preempted_gangs`.

    It starts ahead of the queue unless a higher-priority gang fits. Otherwise a shorter gang could take the
    capacity that was freed for it.
    """
    if name not in state.held:
        return False
    for other in yielding:
        if other in state.held:
            state.evict(
                state.held[other], effects.Eviction.PREEMPTED, now, by=effects.Claimant.of(state.held[name].gang)
            )
    holding = state.release(name)
    state.enqueue(holding.gang, holding.number, now)
    entry = state.queue.waiting[name]
    _keep_loan(state)
    if proposal := free_capacity.propose(state, Way.HANDOVER, demands.of_waiting(entry)):
        ahead = (other for other in state.queue.in_order() if other.gang.priority > entry.gang.priority)
        able = itertools.islice((other for other in ahead if state.ledger.allows(other.gang)), AHEAD)
        if not any(free_capacity.propose(state, Way.START, demands.of_waiting(other)) for other in able):
            commits.commit(state, proposal)
    return True


def end_back_offs(state: machine_state.MachineState, now: float) -> bool:
    """Requeue the gangs whose back-off is over; return whether there were any."""
    over = [each for each in state.records.back_offs.values() if each.until <= now]
    for each in over:
        state.records.end_back_off(each.gang.name)
        state.admit(each.gang, each.number, now)
    return bool(over)


def set_admission(state: machine_state.MachineState, event: events.AdmissionChanged) -> bool:
    """Update a gang's Kueue admission, and return whether the gang waits or runs. It keeps its position or devices."""
    if (entry := state.queue.remove(event.name)) is not None:
        state.enqueue(replace(entry.gang, admitted_by=event.admitted_by), entry.number, entry.since)
        state.queue.waiting[event.name].absent = entry.absent
    elif event.name in state.held:
        state.held.set_admission(event.name, event.admitted_by)
    return entry is not None or event.name in state.held


def set_recovery(state: machine_state.MachineState, event: events.RecoveryChanged) -> bool:
    """Record whether a gang is recovering from lost nodes, and return whether that matters to the queue."""
    state.recoveries.pop(event.name, None)
    if event.awaited_nodes is not None:
        state.recoveries[event.name] = event
    entry = state.queue.waiting.get(event.name)
    if entry is not None and entry.is_recovering != (event.awaited_nodes is not None):
        state.queue.remove(event.name)
        state.enqueue(entry.gang, entry.number, entry.since)
        state.queue.waiting[event.name].absent = entry.absent
    return event.name not in state.held


def set_activity(state: machine_state.MachineState, event: events.ActivityChanged, now: float) -> bool:
    """Record whether a running gang's GPUs are idle, hung or active; return whether its eviction must be reviewed."""
    was_awaited = state.notices.take_reading(event.name)
    if event.name not in state.held:
        return False
    holding = replace(state.held[event.name], activity_fresh_until=now + (event.fresh_s or math.inf))
    if holding.activity is event.activity:
        state.held.retime(holding)
        return was_awaited
    holding = replace(holding, activity=event.activity)
    state.held.retime(run_limits.timed(holding, gang_times.limits(state, holding.gang), now))
    return was_awaited or (holding.past_idle_limit and event.name in state.notices.given)


def check_limits(state: machine_state.MachineState, now: float) -> bool:
    """Enforce time limits and advance reservations; return whether a gang was evicted or may have become preemptible."""
    reached = state.held.to_check(now)
    for holding in reached:
        gang, limits = holding.gang, gang_times.limits(state, holding.gang)
        if now < holding.started_at + limits.limit_s:
            state.held.retime(run_limits.timed(holding, limits, now))
            continue
        state.release(gang.name)
        state.records.back_off_until(holding, now + gang_memory.RETRY_MAX_S)
        state.records.count_eviction(gang.name)
        why, limit = effects.Eviction.TIME_LIMIT, time_limits.duration(limits.limit_s)
        state.outbox.emit(effects.Evict(gang, holding.placement, why, state.outbox.because, detail=limit))
    evicted = calendars.on_tick(state, limits_reached=bool(reached))
    return bool(reached) or evicted


def expire(state: machine_state.MachineState, now: float) -> bool:
    """Roll back starts that were not confirmed in time, and end the reservations that have expired."""
    expired = calendars.expire_reservations(state)
    unconfirmed = state.held.expired(now)
    for holding in unconfirmed:
        state.release(holding.gang.name)
        state.enqueue(holding.gang, holding.number, now)
        state.outbox.emit(effects.Expire(holding.gang, holding.placement, "time"))
    return expired or bool(unconfirmed)


def hide(state: machine_state.MachineState, event: events.GangHidden, now: float) -> bool:
    """Charge quota for a running gang whose devices cannot be tracked yet; return whether it was charged before."""
    counted = state.forget_hidden(event.gang.name)
    state.records.set_hidden(event.gang.name, gang_memory.Hidden(event.gang, event.held_as, now - event.ran_s))
    state.book_hidden(event.gang)
    return counted


def adopt(state: machine_state.MachineState, event: events.Adopted, now: float) -> bool:
    """Start tracking a gang that already has devices, or emit `Conflict` if they are taken.

    The gang keeps its queue position in case it is evicted later.
    """
    gang, grants = event.gang, event.grants
    if gang.name in state.held:
        return _adopt_again(state, event)
    counted = state.forget_hidden(gang.name)
    waiting = state.queue.remove(gang.name)
    retry = state.records.of(gang.name).back_off
    if retry is not None:
        state.records.end_back_off(gang.name)
    if waiting is not None:
        number = waiting.number
    elif retry is not None and retry.number:
        number = retry.number
    else:
        number = state.records.take_number(event.queued_us)
    grants = state.capacity.on_free_gpus(grants)
    placement = replacements.located(state.snapshot.topology, gang, grants, state.scoring, state.tiers)
    first = [grant for grant in grants if event.crowded or plugin_gpus.are_on_plugin_node(state.snapshot, grant)]
    taken = state.capacity.hold_first(grants, state.capacity.nodes_of(first))
    if taken:
        state.outbox.emit(effects.Conflict(gang, taken, state.outbox.because))
        return counted
    holding = holdings.Holding(
        gang,
        placement,
        number,
        state.decisions,
        now,
        crippled=event.crippled,
        earlier_s=event.ran_s,
        lacks_retries=event.lacks_retries,
        is_unchecked=event.is_unchecked,
    )
    if event.before_moves_s:
        state.records.set_first_start(gang.name, holding.started_at - event.before_moves_s)
    state.keep(holding, event.confirmed)
    state.records.set_hosts(gang.name, event.hosts)
    state.records.restore_evictions(gang.name, event.evictions)
    record = state.records.of(gang.name)
    if (
        event.waited_s
        and (state.config.rules.by_deadline or state.held[gang.name].resumable)
        and record.submitted is None
    ):
        state.records.set_submitted(gang.name, now - event.waited_s)
    if event.lasts_s is not None and record.lasts_s is None:
        state.records.set_estimate(gang.name, event.lasts_s)
    if record.deadline_percent is None:
        state.records.set_deadline_percent(gang.name, event.deadline_percent)
    return counted or waiting is not None


def restore_start(state: machine_state.MachineState, name: str, started_at: float) -> None:
    """Set when a placed gang started under an earlier leader, so that its time limits count from then."""
    if name in state.held:
        holding = replace(state.held[name], earlier_s=state.held[name].since - started_at)
        state.held.retime(run_limits.timed(holding, gang_times.limits(state, holding.gang), state.now))
        state.notices.check(name)


def _adopt_again(state: machine_state.MachineState, event: events.Adopted) -> bool:
    """Replace a tracked gang's allocation with the one that its pods really have, atomically so no other gang gets it."""
    gang, grants, before = event.gang, event.grants, state.held[event.gang.name]
    if (gang, grants) == (before.gang, before.placement.grants):
        return False
    nodes = state.capacity.nodes_of((*before.placement.grants, *grants))
    state.forget_holding(gang.name)
    state.capacity.release(before.placement.grants)
    grants = state.capacity.on_free_gpus(grants)
    placement = replacements.located(state.snapshot.topology, gang, grants, state.scoring, state.tiers)
    # A device taint may have taken the devices that the holders of a returned pod just freed.
    taken = state.capacity.hold_first(grants, nodes)
    if taken:
        state.outbox.emit(effects.Conflict(gang, taken, state.outbox.because))
    else:
        state.keep(replace(before, gang=gang, placement=placement, crippled=event.crippled), event.confirmed)
    state.capacity.settle(before.placement.grants)
    return True
