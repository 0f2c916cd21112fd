"""Places gangs in which some roles have preassigned domains. Those roles go first, and the others use what is left."""

from collections.abc import Callable, Mapping
from dataclasses import replace

import numpy as np

from scheduler.core.model import gangs, reasons
from scheduler.core.placement import device_choice, placements, searches
from scheduler.core.placement.feasibility import domain_capacity, node_capacity
from scheduler.core.placement.packing import assigned_domains, packs, role_choice
from scheduler.core.snapshot import bulk, snapshots, trees

Others = Callable[[searches.Search, gangs.Gang], placements.Placement | reasons.Rejection]
"""A function that places a gang without preassigned domains."""


def place_beside(search: searches.Search, gang: gangs.Gang, others: Others) -> placements.Placement | reasons.Rejection:
    """Place all pods of a gang: first the roles with preassigned domains, then the remaining roles through `others`."""
    work, chosen = search.on(search.snapshot.copy()), dict[str, role_choice.Chosen]()
    for role in gang.roles:
        if role.places:
            filled = _fill_places(work, gang, role)
            if isinstance(filled, reasons.Rejection):
                return filled
            chosen[role.name] = filled
            bulk.take_all(work.snapshot, filled.grants)
    for roles, domain in _left(search, gang, chosen):
        answer = others(work.inside(domain), replace(gang, roles=roles, min_member=0))
        if isinstance(answer, reasons.Rejection):
            return answer
        chosen |= _by_role(answer)
        bulk.take_all(work.snapshot, answer.grants)
    every = [chosen[role.name] for role in gang.roles]
    grants = [grant for role in every for grant in role.grants]
    broken = assigned_domains.broken(search.snapshot.topology, gang, grants)
    return broken or role_choice.answer(search.snapshot, gang, every, search.score, search.tiers)


def _fill_places(search: searches.Search, gang: gangs.Gang, role: gangs.Role) -> role_choice.Chosen | reasons.Rejection:
    """Choose nodes and devices for a role inside its preassigned domains."""
    fabric_tree, work, pod = search.tree, search.snapshot, search.score.demand(role.request)
    places = assigned_domains.places(fabric_tree, role, search.within)
    if isinstance(places, str):
        return assigned_domains.not_there(gang, places)
    if places.nodes is not None:
        lacking = np.flatnonzero(assigned_domains.short(work, pod, places))
        if len(lacking):
            turn = int(lacking[0])
            return assigned_domains.no_capacity(work, gang, role, pod, places.vertices[turn], places.counts[turn])
        rule = search.score.policy.spec.gangs.devices
        given = device_choice.grants_of_role(work, pod, places.nodes.tolist(), places.counts, rule)
        return _fixed(fabric_tree, given)
    grants: list[snapshots.Grant] = []
    available = search.on(work.copy())
    for vertex, count in zip(places.vertices, places.counts, strict=True):
        place = available.inside(vertex)
        held = role_choice.capacity_within(place, pod, _inner(fabric_tree, role, vertex, count))
        chosen = role_choice.choose(place, pod, held, count)
        if chosen is None:
            return assigned_domains.no_capacity(available.snapshot, gang, role, pod, vertex, count)
        new = role_choice.with_grants(place, pod, chosen).grants
        bulk.take_all(available.snapshot, new)
        grants += new
    return _fixed(fabric_tree, tuple(grants))


def _inner(fabric_tree: trees.CompiledTree, role: gangs.Role, vertex: int, count: int) -> domain_capacity.Bounds:
    """Return the role's topology constraints that can be enforced for `count` pods inside the domain `vertex`."""
    level = int(fabric_tree.level[vertex])
    limit = domain_capacity.bounds(fabric_tree, gangs.TopologyConstraint(), role)
    segments = [(own, size) for own, size in limit.segments if own > level and count % size == 0]
    spread = limit.spread > level
    inner = domain_capacity.Bounds(
        preferred=limit.preferred,
        spread=limit.spread if spread else domain_capacity.NO_LEVEL,
        max_pods=limit.max_pods if spread else node_capacity.UNLIMITED,
        caps=tuple((capped, pods) for capped, pods in limit.caps if capped > level),
    )
    return inner.with_segments(segments)


def _fixed(fabric_tree: trees.CompiledTree, grants: tuple[snapshots.Grant, ...]) -> role_choice.Chosen:
    """Wrap pod allocations in preassigned domains as a role's placement result, without scores or runners-up."""
    nodes, pods = np.unique([grant.node for grant in grants], return_counts=True)
    return role_choice.Chosen(
        packs.Pack(domain_capacity.common(fabric_tree, int(nodes[0]), int(nodes[-1])), nodes, pods), grants
    )


def _left(
    search: searches.Search, gang: gangs.Gang, chosen: Mapping[str, role_choice.Chosen]
) -> list[tuple[tuple[gangs.Role, ...], int]]:
    """Return the roles that are not placed yet, in batches, each with the domain that it must go to.

    Roles that are grouped with an already placed role come first.
    """
    nodes = [grant.node for given in chosen.values() for grant in given.grants]
    beside = _beside(search.tree, gang.constraint.required, min(nodes), search.within)
    left = {role.name: role for role in gang.roles if role.name not in chosen}
    parts: list[tuple[tuple[gangs.Role, ...], int]] = []
    for group in gang.colocated_role_groups:
        near = [grant.node for role in group if role.name in chosen for grant in chosen[role.name].grants]
        if near and any(role.name in left for role in group):
            required = domain_capacity.shared(search.tree, group).required
            roles = tuple(left.pop(role.name) for role in group if role.name in left)
            parts.append((roles, _beside(search.tree, required, near[0], beside)))
    return [*parts, (tuple(left.values()), beside)] if left else parts


def _beside(fabric_tree: trees.CompiledTree, required: str, node: int, within: int) -> int:
    """Return the node's domain at the `required` level, or `within` if that is smaller or no level is required."""
    index = fabric_tree.level_index(required) if required else None
    vertex = int(fabric_tree.ancestor[index][node]) if index is not None else within
    return max(assigned_domains.inside(fabric_tree, vertex, within), within)


def _by_role(answer: placements.Placement) -> dict[str, role_choice.Chosen]:
    """Split a gang's placement into the nodes and devices of each role, by role name."""
    roles, first = {}, 0
    for role in answer.gang.roles:
        grants = answer.grants[first : first + role.count]
        first += role.count
        nodes, pods = np.unique([grant.node for grant in grants], return_counts=True)
        roles[role.name] = role_choice.Chosen(packs.Pack(0, nodes, pods), grants)
    return roles
