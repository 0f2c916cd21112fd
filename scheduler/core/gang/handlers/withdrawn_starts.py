"""Takes back a start that is preempted within the same event. Nobody has heard of it, so no pod has to be evicted."""

from collections.abc import Iterable
from dataclasses import replace

from scheduler.core.gang import effects, machine_state
from scheduler.core.gang.constraints import blocking_gangs
from scheduler.core.gang.parts import holdings
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs
from scheduler.core.snapshot import bulk


def withdraw(state: machine_state.MachineState, name: str, why: effects.Eviction, by: effects.Claimant) -> list[str]:
    """Queue a gang again as it has waited, and return the gangs that were evicted for it."""
    holding = state.forget_holding(name)
    state.capacity.give_back(holding.placement.grants)
    evictions = (each for each in state.outbox.emitted if isinstance(each, effects.Evict))
    victims = [each.gang.name for each in evictions if each.by and each.by.gang == name]
    waited = state.outbox.withdraw_start(holding.gang, why, by)
    state.enqueue(holding.gang, holding.number, waited.since)
    state.queue.waiting[name].absent = waited.absent
    return victims


def note_victim(state: machine_state.MachineState, holding: holdings.Holding) -> None:
    """Remember a gang for `spare` before it is preempted, unless that also ends a notice, a reservation or a right."""
    name = holding.gang.name
    is_reserved_for = any(each.owner.name == name for each in state.reservations)
    if not (is_reserved_for or holding.past_soft_or_idle_limit or holding.ending or name in state.notices.given):
        state.outbox.add_victim(holding, state.records.of(name))


def spare(state: machine_state.MachineState, names: Iterable[str]) -> None:
    """Let the victims of a withdrawn start run on, as far as no other gang has needed their devices or their quota.

    That includes what the followers of the event's gangs will need, although it looks free.
    """
    started = [state.held[name].gang for name in state.outbox.started if name in state.held]
    placed = state.outbox.started.keys() | state.outbox.refilled()
    followed = [each for name, each in state.reservations.of(Purpose.FOLLOWERS).items() if name in placed]
    for holding, record in filter(None, map(state.outbox.victims.get, names)):
        gang, grants = holding.gang, holding.placement.grants
        if gang.name not in state.queue.waiting or any(_may_exclude(gang, other) for other in started):
            continue
        if any(not each.nodes.isdisjoint(state.capacity.nodes_of(grants)) for each in followed):
            continue
        if _has_quota(state, holding, [each.owner for each in followed]) and bulk.are_free(state.snapshot, grants):
            state.queue.remove(gang.name)
            state.capacity.take(gang, grants)
            state.keep(holding, confirmed=True)
            if holding.resumable:
                state.records.add_run(gang.name, -holding.ran_s(state.now))
            state.records.set_evicted(gang.name, record.was_evicted)
            state.records.set_deadline_percent(gang.name, record.deadline_percent)
            state.outbox.withdraw_eviction(gang.name)


def _may_exclude(victim: gangs.Gang, gang: gangs.Gang) -> bool:
    """Return whether a started gang may depend on the victim's absence by a rule between pods."""
    return (
        bool(gang.has_pod_rules or gang.apart or victim.apart) or blocking_gangs.opened(gang, {victim.name}) is not gang
    )


def _has_quota(state: machine_state.MachineState, holding: holdings.Holding, leaders: Iterable[gangs.Gang]) -> bool:
    """Return whether quota allows all pods that a victim had, on any GPU models, beside the followers of `leaders`."""
    whole, ledger = replace(holding.counted(), min_member=0), state.ledger.trial()
    for leader in leaders:
        ledger.charge(leader, -1)
        ledger.charge(quotas.minimum(leader), +1)
    return ledger.allows(whole) and ledger.restricted(whole) is whole
