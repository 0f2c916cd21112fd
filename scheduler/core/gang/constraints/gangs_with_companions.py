"""Places a gang so that its pods without devices (companions) have nodes too.

The pods with devices choose first, so a companion never costs bandwidth needlessly. If that leaves the companions no
nodes, the companions choose first, and the engine runs again on what their rules leave.
"""

import itertools
from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from scheduler.core.gang.constraints import companion_nodes, label_values
from scheduler.core.gang.constraints.companion_nodes import Assignment
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import placements, searches
from scheduler.core.snapshot import node_masks, snapshots

MAX_EXTRA_SEARCHES = 24
"""The maximum number of engine searches after the first."""


def place_so_companions_fit(
    search: searches.PlacementSearch, gang: gangs.Gang, place_workers: label_values.PlaceFunction
) -> label_values.Answer:
    """Place a gang's pods with devices so that its companions (pods without devices) fit too, or return a rejection.

    `place_workers` places a gang under all other constraints.
    """
    free, companions, bare = search.snapshot, gang.companions, replace(gang, companions=None)
    assert companions is not None
    first = place_workers(search, bare)
    if isinstance(first, reasons.Rejection) or leaves_capacity_for_companions(free, gang, first):
        return first
    best: placements.Placement | None = None
    attempts = (
        restricted_gang
        for found in companion_nodes.iterate_assignments_without_workers(free, companions)
        for restricted_gang in _worker_inputs_given_companion_nodes(free, bare, companions, found)
    )
    for left, restricted_gang in itertools.islice(attempts, MAX_EXTRA_SEARCHES):
        answer = place_workers(search.with_snapshot(left), restricted_gang)
        if isinstance(answer, reasons.Rejection) or (best and len(answer.grants) <= len(best.grants)):
            continue
        if leaves_capacity_for_companions(free, gang, answer):
            best = replace(answer, gang=gang)
            if len(best.grants) >= len(first.grants):
                break
    return best or _build_companion_rejection(gang, companions)


def leaves_capacity_for_companions(free: snapshots.Snapshot, gang: gangs.Gang, placement: placements.Placement) -> bool:
    """Return whether the gang's companions (pods without devices) still fit after `placement` is allocated.

    It is also true if a companion role fits nowhere in any case, and so is left to its own scheduler.
    """
    companions = gang.companions
    return (
        companions is None
        or assign_nodes_to_companions(free, gang, placement) is not None
        or bool(companion_roles_that_fit_nowhere(free, companions))
    )


def companion_roles_that_fit_nowhere(free: snapshots.Snapshot, companions: gangs.Companions) -> set[str]:
    """Return the companion roles of which not even one pod fits on any node. They are left to their own scheduler."""
    single = (gangs.Companions((replace(role, count=1),)) for role in companions.roles if companions.separable)
    return {
        each.roles[0].name
        for each in single
        if not any(companion_nodes.iterate_assignments_without_workers(free, each))
    }


def assign_nodes_to_companions(
    free: snapshots.Snapshot, gang: gangs.Gang, placement: placements.Placement
) -> Assignment | None:
    """Choose nodes for the gang's companions (pods without devices), or return None if they do not fit.

    `placement` places the pods with devices, and is not yet subtracted from `free`.
    """
    assert gang.companions is not None
    return companion_nodes.assign_nodes_given_workers(
        snapshot_minus_non_device_resources(free, placement), gang.companions, role_and_node_of_pods(gang, placement)
    )


def role_and_node_of_pods(gang: gangs.Gang, placement: placements.Placement) -> companion_nodes.Pods:
    return tuple(
        (role.name, grant.node)
        for (_, role, _), grant in zip(gang.pods_in_rank_order(), placement.grants, strict=False)
    )


def snapshot_minus_non_device_resources(
    free: snapshots.Snapshot, placement: placements.Placement
) -> snapshots.Snapshot:
    """Return a copy of `free` in which a placement's CPU, memory and other non-device resources are allocated."""
    left = free.copy()
    for each in placement.grants:
        left.take_allowing_overcommit(
            snapshots.Grant(each.node, cpu_milli=each.cpu_milli, memory_mib=each.memory_mib, resources=each.resources)
        )
    return left


