"""Finds the gangs that a gang could preempt, now or after their cooldown, and the capacity that this would free."""

from collections.abc import Set
from dataclasses import replace

from scheduler.core.gang import decision_machine
from scheduler.core.gang.preemption import candidates, rights
from scheduler.core.model import gangs
from scheduler.core.placement import engine
from scheduler.core.snapshot import node_masks, snapshots


def preemption_rights_after_waiting(
    machine: decision_machine.MachineView, gang: gangs.Gang, include_partly_protected: bool = True
) -> rights.PreemptionRights:
    """Return the preemption rights that a gang will have after waiting long enough to claim its fair share.

    Reservations that would put victims out of its reach are ignored. With `include_partly_protected`, and if
    shrinking is enabled, the rights extend to gangs of which their users protect some pods.
    """
    context = machine.build_eviction_context(machine.now, None if gang.name in machine.placed_gangs else gang)
    return rights.PreemptionRights(
        gang,
        replace(context, has_waited=True, find_unreachable_gangs=lambda _: ()),
        include_partly_protected and machine.config.shrink,
    )


def names_of_possible_victims(
    machine: decision_machine.MachineView, gang: gangs.Gang, partly: bool = False
) -> set[str]:
    """Return the running gangs that `gang` may preempt after their minimum runtime and cooldown, plus terminating gangs.

    With `partly`, include gangs of which their users protect some pods.
    """
    own = preemption_rights_after_waiting(machine, gang, partly)
    return {
        each.gang.name
        for each in machine.placed_gangs
        if each.is_terminating or own.find_right_to_preempt(rights.copy_without_timed_protection(each))
    }


def victims_if_nothing_were_protected(machine: decision_machine.MachineView, gang: gangs.Gang) -> set[str]:
    """Return the gangs that `gang` could preempt if nothing protected them, or none if it would still not start."""
    placed_gangs = machine.placed_gangs.copy()
    for each in (each for each in machine.placed_gangs if not each.may_be_preempted):
        placed_gangs.update_and_reschedule_timer(rights.copy_without_any_protection(each))
    running = gang.name in placed_gangs
    # Reservations are lifted too, or one of them would hide the protected gangs that block it as well.
    context = replace(
        machine.build_eviction_context(machine.now, None if running else gang),
        placed_gangs=placed_gangs,
        find_unreachable_gangs=lambda _: (),
    )
    sets = candidates.generate_candidate_sets(gang, context, shrink=machine.config.shrink)
    victims = {each.gang.name: each for _, some in sets for each in some}
    if not victims or not (running or context.ledger_after_preempting(victims.values()).has_quota_for(gang)):
        return set()
    freed_grants = {name: each.grants for name, each in victims.items()}
    freed_grants |= {
        each.gang.name: each.placement.grants
        for each in placed_gangs
        if each.is_terminating or each.gang.name == gang.name
    }
    free = machine.capacity.free_capacity_for(gang, [grant for grants in freed_grants.values() for grant in grants])
    return set(victims) if engine.minimum_size_fits(free, gang, machine.scoring, machine.tiers) else set()


def capacity_after_all_preemptions(
    machine: decision_machine.MachineView,
    gang: gangs.Gang,
    kube_pod_priority: int,
    extra_removed_pods: Set[str] = frozenset(),
) -> snapshots.Snapshot:
    """Return the capacity that would be free if everything that `gang` can preempt were gone.

    `kube_pod_priority` is the pod priority by which kube-scheduler would preempt pods outside Muster's gangs.
    `extra_removed_pods` names more such pods to treat as gone.
    """
    leaving, foreign = names_of_possible_victims(machine, gang, partly=True), machine.foreign
    grants = [grant for name in sorted(leaving) for grant in machine.placed_gangs[name].placement.grants]
    own = {holder for holder, name in foreign.members.items() if name in leaving}
    nodes = (
        (node.name for node in machine.scoring.topology.nodes)
        if foreign.lowest_preemptible_priority < kube_pod_priority
        else ()
    )
    removed_pods = (
        own | foreign.terminating | foreign.preemptible_pods_on(nodes, kube_pod_priority) | extra_removed_pods
    )
    return foreign.snapshot_without_holders(machine.snapshot, removed_pods, grants)


def could_start_by_preempting_everything(
    machine: decision_machine.MachineView, gang: gangs.Gang, victim: gangs.Gang
) -> bool:
    """Return whether a waiting gang could get quota and capacity by preempting `victim` and every other candidate."""
    ledger = machine.ledger
    if not (
        gang.tenant == victim.tenant
        or ledger.has_quota_for(gang)
        or preemption_rights_after_waiting(machine, gang).entitlement.reclaimable_models
    ):
        return False
    return engine.minimum_size_fits(
        capacity_after_all_preemptions(machine, gang, gang.kube_preemption_priority_threshold),
        gang,
        machine.scoring,
        machine.tiers,
    )


def can_use_any_of_nodes(machine: decision_machine.MachineView, gang: gangs.Gang, nodes: frozenset[str]) -> bool:
    """Return whether the selectors and tolerations of any pod of the gang allow one of `nodes`."""
    fleet = machine.scoring.topology
    rows = [fleet.row[name] for name in nodes if name in fleet.row]
    return bool(node_masks.nodes_eligible_for_any_pod(fleet, gang).allowed_by_permanent_constraints[rows].any())
