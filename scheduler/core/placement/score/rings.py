"""Looks up how fast a standalone pod runs on the best free devices of each node."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.core.placement import bandwidths, localities
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import demands, snapshots, topologies

Ints = NDArray[np.int64]


@dataclass(frozen=True, slots=True, eq=False)
class Rings:
    """Lookup tables of `Subsets.peak_speed`, by hardware layout, GPU count and set of free GPUs.

    Attributes
    ----------
    peak : ndarray of int64
        ``[start[layout] + gpus * masks[layout] + free]``: the speed on the best of the free GPUs without NICs, flat.
    start, masks : ndarray of int64, shape (S,)
        Where a layout begins, and its number of masks.
    sizes : ndarray of int64, shape (S,)
        GPUs of a machine of each layout.
    """

    peak: Ints
    start: Ints
    masks: Ints
    sizes: Ints

    def best(self, wanted: demands.Demand, fleet: topologies.Topology, unknown: bool = False) -> int:
        """Return the best speed for one pod in the empty cluster, or 0 for a single GPU without NICs.

        One node per layout is checked, because all allowed nodes of a layout have the same eligible GPUs. If `unknown`
        is set, only nodes with unknown links count, and otherwise only the others.
        """
        if wanted.gpus < 2 and not wanted.nics:
            return 0
        nodes = np.arange(len(fleet.nodes)) if wanted.admitted is None else np.flatnonzero(wanted.admitted.both)
        first = nodes[np.unique(fleet.shape[nodes], return_index=True)[1]]
        first = first[bandwidths.unknown_links(fleet)[first] == unknown]
        return int(self._fastest(node_capacity.empty_fleet(fleet), wanted, first).max(initial=0))

    def speed(self, s: snapshots.Snapshot, wanted: demands.Demand, nodes: Ints) -> Ints:
        """Return the pod's speed on the devices that it would get on each of `nodes`, or 0 where too few are free."""
        return self._fastest(s, wanted, nodes)

    def _fastest(self, s: snapshots.Snapshot, wanted: demands.Demand, nodes: Ints) -> Ints:
        if wanted.nics:
            choices = localities.on_each_node(s, wanted, nodes, np.ones_like(nodes))
            return np.array([choice.speed for choice in choices], dtype=np.int64)
        fleet = s.topology
        shape = fleet.shape[nodes]
        free = (s.free_mask[nodes] & wanted.eligible[nodes] & fleet.all_gpus[nodes]).astype(np.int64)
        row = self.start[shape] + wanted.gpus * self.masks[shape] + free
        return self.peak[np.where(wanted.gpus <= self.sizes[shape], row, 0)]


def compile_rings(fleet: topologies.Topology) -> Rings:
    """Concatenate the speed tables of all hardware layouts. A layout without GPUs has the single entry 0.

    A hardware layout is the devices and links that nodes of the same type share.
    """
    tables = [shape.tables.peak_speed.ravel() if shape.gpus else np.zeros(1, dtype=np.int64) for shape in fleet.shapes]
    return Rings(
        peak=np.concatenate([*tables, np.zeros(1, dtype=np.int64)]),
        start=np.cumsum([0, *(len(table) for table in tables[:-1])], dtype=np.int64)[: max(1, len(tables))],
        masks=np.array([1 << shape.gpus for shape in fleet.shapes], dtype=np.int64),
        sizes=np.array([shape.gpus for shape in fleet.shapes], dtype=np.int64),
    )
