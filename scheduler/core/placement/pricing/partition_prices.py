"""Integer tables of the value of a partly used MIG GPU, indexed by its used memory slices.

They come from the same linear program as in `price_tables`: cover the expected partitions with the fewest GPUs. A
profile's dual price is the value of one instance, and a GPU is worth the most valuable set of instances that still fits
on it.
"""

from functools import lru_cache, partial

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import devices, requests
from scheduler.core.placement.feasibility import partitions
from scheduler.core.placement.pricing import coverings, price_tables, targets
from scheduler.core.snapshot import demands, shapes, topologies

Ints = NDArray[np.int64]
Places = tuple[tuple[int, ...], ...]
"""Slice masks at which an instance may be put, per profile."""


@lru_cache(maxsize=64)
def values(model: devices.GpuModel, wanted: targets.TargetWorkload, seed: int = 0) -> Ints:
    """Return a MIG GPU's remaining value to the expected workload, in micro-GPUs, for all 512 masks of used slices.

    If the workload requests no partitions of this model, every profile counts by its slices, as in `partitions.worth`.
    """
    places, counts = _profiles(model, wanted)
    if not places:
        plain = partitions.worth(model).astype(np.int64)
        return np.asarray(plain * price_tables.MICRO // max(1, int(plain[0])))
    program = _covering(places)
    shares: dict[tuple[float, ...], float] = {}
    for pods, share in price_tables.resampled(counts, seed):
        duals = tuple(program.duals(pods).tolist())
        shares[duals] = shares.get(duals, 0.0) + share
    most = sum(share * _completions(places, np.array(duals)) for duals, share in shares.items())
    return np.asarray(np.rint(most * price_tables.MICRO), dtype=np.int64)


def _profiles(model: devices.GpuModel, wanted: targets.TargetWorkload) -> tuple[Places, NDArray[np.float64]]:
    """Return the possible slice masks and the instance count of each profile of `model` that the workload requests."""
    counts: dict[str, int] = {}
    for item in wanted.items:
        pod = item.pod
        suits = not pod.gpu_models or model.name in pod.gpu_models
        if pod.kind is requests.RequestKind.MIG and suits and model.profile(pod.mig):
            counts[pod.mig] = counts.get(pod.mig, 0) + item.count * pod.gpus
    chosen = [profile for profile in model.mig if counts.get(profile.name)]
    places = tuple(tuple(model.slices(profile, start) for start in profile.starts) for profile in chosen)
    return places, np.array([counts[profile.name] for profile in chosen], dtype=np.float64)


def _covering(places: Places) -> coverings.Covering:
    """Return the linear program that serves instances of these MIG profiles with the fewest GPUs."""
    alone = np.diag([int(partitions.capacity_table(masks)[0]) for masks in places])
    return coverings.Covering(partial(_best_pattern, places), list(alone))


def _completions(places: Places, worth: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return, for each mask of used slices, the highest total value of MIG instances that still fit."""
    best = [0.0] * partitions.STATES
    each = [(mask, value) for masks, value in zip(places, worth.tolist(), strict=True) for mask in masks]
    for used in range(partitions.STATES - 1, -1, -1):  # a superset is a larger number, so its entry is ready
        best[used] = max((value + best[used | mask] for mask, value in each if not used & mask), default=0.0)
    return np.array(best)


def _best_pattern(places: Places, worth: NDArray[np.float64]) -> Ints:
    """Return how many instances of each profile make the most valuable filling of one GPU."""
    best = _completions(places, worth)
    pattern, used = np.zeros(len(places), dtype=np.int64), 0
    while True:
        fitting = [(worth[i] + best[used | m], -i, m) for i, masks in enumerate(places) for m in masks if not used & m]
        if not fitting:
            return pattern
        _, profile, mask = max(fitting)
        pattern[-profile] += 1
        used |= mask


def of_fleet(fleet: topologies.Topology, wanted: targets.TargetWorkload) -> Ints:
    """Tabulate each MIG-enabled GPU's remaining value to the expected workload, in micro-GPUs. Other GPUs have 0.

    The array is indexed by node type, GPU and mask of used slices, and has shape (S, G, 512).
    """
    table = np.zeros((len(fleet.shapes), fleet.width, partitions.STATES), dtype=np.int64)
    for row, shape in enumerate(fleet.shapes):
        for gpu in shape.machine.gpus:
            if gpu.mig_enabled:
                table[row, gpu.index] = values(gpu.model, wanted)
    return table


@lru_cache(maxsize=256)
def steps(shape: shapes.NodeShape, width: int, placements: tuple[int, ...]) -> tuple[Ints, Ints]:
    """Tabulate the slices that the next MIG instance takes on each GPU of a node type, and the MIG capacity score lost.

    Returns
    -------
    masks, losses : ndarray of int64, shape (width, 512)
        By GPU and used slices; mask 0 if no instance fits. The same choice as in `partitions.choose`.
    """
    capacity = partitions.capacity_table(placements)
    masks = np.zeros((width, partitions.STATES), dtype=np.int64)
    losses = np.zeros((width, partitions.STATES), dtype=np.int64)
    for gpu, worth in enumerate(partitions.worths(shape)):
        for used in range(partitions.STATES):
            able = [m for m in placements if not used & m and capacity[used | m] == capacity[used] - 1]
            if able:
                chosen = min(able, key=lambda m: worth[used] - worth[used | m])
                masks[gpu, used], losses[gpu, used] = chosen, worth[used] - worth[used | chosen]
    return masks, losses


@lru_cache(maxsize=256)
def steps_by_layout(shape: shapes.NodeShape, width: int, layouts: demands.Layouts) -> tuple[Ints, Ints]:
    """Tabulate the next MIG instance's slices and the capacity score lost, for GPUs that may differ in MIG layout."""
    masks, losses = np.zeros((2, width, partitions.STATES), dtype=np.int64)
    for among, placements in layouts:
        gpus = [gpu for gpu in range(width) if among >> gpu & 1]
        masks[gpus], losses[gpus] = (table[gpus] for table in steps(shape, width, placements))
    return masks, losses
