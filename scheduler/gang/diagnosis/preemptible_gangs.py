"""Finds the gangs that a gang could preempt, now or after their cooldown, and the capacity that this would free."""

from collections.abc import Set
from dataclasses import replace

from scheduler.gang import decision_machine
from scheduler.gang.preemption import candidates, eviction_offers, protections
from scheduler.gang.queries import placing
from scheduler.model import gangs
from scheduler.placement import engine
from scheduler.snapshot import node_masks, snapshots


def names(machine: decision_machine.MachineView, gang: gangs.Gang, partly: bool = False) -> set[str]:
    """Return the running gangs that `gang` could preempt by priority or by reclaiming quota, plus terminating gangs.

    With `partly`, include gangs of which only some pods are preemptible.
    """
    ledger, overridden = machine.ledger, protections.overridden(machine.held, machine.ledger, gang)
    entitled = bool(ledger.quotas) and ledger.entitled(gang)

    def yields(other: gangs.Gang) -> bool:
        if not ledger.quotas or other.tenant == gang.tenant:
            return other.victim_priority < gang.priority
        return (entitled and ledger.borrows(other.tenant)) or ledger.is_placeholder_for(other, gang)

    able = (
        each.gang
        for each in machine.held
        if each.gang.preemptible
        or each.past_soft_or_idle_limit
        or each.gang.name in overridden
        or (partly and each.gang.protected_pods)
    )
    return {other.name for other in able if yields(other)} | {each.gang.name for each in machine.held if each.ending}


def if_unprotected(machine: decision_machine.MachineView, gang: gangs.Gang) -> set[str]:
    """Return the gangs that `gang` could preempt if nothing protected them, or none if it would still not start."""
    held = machine.held.copy()
    for each in (each for each in machine.held if not each.may_leave):
        held.retime(
            replace(each, gang=replace(each.gang, preemptible=True), protected=False, hangs=False, cooldown=False)
        )
    running = gang.name in held
    # Reservations are lifted too, or one of them would hide the protected gangs that block it as well.
    holders = replace(
        machine.eviction_context(machine.now, None if running else gang), held=held, out_of_reach=lambda _: ()
    )

    def sufficing(widely: bool) -> set[str]:
        victims = {each.gang.name: each for _, some in candidates.victim_sets(gang, holders, widely) for each in some}
        if not victims or not (running or holders.ledger_without(victims.values()).allows(gang)):
            return set()
        gone = (each for each in held if each.ending or each.gang.name in victims or each.gang.name == gang.name)
        free = machine.capacity.open_to(gang, [grant for each in gone for grant in each.placement.grants])
        return set(victims) if engine.fits(free, gang, machine.scoring, machine.tiers) else set()

    if (found := sufficing(widely=False)) or running or not (machine.ledger.quotas and sufficing(widely=True)):
        return found
    # The borrowing tenants may lose only some of their gangs. Only a search shows whether those suffice.
    offer = eviction_offers.find_offer(placing.search_for(machine, gang), gang, holders, "preempt")
    return {each.gang.name for each in offer.gone} if offer else set()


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
    if not (gang.tenant == victim.tenant or ledger.allows(gang) or ledger.entitled(gang)):
        return False
    return engine.fits(snapshot_without(machine, gang, gang.kube_preempts_below), gang, machine.scoring, machine.tiers)


def selects_any(machine: decision_machine.MachineView, gang: gangs.Gang, nodes: frozenset[str]) -> bool:
    """Return whether the selectors and tolerations of any pod of the gang allow one of `nodes`."""
    fleet = machine.scoring.topology
    rows = [fleet.row[name] for name in nodes if name in fleet.row]
    return bool(node_masks.of_any_pod(fleet, gang).lasting[rows].any())
