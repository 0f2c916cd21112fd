"""Integer tables that value leftover GPU capacity for the expected workload, derived by linear programming.

The tables are computed once per workload. Floating point is used only to derive them, and all tables are rounded to
integers.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import lru_cache, partial

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import requests
from scheduler.core.placement.pricing import coverings, machine_demand, targets
from scheduler.core.snapshot import topologies

MICRO = 1_000_000
"""One GPU in micro-GPU, the unit of all prices."""

WHOLE = 1000
RESAMPLES = 20
RESAMPLED_PODS = 10_000
"""The pods per resample, about a large cluster's worth. With only a thousand, even the averaged duals are noisy."""

SCARCE_CPU = 950
"""CPU-only pods raise the price of CPU once the workload's CPU per GPU reaches this many thousandths of the cluster's."""

QUANTILES = (1, 2, 3, 4, 5, 6, 7, 8)
"""The deciles of the workload's CPU-per-GPU ratio at which stranded GPU capacity is measured."""

STRANDED_SCALE = 1024


@dataclass(frozen=True, slots=True, eq=False)
class CapacityPrices:
    """Tables for node scoring that estimate how valuable free GPU and CPU capacity is to the expected workload.

    Attributes
    ----------
    residual : ndarray of int64, shape (1001,)
        The value to the workload, in micro-GPUs, of a GPU with r thousandths free.
    gpu_per_cpu : ndarray of int64, shape (Q,)
        The micro-GPUs that one milli-CPU supports, times 1024, at each quantile of the workload's CPU per GPU.
    pressure : ndarray of int64, shape (N,)
        The demand that requires the node's GPU model or its MIG mode, in thousandths of the capacity of such nodes.
    whole_node_shares : dict of int to int
        By GPUs per node, the fraction (of 1024) of the GPU demand that needs whole nodes of that size.
    whole_node_access : ndarray of int64, shape (N,)
        The thousandths of the penalty for using an empty node that apply, by the demand for the node's GPU model.
    implied_demand : ndarray of int64, shape (N,)
        The demand that the node's size and links draw, in the same unit.
    pod_pressure : ndarray of int64, shape (N,)
        The pressure for a standalone pod, which combines the two. Gangs pay only `pressure`, because one slow machine
        would slow all their pods.
    machines_differ : bool
        Whether any node has `implied_demand` demand.
    """

    residual: NDArray[np.int64]
    gpu_per_cpu: NDArray[np.int64]
    pressure: NDArray[np.int64]
    whole_node_shares: dict[int, int]
    whole_node_access: NDArray[np.int64]
    implied_demand: NDArray[np.int64] | int = 0
    pod_pressure: NDArray[np.int64] = field(init=False)
    machines_differ: bool = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(
            self, "pod_pressure", machine_demand.total_demand_by_node(self.pressure, self.implied_demand)
        )
        object.__setattr__(self, "machines_differ", bool(np.any(self.implied_demand)))


def compile_capacity_prices(fleet: topologies.Topology, expected_workload: targets.TargetWorkload) -> CapacityPrices:
    """Compute the tables by which scoring values free GPU and CPU capacity for the expected workload.

    A hundred sizes of fractional GPU requests take a second or two, and that part is cached per workload.
    """
    kappa = gpu_per_cpu_at_quantiles(expected_workload) * 1000 // cpu_scarcity_factor_milli(fleet, expected_workload)
    pressure = gpu_model_demand_by_node(fleet, expected_workload) + machine_demand.demand_for_mig_nodes(
        fleet, expected_workload
    )
    unselected = machine_demand.multi_gpu_demand_by_node(fleet, expected_workload)
    shares, access = demand_fraction_by_pod_size(expected_workload), whole_node_demand_by_node(fleet, expected_workload)
    return CapacityPrices(value_by_free_gpu_milli(expected_workload), kappa, pressure, shares, access, unselected)


def build_zero_prices(fleet: topologies.Topology) -> CapacityPrices:
    """Return tables that value all free capacity at zero, for scoring rules that do not read them."""
    nothing, zero_by_node = np.zeros(0, dtype=np.int64), np.zeros(len(fleet.nodes), dtype=np.int64)
    return CapacityPrices(np.zeros(WHOLE + 1, dtype=np.int64), nothing, zero_by_node, {}, zero_by_node)


