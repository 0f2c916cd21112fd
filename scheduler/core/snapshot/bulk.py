"""Vectorised versions of `Snapshot.take` and `Snapshot.release`, for hundreds of grants at once.

Apart from `snapshots`, only this module changes the occupancy arrays. Tests check that it gives the same results as
applying the grants one by one.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.core.snapshot import nic_masks, snapshots, topologies

type Ints = NDArray[np.int64]

MIN_GRANTS_TO_VECTORIZE = 16
"""With fewer grants than this, a loop is as fast as the vectorised code."""


@dataclass(frozen=True, slots=True, eq=False)
class _NodeTotals:
    """Per-node totals of the resources allocated to several pods, and whether no two use the same GPU or NIC."""

    nodes: Ints
    pods: Ints
    cpu: Ints
    memory: Ints
    gpus: NDArray[np.uint32]
    nics: NDArray[np.uint32]
    are_devices_distinct: bool


def take_all(snapshot: snapshots.Snapshot, grants: Sequence[snapshots.Grant]) -> None:
    """Atomically mark the devices and other resources of several pods as allocated in the snapshot.

    Raises
    ------
    InvariantError
        They are not all free together; the snapshot's content is unchanged then.

    Notes
    -----
    0.4 ms for 512 pods with whole GPUs, where allocating them one by one costs 3.5 ms. GPU fractions, partitions,
    accelerators and other resources go one by one.
    """
    if not _should_vectorize(grants):
        _take_one_by_one_or_roll_back(snapshot, grants)
        return
    sums = _sum_grants_by_node(grants)
    if not _are_totals_free(snapshot, sums):
        raise snapshots.InvariantError(f"{len(grants)} grants are not all free together")
    _adjust_free_resources(snapshot, sums, -1)
    _adjust_pod_counts_by_size(snapshot, grants, +1)


def release_all(snapshot: snapshots.Snapshot, grants: Sequence[snapshots.Grant]) -> None:
    """Mark the devices and other resources of several pods as free in the snapshot, in bulk.

    Raises
    ------
    InvariantError
        A pod's resources are not allocated. Those that were freed one by one before it stay free.

    Notes
    -----
    GPU fractions, partitions, accelerators, other resources and pods on unschedulable nodes go one by one.
    """
    plain = [g for g in grants if _is_vectorizable_grant(g) and snapshot.up[g.node]]
    plain = plain if len(plain) >= MIN_GRANTS_TO_VECTORIZE else []
    taken = set(map(id, plain))
    for grant in grants:
        if id(grant) not in taken:
            snapshot.release(grant)
    if plain:
        sums = _sum_grants_by_node(plain)
        if not _are_totals_allocated(snapshot, sums):
            raise snapshots.InvariantError(f"{len(plain)} grants are not all held")
        _adjust_free_resources(snapshot, sums, +1)
        _adjust_pod_counts_by_size(snapshot, plain, -1)


def copy_occupancy_to_new_topology(
    before: snapshots.Snapshot, fleet: topologies.Topology, old_rows: NDArray[np.intp]
) -> snapshots.Snapshot:
    """Return a snapshot of the new topology `fleet` that keeps the occupancy of the unchanged nodes in `before`.

    Parameters
    ----------
    old_rows : ndarray of intp, shape (N,)
        For each node of `fleet`, the row of the identical node in `before`. A node with -1 starts empty and
        schedulable.
    """
    after = snapshots.empty(fleet)
    new = np.flatnonzero(old_rows >= 0)
    old, width = old_rows[new], min(fleet.width, before.topology.width)
    for name in ("free_mask", "cpu_free", "memory_free", "pods_free", "nic_mask", "up", "failed_gpus", "tags"):
        getattr(after, name)[new] = getattr(before, name)[old]
    after.gpu_free[new, :width] = before.gpu_free[old, :width]
    after.slices_used[new, :width] = before.slices_used[old, :width]
    for kind in after.accelerators_free.keys() & before.accelerators_free.keys():
        after.accelerators_free[kind][new] = before.accelerators_free[kind][old]
    for name, used in before.resources_used.items():
        if used[old].any():
            after.resources_used[name] = np.zeros(len(old_rows), dtype=np.int64)
            after.resources_used[name][new] = used[old]
    for mode, milli in before.shared.items():
        after.shared[mode] = np.zeros_like(after.gpu_free)
        after.shared[mode][new, :width] = milli[old, :width]
    after.free_in[:] = fleet.tree.sum_by_domain(np.bitwise_count(after.free_mask).astype(np.int64))
    after.version = before.version + 1
    return after


def try_take_cpu_pods_per_node(
    snapshot: snapshots.Snapshot, grant: snapshots.Grant, nodes: Sequence[int], pod_counts: Sequence[int]
) -> list[bool]:
    """Allocate the CPU, memory and pod slots of `grant` on each of the distinct `nodes`, `pod_counts[i]` times.

    Return for each node whether all its copies fit. A node on which they do not fit is left unchanged.
    """
    rows, times = np.array(nodes, dtype=np.int64), np.array(pod_counts, dtype=np.int64)
    amounts = (
        (snapshot.cpu_free, grant.cpu_milli),
        (snapshot.memory_free, grant.memory_mib),
        (snapshot.pods_free, grant.pods),
    )
    fits = np.logical_and.reduce([free[rows] >= times * amount for free, amount in amounts])
    for free, amount in amounts:
        free[rows[fits]] -= times[fits] * amount
    snapshot.version += 1
    snapshot.changed[rows[fits]] = snapshot.version
    return list(fits.tolist())


def _should_vectorize(grants: Sequence[snapshots.Grant]) -> bool:
    """Return whether these pod allocations can be applied vectorised: there are many, and all GPUs in them are whole."""
    return len(grants) >= MIN_GRANTS_TO_VECTORIZE and all(map(_is_vectorizable_grant, grants))


def _is_vectorizable_grant(grant: snapshots.Grant) -> bool:
    """Return whether the vectorised code can apply a grant: one pod with only whole GPUs, NICs, CPU and memory."""
    is_narrow = not grant.nic_mask >> nic_masks.NARROW_BITS
    counted = grant.partitions or grant.accelerators or grant.resources or grant.sharing
    return grant.milli in (0, snapshots.FULL) and not counted and grant.pods == 1 and is_narrow


def _take_one_by_one_or_roll_back(snapshot: snapshots.Snapshot, grants: Sequence[snapshots.Grant]) -> None:
    """Allocate each pod's resources in the snapshot in turn. If one does not fit, undo the earlier ones and raise."""
    for turn, grant in enumerate(grants):
        try:
            snapshot.take(grant)
        except snapshots.InvariantError:
            for taken in reversed(grants[:turn]):
                snapshot.release(taken)
            raise


