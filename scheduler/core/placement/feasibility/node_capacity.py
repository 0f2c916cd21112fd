"""Counts how many identical pods fit on each node, and which resource limits them.

This module makes no choices. Its counts prove infeasibility and add up to the capacities of domains.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import devices, reasons, requests
from scheduler.core.placement.feasibility import device_capacity
from scheduler.core.snapshot import demands, snapshots, topologies

Counts = device_capacity.Counts
UNLIMITED = device_capacity.UNLIMITED
ALL = device_capacity.ALL


@dataclass(frozen=True, slots=True, eq=False)
class ResourceLimit:
    """How many pods one resource, considered alone, allows on each node.

    Attributes
    ----------
    reason : Reason
        The reason code of a rejection caused by this resource.
    unit : str
        The readable unit of `free`, such as ``"GPUs"`` or ``"milli-CPU"``.
    each : int
        The units that one pod needs.
    free : ndarray of int64, shape (N,)
        The free units on each node that the pod may use.
    pods : ndarray of int32, shape (N,)
        The pods allowed on each node. This is less than ``free // each`` if the free units are fragmented.
    """

    reason: reasons.Reason
    unit: str
    each: int
    free: NDArray[np.int64]
    pods: Counts


def count_fitting_pods_by_node(
    snapshot: snapshots.Snapshot,
    pod: demands.CompiledRequest,
    start_node: int = 0,
    end_node: int | None = None,
    upper_bound: bool = False,
) -> Counts:
    """Return how many pods of one request every node of an interval can take now.

    Parameters
    ----------
    start_node, end_node : int
        Nodes ``[start_node, end_node)``; by default all.
    upper_bound : bool
        Whether to include the pods that an incomplete search for constrained devices has not ruled out.

    Returns
    -------
    ndarray of int32, shape (end_node - start_node,)
        Exact: that many equal pods can be taken one after the other, and not one more. 0 on nodes that are down.

    Notes
    -----
    GPUs, CPU, memory, NICs and accelerators of a node do not depend on each other, so the minimum of their counts
    is the count. Pods of several requests compete, so their counts do not add up.
    """
    part = slice(start_node, end_node)
    fit = np.minimum(snapshot.pods_free[part], UNLIMITED)
    if pod.kind is not requests.RequestKind.CPU:
        np.minimum(fit, device_capacity.count_pods_fitting_free_gpus(snapshot, pod, part), out=fit)
    elif pod.admitted is not None:
        fit *= pod.eligible[part] > 0
    if pod.cpu_milli:
        np.minimum(fit, snapshot.cpu_free[part] // pod.cpu_milli, out=fit)
    if pod.memory_mib:
        np.minimum(fit, snapshot.memory_free[part] // pod.memory_mib, out=fit)
    if pod.nics:
        np.minimum(fit, pod.count_free_matching_nics(snapshot.nic_mask, part) // pod.nics, out=fit)
    if pod.rules is not None:
        np.minimum(fit, device_capacity.count_pods_under_device_rules(snapshot, pod, part, upper_bound), out=fit)
    for kind, count in pod.request.accelerators:
        np.minimum(fit, _free_accelerators_by_node(snapshot, kind)[part] // count, out=fit)
    for name, amount in pod.request.resources:
        np.minimum(fit, snapshot.free_extra_resource_by_node(name)[part] // amount, out=fit)
    np.maximum(fit, 0, out=fit)
    fit *= snapshot.up[part]
    return fit.astype(np.int32)


def is_device_search_incomplete(snapshot: snapshots.Snapshot, pod: demands.CompiledRequest) -> bool:
    """Return whether a node may fit more pods than the search for constrained devices has found."""
    return pod.rules is not None and not np.array_equal(
        count_fitting_pods_by_node(snapshot, pod), count_fitting_pods_by_node(snapshot, pod, upper_bound=True)
    )


def pod_count_upper_bound_by_node(
    snapshot: snapshots.Snapshot,
    pod: requests.PodRequest,
    compile_request: Callable[[requests.PodRequest], demands.CompiledRequest],
) -> Counts:
    """Return an upper bound on the pods that fit on each node, by summing over the request and its alternatives."""
    first, *others = (
        count_fitting_pods_by_node(snapshot, compile_request(variant)) for variant in (pod, *pod.alternatives)
    )
    return sum(others, first)


def pod_limits_by_resource(snapshot: snapshots.Snapshot, pod: demands.CompiledRequest) -> Iterator[ResourceLimit]:
    """Yield a `ResourceLimit` for each requested resource, GPUs first, with the pods per node that this resource alone allows.

    `count_fitting_pods_by_node` with `upper_bound` equals the minimum of their `pods`. The limits are computed only to
    explain a rejection.
    """
    up = snapshot.up
    if pod.kind is not requests.RequestKind.CPU:
        free = _free_gpu_units_by_node(snapshot, pod) * up
        yield ResourceLimit(
            _gpu_shortage_reason(pod),
            _gpu_unit_name(pod),
            _gpu_units_per_pod(pod),
            free,
            device_capacity.count_pods_fitting_free_gpus(snapshot, pod) * up,
        )
    if pod.rules is not None:
        sets = device_capacity.count_pods_under_device_rules(snapshot, pod, upper_bound=True) * up
        yield ResourceLimit(
            reasons.Reason.SHAPE, device_capacity.describe_device_rules(pod), 1, sets.astype(np.int64), sets
        )
    plain = [
        (reasons.Reason.CPU, "milli-CPU", pod.cpu_milli, snapshot.cpu_free),
        (reasons.Reason.MEMORY, "MiB of memory", pod.memory_mib, snapshot.memory_free),
    ]
    if pod.nics:
        nics = pod.count_free_matching_nics(snapshot.nic_mask, ALL)
        plain.append((reasons.Reason.NICS, "NICs", pod.nics, nics))
    plain.append((reasons.Reason.PODS, "pod slots", 1, snapshot.pods_free))
    for kind, count in pod.request.accelerators:
        plain.append((reasons.Reason.ACCELERATORS, kind, count, _free_accelerators_by_node(snapshot, kind)))
    for name, count in pod.request.resources:
        plain.append((reasons.Reason.RESOURCE, name, count, snapshot.free_extra_resource_by_node(name)))
    is_open = np.logical_and(pod.eligible, up).astype(np.int64)
    for reason, unit, each, amount in plain:
        if each:
            usable = np.maximum(amount, 0) * is_open
            yield ResourceLimit(reason, unit, each, usable, np.minimum(usable // each, UNLIMITED).astype(np.int32))


def _free_gpu_units_by_node(snapshot: snapshots.Snapshot, pod: demands.CompiledRequest) -> NDArray[np.int64]:
    """Return each node's free GPU capacity in the unit of the request: whole GPUs, milli-GPUs or MIG partitions."""
    match pod.kind:
        case requests.RequestKind.WHOLE:
            return np.asarray(np.bitwise_count(snapshot.free_mask & pod.eligible), dtype=np.int64)
        case requests.RequestKind.SHARE:
            milli = snapshot.free_milli_for_sharing_mode(pod.request.sharing) * device_capacity.eligible_gpu_matrix(
                pod, snapshot.topology.width
            )
            return np.asarray(milli.sum(axis=1, dtype=np.int64))
        case _:
            return device_capacity.count_fitting_mig_partitions(snapshot, pod).astype(np.int64)


