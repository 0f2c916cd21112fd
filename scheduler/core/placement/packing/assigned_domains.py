"""Resolves and validates domains that another program, such as Kueue, has assigned to a role's pods.

Muster then chooses only the nodes inside those domains, and the devices. The gang's own constraints (levels, segments
and spread) still apply, so an assignment that violates them is rejected.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import causes, gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement.feasibility import domain_capacity, node_capacity, refusals
from scheduler.core.snapshot import demands, snapshots, topologies, trees

Ints = NDArray[np.int64]


@dataclass(frozen=True, slots=True, eq=False)
class AssignedDomains:
    """A role's preassigned domains as tree vertices, with the number of pods in each.

    Attributes
    ----------
    nodes : ndarray of int64 or None
        The node rows in rank order, if the domains are all distinct nodes.
    """

    vertices: tuple[int, ...]
    counts: tuple[int, ...]
    nodes: Ints | None


def resolve_assigned_domains(
    fabric_tree: trees.CompiledTree, role: gangs.Role, within_domain: int
) -> AssignedDomains | str:
    """Resolve a role's preassigned domains, or return the name of the first that is missing or outside `within_domain`."""
    numbers = vertices(fabric_tree)
    rows = []
    for place in role.places:
        vertex = inner_of_nested_domains(fabric_tree, numbers.get(place.domain, -1), within_domain)
        if vertex < 0:
            return place.domain
        rows.append(vertex)
    nodes = domain_capacity.build_tree_index(fabric_tree).node[rows]
    single = bool((nodes >= 0).all()) and len(set(rows)) == len(rows)
    return AssignedDomains(tuple(rows), tuple(place.count for place in role.places), nodes if single else None)


def inner_of_nested_domains(fabric_tree: trees.CompiledTree, vertex: int, within: int) -> int:
    """Return the inner of two nested domains, or -1 if they are disjoint or `vertex` is negative."""
    if vertex < 0:
        return -1
    if within <= vertex < fabric_tree.end[within]:
        return vertex
    return within if vertex <= within < fabric_tree.end[vertex] else -1


vertices = trees.vertex_index_by_name


def count_unfitting_pods_by_node(
    snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, assigned: AssignedDomains
) -> Ints:
    """Return, for each preassigned node, how many of its assigned pods do not fit."""
    assert assigned.nodes is not None
    capacity = node_capacity.count_fitting_pods_by_node(snapshot, pod)[assigned.nodes]
    return np.asarray(np.maximum(np.array(assigned.counts, dtype=np.int64) - capacity, 0))


def assigned_domain_full_rejection(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    role: gangs.Role,
    pod: demands.CompiledRequest,
    vertex: int,
    pods_needed: int,
) -> reasons.Rejection:
    """Return the rejection for a role whose `pods_needed` pods do not fit in its preassigned domain `vertex`."""
    tree = snapshot.topology.tree
    low, high = int(tree.first_node[vertex]), int(tree.last_node[vertex])
    free = node_capacity.count_fitting_pods_by_node(snapshot, pod, low, high)
    level = int(tree.level[vertex])
    limit = domain_capacity.RoleConstraints(required=level)
    blocked = refusals.find_rejection_for_role(snapshot, pod, limit, pods_needed, vertex)
    if blocked is None and free.sum() < pods_needed and pod.rules is not None:
        blocked = reasons.Rejection("", reasons.Reason.SEARCH_LIMIT, causes=(causes.DEVICE_SEARCH_CUT_OFF,))
    if blocked is None:  # The domain has the capacity, so another constraint of the role must be the limit.
        blocked = reasons.Rejection("", reasons.Reason.DOMAIN, missing=max(1, pods_needed - int(free.sum())))
    assigned = Cause.from_facts("Assigned", pods=int(pods_needed), role=role.name if len(gang.roles) > 1 else "")
    there = replace(blocked, level=tree.levels[level] if level else "", nearest=tree.names[vertex])
    return there.with_causes_prepended(assigned).for_gang(gang)


