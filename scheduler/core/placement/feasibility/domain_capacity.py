"""How many pods of a role every domain of the fabric can hold, under all of its topology constraints.

The domains form a tree and the pods of a role are equal, so these capacities are exact: a role fits into a domain if
and only if the domain's capacity `in_whole_segments` reaches its count. That is how infeasibility is proved from counts.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import gangs
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import trees

Ints = NDArray[np.int64]

NO_LEVEL = -1


@dataclass(frozen=True, slots=True)
class RoleConstraints:
    """One role's topology constraints as level indices. A missing constraint is -1, or 0 (the root) for `required`.

    Attributes
    ----------
    required : int
        All pods must share one domain of this level or a finer one.
    preferred : int
        Only affects the order of candidates, and only under rules that support a preferred level.
    segment : int
        The level at which each run of `segment_size` consecutive ranks must share a domain.
    inner : tuple of (int, int)
        The level and size of nested, smaller segments. Each size divides the previous one.
    spread : int
        Each domain of this level may have at most `max_pods` pods of the role.
    caps : tuple of (int, int)
        Further such limits, each as level and maximum number of pods.
    """

    required: int = 0
    preferred: int = NO_LEVEL
    segment: int = NO_LEVEL
    segment_size: int = 1
    spread: int = NO_LEVEL
    max_pods: int = node_capacity.UNLIMITED
    caps: tuple[tuple[int, int], ...] = ()
    inner: tuple[tuple[int, int], ...] = ()

    @property
    def hard_constraint_levels(self) -> tuple[int, ...]:
        """Return the levels of all hard constraints. A node is usable only if it has a domain at each of them."""
        more = [level for level, _ in (*self.caps, *self.inner)]
        return tuple(level for level in (self.required, self.segment, self.spread, *more) if level > 0)

    @property
    def pod_limits_by_level(self) -> tuple[tuple[int, int], ...]:
        """The role's limits on pods per domain, as ``(level, maximum pods)`` pairs."""
        return self.caps if self.spread == NO_LEVEL else ((self.spread, self.max_pods), *self.caps)

    @property
    def segment_levels_and_sizes(self) -> tuple[tuple[int, int], ...]:
        """Return the level and size of all segments, the largest first.

        A segment is a group of consecutive pods of a role that must share one domain.
        """
        return ((self.segment, self.segment_size), *self.inner)

    def largest_segment_within_level(self, level: int) -> int:
        """Return the size of the largest segment that cannot be split across domains of `level`, or 1 if there is none.

        A segment is a group of consecutive pods of a role that must share one domain.
        """
        return max((size for own, size in self.segment_levels_and_sizes if own >= level), default=1)

    def with_segments(self, segments: Sequence[tuple[int, int]]) -> RoleConstraints:
        """Return a copy with the given ``(level, size)`` segments, largest first. An empty sequence removes them.

        A segment is a group of consecutive pods of a role that must share one domain.
        """
        (level, size), *inner = segments or ((NO_LEVEL, 1),)
        return replace(self, segment=level, segment_size=size, inner=tuple(inner))

    def without_pod_limits(self) -> RoleConstraints:
        """Return a copy without any limit on the pods per domain."""
        return replace(self, spread=NO_LEVEL, max_pods=node_capacity.UNLIMITED, caps=())


def resolve_role_constraints(
    fabric_tree: trees.CompiledTree, gang_constraint: gangs.TopologyConstraint, role: gangs.Role
) -> RoleConstraints:
    """Translate the constraints of a role, and its gang's `gang_constraint`, into level indices.

    Raises
    ------
    KeyError
        A level that the fabric does not have, unless it is only preferred; the argument is its name.
    """

    def index(name: str) -> int:
        level = fabric_tree.level_index(name)
        if level is None:
            raise KeyError(name)
        return level

    own = role.constraint
    required = [index(name) for name in (own.required, gang_constraint.required) if name]
    preferred = [index(name) for name in (own.preferred, gang_constraint.preferred) if name in fabric_tree.levels]
    return RoleConstraints(
        required=max(required, default=0),
        preferred=max(preferred, default=NO_LEVEL),
        segment=index(role.segment.level) if role.segment else NO_LEVEL,
        segment_size=role.segment.size if role.segment else 1,
        spread=index(role.spread.level) if role.spread else NO_LEVEL,
        max_pods=role.spread.max_pods if role.spread else node_capacity.UNLIMITED,
        caps=tuple((index(name), pods) for name, pods in role.request.caps),
        inner=tuple((index(part.level), part.size) for part in role.nested_segments[1:]),
    )


