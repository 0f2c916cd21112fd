"""The NVLink fabrics that join the nodes of a topology."""

import numpy as np
from numpy.typing import NDArray

from scheduler.core.snapshot import fleet_caches, topologies


@fleet_caches.cache_per_topology(1)
def nvlink_fabric_index_by_node(fleet: topologies.Topology) -> NDArray[np.int64]:
    """Return the NVLink fabric of each node, numbered in order of appearance; -1 for a node that reports none."""
    numbers: dict[str, int] = {}
    ids = [next((gpu.fabric_id for gpu in machine.gpus if gpu.fabric_id), "") for machine in fleet.nodes]
    return np.array([numbers.setdefault(each, len(numbers)) if each else -1 for each in ids], dtype=np.int64)


@fleet_caches.cache_per_topology(1)
def merged_nvlink_fabric_index_by_node(fleet: topologies.Topology) -> NDArray[np.int64]:
    """Return 0 for each node that shares an NVLink fabric with another node, and -1 for all other nodes.

    That is the fabric index of each node if all multi-node fabrics were one.
    """
    numbers = nvlink_fabric_index_by_node(fleet)
    return np.where((numbers >= 0) & (np.bincount(numbers + 1)[numbers + 1] > 1), 0, -1)