@lru_cache(maxsize=32)
def value_by_free_gpu_milli(expected_workload: targets.TargetWorkload, seed: int = 0) -> NDArray[np.int64]:
    """Tabulate the value of a GPU with 0 to 1000 thousandths free, by the expected fractional requests that still fit.

    Returns
    -------
    ndarray of int64, shape (1001,)
        Micro-GPU, never falling; ``[1000]`` is one GPU.

    Notes
    -----
    Cutting stock (Gilmore and Gomory, 1961): cover the target's shared requests with the fewest GPUs. The dual of a
    request size is what one such request is worth; a knapsack over those duals prices every residual. Demands are
    resampled and the tables averaged, since the duals of one demand are degenerate.
    """
    sizes, weights = _gpu_share_sizes_and_counts(expected_workload)
    if not len(sizes):
        return np.where(np.arange(WHOLE + 1) == WHOLE, MICRO, 0).astype(np.int64)
    program = _build_gpu_bin_packing_lp(sizes)
    mean = sum(
        share * _best_value_by_free_capacity(sizes, program.gpu_fraction_used_per_request(pods))
        for pods, share in resample_pod_counts(weights, seed)
    )
    table: NDArray[np.int64] = np.rint(np.asarray(mean) * MICRO).astype(np.int64)
    table.flags.writeable = False
    return table


def _gpu_share_sizes_and_counts(
    expected_workload: targets.TargetWorkload,
) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
    """Return the distinct request sizes below a whole GPU, ascending, and their counts."""
    counts: dict[int, int] = {}
    for item in expected_workload.items:
        if item.pod.kind is requests.RequestKind.SHARE:
            counts[item.pod.gpu_milli] = counts.get(item.pod.gpu_milli, 0) + item.count
    sizes = sorted(counts)
    return np.array(sizes, dtype=np.int64), np.array([counts[s] for s in sizes], dtype=np.float64)


