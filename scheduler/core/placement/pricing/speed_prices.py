"""Prices slow GPUs, and protects fast ones for the pods that need them only as far as they are in use.

Sparing a machine is free while another is as fast, so among equally fast models the pressure is constant.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.placement import gpu_speeds
from scheduler.core.snapshot import fleet_caches, snapshots, topologies

type Ints = NDArray[np.int64]

UTILIZATION_STEPS = 16
"""The use of a GPU model, and that of the cluster, are each measured in this many steps. Prices go by their sum."""

PROTECTION = np.clip(250 * (np.arange(2 * UTILIZATION_STEPS + 1) - UTILIZATION_STEPS), 0, 1000)
"""By step, the thousandths of its full pressure that a fast model has: none up to half use, and all from five eighths."""

LEVERAGE = 16
"""How many times its own pressure a model may gain to offset its speed. Rare pods thus protect little."""


@fleet_caches.cache_per_topology(16)
def logarithmic_slowdown_by_node(fleet: topologies.Topology, configured_speeds: gpu_speeds.ConfiguredSpeeds) -> Ints:
    """Return how much longer a job runs on each node than on the fastest, as 1000 times the logarithm of the ratio.

    With the logarithm, the choice between two models does not depend on a third. An unknown model pays nothing.
    """
    speed = gpu_speeds.relative_speed_by_node(fleet, configured_speeds)
    speed = np.where(speed > 0, speed, 1000)
    return np.asarray(np.rint(1000 * np.log(1000 / speed)), dtype=np.int64)


class NumberedModels(NamedTuple):
    """The number that identifies each node's GPU model, and the cluster's count of GPUs for each such number."""

    model_of_node: Ints
    gpus_of_model: Ints


@fleet_caches.cache_per_topology(1)
def number_gpu_models(fleet: topologies.Topology) -> NumberedModels:
    """Give each GPU model a number, and return the number of each node's model and the GPU count of each model."""
    of_shapes = np.unique(
        [name or "" for name in topologies.first_gpu_model_by_node_shape(fleet)], return_inverse=True
    )[1]
    model = of_shapes.astype(np.int64)[fleet.shape]
    return NumberedModels(model, np.bincount(model, fleet.gpus).astype(np.int64))


def gpu_utilization_steps_by_node(snapshot: snapshots.Snapshot) -> Ints:
    """Return for each node the utilization of its GPU model plus that of all GPUs, each from 0 to `UTILIZATION_STEPS`.

    A GPU counts as used unless it is entirely free. The whole cluster counts because the pods that need a model come
    more often when it is busy.
    """
    model, gpus = number_gpu_models(snapshot.topology)
    used = gpus - np.bincount(model, np.bitwise_count(snapshot.free_mask)).astype(np.int64)
    return (
        UTILIZATION_STEPS * used // np.maximum(gpus, 1) + UTILIZATION_STEPS * int(used.sum()) // max(1, int(gpus.sum()))
    )[model]


def gpu_model_contention_cost(
    utilization_steps: Ints, base_cost: Ints, slowdown_by_node: Ints, speed_weight: int, pressure_weight: int
) -> Ints:
    """Return each node's cost of taking a GPU model that other pods need, at the given utilization.

    Policies call this cost "pressure". It starts from the constant `base_cost`, and `slowdown_by_node` is the result of
    `logarithmic_slowdown_by_node`. An idle fast model costs nothing. At high utilization, the cost also offsets its
    lead over the slowest model, so that its last GPUs go to the pods that need them.
    """
    lead = speed_weight * (slowdown_by_node.max(initial=0) - slowdown_by_node)
    full = base_cost + np.minimum(lead // max(1, pressure_weight), LEVERAGE * base_cost)
    return discount_cost_of_idle_fast_gpus(utilization_steps, full, slowdown_by_node * bool(speed_weight))


def discount_cost_of_idle_fast_gpus(utilization_steps: Ints, full_cost: Ints, slowdown_by_node: Ints) -> Ints:
    """Return each node's `full_cost`, the cost of taking a GPU that other pods need, lowered while GPUs are idle.

    `utilization_steps` is the result of `gpu_utilization_steps_by_node`, and `slowdown_by_node` that of
    `logarithmic_slowdown_by_node`. Nodes of the slowest GPU model keep their full cost.
    """
    return np.where(
        slowdown_by_node < slowdown_by_node.max(initial=0), full_cost * PROTECTION[utilization_steps] // 1000, full_cost
    )
