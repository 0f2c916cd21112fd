"""Incrementally tracks the cluster's free GPU capacity and its empty nodes by size, for the scarcity price."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.core.placement.score import opportunity
from scheduler.core.snapshot import snapshots

SIZES = 33
"""One more than the GPUs that a node can have."""


@dataclass(slots=True, eq=False)
class Openings:
    """A snapshot's free GPU capacity and empty nodes, updated incrementally from the nodes that changed.

    Attributes
    ----------
    milli : ndarray of int64, shape (N,)
        The free milli-GPUs of each node.
    opens : ndarray of bool, shape (N,)
        The nodes whose GPUs are all entirely free.
    free : int
        The free milli-GPUs of the cluster.
    whole : ndarray of int64, shape (33,)
        The number of empty nodes, by GPU count.
    """

    snapshot: snapshots.Snapshot
    milli: NDArray[np.int64]
    opens: NDArray[np.bool_]
    whole: NDArray[np.int64]
    free: int = 0
    version: int = -1

    def refresh(self) -> None:
        """Update the totals from the nodes that changed since the last refresh."""
        s = self.snapshot
        if self.version == s.version:
            return
        nodes = np.flatnonzero(s.changed > self.version)
        size = s.topology.gpus[nodes]
        self.free -= int(self.milli[nodes].sum())
        np.subtract.at(self.whole, size[self.opens[nodes]], 1)
        self.milli[nodes] = s.gpu_free[nodes].sum(axis=1)
        self.opens[nodes] = opportunity.untouched(s, nodes)
        self.free += int(self.milli[nodes].sum())
        np.add.at(self.whole, size[self.opens[nodes]], 1)
        self.version = s.version


def new_openings(snapshot: snapshots.Snapshot) -> Openings:
    """Return a zeroed tracker of a snapshot's free GPU capacity and empty nodes. Its first refresh reads all nodes."""
    nodes = len(snapshot.up)
    return Openings(
        snapshot, np.zeros(nodes, dtype=np.int64), np.zeros(nodes, dtype=np.bool_), np.zeros(SIZES, dtype=np.int64)
    )