def coarsest_constraint_of_roles(
    fabric_tree: trees.CompiledTree, group: Sequence[gangs.Role]
) -> gangs.TopologyConstraint:
    """Return the topology constraint of a group of roles, which is that of the role with the coarsest required level."""
    return min((role.constraint for role in group), key=lambda own: fabric_tree.level_index(own.required) or 0)


@dataclass(frozen=True, slots=True, eq=False)
class RoleCapacity:
    """Pods of one role that nodes and domains can hold.

    Attributes
    ----------
    pods : ndarray of int64, shape (N,)
        Pods per node; 0 on nodes without a domain at a level that a constraint names.
    prefix_sums : ndarray of int64, shape (N + 1,)
        Prefix sums of `pods`.
    per_domain : ndarray of int64, shape (V,)
        Pods that a domain can take as part of a larger one: whole segments at the segment's level and above it, any
        number below it.
    in_whole_segments : ndarray of int64, shape (V,)
        Pods that it can take as whole segments, so that the role fits into it exactly when
        ``in_whole_segments >= count``.
    """

    constraints: RoleConstraints
    pods: Ints
    prefix_sums: Ints
    per_domain: Ints
    in_whole_segments: Ints


def count_fitting_pods_by_domain(
    fabric_tree: trees.CompiledTree, fitting_pods_by_node: node_capacity.Counts | Ints, constraints: RoleConstraints
) -> RoleCapacity:
    """Compute how many pods of a role fit in every domain, applying spread limits and segments to per-node counts.

    A segment is a group of consecutive pods of a role that must share one domain.

    Parameters
    ----------
    fitting_pods_by_node : ndarray of int32, shape (N,)
        The result of `node_capacity.count_fitting_pods_by_node`, with 0 for nodes that are not considered.

    Notes
    -----
    Constraints apply from the finest level to the coarsest. A spread limit caps the domains at and below its level, a
    segment rounds those of its level down to whole segments, and higher domains sum the results. This is exact because
    both domains and segments nest. Without constraints it is one prefix sum.
    """
    pods = _zero_nodes_without_required_levels(fabric_tree, fitting_pods_by_node.astype(np.int64), constraints)
    before = np.zeros(len(pods) + 1, dtype=np.int64)
    pods.cumsum(out=before[1:])
    per_domain = before[fabric_tree.last_node] - before[fabric_tree.first_node]
    size = constraints.segment_size
    steps = [(level, 0, pods) for level, pods in constraints.pod_limits_by_level]
    if size > 1:
        steps += [(level, 1, pods) for level, pods in constraints.segment_levels_and_sizes]
    for level, rounds, number in sorted(steps, key=lambda step: (-step[0], step[1])):
        if not rounds:
            below = fabric_tree.level >= level
            per_domain[below] = np.minimum(
                per_domain[below], number - number % constraints.largest_segment_within_level(level)
            )
        else:
            at = fabric_tree.level == level
            per_domain[at] -= per_domain[at] % number
        _recompute_ancestor_capacities(fabric_tree, per_domain, level)
    whole = per_domain
    if size > 1:
        whole = np.where(fabric_tree.level > constraints.segment, per_domain - per_domain % size, per_domain)
    return RoleCapacity(constraints, pods, before, per_domain, whole)


def _zero_nodes_without_required_levels(
    fabric_tree: trees.CompiledTree, pods: Ints, constraints: RoleConstraints
) -> Ints:
    """Set `pods` to 0, in place, for the nodes that have no domain at a constrained level."""
    for level in constraints.hard_constraint_levels:
        above = fabric_tree.ancestor[level]
        if above.min(initial=0) < 0:
            pods[above < 0] = 0
    return pods


def _recompute_ancestor_capacities(fabric_tree: trees.CompiledTree, per_domain: Ints, level: int) -> None:
    """Recompute, in place, the capacity of each domain above `level` as the sum of its descendants at that level."""
    prefix = np.zeros(len(per_domain) + 1, dtype=np.int64)
    np.cumsum(np.where(fabric_tree.level == level, per_domain, 0), out=prefix[1:])
    above = np.flatnonzero(fabric_tree.level < level)
    per_domain[above] = prefix[fabric_tree.end[above]] - prefix[above]


