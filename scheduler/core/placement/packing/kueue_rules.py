"""Kueue's topology-aware scheduling as a domain rule: its two orders of domains and its greedy descent.

Written from the behaviour of ``pkg/cache/scheduler/tas_flavor_snapshot.go`` at kueue ff69552e79 (August 2026), so that
the baseline decides as Kueue does, for pod sets without a leader. What differs, because Kueue has no such thing:
branches may leave levels out, spread limits lower the capacities, and GPUs are exact devices rather than a number.
"""

import numpy as np
from numpy.typing import NDArray

from scheduler.core.placement.feasibility import domain_capacity
from scheduler.core.placement.packing import packs
from scheduler.core.snapshot import snapshots, trees

type Ints = NDArray[np.int64]


def distribute_pods_like_kueue(
    fabric_tree: trees.CompiledTree,
    capacity: domain_capacity.RoleCapacity,
    pods_needed: int,
    least_free: bool,
    within_domain: int,
) -> packs.PodDistribution | None:
    """Distribute `pods_needed` pods over nodes as Kueue's topology-aware scheduling would, or return None if they do not fit.

    Parameters
    ----------
    least_free : bool
        Order domains by least free capacity, as Kueue does for unconstrained pod sets since 0.15; otherwise best fit,
        as it does for required and preferred ones.

    Notes
    -----
    Capacities are counted in segments (Kueue's slices) and in pods. The order at a level: segments, descending for best
    fit and ascending for least free; pods, ascending; then the names on the path, as strings. Step by step:

    1. The level searched is the required one; else the preferred one; else, with segments, the coarsest below the
       root; else that of a spread limit; else the nodes.
    2. Best fit takes the first domain that holds everything with the fewest segments to spare; least free the first
       domain in its order that holds everything.
    3. When no domain does: a required level refuses; a preferred one climbs to the next coarser level and repeats;
       otherwise the domains are taken in order until all pods fit.
    4. Down to the segments' level (the nodes, without segments) the children of all chosen domains are pooled, and
       `_fill_domains_in_kueue_order` chooses among the pool. Below it, and below the level of a spread limit, each
       domain's pods are dealt to its own children: in segments of the next layer down to its level, below all layers
       one by one.
    """
    domain_level, chosen = _find_fitting_level_and_domains(
        fabric_tree, capacity, pods_needed, least_free, within_domain
    )
    if not chosen:
        return None
    nodes, size = len(fabric_tree.levels) - 1, capacity.constraints.segment_size
    segments = capacity.constraints.segment if size > 1 else nodes
    pooled = min([segments, *(level for level, _ in capacity.constraints.pod_limits_by_level if level > 0)])
    shares = _fill_domains_in_kueue_order(fabric_tree, capacity, chosen, pods_needed, least_free, size)
    for level in range(domain_level, nodes):
        if level < pooled:
            groups = [([vertex for vertex, _ in shares], pods_needed)]
        else:
            groups = [([vertex], pods) for vertex, pods in shares]
        together = capacity.constraints.largest_segment_within_level(level + 1)
        shares = [
            share
            for parents, pods in groups
            for share in _fill_domains_in_kueue_order(
                fabric_tree, capacity, _child_domains(fabric_tree, parents, level), pods, least_free, together
            )
        ]
    numbers = np.array([int(fabric_tree.first_node[vertex]) for vertex, _ in shares], dtype=np.int64)
    pods_on = np.array([pods for _, pods in shares], dtype=np.int64)
    order = np.argsort(numbers)
    common = domain_capacity.smallest_common_domain(fabric_tree, int(numbers[order[0]]), int(numbers[order[-1]]))
    return packs.PodDistribution(common, numbers[order], pods_on[order])


def kueue_node_rank_order(fabric_tree: trees.CompiledTree, nodes: Ints) -> NDArray[np.intp]:
    """Return the order in which Kueue's ungater gives ranks to nodes: by the names on their paths, as strings."""
    return np.argsort(domain_capacity.build_tree_index(fabric_tree).alphabetical_rank[fabric_tree.vertex[nodes]])


def _find_fitting_level_and_domains(
    fabric_tree: trees.CompiledTree,
    capacity: domain_capacity.RoleCapacity,
    pods_needed: int,
    least_free: bool,
    within_domain: int,
) -> tuple[int, list[int]]:
    """Return the level at which the search ends and the domains chosen there; none when the pods do not fit."""
    limit = capacity.constraints
    nodes = len(fabric_tree.levels) - 1
    floor = int(fabric_tree.level[within_domain])
    constrained = limit.required > 0 or limit.preferred > 0
    capped = min((level for level, _ in limit.pod_limits_by_level if level > 0), default=nodes)
    unconstrained = min(1, nodes) if limit.segment_size > 1 else capped
    level = max(floor, limit.required or max(limit.preferred, 0) or unconstrained)
    while True:
        order = _sort_domains_like_kueue(
            capacity, _domains_at_level(fabric_tree, level, within_domain), least_free, limit.segment_size, fabric_tree
        )
        for vertex in order if least_free else _sort_smallest_capacity_first(capacity, order):
            if capacity.in_whole_segments[vertex] >= pods_needed:
                return level, [vertex]
        if limit.required > 0 and level <= max(limit.required, floor):
            return level, []
        if not constrained or level <= floor:
            return level, _take_domains_until_pods_fit(capacity, order, pods_needed, least_free)
        level -= 1