def _build_gpu_bin_packing_lp(sizes: NDArray[np.int64]) -> coverings.CoveringProgram:
    """Return the linear program that serves fractional requests of these sizes with the fewest GPUs."""
    return coverings.CoveringProgram(partial(_most_valuable_gpu_filling, sizes), list(np.diag(WHOLE // sizes)))


def resample_pod_counts(weights: NDArray[np.float64], seed: int) -> Iterator[tuple[NDArray[np.int64], float]]:
    """Yield random samples of pod counts per kind, drawn from `weights`, each with its fraction of all draws."""
    draws = np.random.default_rng(seed).multinomial(RESAMPLED_PODS, weights / weights.sum(), size=RESAMPLES)
    for pods, count in zip(*np.unique(draws, axis=0, return_counts=True), strict=True):
        yield pods, count / RESAMPLES


def _best_value_by_free_capacity(sizes: NDArray[np.int64], values: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the highest total value of fractional requests that fit on a GPU with 0 to 1000 thousandths free.

    Notes
    -----
    One request size at a time. Taking it any number of times is a running maximum over the residuals that differ by a
    multiple of its size, less the value of those multiples: array operations instead of a loop over residuals.
    """
    best = np.zeros(WHOLE + 1)
    for size, value in zip(sizes.tolist(), values.tolist(), strict=True):
        rows = -(-len(best) // size)
        padded = np.full(rows * size, -np.inf)
        padded[: len(best)] = best
        taken = np.arange(rows)[:, None] * value
        best = (np.maximum.accumulate(padded.reshape(rows, size) - taken, axis=0) + taken).ravel()[: len(best)]
    return np.maximum.accumulate(best)


def _most_valuable_gpu_filling(sizes: NDArray[np.int64], values: NDArray[np.float64]) -> NDArray[np.int64]:
    """Return how many requests of each size make the most valuable filling of one GPU."""
    best = _best_value_by_free_capacity(sizes, values)
    pattern = np.zeros(len(sizes), dtype=np.int64)
    capacity = WHOLE
    while capacity >= sizes[0] and best[capacity] > 0:
        fits = sizes[sizes <= capacity]
        total = np.where(values[: len(fits)] > 0, best[capacity - fits] + values[: len(fits)], 0)
        chosen = int(np.argmax(total))
        if total[chosen] < best[capacity] - 1e-12 or not values[chosen]:
            capacity -= 1
            continue
        pattern[chosen] += 1
        capacity -= int(sizes[chosen])
    return pattern


def gpu_per_cpu_at_quantiles(expected_workload: targets.TargetWorkload) -> NDArray[np.int64]:
    """Return the GPU capacity that one milli-CPU supports, at each of `QUANTILES` of the workload's CPU per GPU.

    The unit is micro-GPUs times 1024. The array is empty if no expected pod requests both CPU and GPUs.
    """
    rows = [
        (item.pod.cpu_milli / item.pod.total_gpu_milli, item.count * item.pod.total_gpu_milli)
        for item in expected_workload.items
        if item.pod.total_gpu_milli
    ]
    rows = sorted((ratio, weight) for ratio, weight in rows)
    if not rows or not rows[-1][0]:
        return np.zeros(0, dtype=np.int64)
    ratios, weights = np.array(rows).T
    cumulated = np.cumsum(weights) / weights.sum()
    at = np.searchsorted(cumulated, np.array(QUANTILES) / 10)
    kept = ratios[at][ratios[at] > 0]
    return np.asarray(np.rint(WHOLE * STRANDED_SCALE / kept), dtype=np.int64)


def cpu_scarcity_factor_milli(fleet: topologies.Topology, expected_workload: targets.TargetWorkload) -> int:
    """Return the factor, in thousandths and at least 1000, by which CPU-only pods raise the cost of CPU in scoring.

    While the workload requests less CPU per GPU than the cluster has, CPU-only pods use what GPU pods leave over.
    Beyond `SCARCE_CPU` they compete. Over the next 5% of the cluster's ratio, the factor rises to all pods' CPU divided
    by the GPU pods' CPU.
    """
    cpu = sum(item.count * item.pod.cpu_milli for item in expected_workload.items)
    beside_gpus = sum(item.count * item.pod.cpu_milli for item in expected_workload.items if item.pod.gpus)
    gpu = sum(item.count * item.pod.total_gpu_milli for item in expected_workload.items)
    if not gpu or not beside_gpus:
        return 1000
    scarcity = 1000 * cpu * fleet.total_gpus * WHOLE // (gpu * max(1, int(fleet.cpu_milli.sum())))
    ramp = min(1000, max(0, 20 * (scarcity - SCARCE_CPU)))
    return 1000 + ramp * (1000 * cpu // beside_gpus - 1000) // 1000


def gpu_model_demand_by_node(
    fleet: topologies.Topology, expected_workload: targets.TargetWorkload
) -> NDArray[np.int64]:
    """Return, for each node, the expected demand that requires its GPU model, in thousandths of that model's capacity.

    A request that allows several models is divided among them in proportion to their capacity.
    """
    if not any(item.pod.gpu_models for item in expected_workload.items):
        return np.zeros(len(fleet.nodes), dtype=np.int64)
    model = topologies.first_gpu_model_by_node(fleet)
    capacity = {str(name): int(fleet.gpus[model == name].sum()) for name in np.unique(model) if name}
    total = sum(item.count * item.pod.total_gpu_milli for item in expected_workload.items)
    price = dict.fromkeys(capacity, 0.0)
    for item in expected_workload.items:
        named = [name for name in dict.fromkeys(item.pod.gpu_models) if name in capacity]
        if item.pod.total_gpu_milli and named:
            share = item.count * item.pod.total_gpu_milli / total
            for name in named:
                price[name] += share * fleet.total_gpus / sum(capacity[other] for other in named)
    return np.array([round(1000 * price.get(str(name), 0.0)) for name in model], dtype=np.int64)


def demand_fraction_by_pod_size(expected_workload: targets.TargetWorkload) -> dict[int, int]:
    """Return, for each pod size above one whole GPU, its fraction (of 1024) of the workload's total GPU demand."""
    total = sum(item.count * item.pod.total_gpu_milli for item in expected_workload.items)
    demand: dict[int, int] = {}
    for item in expected_workload.items:
        if item.pod.kind is requests.RequestKind.WHOLE and item.pod.gpus > 1:
            demand[item.pod.gpus] = demand.get(item.pod.gpus, 0) + item.count * item.pod.total_gpu_milli
    return {gpus: milli * 1024 // total for gpus, milli in sorted(demand.items())}


def whole_node_demand_by_node(
    fleet: topologies.Topology, expected_workload: targets.TargetWorkload
) -> NDArray[np.int64]:
    """Return how much each node is needed whole, in thousandths of the mean for nodes of its size, and at most 1000.

    The expected pods that fill a node are divided evenly among the nodes whose GPU model they accept. If no such pod
    selects a model, the result is 1000 everywhere.
    """
    model = topologies.first_gpu_model_by_node(fleet)
    need, pods = np.zeros((2, len(fleet.nodes)), dtype=np.int64)
    for item in expected_workload.items:
        if item.pod.kind is requests.RequestKind.WHOLE and (filled := fleet.gpus == item.pod.gpus).any():
            accepted = filled & np.isin(model, item.pod.gpu_models) if item.pod.gpu_models else filled
            need[accepted] += 1000 * item.count * int(filled.sum()) // max(1, int(accepted.sum()))
            pods[filled] += item.count
    return np.where(pods > 0, np.minimum(1000, need // np.maximum(pods, 1)), 1000)