def missing_domain_rejection(gang: gangs.Gang, name: str) -> reasons.Rejection:
    """Return the rejection for a gang that is assigned to a domain which the cluster currently lacks."""
    cause = Cause.from_facts("AssignedDomainGone", domain=name)
    return reasons.Rejection(
        gang.name, reasons.Reason.DOMAIN, nearest="", missing=gang.min_pods_to_start, causes=(cause,)
    )


def find_constraint_violation(
    fleet: topologies.Topology, gang: gangs.Gang, grants: Sequence[snapshots.Grant]
) -> reasons.Rejection | None:
    """Return a rejection if the grants violate the gang's required levels, segments or spread limits, otherwise None."""
    everyone = np.array([grant.node for grant in grants], dtype=np.int64)
    problem = _find_same_domain_violation(fleet.tree, gang.constraint.required, everyone, len(everyone))
    first, own = 0, dict[str, Ints]()
    for role in gang.roles:
        nodes = own[role.name] = everyone[first : first + role.count]
        first += role.count
        problem = problem or _find_same_domain_violation(
            fleet.tree, role.constraint.required, nodes, max(1, len(nodes))
        )
        for segment in role.nested_segments:
            torn = _find_same_domain_violation(fleet.tree, segment.level, nodes, segment.size)
            problem = problem or (torn and torn._replace(reason=reasons.Reason.SEGMENT))
        for spread in pod_limits_of_role(role):
            problem = problem or _find_spread_violation(fleet.tree, spread, nodes)
    for group in gang.colocated_role_groups:
        nodes = np.concatenate([own[role.name] for role in group])
        required = domain_capacity.coarsest_constraint_of_roles(fleet.tree, group).required
        problem = problem or _find_same_domain_violation(fleet.tree, required, nodes, max(1, len(nodes)))
    if problem is None:
        return None
    return reasons.Rejection(gang.name, problem.reason, problem.level, missing=1, causes=(problem.cause,))


def pod_limits_of_role(role: gangs.Role) -> list[gangs.Spread]:
    """Return all of a role's limits on pods per domain: its spread constraint and the caps of its request."""
    own = [role.spread] if role.spread else []
    return own + [gangs.Spread(level, pods) for level, pods in role.request.caps]


class _Violation(NamedTuple):
    """A topology constraint that the assigned domains violate."""

    reason: reasons.Reason
    level: str
    cause: Cause


def _find_same_domain_violation(
    fabric_tree: trees.CompiledTree, level: str, nodes: Ints, group_size: int
) -> _Violation | None:
    """Return the violation if any run of `group_size` consecutive pods is not within one domain of `level`, otherwise None."""
    index = fabric_tree.level_index(level) if level else None
    if index is None:
        return None
    above = fabric_tree.ancestor[index][nodes]
    for start in range(0, len(above), group_size):
        group = above[start : start + group_size]
        if (group != group[0]).any() or group[0] < 0:
            names = sorted({fabric_tree.names[vertex] for vertex in group.tolist() if vertex >= 0})
            cause = Cause.from_facts("AssignedApart", domains=tuple(names[:4]), level=level)
            return _Violation(reasons.Reason.DOMAIN, level, cause)
    return None


def _find_spread_violation(fabric_tree: trees.CompiledTree, spread: gangs.Spread, nodes: Ints) -> _Violation | None:
    """Return the violation if any domain has more pods than `spread` allows, otherwise None."""
    index = fabric_tree.level_index(spread.level)
    if index is None or not len(nodes):
        return None
    vertex, counts = np.unique(fabric_tree.ancestor[index][nodes], return_counts=True)
    worst = int(counts.argmax())
    if counts[worst] <= spread.max_pods:
        return None
    cause = Cause.from_facts(
        "AssignedTooMany", pods=int(counts[worst]), domain=fabric_tree.names[vertex[worst]], most=spread.max_pods
    )
    return _Violation(reasons.Reason.SPREAD, spread.level, cause)
