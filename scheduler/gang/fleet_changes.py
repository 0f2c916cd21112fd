"""Moves what is held to another fleet. The work follows the nodes that have changed."""

from dataclasses import dataclass

import numpy as np

from scheduler.gang import holdings, machine_state
from scheduler.snapshot import bulk, topologies


@dataclass(frozen=True, slots=True)
class Displaced:
    """What has to be taken again in the new fleet.

    Attributes
    ----------
    gangs : list of Holding
        In the order of their starts. They have the rows of the old fleet, and nothing of them is in the snapshot.
    nodes : set of str
        Those that came, went or changed, and those on which foreign pods lack something; all of them is free.
    """

    gangs: list[holdings.Holding]
    nodes: set[str]


def carry_over(state: machine_state.MachineState, fleet: topologies.Topology) -> Displaced:
    """Give a machine the snapshot of another fleet, in which the nodes that have not changed keep their occupancy."""
    before = state.snapshot.topology
    source = topologies.unchanged_rows(before, fleet.nodes)
    source[[fleet.row[node] for node in state.foreign.short if node in fleet.row]] = -1
    target = np.full(len(before.nodes), -1)
    target[source[source >= 0]] = np.flatnonzero(source >= 0)
    left = np.flatnonzero(target < 0).tolist()
    names = {holding.gang.name for row in left for holding in state.held.on_node(row)}
    displaced = [holding for holding in state.held if holding.gang.name in names]
    for holding in displaced:
        bulk.release_all(state.snapshot, [grant for grant in holding.placement.grants if target[grant.node] >= 0])
    state.snapshot = bulk.carry_over(state.snapshot, fleet, source)
    state.held.renumber(target.tolist(), but=names)
    came = (fleet.nodes[row].name for row in np.flatnonzero(source < 0).tolist())
    return Displaced(displaced, {*came, *(before.nodes[row].name for row in left)})
