"""Carries allocations over to a changed cluster topology, redoing only the nodes that changed."""

from dataclasses import dataclass

import numpy as np

from scheduler.core.gang.capacity import cluster_capacity
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.snapshot import topologies


@dataclass(frozen=True, slots=True)
class AllocationsToReapply:
    """The gangs and nodes whose allocations must be applied again after a topology change.

    `gangs` are in start order, still have the old node indexes, and are missing from the new snapshot. `nodes` were
    added, removed, changed or overcommitted by pods outside Muster's gangs, and have nothing allocated in the new
    snapshot.
    """

    gangs: list[gang_allocations.PlacedGang]
    nodes: set[str]


def migrate_allocations_to_new_topology(
    capacity: cluster_capacity.ClusterCapacity, placed_gangs: gang_allocations.PlacedGangs, fleet: topologies.Topology
) -> AllocationsToReapply:
    """Rebuild the free-capacity snapshot for a new cluster topology, keeping the allocations on unchanged nodes.

    Returns the gangs and nodes that the caller must allocate again.
    """
    before = capacity.snapshot.topology
    source = topologies.previous_rows_of_unchanged_nodes(before, fleet.nodes)
    source[[fleet.row[node] for node in capacity.foreign.overcommitted_nodes if node in fleet.row]] = -1
    target = np.full(len(before.nodes), -1)
    target[source[source >= 0]] = np.flatnonzero(source >= 0)
    left = np.flatnonzero(target < 0).tolist()
    names = {placed.gang.name for row in left for placed in placed_gangs.on_node(row)}
    displaced = [placed for placed in placed_gangs if placed.gang.name in names]
    for placed in displaced:
        capacity.release_grants_without_reassigning(
            [grant for grant in placed.placement.grants if target[grant.node] >= 0]
        )
    placed_gangs.translate_node_indexes(target.tolist(), skipped_gangs=names)
    came = (fleet.nodes[row].name for row in np.flatnonzero(source < 0).tolist())
    nodes = {*came, *(before.nodes[row].name for row in left)}
    capacity.begin_topology_change(fleet, source, nodes)
    return AllocationsToReapply(displaced, nodes)
