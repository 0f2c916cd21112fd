"""The scoring rules of stock Kubernetes: the two strategies of NodeResourcesFit, and first fit.

They follow kube-scheduler 1.37's ``least_allocated.go`` and ``most_allocated.go``. CPU, memory and, if requested, GPUs
each have weight 1, which is the default configuration plus the extended resource.
"""

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import requests
from scheduler.core.placement.score import feasible, published, tables
from scheduler.core.snapshot import demands, snapshots

type Ints = NDArray[np.int64]


def score_by_least_allocated(
    scoring_tables: tables.ScoringTables, snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: Ints
) -> published.Costs:
    """Prefer the nodes with the highest mean percentage of resources left free after placing the pod."""
    total = np.zeros(len(nodes), dtype=np.int64)
    resources = _capacity_and_free_after_placing(snapshot, demand, nodes)
    for capacity, left in resources:
        total += np.where(capacity > 0, left * 100 // np.maximum(capacity, 1), 0)
    return -(total // len(resources)), published.best_fit_gpu(snapshot, demand, nodes)


def score_by_most_allocated(
    scoring_tables: tables.ScoringTables, snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: Ints
) -> published.Costs:
    """Prefer the nodes with the highest mean percentage of resources allocated after placing the pod."""
    total = np.zeros(len(nodes), dtype=np.int64)
    resources = _capacity_and_free_after_placing(snapshot, demand, nodes)
    for capacity, left in resources:
        total += np.where(capacity > 0, (capacity - left) * 100 // np.maximum(capacity, 1), 0)
    return -(total // len(resources)), published.best_fit_gpu(snapshot, demand, nodes)


def score_by_first_fit(
    scoring_tables: tables.ScoringTables, snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: Ints
) -> published.Costs:
    """Prefer the first node, and for a share its first GPU that fits, as DRA's structured allocator does."""
    if demand.kind is not requests.RequestKind.SHARE:
        return nodes.astype(np.int64), np.full(len(nodes), -1, dtype=np.int8)
    enough = feasible.gpus_that_fit_share(snapshot, demand, nodes)
    return nodes.astype(np.int64), enough.argmax(axis=1).astype(np.int8)


def _capacity_and_free_after_placing(
    snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: Ints
) -> list[tuple[Ints, Ints]]:
    """Return per-node ``(capacity, free after placing the pod)`` for CPU, memory and, if requested, GPUs."""
    fleet = snapshot.topology
    rows = [
        (fleet.cpu_milli[nodes], snapshot.cpu_free[nodes] - demand.cpu_milli),
        (fleet.memory_mib[nodes], snapshot.memory_free[nodes] - demand.memory_mib),
    ]
    if demand.total_gpu_milli:
        free = snapshot.gpu_free[nodes].sum(axis=1, dtype=np.int64)
        rows.append((fleet.gpus[nodes].astype(np.int64) * snapshots.FULL, free - demand.total_gpu_milli))
    return rows
