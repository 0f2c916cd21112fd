"""Counts the pods that a gang's spread and anti-affinity constraints match, in each domain of their levels."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

import numpy as np

from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs, node_constraints, topology_spread
from scheduler.core.placement import placements
from scheduler.core.snapshot import node_masks, topologies, trees

type LevelCounter = topology_spread.SpreadCounter[int]
"""A spread counter whose domains are vertex indexes of the topology tree, in ascending order."""


def count_matching_pods_by_domain(
    gang: gangs.Gang,
    rule: gangs.Balance,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
    fleet: topologies.Topology,
) -> LevelCounter:
    """Count the existing pods that match `rule` in each eligible domain, except for the gang's own pods."""
    above = fleet.tree.ancestor[fleet.tree.levels.index(rule.level)]
    first = next((role for role in gang.roles if rule.applies_to_role(role.name)), gang.roles[0])
    [wanted] = rule.counted or (replace(first.request.nodes, closed=()),)
    eligible, pods = mask_nodes_counted_for_spread(fleet, rule, wanted), Counter[int]()
    for name, count in rule.there:
        pods[trees.vertex_index_by_name(fleet.tree).get(name, -1)] += count
    for placed in placed_gangs:
        if placed.gang.name != gang.name and (its := _find_same_spread_rule(placed.gang, rule)):
            # Topology spread ignores pods on ineligible nodes of a domain, but anti-affinity counts them.
            nodes = nodes_of_matching_pods(its, placed.gang, placed.placement)
            pods.update(int(above[node]) for node in nodes if eligible[node] or not rule.skew)
    return build_empty_spread_counter(fleet.tree, rule, eligible).with_added_pods(pods)


def build_empty_spread_counter(
    tree: trees.CompiledTree, rule: gangs.Balance, eligible_nodes: node_masks.Mask
) -> LevelCounter:
    """Return a spread counter with zero pods in each domain that has an eligible node."""
    vertices = np.unique(tree.ancestor[tree.levels.index(rule.level)][eligible_nodes])
    pods = dict.fromkeys(vertices[vertices >= 0].tolist(), 0)
    return topology_spread.SpreadCounter(pods, rule.skew, rule.wanted, rule.most)


def required_spread_rules(gang: gangs.Gang) -> list[gangs.Balance]:
    """Return the gang's required topology spread and anti-affinity constraints."""
    return [rule for rule in gang.balances if (rule.skew or rule.most) and not rule.soft]


def iterate_hard_spread_rule_counts(
    gang: gangs.Gang, placed_gangs: Sequence[gang_allocations.PlacedGang], fleet: topologies.Topology
) -> Iterator[tuple[gangs.Balance, int, LevelCounter]]:
    """Yield (rule, level index, existing pods by domain) for each hard spread or anti-affinity rule.

    Rules on a level that the cluster lacks are skipped.
    """
    for rule in required_spread_rules(gang):
        if (level := fleet.tree.level_index(rule.level)) is not None:
            yield rule, level, count_matching_pods_by_domain(gang, rule, placed_gangs, fleet)


def nodes_of_matching_pods(rule: gangs.Balance, gang: gangs.Gang, placement: placements.Placement) -> list[int]:
    """Return the node index of each pod in the placement whose role `rule` applies to."""
    if not rule.for_roles:
        return [grant.node for grant in placement.grants]
    placed = zip(gang.pods_in_rank_order(), placement.grants, strict=False)
    return [grant.node for (_, role, _), grant in placed if rule.applies_to_role(role.name)]


def mask_nodes_counted_for_spread(
    fleet: topologies.Topology, rule: gangs.Balance, pod_constraints: node_constraints.NodeConstraints
) -> node_masks.Mask:
    """Return a mask of the nodes that count for a spread constraint, by node selector and ``nodeTaintsPolicy``."""
    nodes = node_masks.find_eligible_nodes(fleet, pod_constraints)
    return nodes.selected if rule.tainted else nodes.allowed_by_all_constraints


def _find_same_spread_rule(gang: gangs.Gang, rule: gangs.Balance) -> gangs.Balance | None:
    """Return the gang's own spread or anti-affinity rule with the same level and group as `rule`, or None."""
    return next((other for other in gang.balances if (other.level, other.group) == (rule.level, rule.group)), None)
