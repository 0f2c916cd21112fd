"""Finds the gangs that a gang could preempt, now or after their cooldown, and the capacity that this would free."""

from collections.abc import Set
from dataclasses import replace

from scheduler.core.gang import decision_machine
from scheduler.core.gang.preemption import candidates, rights
from scheduler.core.model import gangs
from scheduler.core.placement import engine
from scheduler.core.snapshot import node_masks, snapshots


def rights_of(machine: decision_machine.MachineView, gang: gangs.Gang, partly: bool = True) -> rights.Rights:
    """Return the preemption rights that a gang will have once it has waited long enough to claim its fair share.

    Reservations that would put victims out of its reach are ignored.
    """
    context = machine.eviction_context(machine.now, None if gang.name in machine.held else gang)
    return rights.Rights(
        gang, replace(context, has_waited=True, out_of_reach=lambda _: ()), partly and machine.config.shrink
    )


def names(machine: decision_machine.MachineView, gang: gangs.Gang, partly: bool = False) -> set[str]:
    """Return the running gangs that `gang` may preempt after their minimum runtime and cooldown, plus terminating gangs.

    With `partly`, include gangs of which their users protect some pods.
    """
    own = rights_of(machine, gang, partly)
    return {each.gang.name for each in machine.held if each.ending or own.over(rights.without_timers(each))}


def if_unprotected(machine: decision_machine.MachineView, gang: gangs.Gang) -> set[str]:
    """Return the gangs that `gang` could preempt if nothing protected them, or none if it would still not start."""
    held = machine.held.copy()
    for each in (each for each in machine.held if not each.may_leave):
        held.retime(rights.without_protection(each))
    running = gang.name in held
    # Reservations are lifted too, or one of them would hide the protected gangs that block it as well.
    context = replace(
        machine.eviction_context(machine.now, None if running else gang), held=held, out_of_reach=lambda _: ()
    )
    sets = candidates.victim_sets(gang, context, shrink=machine.config.shrink)
    victims = {each.gang.name: each for _, some in sets for each in some}
    if not victims or not (running or context.ledger_without(victims.values()).allows(gang)):
        return set()
    gone = {name: each.grants for name, each in victims.items()}
    gone |= {each.gang.name: each.placement.grants for each in held if each.ending or each.gang.name == gang.name}
    free = machine.capacity.open_to(gang, [grant for grants in gone.values() for grant in grants])
    return set(victims) if engine.fits(free, gang, machine.scoring, machine.tiers) else set()


def snapshot_without(
    machine: decision_machine.MachineView, gang: gangs.Gang, priority: int, holders: Set[str] = frozenset()
) -> snapshots.Snapshot:
    """Return the capacity that would be free if everything that `gang` can preempt were gone.

    `priority` is the pod priority by which kube-scheduler would preempt pods outside Muster's gangs. `holders` names
    more such pods to treat as gone.
    """
    leaving, foreign = names(machine, gang, partly=True), machine.foreign
    grants = [grant for name in sorted(leaving) for grant in machine.held[name].placement.grants]
    own = {holder for holder, name in foreign.members.items() if name in leaving}
    nodes = (node.name for node in machine.scoring.topology.nodes) if foreign.least < priority else ()
    gone = own | foreign.ending | foreign.preemptible(nodes, priority) | holders
    return foreign.without(machine.snapshot, gone, grants)


def gains(machine: decision_machine.MachineView, gang: gangs.Gang, victim: gangs.Gang) -> bool:
    """Return whether a waiting gang could get quota and capacity by preempting `victim` and every other candidate."""
    ledger = machine.ledger
    if not (gang.tenant == victim.tenant or ledger.allows(gang) or rights_of(machine, gang).standing.claims):
        return False
    return engine.fits(snapshot_without(machine, gang, gang.kube_preempts_below), gang, machine.scoring, machine.tiers)


def selects_any(machine: decision_machine.MachineView, gang: gangs.Gang, nodes: frozenset[str]) -> bool:
    """Return whether the selectors and tolerations of any pod of the gang allow one of `nodes`."""
    fleet = machine.scoring.topology
    rows = [fleet.row[name] for name in nodes if name in fleet.row]
    return bool(node_masks.of_any_pod(fleet, gang).lasting[rows].any())
