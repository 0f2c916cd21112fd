"""The extra run time of a job that spans several domains. It is a parameter of the replay, which no decision reads.

A recorded run time includes the crossings that the job cannot avoid. Once costs are given, they replace what the model
of collectives predicts for a crossing.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace

import numpy as np

from scheduler.core.model import gangs
from scheduler.core.placement import engine, placements, scorings, slowdowns
from scheduler.core.snapshot import fleet_caches, snapshots, topologies
from scheduler.inputs import policies
from simulator.collectives import recordings

Costs = slowdowns.ConfiguredCrossings


def stretch(fleet: topologies.Topology, costs: Costs, gang: gangs.Gang, nodes: Collection[int]) -> float:
    """Return a gang's run time on the nodes of its GPUs, over that on its tightest placement."""
    if not (costs and gang.communicates and (cost := _cost(fleet, costs, nodes))):
        return 1.0
    best = tightest(fleet, gang)
    return (
        max(1.0, (1000 + cost) / (1000 + slowdowns.crossing_slowdown_of_grants(fleet, costs, best.grants)))
        if best
        else 1.0
    )


def uncrossed(
    fleet: topologies.Topology, costs: Costs, gang: gangs.Gang, gpus: Mapping[int, int]
) -> recordings.Recording | None:
    """Return the links that a job with `gpus` on its nodes would have in one domain; None if no cost replaces any."""
    if not costs or len(gpus) < 2:
        return None
    level = fleet.tree.lowest_common_domain_levels(np.array([min(gpus)]), np.array([max(gpus)]))[0]
    if level >= _finest(fleet) and not _cost(fleet, costs, gpus):
        return None
    slowest = min(gpus, key=link_ranks(fleet).__getitem__)
    machine, filled = fleet.shapes[int(fleet.shape[slowest])], list(gpus.values())
    if slowdowns.slowdown_by_level_and_node(fleet, costs)[_finest(fleet), slowest]:  # Leaving a node has a cost too.
        filled = recordings.packed(filled, machine.gpus)
    return recordings.on(machine, [min(count, machine.gpus) for count in filled], gang.roles)


@fleet_caches.cache_per_topology(1)
def link_ranks(fleet: topologies.Topology) -> slowdowns.Ints:
    """Rank the nodes by the bandwidth between two of their machine shape. Only equal shapes have equal ranks."""
    pairs = [recordings.on(layout, [layout.gpus] * 2).bandwidth_mb_s for layout in fleet.shapes]
    return np.argsort(np.argsort(pairs, kind="stable")).astype(np.int64)[fleet.shape]


def cost_ranks(fleet: topologies.Topology, costs: Costs) -> slowdowns.Ints:
    """Rank the entries of `slowdowns.slowdown_by_level_and_node`, the dearest first. Those of different levels differ."""
    table = slowdowns.slowdown_by_level_and_node(fleet, costs)
    keys = np.arange(len(table))[:, None] - table * len(table)
    return np.searchsorted(np.unique(keys), keys).astype(np.int64)


def unsplit_level(fleet: topologies.Topology, gang: gangs.Gang) -> int:
    """Return the finest level above the nodes of which one domain can hold a gang. On a coarser one, it runs split."""
    best = tightest(fleet, gang)
    return min(fleet.tree.levels.index(best.level), _finest(fleet)) if best else 0


@fleet_caches.cache_per_topology(1024)
def tightest(fleet: topologies.Topology, gang: gangs.Gang) -> placements.Placement | None:
    """Place all pods of a gang in one domain of the finest possible level of the empty cluster."""
    empty, scoring = snapshots.empty(fleet), _scoring(fleet)
    for level in reversed(fleet.tree.levels):
        confined = replace(gang, constraint=gangs.TopologyConstraint(level), min_member=0)
        if engine.find_permanent_rejection(confined, scoring) is None:
            answer = engine.place(empty, confined, scoring)
            if isinstance(answer, placements.Placement):
                return answer
    return None


@fleet_caches.cache_per_topology(1)
def _scoring(fleet: topologies.Topology) -> scorings.Scoring:
    return scorings.compile_scoring(policies.load(policies.DEFAULT), fleet)


def _finest(fleet: topologies.Topology) -> int:
    return len(fleet.tree.levels) - 2


def _cost(fleet: topologies.Topology, costs: Costs, nodes: Collection[int]) -> int:
    if len(nodes) < 2:
        return 0
    return int(
        slowdowns.crossing_slowdowns_of_gangs(fleet, costs, np.array(sorted(nodes)), np.zeros(1, dtype=np.int64))[0]
    )
