"""How much longer a gang runs because its pods are in several domains, in thousandths of its run time.

The fabric's edges carry the default cost of leaving each domain, and a ScoringPolicy overrides it by level. A gang pays
the largest cost among the domains that it leaves, because its collectives wait for the slowest link.
"""

from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import gangs, levels
from scheduler.core.placement import bandwidths, scorings
from scheduler.core.snapshot import fleet_caches, snapshots, topologies, trees

type Ints = NDArray[np.int64]

ConfiguredCrossings = tuple[tuple[str, int], ...]
"""Levels, by name or by node label, with the cost of crossing each."""


def mask_of_domains_at_level(tree: trees.CompiledTree, level: str) -> NDArray[np.bool_]:
    """Return a mask over all domains of the tree, true for those at the `level` that a policy names.

    A Fleet's NVLink domains may be called racks: if the tree has no NVLink level, that level's name selects the
    domains that have a crossing cost of their own.
    """
    name = (
        level
        if level in tree.levels
        else "node"
        if level == levels.HOSTNAME
        else levels.level_names_by_label([level])[level]
    )
    if name in tree.levels:
        return np.asarray(tree.level == tree.levels.index(name))
    return np.asarray((tree.crossing > 0) & (name == levels.NVLINK_LEVEL))


@fleet_caches.cache_per_topology(16)
def slowdown_by_level_and_node(fleet: topologies.Topology, configured_slowdowns: ConfiguredCrossings) -> Ints:
    """Return a table ``[level, node]`` of how many thousandths longer a gang with a pod on the node runs.

    The level is that of the smallest domain that contains the whole gang.
    """
    tree = fleet.tree
    edges = np.append(tree.crossing, 0)  # A level that a branch leaves out is the vertex -1.
    for level, cost in configured_slowdowns:
        edges[:-1][mask_of_domains_at_level(tree, level)] = cost
    left = np.zeros(tree.ancestor.shape, dtype=np.int64)
    left[:-1] = np.maximum.accumulate(edges[tree.ancestor[:0:-1]])[::-1]
    return left


def crossing_slowdowns_of_gangs(
    fleet: topologies.Topology, configured_slowdowns: ConfiguredCrossings, nodes: Ints, gang_start_offsets: Ints
) -> Ints:
    """Return by how many thousandths each of several gangs runs longer because it spans several domains.

    `nodes` has the nodes of one gang after the other, ascending inside each. `gang_start_offsets` says where each gang
    begins.
    """
    ends = np.append(gang_start_offsets[1:], len(nodes))
    common = fleet.tree.lowest_common_domain_levels(nodes[gang_start_offsets], nodes[ends - 1])
    return np.maximum.reduceat(
        slowdown_by_level_and_node(fleet, configured_slowdowns)[np.repeat(common, ends - gang_start_offsets), nodes],
        gang_start_offsets,
    )


def crossing_slowdown_of_grants(
    fleet: topologies.Topology, configured_slowdowns: ConfiguredCrossings, grants: Iterable[snapshots.Grant]
) -> int:
    """Return by how many thousandths pods with these grants run longer because they span several domains.

    Pods without GPUs take no part in collectives.
    """
    nodes = np.array(sorted({grant.node for grant in grants if grant.mask}), dtype=np.int64)
    return (
        int(crossing_slowdowns_of_gangs(fleet, configured_slowdowns, nodes, np.zeros(1, dtype=np.int64))[0])
        if len(nodes) > 1
        else 0
    )


def crossing_slowdown_of_gang(score: scorings.Scoring, gang: gangs.Gang, grants: Iterable[snapshots.Grant]) -> int:
    """Return by how many thousandths a gang runs longer because it spans several domains, under its own policy."""
    stated = score.with_policy_of_gang(gang).policy.spec.run_time.crossing_costs_by_level
    return (
        crossing_slowdown_of_grants(score.topology, stated, grants)
        if gang.communicates and has_any_crossing_cost(score.topology, stated)
        else 0
    )


@fleet_caches.cache_per_topology(16)
def has_any_crossing_cost(fleet: topologies.Topology, configured_slowdowns: ConfiguredCrossings) -> bool:
    """Return whether spanning several domains slows a gang at any level of the topology."""
    return bool(slowdown_by_level_and_node(fleet, configured_slowdowns).any())


@fleet_caches.cache_per_topology(16)
def without_double_counted_oversubscription(
    fleet: topologies.Topology, configured_slowdowns: ConfiguredCrossings, tiers: bandwidths.Tiers
) -> bandwidths.Tiers:
    """Return `tiers` without the network oversubscription that the policy's configured slowdowns already include.

    That is all oversubscription above the finest level for which the policy says how much slower a gang runs if
    it spans several domains.
    """
    tree = fleet.tree
    finest = max(
        (int(tree.level[mask_of_domains_at_level(tree, level)].max(initial=0)) for level, _ in configured_slowdowns),
        default=0,
    )
    return bandwidths.Tiers((*tiers.oversubscription, *((level, 1000) for level in tree.levels[:finest])))