def _domains_at_level(fabric_tree: trees.CompiledTree, level: int, within_domain: int) -> list[int]:
    """Return the domains of a level inside a domain, and the tops of branches that leave the level out."""
    end = int(fabric_tree.end[within_domain])
    fine = fabric_tree.level[within_domain:end] >= level
    top = fabric_tree.level[fabric_tree.parent[within_domain:end]] < level
    top[0] = True
    return [int(vertex) + within_domain for vertex in np.flatnonzero(fine & top)]


def _sort_smallest_capacity_first(capacity: domain_capacity.RoleCapacity, domains: list[int]) -> list[int]:
    """Stably sort domains by their capacity in whole segments (Kueue's pod set slices), smallest first."""
    return sorted(domains, key=lambda vertex: int(capacity.in_whole_segments[vertex]))


def _take_domains_until_pods_fit(
    capacity: domain_capacity.RoleCapacity, ordered_domains: list[int], pods_needed: int, least_free: bool
) -> list[int]:
    """Take domains in order until they fit `pods_needed` pods together, or return [] if they cannot.

    With best fit, the last domain is the smallest that fits the remainder.
    """
    chosen: list[int] = []
    left = pods_needed
    for turn, vertex in enumerate(ordered_domains):
        last = vertex
        if not least_free and capacity.in_whole_segments[vertex] >= left:
            last = next(
                v
                for v in _sort_smallest_capacity_first(capacity, ordered_domains[turn:])
                if capacity.in_whole_segments[v] >= left
            )
        chosen.append(last)
        left -= int(capacity.in_whole_segments[last])
        if left <= 0:
            return chosen
    return []


def _sort_domains_like_kueue(
    capacity: domain_capacity.RoleCapacity,
    vertices: list[int],
    least_free: bool,
    group_size: int,
    fabric_tree: trees.CompiledTree,
) -> list[int]:
    """Sort domains by capacity as Kueue's topology-aware scheduling does, counting in groups of `group_size` pods."""
    rows = np.array(vertices, dtype=np.int64)
    if not len(rows):
        return []
    units = _count_fitting_pod_groups(capacity, rows, group_size)
    if capacity.constraints.inner and fabric_tree.level[rows].min() > capacity.constraints.segment:
        # Kueue counts the outermost slices here. With one layer, recorded decision logs rely on another order.
        units[:] = 0
    keys = (
        domain_capacity.build_tree_index(fabric_tree).alphabetical_rank[rows],
        _pod_capacity_of_domains(fabric_tree, capacity, rows),
        units if least_free else -units,
    )
    return [int(row) for row in rows[np.lexsort(keys)]]


def _pod_capacity_of_domains(
    fabric_tree: trees.CompiledTree, capacity: domain_capacity.RoleCapacity, domains: Ints
) -> Ints:
    """Return each domain's pod capacity, rounded down to whole inner segments of the finer levels.

    A segment is a group of consecutive pods of a role that must share one domain.
    """
    if capacity.constraints.inner:
        level = int(fabric_tree.level[domains].min())
        finer = [(own, size) for own, size in capacity.constraints.inner if own > level]
        limit = capacity.constraints.without_pod_limits().with_segments(finer)
        return domain_capacity.count_fitting_pods_by_domain(fabric_tree, capacity.pods, limit).per_domain[domains]
    return capacity.prefix_sums[fabric_tree.last_node[domains]] - capacity.prefix_sums[fabric_tree.first_node[domains]]


def _count_fitting_pod_groups(capacity: domain_capacity.RoleCapacity, domains: Ints, group_size: int) -> Ints:
    """Return how many indivisible groups of `group_size` pods fit in each of `domains`."""
    return (capacity.in_whole_segments if group_size == capacity.constraints.segment_size > 1 else capacity.per_domain)[
        domains
    ] // group_size


def _child_domains(fabric_tree: trees.CompiledTree, vertices: list[int], level: int) -> list[int]:
    """Return the children of the domains of a level; domains that are finer already stay as they are."""
    children = domain_capacity.build_tree_index(fabric_tree).children
    return [
        child
        for vertex in vertices
        for child in (children[vertex] if fabric_tree.level[vertex] <= level else (vertex,))
    ]


def _fill_domains_in_kueue_order(
    fabric_tree: trees.CompiledTree,
    capacity: domain_capacity.RoleCapacity,
    domains: list[int],
    pods_needed: int,
    least_free: bool,
    group_size: int,
) -> list[tuple[int, int]]:
    """Distribute `pods_needed` pods by filling `domains` in Kueue's order, and return ``(vertex, pods)`` pairs.

    With best fit, the last domain is the smallest that fits the remainder.
    """
    order = _sort_domains_like_kueue(capacity, domains, least_free, group_size, fabric_tree)
    units = dict(
        zip(
            order,
            _count_fitting_pod_groups(capacity, np.array(order, dtype=np.int64), group_size).tolist(),
            strict=True,
        )
    )
    shares: list[tuple[int, int]] = []
    left = pods_needed // group_size
    for turn, vertex in enumerate(order):
        if units[vertex] >= left:
            able = [vertex] if least_free else [v for v in order[turn:] if units[v] >= left]
            return [*shares, (min(able, key=units.__getitem__), left * group_size)]
        if units[vertex]:
            shares.append((vertex, units[vertex] * group_size))
            left -= units[vertex]
    raise snapshots.InvariantError("the pool holds less than its parents promised")
