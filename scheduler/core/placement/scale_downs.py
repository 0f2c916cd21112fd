"""The order in which a service should lose its replicas, so that nodes become free and it still survives a failure."""

from collections.abc import Sequence
from typing import Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.snapshot import snapshots

type Spread = Literal["none", "redundant", "even"]
"""What a scale-down preserves: nothing, replicas in two domains of each level, or equal numbers in all domains."""


class Replica(NamedTuple):
    """A replica of one pod with so many whole `gpus`. `alone` means that no other workload uses devices of its node."""

    node: int
    gpus: int
    alone: bool


def replica_removal_order(
    snapshot: snapshots.Snapshot, replicas: Sequence[Replica], spread: Spread, other_stage_nodes: Sequence[int] = ()
) -> list[int]:
    """Return the indexes of `replicas`, beginning with the one to remove first. Of equal ones, the earlier goes first.

    The nodes that the service can vacate are emptied one after the other, the emptiest first. The other replicas
    leave the least used nodes, while no domain gets more than half of them. `other_stage_nodes` has the nodes of the
    pool's other stages, with which the last two replicas form pairs.
    """
    fleet = snapshot.topology
    nodes, gpus, alone = np.array(replicas, dtype=np.int64).reshape(-1, 3).T
    used = fleet.gpus[nodes].astype(np.int64) * snapshots.FULL - snapshot.gpu_free[nodes].sum(axis=1, dtype=np.int64)
    levels = [np.unique(above[nodes], return_inverse=True)[1] for above in fleet.tree.ancestor[1:]]
    paired = _keep_priority_near_other_stages(fleet.tree.ancestor[1:], nodes, other_stage_nodes)
    has_pair = np.isin(nodes, nodes[paired > 0])
    left, removed = np.arange(len(replicas)), []
    while len(left):
        counts = [np.bincount(domains[left]) for domains in levels]
        beside = [count[domains[left]] for count, domains in zip(counts, levels, strict=True)]
        on_node = beside[-1]
        needed, last, skews = np.zeros((3, len(left)), dtype=np.bool_)
        for count, own in zip(counts, beside, strict=True) if spread != "none" else ():
            if np.count_nonzero(count) == 2 and len(left) > 2:
                needed |= own == on_node
                last |= own == 1
            skews |= (own < count.max()) & (count.max() > len(left) // 2)
        if len(left) == 2 and spread != "none" and not paired.any():
            last = _replica_fits_in_separate_domains(snapshot, nodes[left], int(gpus[left].max()))
        vacates = (alone[left] > 0) & ~needed & ~has_pair[left]
        crowded = [-own for own in beside]
        packing = [last, paired[left], ~vacates, skews & ~vacates, np.where(vacates, on_node, used[left])]
        keys = [*(crowded + packing if spread == "even" else packing + crowded), nodes[left]]
        first = int(np.lexsort(keys[::-1])[0])
        removed.append(int(left[first]))
        used[nodes == nodes[left[first]]] -= gpus[left[first]] * snapshots.FULL
        left = np.delete(left, first)
    return removed


def _keep_priority_near_other_stages(
    ancestors: NDArray[np.integer], nodes: NDArray[np.int64], other_stage_nodes: Sequence[int]
) -> NDArray[np.int64]:
    """Return how important it is to keep each replica because it is near a replica of another serving stage.

    `other_stage_nodes` has the nodes of the pool's other stages. The replica of the closest pair gets 2, that of a
    second pair far from the first gets 1, and the others get 0. Both stages choose the same pairs, because no criterion
    depends on which of them asks.
    """
    ranks = np.zeros(len(nodes), dtype=np.int64)
    own, other = (
        each.ravel() for each in np.meshgrid(np.unique(nodes), np.unique(np.array(other_stage_nodes, dtype=np.int64)))
    )
    closeness = (ancestors[:, own] == ancestors[:, other]).sum(axis=0)
    exposure = np.zeros_like(closeness)
    for rank in (2, 1) if closeness.any() else ():
        best = np.lexsort((np.maximum(own, other), np.minimum(own, other), -closeness, exposure, closeness == 0))[0]
        ranks[np.flatnonzero((nodes == own[best]) & (ranks == 0))[-1:]] = rank
        exposure = np.sum([ancestors[:, side] == ancestors[:, side[best], None] for side in (own, other)], axis=(0, 1))
    return ranks


def _replica_fits_in_separate_domains(
    snapshot: snapshots.Snapshot, two_nodes: NDArray[np.int64], gpus: int
) -> NDArray[np.bool_]:
    """Return for two nodes whether a replica fits in the largest domain that has the one but not the other.

    A rolling update removes replicas in the same order, and replaces all but the last on their own GPUs if need be. If
    that one were in a full zone, the service would end up in a single zone.
    """
    ancestors = snapshot.topology.tree.ancestor
    domains = ancestors[(ancestors[:, two_nodes[0]] != ancestors[:, two_nodes[1]]).argmax()]
    return np.isin(domains[two_nodes], domains[snapshot.up & (np.bitwise_count(snapshot.free_mask) >= gpus)])
