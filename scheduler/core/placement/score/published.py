"""The rules that the FGD study compares, with its published semantics, as integer costs.

Source: hkust-adsl/kubernetes-scheduler-simulator (ATC'23), the score plugins' formulas. Their scores are 0..100, higher
is better; a cost here is the negated score.
"""

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import requests
from scheduler.core.placement.score import feasible, fragmentation, tables
from scheduler.core.snapshot import demands, snapshots

type Ints = NDArray[np.int64]
type Costs = tuple[Ints, NDArray[np.int8]]

CPU_SCALE = 128_000
GPU_SCALE = 8_000
"""The study's normalisers: the largest machine's milli-CPU and milli-GPU."""


def best_fit_gpu(s: snapshots.Snapshot, w: demands.CompiledRequest, nodes: Ints) -> NDArray[np.int8]:
    """Return each node's fullest GPU that fits a fractional request, lowest index first, or -1 for any other request."""
    if w.kind is not requests.RequestKind.SHARE:
        return np.full(len(nodes), -1, dtype=np.int8)
    free = s.gpu_free[nodes].astype(np.int64)
    enough = feasible.gpus_that_fit_share(s, w, nodes)
    return np.asarray(np.where(enough, free, 1 << 30).argmin(axis=1), dtype=np.int8)


def score_by_best_fit(
    scoring_tables: tables.ScoringTables, snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: Ints
) -> Costs:
    """Prefer the nodes with the least CPU and GPU left after placing the pod.

    The rescaling of the Fragmentation Gradient Descent study is omitted, because it does not change the best node.
    """
    free = snapshot.gpu_free[nodes].sum(axis=1, dtype=np.int64)
    left = 100 * (snapshot.cpu_free[nodes] - demand.cpu_milli) + 1600 * (free - demand.total_gpu_milli)
    return -((100 * 2 * CPU_SCALE - left) // (2 * CPU_SCALE)), best_fit_gpu(snapshot, demand, nodes)


def score_by_dot_product(
    scoring_tables: tables.ScoringTables, snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: Ints
) -> Costs:
    """Prefer the nodes with the smallest dot product of free and requested resources."""
    free = snapshot.gpu_free[nodes].sum(axis=1, dtype=np.int64)
    scale = CPU_SCALE * CPU_SCALE
    product = snapshot.cpu_free[nodes] * demand.cpu_milli + free * demand.total_gpu_milli * (scale // GPU_SCALE**2)
    return -((100 * scale - 50 * product) // scale), best_fit_gpu(snapshot, demand, nodes)


def score_by_clustering_similar_pods(
    scoring_tables: tables.ScoringTables, snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: Ints
) -> Costs:
    """Prefer nodes that already run the same kind of pod: with a fractional GPU, or with the same number of whole GPUs."""
    if demand.kind is requests.RequestKind.CPU:
        return np.zeros(len(nodes), dtype=np.int64), best_fit_gpu(snapshot, demand, nodes)
    hosted = snapshot.tags[nodes] > 0
    kinds = hosted.sum(axis=1)
    own = hosted[:, demand.gpus if demand.kind is requests.RequestKind.WHOLE else 0]
    used = 25 * (GPU_SCALE - snapshot.gpu_free[nodes].sum(axis=1, dtype=np.int64)) // GPU_SCALE
    bonus = np.select([own & (kinds == 1), own, kinds == 0], [75, 50, 25], 0)
    return -(used + bonus), best_fit_gpu(snapshot, demand, nodes)


def score_by_packing_used_gpus(
    scoring_tables: tables.ScoringTables, snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: Ints
) -> Costs:
    """Prefer partly used GPUs to free ones, and partly used nodes to empty ones."""
    gpu = best_fit_gpu(snapshot, demand, nodes)
    if demand.kind is requests.RequestKind.CPU:
        return np.zeros(len(nodes), dtype=np.int64), gpu
    free = snapshot.gpu_free[nodes].astype(np.int64)
    size = snapshot.topology.gpus[nodes].astype(np.int64)
    untouched = (free == snapshots.FULL).sum(axis=1) == size
    if demand.kind is requests.RequestKind.WHOLE:
        fresh = np.full(len(nodes), demand.gpus)
        residual = np.full(len(nodes), demand.gpus * snapshots.FULL)
    else:
        residual = free[np.arange(len(nodes)), gpu]
        fresh = (residual == snapshots.FULL).astype(np.int64)
    score = np.select(
        [untouched, fresh > 0],
        [np.maximum(33 - size, size), np.maximum(50 - fresh, 33)],
        np.maximum(100 - residual // 100, 50),
    )
    return -score, gpu


def score_by_fragmentation_growth(
    scoring_tables: tables.ScoringTables, snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: Ints
) -> Costs:
    """Prefer the nodes whose fragmentation grows least (Fragmentation Gradient Descent), on its scale of 0..99."""
    free, cpu = snapshot.gpu_free[nodes].astype(np.int64), snapshot.cpu_free[nodes]
    if demand.kind is not requests.RequestKind.SHARE:
        after = fragmentation.free_milli_after_whole_gpus(free, snapshots.FULL, demand.gpus)[:, None]
        growth = scoring_tables.popular.increase_after_allocation(free, cpu, after, cpu - demand.cpu_milli, nodes)[:, 0]
        return -scoring_tables.fragmentation_decrease_to_score(-growth), np.full(len(nodes), -1, dtype=np.int8)
    after = fragmentation.free_milli_after_share(free, demand.gpu_milli)
    growth = scoring_tables.popular.increase_after_allocation(free, cpu, after, cpu - demand.cpu_milli, nodes)
    enough = feasible.gpus_that_fit_share(snapshot, demand, nodes)
    score = np.where(enough, scoring_tables.fragmentation_decrease_to_score(-growth), -1)
    gpu = score.argmax(axis=1)
    return -score[np.arange(len(nodes)), gpu], gpu.astype(np.int8)


def score_pseudo_randomly(
    scoring_tables: tables.ScoringTables, snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: Ints
) -> Costs:
    """Rank nodes and GPUs pseudo-randomly, by a hash of the seed, the snapshot's version and the node.

    Unlike a random generator, a hash gives the same result for repeated calls in the same state.
    """
    cost = tables.hash_node_indices(scoring_tables.seed, snapshot.version, nodes) >> np.uint64(
        2
    )  # Stay below `cost_rows.INFEASIBLE`.
    if demand.kind is not requests.RequestKind.SHARE:
        return cost.astype(np.int64), np.full(len(nodes), -1, dtype=np.int8)
    width = snapshot.gpu_free.shape[1]
    enough = feasible.gpus_that_fit_share(snapshot, demand, nodes)
    order = tables.hash_node_indices(
        scoring_tables.seed + 1, snapshot.version, nodes[:, None] * width + np.arange(width)
    ) >> np.uint64(1)
    gpu = np.where(enough, order.astype(np.int64), np.iinfo(np.int64).max).argmin(axis=1)
    return cost.astype(np.int64), gpu.astype(np.int8)
