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

Ints = NDArray[np.int64]

Stated = tuple[tuple[str, int], ...]
"""Levels, by name or by node label, with the cost of crossing each."""


def domains(tree: trees.CompiledTree, level: str) -> NDArray[np.bool_]:
    """Return which vertices belong to a level that a policy names. A Fleet's NVLink domains may be called racks."""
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


@fleet_caches.per_fleet(16)
def table(fleet: topologies.Topology, stated: Stated) -> Ints:
    """Tabulate ``[level, node]``: the slowdown of a gang on the node, if its smallest common domain is of the level."""
    tree = fleet.tree
    edges = np.append(tree.crossing, 0)  # A level that a branch leaves out is the vertex -1.
    for level, cost in stated:
        edges[:-1][domains(tree, level)] = cost
    left = np.zeros(tree.ancestor.shape, dtype=np.int64)
    left[:-1] = np.maximum.accumulate(edges[tree.ancestor[:0:-1]])[::-1]
    return left


def of_packs(fleet: topologies.Topology, stated: Stated, nodes: Ints, starts: Ints) -> Ints:
    """Return by how many thousandths each of several gangs runs longer because it spans several domains.

    `nodes` has the nodes of one gang after the other, ascending inside each. `starts` says where each gang begins.
    """
    ends = np.append(starts[1:], len(nodes))
    common = fleet.tree.common_level(nodes[starts], nodes[ends - 1])
    return np.maximum.reduceat(table(fleet, stated)[np.repeat(common, ends - starts), nodes], starts)


def of_grants(fleet: topologies.Topology, stated: Stated, grants: Iterable[snapshots.Grant]) -> int:
    """Return by how many thousandths pods with these grants run longer because they span several domains.

    Pods without GPUs take no part in collectives.
    """
    nodes = np.array(sorted({grant.node for grant in grants if grant.mask}), dtype=np.int64)
    return int(of_packs(fleet, stated, nodes, np.zeros(1, dtype=np.int64))[0]) if len(nodes) > 1 else 0


def of_gang(score: scorings.Scoring, gang: gangs.Gang, grants: Iterable[snapshots.Grant]) -> int:
    """Return by how many thousandths a gang runs longer because it spans several domains, under its own policy."""
    stated = score.for_gang(gang).policy.spec.run_time.crossings
    return of_grants(score.topology, stated, grants) if gang.communicates and is_any(score.topology, stated) else 0


@fleet_caches.per_fleet(16)
def is_any(fleet: topologies.Topology, stated: Stated) -> bool:
    """Return whether spanning several domains slows a gang at any level of the topology."""
    return bool(table(fleet, stated).any())


@fleet_caches.per_fleet(16)
def unpriced_tiers(fleet: topologies.Topology, stated: Stated, tiers: bandwidths.Tiers) -> bandwidths.Tiers:
    """Return `tiers` without oversubscription above the finest level whose crossing cost the policy configures.

    The configured cost already includes the effect of that oversubscription.
    """
    tree = fleet.tree
    finest = max((int(tree.level[domains(tree, level)].max(initial=0)) for level, _ in stated), default=0)
    return bandwidths.Tiers((*tiers.oversubscription, *((level, 1000) for level in tree.levels[:finest])))
