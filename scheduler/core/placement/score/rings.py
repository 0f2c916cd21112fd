"""Looks up the best ring bandwidth that each node's free GPUs offer to a standalone pod."""

from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from scheduler.core.placement import bandwidths
from scheduler.core.snapshot import demands, snapshots, topologies

Ints = NDArray[np.int64]


@dataclass(frozen=True, slots=True, eq=False)
class Rings:
    """Lookup tables of the best ring collective bandwidth, by node type ("shape"), GPU count and set of free GPUs.

    Attributes
    ----------
    peak : ndarray of int64
        ``[start[shape] + gpus * masks[shape] + free] -> MB/s`` of the best ring of so many of the free GPUs, flat.
    start, masks : ndarray of int64, shape (S,)
        Where a shape begins, and its number of masks.
    sizes : ndarray of int64, shape (S,)
        GPUs of a machine of each shape.
    """

    peak: Ints
    start: Ints
    masks: Ints
    sizes: Ints

    def paced(self) -> "Rings":
        """Return tables whose lookups give `bandwidths.pace` instead of MB/s."""
        return replace(self, peak=bandwidths.pace(np.maximum(self.peak, 0)))

    def best(self, wanted: demands.Demand, fleet: topologies.Topology, unknown: bool = False) -> int:
        """Return the best ring bandwidth for one pod in the empty cluster, in MB/s, or 0 for fewer than two GPUs.

        One node per shape is checked, because all allowed nodes of a shape have the same eligible GPUs. If `unknown` is
        set, only nodes with unknown links count, and otherwise only the others.
        """
        if wanted.gpus < 2:
            return 0
        nodes = np.arange(len(fleet.nodes)) if wanted.admitted is None else np.flatnonzero(wanted.admitted.both)
        first = nodes[np.unique(fleet.shape[nodes], return_index=True)[1]]
        first = first[bandwidths.unknown_links(fleet)[first] == unknown]
        return max((int(self._at(fleet, n, wanted, int(fleet.all_gpus[n]))) for n in first.tolist()), default=0)

    def speed(self, s: snapshots.Snapshot, wanted: demands.Demand, nodes: Ints) -> Ints:
        """Return the pod's best ring bandwidth on each of `nodes`, in MB/s, or 0 where too few GPUs are free."""
        fleet = s.topology
        shape = fleet.shape[nodes]
        free = (s.free_mask[nodes] & wanted.eligible[nodes] & fleet.all_gpus[nodes]).astype(np.int64)
        row = self.start[shape] + wanted.gpus * self.masks[shape] + free
        return np.maximum(self.peak[np.where(wanted.gpus <= self.sizes[shape], row, 0)], 0)

    def _at(self, fleet: topologies.Topology, node: int, wanted: demands.Demand, free: int) -> int:
        shape = int(fleet.shape[node])
        if wanted.gpus > self.sizes[shape]:
            return 0
        usable = free & int(wanted.eligible[node])
        return int(self.peak[self.start[shape] + wanted.gpus * self.masks[shape] + usable])


def compile_rings(fleet: topologies.Topology) -> Rings:
    """Concatenate the ring bandwidth tables of all node shapes. A shape without GPUs has the single entry 0.

    A node shape is the device layout that nodes with the same hardware share.
    """
    tables = [
        shape.peak_table.astype(np.int64).ravel() if shape.gpus else np.zeros(1, dtype=np.int64)
        for shape in fleet.shapes
    ]
    return Rings(
        peak=np.concatenate([*tables, np.zeros(1, dtype=np.int64)]),
        start=np.cumsum([0, *(len(table) for table in tables[:-1])], dtype=np.int64)[: max(1, len(tables))],
        masks=np.array([1 << shape.gpus for shape in fleet.shapes], dtype=np.int64),
        sizes=np.array([shape.gpus for shape in fleet.shapes], dtype=np.int64),
    )
