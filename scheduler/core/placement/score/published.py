"""The rules that the FGD study compares, with its published semantics, as integer costs.

Source: hkust-adsl/kubernetes-scheduler-simulator (ATC'23), the score plugins' formulas. Their scores are 0..100, higher
is better; a cost here is the negated score.
"""

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import requests
from scheduler.core.placement.score import feasible, fragmentation, tables
from scheduler.core.snapshot import demands, snapshots

Ints = NDArray[np.int64]
Costs = tuple[Ints, NDArray[np.int8]]

CPU_SCALE = 128_000
GPU_SCALE = 8_000
"""The study's normalisers: the largest machine's milli-CPU and milli-GPU."""


def best_fit_gpu(s: snapshots.Snapshot, w: demands.Demand, nodes: Ints) -> NDArray[np.int8]:
    """Return each node's fullest GPU that fits a fractional request, lowest index first, or -1 for any other request."""
    if w.kind is not requests.RequestKind.SHARE:
        return np.full(len(nodes), -1, dtype=np.int8)
    free = s.gpu_free[nodes].astype(np.int64)
    enough = feasible.fits_share(s, w, nodes)
    return np.asarray(np.where(enough, free, 1 << 30).argmin(axis=1), dtype=np.int8)


def best_fit(t: tables.Tables, s: snapshots.Snapshot, w: demands.Demand, nodes: Ints) -> Costs:
    """Prefer the nodes with the least CPU and GPU left after placing the pod.

    The rescaling of the Fragmentation Gradient Descent study is omitted, because it does not change the best node.
    """
    free = s.gpu_free[nodes].sum(axis=1, dtype=np.int64)
    left = 100 * (s.cpu_free[nodes] - w.cpu_milli) + 1600 * (free - w.total_gpu_milli)
    return -((100 * 2 * CPU_SCALE - left) // (2 * CPU_SCALE)), best_fit_gpu(s, w, nodes)


def dot_product(t: tables.Tables, s: snapshots.Snapshot, w: demands.Demand, nodes: Ints) -> Costs:
    """Prefer the nodes with the smallest dot product of free and requested resources."""
    free = s.gpu_free[nodes].sum(axis=1, dtype=np.int64)
    scale = CPU_SCALE * CPU_SCALE
    product = s.cpu_free[nodes] * w.cpu_milli + free * w.total_gpu_milli * (scale // GPU_SCALE**2)
    return -((100 * scale - 50 * product) // scale), best_fit_gpu(s, w, nodes)


def clustering(t: tables.Tables, s: snapshots.Snapshot, w: demands.Demand, nodes: Ints) -> Costs:
    """Prefer nodes that already run the same kind of pod: with a fractional GPU, or with the same number of whole GPUs."""
    if w.kind is requests.RequestKind.CPU:
        return np.zeros(len(nodes), dtype=np.int64), best_fit_gpu(s, w, nodes)
    hosted = s.tags[nodes] > 0
    kinds = hosted.sum(axis=1)
    own = hosted[:, w.gpus if w.kind is requests.RequestKind.WHOLE else 0]
    used = 25 * (GPU_SCALE - s.gpu_free[nodes].sum(axis=1, dtype=np.int64)) // GPU_SCALE
    bonus = np.select([own & (kinds == 1), own, kinds == 0], [75, 50, 25], 0)
    return -(used + bonus), best_fit_gpu(s, w, nodes)


def packing(t: tables.Tables, s: snapshots.Snapshot, w: demands.Demand, nodes: Ints) -> Costs:
    """Prefer partly used GPUs to free ones, and partly used nodes to empty ones."""
    gpu = best_fit_gpu(s, w, nodes)
    if w.kind is requests.RequestKind.CPU:
        return np.zeros(len(nodes), dtype=np.int64), gpu
    free = s.gpu_free[nodes].astype(np.int64)
    size = s.topology.gpus[nodes].astype(np.int64)
    untouched = (free == snapshots.FULL).sum(axis=1) == size
    if w.kind is requests.RequestKind.WHOLE:
        fresh = np.full(len(nodes), w.gpus)
        residual = np.full(len(nodes), w.gpus * snapshots.FULL)
    else:
        residual = free[np.arange(len(nodes)), gpu]
        fresh = (residual == snapshots.FULL).astype(np.int64)
    score = np.select(
        [untouched, fresh > 0],
        [np.maximum(33 - size, size), np.maximum(50 - fresh, 33)],
        np.maximum(100 - residual // 100, 50),
    )
    return -score, gpu


def fgd(t: tables.Tables, s: snapshots.Snapshot, w: demands.Demand, nodes: Ints) -> Costs:
    """Prefer the nodes whose fragmentation grows least (Fragmentation Gradient Descent), on its scale of 0..99."""
    free, cpu = s.gpu_free[nodes].astype(np.int64), s.cpu_free[nodes]
    if w.kind is not requests.RequestKind.SHARE:
        after = fragmentation.states_after(free, snapshots.FULL, w.gpus)[:, None]
        growth = t.popular.growth(free, cpu, after, cpu - w.cpu_milli, nodes)[:, 0]
        return -t.sigmoid(-growth), np.full(len(nodes), -1, dtype=np.int8)
    after = fragmentation.states_after_share(free, w.gpu_milli)
    growth = t.popular.growth(free, cpu, after, cpu - w.cpu_milli, nodes)
    enough = feasible.fits_share(s, w, nodes)
    score = np.where(enough, t.sigmoid(-growth), -1)
    gpu = score.argmax(axis=1)
    return -score[np.arange(len(nodes)), gpu], gpu.astype(np.int8)


def random(t: tables.Tables, s: snapshots.Snapshot, w: demands.Demand, nodes: Ints) -> Costs:
    """Rank nodes and GPUs pseudo-randomly, by a hash of the seed, the snapshot's version and the node.

    Unlike a random generator, a hash gives the same result for repeated calls in the same state.
    """
    cost = tables.mix(t.seed, s.version, nodes) >> np.uint64(2)  # Stay below `cost_rows.INFEASIBLE`.
    if w.kind is not requests.RequestKind.SHARE:
        return cost.astype(np.int64), np.full(len(nodes), -1, dtype=np.int8)
    width = s.gpu_free.shape[1]
    enough = feasible.fits_share(s, w, nodes)
    order = tables.mix(t.seed + 1, s.version, nodes[:, None] * width + np.arange(width)) >> np.uint64(1)
    gpu = np.where(enough, order.astype(np.int64), np.iinfo(np.int64).max).argmin(axis=1)
    return cost.astype(np.int64), gpu.astype(np.int8)
