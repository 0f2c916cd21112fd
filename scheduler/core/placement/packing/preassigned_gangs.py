"""Places gangs in which some roles have preassigned domains. Those roles go first, and the others use what is left."""

from collections.abc import Callable, Mapping
from dataclasses import replace

import numpy as np

from scheduler.core.model import gangs, reasons
from scheduler.core.placement import device_choice, placements, searches
from scheduler.core.placement.feasibility import domain_capacity, node_capacity
from scheduler.core.placement.packing import assigned_domains, packs, role_choice
from scheduler.core.snapshot import bulk, snapshots, trees

type PlaceOtherRoles = Callable[[searches.PlacementSearch, gangs.Gang], placements.Placement | reasons.Rejection]
"""A function that places a gang without preassigned domains."""


def place_preassigned_roles_first(
    search: searches.PlacementSearch, gang: gangs.Gang, place_other_roles: PlaceOtherRoles
) -> placements.Placement | reasons.Rejection:
    """Place all pods of a gang: first the roles with preassigned domains, then the rest through `place_other_roles`."""
    work, chosen = search.with_snapshot(search.snapshot.copy()), dict[str, role_choice.RolePlacement]()
    for role in gang.roles:
        if role.places:
            filled = _place_role_in_assigned_domains(work, gang, role)
            if isinstance(filled, reasons.Rejection):
                return filled
            chosen[role.name] = filled
            bulk.take_all(work.snapshot, filled.grants)
    for roles, domain in _remaining_roles_with_domains(search, gang, chosen):
        answer = place_other_roles(work.restricted_to_domain(domain), replace(gang, roles=roles, min_member=0))
        if isinstance(answer, reasons.Rejection):
            return answer
        chosen |= _split_placement_by_role(answer)
        bulk.take_all(work.snapshot, answer.grants)
    every = [chosen[role.name] for role in gang.roles]
    grants = [grant for role in every for grant in role.grants]
    broken = assigned_domains.find_constraint_violation(search.snapshot.topology, gang, grants)
    return broken or role_choice.build_gang_placement(search.snapshot, gang, every, search.score, search.tiers)


def _place_role_in_assigned_domains(
    search: searches.PlacementSearch, gang: gangs.Gang, role: gangs.Role
) -> role_choice.RolePlacement | reasons.Rejection:
    """Choose nodes and devices for a role inside its preassigned domains."""
    fabric_tree, work, pod = search.topology_tree, search.snapshot, search.score.compile_request(role.request)
    places = assigned_domains.resolve_assigned_domains(fabric_tree, role, search.within)
    if isinstance(places, str):
        return assigned_domains.missing_domain_rejection(gang, places)
    if places.nodes is not None:
        lacking = np.flatnonzero(assigned_domains.count_unfitting_pods_by_node(work, pod, places))
        if len(lacking):
            turn = int(lacking[0])
            return assigned_domains.assigned_domain_full_rejection(
                work, gang, role, pod, places.vertices[turn], places.counts[turn]
            )
        rule = search.score.policy.spec.gangs.devices
        given = device_choice.choose_devices_for_role(work, pod, places.nodes.tolist(), places.counts, rule)
        return _role_placement_from_grants(fabric_tree, given)
    grants: list[snapshots.Grant] = []
    available = search.with_snapshot(work.copy())
    for vertex, count in zip(places.vertices, places.counts, strict=True):
        place = available.restricted_to_domain(vertex)
        capacity = role_choice.role_capacity_in_search_domain(
            place, pod, _constraints_inside_domain(fabric_tree, role, vertex, count)
        )
        chosen = role_choice.choose_nodes_for_role(place, pod, capacity, count)
        if chosen is None:
            return assigned_domains.assigned_domain_full_rejection(available.snapshot, gang, role, pod, vertex, count)
        new = role_choice.with_devices_chosen(place, pod, chosen).grants
        bulk.take_all(available.snapshot, new)
        grants += new
    return _role_placement_from_grants(fabric_tree, tuple(grants))


def _constraints_inside_domain(
    fabric_tree: trees.CompiledTree, role: gangs.Role, vertex: int, count: int
) -> domain_capacity.RoleConstraints:
    """Return the role's topology constraints that can be enforced for `count` pods inside the domain `vertex`."""
    level = int(fabric_tree.level[vertex])
    limit = domain_capacity.resolve_role_constraints(fabric_tree, gangs.TopologyConstraint(), role)
    segments = [(own, size) for own, size in limit.segment_levels_and_sizes if own > level and count % size == 0]
    spread = limit.spread > level
    inner = domain_capacity.RoleConstraints(
        preferred=limit.preferred,
        spread=limit.spread if spread else domain_capacity.NO_LEVEL,
        max_pods=limit.max_pods if spread else node_capacity.UNLIMITED,
        caps=tuple((capped, pods) for capped, pods in limit.caps if capped > level),
    )
    return inner.with_segments(segments)


def _role_placement_from_grants(
    fabric_tree: trees.CompiledTree, grants: tuple[snapshots.Grant, ...]
) -> role_choice.RolePlacement:
    """Wrap pod allocations in preassigned domains as a role's placement result, without scores or runners-up."""
    nodes, pods = np.unique([grant.node for grant in grants], return_counts=True)
    return role_choice.RolePlacement(
        packs.PodDistribution(
            domain_capacity.smallest_common_domain(fabric_tree, int(nodes[0]), int(nodes[-1])), nodes, pods
        ),
        grants,
    )


def _remaining_roles_with_domains(
    search: searches.PlacementSearch, gang: gangs.Gang, placed_roles: Mapping[str, role_choice.RolePlacement]
) -> list[tuple[tuple[gangs.Role, ...], int]]:
    """Return the roles that are not placed yet, in batches, each with the domain that it must go to.

    Roles that are grouped with an already placed role come first.
    """
    nodes = [grant.node for given in placed_roles.values() for grant in given.grants]
    beside = _required_domain_around_node(search.topology_tree, gang.constraint.required, min(nodes), search.within)
    left = {role.name: role for role in gang.roles if role.name not in placed_roles}
    parts: list[tuple[tuple[gangs.Role, ...], int]] = []
    for group in gang.colocated_role_groups:
        near = [grant.node for role in group if role.name in placed_roles for grant in placed_roles[role.name].grants]
        if near and any(role.name in left for role in group):
            required = domain_capacity.coarsest_constraint_of_roles(search.topology_tree, group).required
            roles = tuple(left.pop(role.name) for role in group if role.name in left)
            parts.append((roles, _required_domain_around_node(search.topology_tree, required, near[0], beside)))
    return [*parts, (tuple(left.values()), beside)] if left else parts


def _required_domain_around_node(
    fabric_tree: trees.CompiledTree, required_level: str, node: int, within_domain: int
) -> int:
    """Return the node's domain at `required_level`, or `within_domain` if that is smaller or no level is required."""
    index = fabric_tree.level_index(required_level) if required_level else None
    vertex = int(fabric_tree.ancestor[index][node]) if index is not None else within_domain
    return max(assigned_domains.inner_of_nested_domains(fabric_tree, vertex, within_domain), within_domain)


def _split_placement_by_role(placement: placements.Placement) -> dict[str, role_choice.RolePlacement]:
    """Split a gang's placement into the nodes and devices of each role, by role name."""
    roles, first = {}, 0
    for role in placement.gang.roles:
        grants = placement.grants[first : first + role.count]
        first += role.count
        nodes, pods = np.unique([grant.node for grant in grants], return_counts=True)
        roles[role.name] = role_choice.RolePlacement(packs.PodDistribution(0, nodes, pods), grants)
    return roles
