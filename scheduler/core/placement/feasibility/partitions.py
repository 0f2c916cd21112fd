"""Lookup tables for MIG placement: how many instances still fit on a GPU, and how useful its free slices are.

A GPU's state is its mask of used slices. That has nine bits including the media engine, so each table has 512 entries.
"""

from collections.abc import Sequence
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import devices
from scheduler.core.snapshot import demands, shapes, snapshots

SLICE_MASK_COUNT = devices.MEDIA_BIT << 1
"""The number of possible masks of used slices: eight memory slices and the media engine."""


@lru_cache(maxsize=512)
def fitting_instances_by_used_slices(allowed_slice_masks: tuple[int, ...]) -> NDArray[np.int32]:
    """Return how many MIG instances of one profile still fit on a GPU, for every mask of used slices.

    Parameters
    ----------
    allowed_slice_masks : tuple of int
        Slice masks at which one instance may be put.

    Returns
    -------
    ndarray of int32, shape (512,)
        The largest number over all orders of placing them, not what some greedy order reaches.
    """
    most = np.zeros(SLICE_MASK_COUNT, dtype=np.int32)
    for used in range(SLICE_MASK_COUNT - 1, -1, -1):  # a superset is a larger number, so its entry is ready
        for mask in allowed_slice_masks:
            if not used & mask:
                most[used] = max(most[used], 1 + most[used | mask])
    return most


@lru_cache(maxsize=512)
def tabulate_fitting_instances_by_gpu(layouts: demands.Layouts, max_gpus_per_node: int) -> NDArray[np.int32]:
    """Tabulate how many MIG instances of a profile still fit, by GPU and by mask of used slices, shape (width, 512).

    GPUs without the profile have 0.
    """
    tables = np.zeros((max_gpus_per_node, SLICE_MASK_COUNT), dtype=np.int32)
    for among, placements in layouts:
        tables[[gpu for gpu in range(max_gpus_per_node) if among >> gpu & 1]] = fitting_instances_by_used_slices(
            placements
        )
    return tables


def count_fitting_instances_per_gpu(
    pod: demands.CompiledRequest, layout_indices: NDArray[np.integer], used_slices: NDArray[np.integer]
) -> NDArray[np.int32]:
    """Return how many MIG instances of the pod's profile still fit on each GPU of some nodes.

    `layout_indices` has the hardware layout index of each node, and `used_slices` the mask of used slices of each GPU.
    """
    if all(len(layouts) < 2 for layouts in pod.layouts):  # In this common case, one table per layout is faster.
        return np.asarray(
            np.stack([fitting_instances_by_used_slices(placements) for placements in pod.partitions])[
                layout_indices[:, None], used_slices
            ]
        )
    width = used_slices.shape[1]
    tables = np.stack([tabulate_fitting_instances_by_gpu(layouts, width) for layouts in pod.layouts])
    return np.asarray(tables[layout_indices[:, None], np.arange(width), used_slices])


@lru_cache(maxsize=64)
def mig_capacity_score_table(model: devices.GpuModel) -> NDArray[np.int32]:
    """Score the remaining MIG capacity of a GPU for each of the 512 masks of used slices.

    The score sums, over all profiles, the instances that still fit times their memory slices. A full-size profile
    counts as much as a GPU full of small ones, so blocking the last position of a large profile costs most.
    """
    total = np.zeros(SLICE_MASK_COUNT, dtype=np.int32)
    for profile in model.mig:
        placements = tuple(model.partition_slice_mask(profile, start) for start in profile.starts)
        total += profile.memory_slices * fitting_instances_by_used_slices(placements)
    return total


@lru_cache(maxsize=512)
def mig_capacity_score_tables_by_gpu(hardware_layout: shapes.NodeShape) -> tuple[tuple[int, ...], ...]:
    """Return, for each GPU of a node type, a table that scores its remaining MIG capacity by the mask of used slices."""
    return tuple(tuple(mig_capacity_score_table(gpu.model).tolist()) for gpu in hardware_layout.machine.gpus)


def choose_least_fragmenting_position(
    hardware_layout: shapes.NodeShape,
    used_slices: Sequence[int],
    usable_gpu_mask: int,
    allowed_slice_masks: tuple[int, ...],
) -> tuple[int, int] | None:
    """Return the ``(GPU, slice mask)`` for one MIG instance that fragments the node least, or None if none fits.

    Parameters
    ----------
    used_slices : sequence of int
        The used slices of each GPU of the node.
    usable_gpu_mask : int
        The mask of the GPUs that may carry the instance.
    allowed_slice_masks : tuple of int
        The profile's possible slice masks, in order of preference.

    Notes
    -----
    The criteria, in order, are an already partitioned GPU, the least loss of `mig_capacity_score_table`, the lowest
    GPU, and the first placement. Positions that would block a further instance of the same profile are skipped, so
    repeated calls place as many instances as `fitting_instances_by_used_slices` counts.
    """
    mine = fitting_instances_by_used_slices(allowed_slice_masks)
    keys = [
        (not used_slices[gpu], table[used_slices[gpu]] - table[used_slices[gpu] | mask], gpu, turn)
        for gpu, table in enumerate(mig_capacity_score_tables_by_gpu(hardware_layout))
        if usable_gpu_mask >> gpu & 1
        for turn, mask in enumerate(allowed_slice_masks)
        if not used_slices[gpu] & mask and mine[used_slices[gpu] | mask] == mine[used_slices[gpu]] - 1
    ]
    if not keys:
        return None
    *_, gpu, turn = min(keys)
    return gpu, allowed_slice_masks[turn]


def mig_position_sort_key(
    hardware_layout: shapes.NodeShape, used_slices: Sequence[int], position: tuple[int, int]
) -> tuple[bool, int, int]:
    """Return the sort key of a ``(GPU, slice mask)`` position for a MIG instance. Lower is better.

    Already partitioned GPUs come first, then the least loss of remaining MIG capacity, then the lowest GPU.
    """
    gpu, mask = position
    table = mig_capacity_score_tables_by_gpu(hardware_layout)[gpu]
    return not used_slices[gpu], table[used_slices[gpu]] - table[used_slices[gpu] | mask], gpu


def choose_first_fit_position(
    used_slices: Sequence[int], usable_gpu_mask: int, allowed_slice_masks: tuple[int, ...]
) -> tuple[int, int] | None:
    """Return the first-fit ``(GPU, slice mask)`` for a MIG instance: lowest GPU, then lowest free slice; or None.

    As in `choose_least_fragmenting_position`, a start that would spoil a second instance of the profile is passed over.
    """
    mine = fitting_instances_by_used_slices(allowed_slice_masks)
    for gpu, before in enumerate(used_slices):
        if usable_gpu_mask >> gpu & 1:
            for mask in sorted(allowed_slice_masks, key=lambda m: m & -m):
                if not before & mask and mine[before | mask] == mine[before] - 1:
                    return gpu, mask
    return None


def partitionable_gpu_mask(snapshot: snapshots.Snapshot, node: int, eligible_gpu_mask: int) -> int:
    """Return the mask of the node's GPUs on which a partition may be put: partitioned already, or wholly free."""
    mask = 0
    free = snapshot.gpu_free[node].tolist()
    for gpu, used in enumerate(snapshot.slices_used[node].tolist()):
        mask |= bool(used or free[gpu] == snapshots.FULL) << gpu
    return mask & eligible_gpu_mask