def _sum_grants_by_node(grants: Sequence[snapshots.Grant]) -> _NodeTotals:
    columns = np.array([(g.node, g.cpu_milli, g.memory_mib, g.mask, g.nic_mask) for g in grants], dtype=np.int64)
    nodes, row = np.unique(columns[:, 0], return_inverse=True)
    cpu, memory = np.zeros(len(nodes), dtype=np.int64), np.zeros(len(nodes), dtype=np.int64)
    np.add.at(cpu, row, columns[:, 1])
    np.add.at(memory, row, columns[:, 2])
    masks = np.zeros((2, len(nodes)), dtype=np.int64)
    np.bitwise_or.at(masks[0], row, columns[:, 3])
    np.bitwise_or.at(masks[1], row, columns[:, 4])
    gpus, nics = masks.astype(np.uint32)
    once = int(np.bitwise_count(masks).sum()) == int(np.bitwise_count(columns[:, 3:]).sum())
    return _NodeTotals(nodes, np.bincount(row), cpu, memory, gpus, nics, once)


def _are_totals_free(snapshot: snapshots.Snapshot, totals: _NodeTotals) -> bool:
    """Return whether all resources in `totals` are free, on schedulable nodes."""
    rows = totals.nodes
    return bool(
        totals.are_devices_distinct
        and snapshot.up[rows].all()
        and (snapshot.pods_free[rows] >= totals.pods).all()
        and (np.maximum(snapshot.cpu_free[rows], 0) >= totals.cpu).all()
        and (np.maximum(snapshot.memory_free[rows], 0) >= totals.memory).all()
        and not (totals.gpus & ~snapshot.free_mask[rows]).any()
        and not (totals.nics & ~snapshot.nic_mask[rows]).any()
    )