def finest_fitting_domains(
    fabric_tree: trees.CompiledTree, capacity: RoleCapacity, pods_needed: int, search_domain: int = 0
) -> NDArray[np.intp]:
    """Return the domains of the finest level at which a whole role fits, in preorder; empty when there is none.

    Parameters
    ----------
    search_domain : int
        Only this domain and those below it are looked at.
    """
    end = int(fabric_tree.end[search_domain])
    level = fabric_tree.level[search_domain:end]
    able = np.flatnonzero(
        (capacity.in_whole_segments[search_domain:end] >= pods_needed) & (level >= capacity.constraints.required)
    )
    if len(able):
        levels = level[able]
        able = able[levels == levels.max()]
    return able + search_domain


class LargestDomain(NamedTuple):
    """The vertex of the domain that fits the most pods of a role, and how many pods that is."""

    vertex: int
    pods: int


def find_domain_fitting_most_pods(
    fabric_tree: trees.CompiledTree, capacity: RoleCapacity, search_domain: int = 0
) -> LargestDomain:
    """Return the vertex and pod capacity of the domain at the required level that fits the most pods.

    Ties go to the first domain. The vertex is -1 if the level has no domain.
    """
    if capacity.constraints.required <= fabric_tree.level.item(search_domain):
        return LargestDomain(search_domain, capacity.in_whole_segments.item(search_domain))
    level = fabric_tree.level[search_domain : fabric_tree.end[search_domain]]
    vertices = np.flatnonzero(level == capacity.constraints.required) + search_domain
    if not len(vertices):
        return LargestDomain(-1, 0)
    best = int(vertices[np.argmax(capacity.in_whole_segments[vertices])])
    return LargestDomain(best, int(capacity.in_whole_segments[best]))


@dataclass(frozen=True, slots=True, eq=False)
class TreeIndex:
    """Lookup tables for the topology tree: each domain's children, alphabetical rank and node index.

    Attributes
    ----------
    children : tuple of tuple of int, length V
        Child vertices in preorder.
    rows : tuple of ndarray of int64, length V
        The same as arrays.
    has_only_node_children : tuple of bool, length V
        Whether all children are nodes.
    alphabetical_rank : ndarray of int64, shape (V,)
        Rank of every domain when domains are compared by the names on their path from the root, as strings.
    node : ndarray of int64, shape (V,)
        Node number of the vertices that are nodes, -1 elsewhere.
    """

    children: tuple[tuple[int, ...], ...]
    rows: tuple[Ints, ...]
    has_only_node_children: tuple[bool, ...]
    alphabetical_rank: Ints
    node: Ints


@lru_cache(maxsize=8)
def build_tree_index(fabric_tree: trees.CompiledTree) -> TreeIndex:
    """Return the child lists and the alphabetical ranks of a tree's domains, cached per tree."""
    names = fabric_tree.names
    size = fabric_tree.end - np.arange(len(names))
    by_parent = np.argsort(fabric_tree.parent, kind="stable")[1:]
    parents, firsts = np.unique(fabric_tree.parent[by_parent], return_index=True)
    own: list[tuple[int, ...]] = [()] * len(names)
    rows = [np.zeros(0, dtype=np.int64)] * len(names)
    by_name: list[int] = []
    for vertex, children in zip(parents.tolist(), np.split(by_parent, firsts)[1:], strict=True):
        own[vertex], rows[vertex] = tuple(children.tolist()), children
        by_name += sorted(own[vertex], key=names.__getitem__)
    # A vertex comes after its parent, and after the subtrees of its siblings with lesser names.
    passed = np.cumsum(size[by_name]) - size[by_name]
    alphabet = np.zeros(len(names), dtype=np.int64)
    alphabet[by_name] = 1 + passed - np.repeat(passed[firsts], np.diff(firsts, append=len(by_name)))
    for level in range(1, len(fabric_tree.levels)):
        below = np.flatnonzero((fabric_tree.level == level) & (fabric_tree.parent >= 0))
        alphabet[below] += alphabet[fabric_tree.parent[below]]
    node = np.full(len(names), -1, dtype=np.int64)
    node[fabric_tree.vertex] = np.arange(len(fabric_tree.vertex))
    above_nodes = np.ones(len(names), dtype=np.bool_)
    above_nodes[fabric_tree.parent[1:][node[1:] < 0]] = False
    return TreeIndex(tuple(own), tuple(rows), tuple(above_nodes.tolist()), alphabet, node)


def smallest_common_domain(fabric_tree: trees.CompiledTree, first_node: int, last_node: int) -> int:
    """Return the smallest domain that contains `first_node` and `last_node`, and hence all between them.

    `first_node` must not be greater than `last_node`.
    """
    vertex = int(fabric_tree.vertex[first_node])
    while int(fabric_tree.last_node[vertex]) <= last_node:
        vertex = int(fabric_tree.parent[vertex])
    return vertex
