"""Orders empty nodes of equal cost, so that standalone pods fill racks that are in use and leave idle ones to gangs."""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.snapshot import fleet_caches, snapshots, topologies

type Ints = NDArray[np.int64]

RADIX = 1 << 20
"""More than the GPUs or nodes of any cluster."""


class SiblingNodeGroups(NamedTuple):
    """The runs of consecutive nodes that share all their domains.

    Attributes
    ----------
    first : ndarray of int64, shape (R + 1,)
        The first node of each run, and then the number of nodes.
    above, gpus : ndarray of int64, shape (R, L - 2)
        The run's domains between root and node, and their GPUs. A missing domain is the root, with -1 GPUs.
    of_node : ndarray of int64, shape (N,)
    """

    first: Ints
    above: Ints
    gpus: Ints
    of_node: Ints


@fleet_caches.cache_per_topology(1)
def group_sibling_nodes(fleet: topologies.Topology) -> SiblingNodeGroups:
    """Return the groups of consecutive nodes that share all their domains, such as the nodes of each rack."""
    tree = fleet.tree
    begins = np.diff(tree.parent[tree.vertex], prepend=-1) != 0
    first = np.flatnonzero(begins)
    above = np.ascontiguousarray(np.maximum(tree.ancestor[1:-1, first].T, 0), dtype=np.int64)
    gpus = np.where(above > 0, tree.sum_by_domain(fleet.gpus.astype(np.int64))[above], -1)
    return SiblingNodeGroups(np.append(first, len(begins)), above, gpus, np.cumsum(begins) - 1)


def sort_keys_sparing_idle_domains(snapshot: snapshots.Snapshot, nodes: Ints) -> Ints:
    """Return a sort key for each of `nodes` that puts empty nodes in partly used domains before those in idle ones.

    The key is 0 for a node in use and in a cluster without racks. Empty nodes go by the GPUs of the idle domains above
    them, then by the free GPUs of the nearest domain in use, then by the order of the domains.
    """
    fleet = snapshot.topology
    known = group_sibling_nodes(fleet)
    empty = snapshot.free_mask[nodes] == fleet.all_gpus[nodes]
    if len(known.above) < 2 or not empty.any():
        return np.zeros(len(nodes), dtype=np.int64)
    free = snapshot.free_in[known.above].astype(np.int64)
    idle = free == known.gpus
    left = free.min(axis=1, where=~idle, initial=snapshot.free_in[0])
    key = ((free * idle).sum(axis=1) * RADIX + left) * RADIX + np.arange(1, len(left) + 1)
    return np.asarray(key[known.of_node[nodes]] * empty)
