"""The filter that precedes every scoring rule: which nodes can fit one pod."""

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import requests
from scheduler.core.placement.feasibility import device_capacity, partitions
from scheduler.core.snapshot import demands, snapshots


def nodes_that_fit_pod(
    snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: NDArray[np.int64]
) -> NDArray[np.bool_]:
    """Return for each of `nodes` whether one pod fits there now, devices and all, shape (n,).

    Whatever this reads for a pod of only whole GPUs, CPU and memory must be part of the keys of `known_costs`.
    """
    ok = snapshot.up[nodes] & (snapshot.pods_free[nodes] >= 1)
    if demand.cpu_milli:  # Free CPU is negative on a node that resized pods have overcommitted.
        ok &= snapshot.cpu_free[nodes] >= demand.cpu_milli
    if demand.memory_mib:
        ok &= snapshot.memory_free[nodes] >= demand.memory_mib
    if demand.nics:
        ok &= demand.count_free_matching_nics(snapshot.nic_mask, nodes) >= demand.nics
    for kind, count in demand.request.accelerators:
        free = snapshot.accelerators_free.get(kind)
        ok &= np.zeros(len(nodes), np.bool_) if free is None else free[nodes] >= count
    for name, amount in demand.request.resources:
        ok &= snapshot.free_extra_resource_by_node(name)[nodes] >= amount
    if demand.rules is not None:
        ok &= device_capacity.count_pods_under_device_rules(snapshot, demand, nodes) >= 1
    if demand.parts:
        ok &= device_capacity.count_pods_fitting_free_gpus(snapshot, demand, nodes) >= 1
    match demand.kind:
        case requests.RequestKind.CPU if demand.admitted is not None:
            ok &= demand.eligible[nodes] > 0
        case requests.RequestKind.WHOLE:
            ok &= np.bitwise_count(snapshot.free_mask[nodes] & demand.eligible[nodes]) >= demand.gpus
        case requests.RequestKind.SHARE:
            ok &= gpus_that_fit_share(snapshot, demand, nodes).any(axis=1)
        case requests.RequestKind.MIG:
            ok &= _count_fitting_mig_instances(snapshot, demand, nodes) >= demand.gpus
    return np.asarray(ok)


def gpus_that_fit_share(
    snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: NDArray[np.int64]
) -> NDArray[np.bool_]:
    """Return which GPUs of `nodes` can take the pod's share, shape (n, G)."""
    return eligible_gpu_matrix(demand, nodes, snapshot.gpu_free.shape[1]) & (
        snapshot.free_milli_for_sharing_mode(demand.request.sharing, nodes) >= demand.gpu_milli
    )


def eligible_gpu_matrix(
    demand: demands.CompiledRequest, nodes: NDArray[np.int64], max_gpus_per_node: int
) -> NDArray[np.bool_]:
    """Expand the eligible-GPU masks of `nodes` into a Boolean matrix of shape (n, width)."""
    bits = demand.eligible[nodes, None] >> np.arange(max_gpus_per_node, dtype=np.uint32)[None, :] & np.uint32(1)
    return bits.astype(np.bool_)


def _count_fitting_mig_instances(
    snapshot: snapshots.Snapshot, demand: demands.CompiledRequest, nodes: NDArray[np.int64]
) -> NDArray[np.int64]:
    """Count the MIG instances that still fit, in the best order of placing them."""
    used = snapshot.slices_used[nodes]
    able = eligible_gpu_matrix(demand, nodes, used.shape[1]) & (
        (snapshot.gpu_free[nodes] == snapshots.FULL) | (used != 0)
    )
    capacity = partitions.count_fitting_instances_per_gpu(demand, snapshot.topology.shape[nodes], used)
    return np.asarray(np.where(able, capacity, 0).sum(axis=1, dtype=np.int64))