def _gpu_units_per_pod(pod: demands.CompiledRequest) -> int:
    """Return a pod's GPU request in its own unit: whole GPUs, milli-GPUs or MIG partitions."""
    return pod.total_gpu_milli if pod.kind is requests.RequestKind.SHARE else pod.gpus


def _gpu_unit_name(pod: demands.CompiledRequest) -> str:
    """Return the unit of a pod's GPU request for messages, such as "GPUs" or "GPU milli"."""
    if pod.kind is requests.RequestKind.SHARE:
        return "GPU milli"
    if devices.PROFILE_SEPARATOR in pod.request.mig:
        return f"{pod.request.mig}{reasons.PARTITION_SETS}"
    return f"{pod.request.mig} partitions" if pod.kind is requests.RequestKind.MIG else "GPUs"


def _gpu_shortage_reason(pod: demands.CompiledRequest) -> reasons.Reason:
    """Return the reason code for a pod that lacks GPUs or MIG partitions."""
    return reasons.Reason.PARTITION if pod.kind is requests.RequestKind.MIG else reasons.Reason.GPUS


def _free_accelerators_by_node(snapshot: snapshots.Snapshot, kind: str) -> NDArray[np.int64]:
    """Return each node's number of free accelerators of a kind, or zeros if the cluster has none."""
    free = snapshot.accelerators_free.get(kind)
    return np.zeros(len(snapshot.up), dtype=np.int64) if free is None else free


@lru_cache(maxsize=4)
def empty_cluster_snapshot(fleet: topologies.Topology) -> snapshots.Snapshot:
    """Return a cached snapshot of the empty cluster. It is shared, so callers must not modify it."""
    return snapshots.empty(fleet)