def add_companions_as_pinned_roles(
    free: snapshots.Snapshot,
    free_without_victims: snapshots.Snapshot,
    pinned_gang: gangs.Gang,
    placement: placements.Placement,
) -> gangs.Gang:
    """Add the companions as roles, each on its node, to a gang that is confined to the nodes of `placement`.

    A search for victims then frees their capacity too. `free_without_victims` is the capacity without all possible
    victims. The gang's level is dropped, because it does not apply to companions.
    """
    if (
        pinned_gang.companions is None
        or (
            found := assign_nodes_to_companions(free, pinned_gang, placement)
            or assign_nodes_to_companions(free_without_victims, pinned_gang, placement)
        )
        is None
    ):
        return pinned_gang
    names = [(role, free.topology.nodes[node].name) for role, node in sorted((*found.early, *found.late))]
    roles = (
        replace(role, places=gangs.run_length_encode_domains(node for name, node in names if name == role.name))
        for role in pinned_gang.companions.roles
    )
    return replace(pinned_gang, roles=(*pinned_gang.roles, *roles), constraint=gangs.TopologyConstraint(), within="")


def _worker_inputs_given_companion_nodes(
    free: snapshots.Snapshot, gang: gangs.Gang, companions: gangs.Companions, companion_assignment: Assignment
) -> Iterator[tuple[snapshots.Snapshot, gangs.Gang]]:
    """Yield (snapshot, gang) pairs for placing the pods with devices once the companions have their nodes.

    The snapshot has the capacity that remains, and the gang is restricted to the nodes that the pods' rules then allow.
    """
    left, every, own = (
        free.copy(),
        (*companion_assignment.early, *companion_assignment.late),
        [role.name for role in gang.roles],
    )
    for grant in companion_nodes.build_companion_grants(companions, every):
        left.take_allowing_overcommit(grant)
    for tie in (tie for tie in companions.ties if tie.role in own):
        if tie.spread is not None and tie.role in tie.others:
            there = tuple(
                sorted(companion_nodes.build_spread_counter(free, tie, companion_assignment.early).pods.items())
            )
            roles = tuple(role for role in own if role in tie.others)
            rule = gangs.LabelRule(tie.label, "even", roles, tie.spread.skew, there, tie.spread.wanted)
            gang = replace(gang, label_rules=tuple(sorted({*gang.label_rules, rule})))
        else:
            bound = every if tie.kind == "apart" else companion_assignment.early
            gang = _confine_role_to_nodes(
                free, gang, tie.role, companion_nodes.mask_nodes_allowed_by_rule(free, tie, bound, may_begin=True)
            )
    near = gang
    for tie in companions.ties:  # One worker beside a late companion would do, but only all can be requested.
        if tie.kind == "near" and (
            wanted := companion_nodes.count_pods_by_label_value(free, tie.label, companion_assignment.late, (tie.role,))
        ):
            for role in [role for role in own if role in tie.others][:1]:
                near = _confine_role_to_nodes(
                    free, near, role, companion_nodes.mask_nodes_with_label_values(free, tie.label, wanted)
                )
    yield left, near
    if near is not gang:
        yield left, gang


def _confine_role_to_nodes(
    free: snapshots.Snapshot, gang: gangs.Gang, role: str, allowed_nodes: node_masks.Mask
) -> gangs.Gang:
    return gangs.with_excluded_domains(
        gang, (free.topology.nodes[row].name for row in np.flatnonzero(~allowed_nodes)), role
    )


def _build_companion_rejection(gang: gangs.Gang, companions: gangs.Companions) -> reasons.Rejection:
    first = companions.roles[0].request
    cause = Cause.from_facts(
        "Companions",
        count=companions.size,
        cpu_milli=sum(role.count * role.request.cpu_milli for role in companions.roles),
        memory_mib=sum(role.count * role.request.memory_mib for role in companions.roles),
        selector=str(first.nodes) if len(companions.roles) == 1 else "",
        rules=tuple(sorted({(tie.kind, tie.label) for tie in companions.ties})),
    )
    reason = reasons.Reason.SPREAD if companions.ties else reasons.Reason.RESOURCE
    return reasons.Rejection(gang.name, reason, missing=companions.size, causes=(cause,))
