"""Arrays with a bitmask of NICs for each node.

A node can have hundreds of virtual functions. The masks are 32-bit numbers while every node's NICs fit into one, and
Python's unbounded integers otherwise. The bitwise operators work on both.
"""

from collections.abc import Collection
from typing import Any

import numpy as np
from numpy.typing import NDArray

from scheduler.core.snapshot import fleet_caches, topologies

type NicMasks = NDArray[Any]

NARROW_BITS = 32


@fleet_caches.cache_per_topology(4)
def of_networks(fleet: topologies.Topology, networks: Collection[str] | None = None) -> NicMasks:
    """Return each node's NICs on some networks, by default all its NICs. The caller must not change the result."""
    masks = [
        sum(1 << nic.index for nic in shape.machine.nics if networks is None or nic.network in networks)
        for shape in fleet.shapes
    ]
    is_narrow = all(len(shape.machine.nics) <= NARROW_BITS for shape in fleet.shapes)
    return np.array(masks, dtype=np.uint32 if is_narrow else object)[fleet.shape]


def count_nics(masks: NicMasks) -> NDArray[np.int64]:
    """Return the number of NICs in each mask."""
    return np.asarray(np.bitwise_count(masks), dtype=np.int64)


def as_numbers(masks: NicMasks) -> NDArray[np.uint32]:
    """Return 32-bit numbers that are equal exactly where the masks are, for sorting and grouping."""
    return masks if masks.dtype != object else np.unique(masks, return_inverse=True)[1].astype(np.uint32)


def as_bytes(masks: NicMasks) -> bytes:
    """Return the masks as bytes for a digest."""
    return masks.tobytes() if masks.dtype != object else ",".join(map(hex, masks)).encode()