def _are_totals_allocated(snapshot: snapshots.Snapshot, totals: _NodeTotals) -> bool:
    """Return whether all resources in `totals` are allocated in the snapshot, so that they can be freed."""
    rows, fleet = totals.nodes, snapshot.topology
    return bool(
        totals.are_devices_distinct
        and (snapshot.pods_free[rows] + totals.pods <= fleet.max_pods[rows]).all()
        and (snapshot.cpu_free[rows] + totals.cpu <= fleet.cpu_milli[rows]).all()
        and (snapshot.memory_free[rows] + totals.memory <= fleet.memory_mib[rows]).all()
        and not (totals.gpus & (snapshot.free_mask[rows] | snapshot.failed_gpus[rows] | ~fleet.all_gpus[rows])).any()
        and not (totals.nics & snapshot.nic_mask[rows]).any()
        and not (snapshot.gpu_free[rows] * _gpu_masks_as_matrix(snapshot, totals)).any()
        and not (snapshot.slices_used[rows] * _gpu_masks_as_matrix(snapshot, totals)).any()
    )


def _gpu_masks_as_matrix(snapshot: snapshots.Snapshot, totals: _NodeTotals) -> NDArray[np.int32]:
    """Expand the GPU masks of `totals` into a 0/1 matrix of shape (nodes, GPUs)."""
    columns = np.arange(snapshot.topology.width, dtype=np.uint32)
    return (totals.gpus[:, None] >> columns & np.uint32(1)).astype(np.int32)


def _adjust_free_resources(snapshot: snapshots.Snapshot, totals: _NodeTotals, sign: int) -> None:
    """Add `totals` to the free resources if `sign` is +1, or subtract them if it is -1."""
    rows = totals.nodes
    snapshot.pods_free[rows] += sign * totals.pods
    snapshot.cpu_free[rows] += sign * totals.cpu
    snapshot.memory_free[rows] += sign * totals.memory
    snapshot.nic_mask[rows] ^= totals.nics
    snapshot.free_mask[rows] ^= totals.gpus
    snapshot.gpu_free[rows] += sign * snapshots.FULL * _gpu_masks_as_matrix(snapshot, totals)
    count = sign * np.bitwise_count(totals.gpus).astype(np.int32)
    for above in snapshot.topology.tree.ancestor:
        domain = above[rows]
        np.add.at(snapshot.free_in, domain[domain >= 0], count[domain >= 0])
    snapshot.version += 1
    snapshot.changed[rows] = snapshot.version


def _adjust_pod_counts_by_size(snapshot: snapshots.Snapshot, grants: Sequence[snapshots.Grant], sign: int) -> None:
    """Add `sign` for each grant to `Snapshot.tags`, the per-node pod counts by GPU count. Skip pods without GPUs."""
    where = np.array([(g.node, g.mask.bit_count()) for g in grants if g.mask], dtype=np.int64).reshape(-1, 2)
    np.add.at(snapshot.tags, (where[:, 0], where[:, 1]), sign)


def can_take_all(snapshot: snapshots.Snapshot, grants: Sequence[snapshots.Grant]) -> bool:
    """Return whether all `grants` fit in the snapshot, and none joins a GPU that is shared in another mode.

    The snapshot is not changed.
    """
    try:
        take_all(snapshot.copy(), grants)
    except snapshots.InvariantError:
        return False
    return not any(map(snapshot.would_mix_sharing_modes, grants))
