"""Integer tables of the value of a partly used MIG GPU, indexed by its used memory slices.

To one profile, a GPU is worth the fraction of its instances that still fit. The table is the mean of these fractions,
weighted by the slices that the expected workload requests of each profile.

The linear program of `price_tables` does not suit partitions. If large profiles leave more gaps than small ones can fill
on average, it prices the small ones at nothing. They would then take any place, such as the last one of a larger profile
that is also priced at nothing, although the instances that run at one time can differ widely from the average mix.
"""

from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import devices
from scheduler.core.placement.feasibility import partitions
from scheduler.core.placement.pricing import price_tables, targets
from scheduler.core.snapshot import demands, shapes, topologies

type Ints = NDArray[np.int64]


@lru_cache(maxsize=64)
def gpu_value_by_used_slices(model: devices.GpuModel, expected_workload: targets.TargetWorkload) -> Ints:
    """Return a MIG GPU's remaining value to the expected workload, in micro-GPUs, for all 512 masks of used slices.

    If the workload requests no partitions of this model, every profile counts by its slices, as in
    `partitions.mig_capacity_score_table`.
    """
    total, demand = np.zeros(partitions.SLICE_MASK_COUNT), 0
    for profile in model.mig:
        if slices := _count_expected_instances(model, profile, expected_workload) * profile.memory_slices:
            fitting = partitions.fitting_instances_by_used_slices(
                tuple(model.partition_slice_mask(profile, start) for start in profile.starts)
            )
            total += slices * (fitting / fitting[0])
            demand += slices
    if not demand:
        plain = partitions.mig_capacity_score_table(model).astype(np.int64)
        return np.asarray(plain * price_tables.MICRO // max(1, int(plain[0])))
    return np.asarray(np.rint(total / demand * price_tables.MICRO), dtype=np.int64)


def _count_expected_instances(
    model: devices.GpuModel, profile: devices.MigProfile, expected_workload: targets.TargetWorkload
) -> int:
    """Return how many instances of a profile the workload requests that may run on GPUs of `model`."""
    suited = (item for item in expected_workload.items if not item.pod.gpu_models or model.name in item.pod.gpu_models)
    return sum(item.count * item.pod.gpus for item in suited if item.pod.mig == profile.name)


def tabulate_mig_gpu_values(fleet: topologies.Topology, expected_workload: targets.TargetWorkload) -> Ints:
    """Tabulate each MIG-enabled GPU's remaining value to the expected workload, in micro-GPUs. Other GPUs have 0.

    The array is indexed by node type, GPU and mask of used slices, and has shape (S, G, 512).
    """
    table = np.zeros((len(fleet.shapes), fleet.width, partitions.SLICE_MASK_COUNT), dtype=np.int64)
    for row, hardware_layout in enumerate(fleet.shapes):
        for gpu in hardware_layout.machine.gpus:
            if gpu.mig_enabled:
                table[row, gpu.index] = gpu_value_by_used_slices(gpu.model, expected_workload)
    return table


@lru_cache(maxsize=256)
def next_mig_slices_and_losses(
    hardware_layout: shapes.NodeShape, max_gpus_per_node: int, allowed_slice_masks: tuple[int, ...]
) -> tuple[Ints, Ints]:
    """Tabulate the slices that the next MIG instance takes on each GPU of a node type, and the MIG capacity score lost.

    Returns
    -------
    masks, losses : ndarray of int64, shape (width, 512)
        By GPU and used slices; mask 0 if no instance fits. The same choice as in `partitions.choose_least_fragmenting_position`.
    """
    capacity = partitions.fitting_instances_by_used_slices(allowed_slice_masks)
    masks = np.zeros((max_gpus_per_node, partitions.SLICE_MASK_COUNT), dtype=np.int64)
    losses = np.zeros((max_gpus_per_node, partitions.SLICE_MASK_COUNT), dtype=np.int64)
    for gpu, worth in enumerate(partitions.mig_capacity_score_tables_by_gpu(hardware_layout)):
        for used in range(partitions.SLICE_MASK_COUNT):
            able = [m for m in allowed_slice_masks if not used & m and capacity[used | m] == capacity[used] - 1]
            if able:
                chosen = min(able, key=lambda m: worth[used] - worth[used | m])
                masks[gpu, used], losses[gpu, used] = chosen, worth[used] - worth[used | chosen]
    return masks, losses


@lru_cache(maxsize=256)
def next_mig_slices_for_mixed_gpus(
    hardware_layout: shapes.NodeShape, max_gpus_per_node: int, layouts: demands.Layouts
) -> tuple[Ints, Ints]:
    """Tabulate the next MIG instance's slices and the capacity score lost, for GPUs that may differ in MIG layout."""
    masks, losses = np.zeros((2, max_gpus_per_node, partitions.SLICE_MASK_COUNT), dtype=np.int64)
    for among, placements in layouts:
        gpus = [gpu for gpu in range(max_gpus_per_node) if among >> gpu & 1]
        masks[gpus], losses[gpus] = (
            table[gpus] for table in next_mig_slices_and_losses(hardware_layout, max_gpus_per_node, placements)
        )
    return masks, losses
