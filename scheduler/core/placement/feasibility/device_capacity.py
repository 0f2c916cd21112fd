"""Counts how many identical pods fit on each node's free GPUs, shares and partitions, including device constraints."""

import itertools
from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import device_rules, requests
from scheduler.core.placement.feasibility import device_search, partitions
from scheduler.core.snapshot import demands, snapshots, topologies

Counts = NDArray[np.int32]

type NodeSelection = slice | NDArray[np.int64]
"""A selection of node rows, as a slice or an index array."""

UNLIMITED = 1 << 30
"""The pod count that stands for no limit, used for resources that the pod does not request."""

ALL = slice(None)


def count_pods_fitting_free_gpus(
    snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, selected_nodes: NodeSelection = ALL
) -> Counts:
    """Return how many pods fit on each selected node, considering only GPUs. Unschedulable nodes may be counted."""
    if pod.parts:
        return count_fitting_multi_selector_pods(
            snapshot.free_milli_for_sharing_mode(pod.request.sharing, selected_nodes) // np.int32(pod.gpu_milli),
            pod,
            selected_nodes,
        )
    match pod.kind:
        case requests.RequestKind.CPU:
            return np.full(len(snapshot.up[selected_nodes]), UNLIMITED, dtype=np.int32)
        case requests.RequestKind.WHOLE:
            free = np.bitwise_count(snapshot.free_mask[selected_nodes] & pod.eligible[selected_nodes])
            return np.asarray(count_pods_from_free_devices(free, pod.gpus), dtype=np.int32)
        case requests.RequestKind.SHARE:
            shares = snapshot.free_milli_for_sharing_mode(pod.request.sharing, selected_nodes) // np.int32(
                pod.gpu_milli
            )
            if not _are_all_gpus_eligible(snapshot.topology, pod, selected_nodes):
                shares *= eligible_gpu_matrix(pod, snapshot.topology.width, selected_nodes)
            return np.asarray(shares.sum(axis=1, dtype=np.int32))
        case requests.RequestKind.MIG:
            return np.asarray(count_fitting_mig_partitions(snapshot, pod, selected_nodes) // np.int32(pod.gpus))


def count_pods_from_free_devices(free: NDArray[np.uint8], devices_per_pod: int) -> NDArray[np.uint8]:
    """Return how many pods of `devices_per_pod` devices fit on each node, given its number of `free` devices.

    A node has far fewer than 255 devices, but a pod may request more.
    """
    return free // np.uint8(min(devices_per_pod, 255))


def count_fitting_multi_selector_pods(
    pod_slots_by_gpu: NDArray[np.integer], pod: demands.CompiledRequest, selected_nodes: NodeSelection
) -> Counts:
    """Return how many pods fit on each node if a pod requests several sets of GPUs ("parts") with different selectors.

    Each requested GPU must be a distinct device that matches its selector.

    Parameters
    ----------
    pod_slots_by_gpu : ndarray, shape (n, G)
        How many more pods each GPU can take. The rows are the nodes of `selected_nodes`, or several states of its only
        node.

    Notes
    -----
    The count is exact, by Hall's theorem. p pods fit if and only if, for every set of parts with k GPUs in total, the
    GPUs that match any of them have p * k places, with no GPU counting for more than p. So without its j emptiest GPUs
    a node needs p * (k - j) places, for every j below k.
    """
    columns = np.arange(pod_slots_by_gpu.shape[1], dtype=np.uint32)
    fit = np.full(len(pod_slots_by_gpu), UNLIMITED if pod.gpus <= len(columns) else 0, dtype=np.int32)
    for some in (some for size in range(len(pod.parts)) for some in itertools.combinations(pod.parts, size + 1)):
        suiting = np.bitwise_or.reduce([mask[selected_nodes] for _, mask in some]) & pod.eligible[selected_nodes]
        sums = np.sort(pod_slots_by_gpu * (suiting[:, None] >> columns & np.uint32(1)), axis=1).cumsum(axis=1)[:, ::-1]
        needed = np.arange(sum(count for count, _ in some), 0, -1)[: len(columns)]
        fit = np.minimum(fit, (sums[:, : len(needed)] // needed).min(axis=1, initial=UNLIMITED))
    return fit.astype(np.int32)


def count_fitting_mig_partitions(
    snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, selected_nodes: NodeSelection = ALL
) -> Counts:
    """Return how many more partitions of the pod's profile every node holds, in the best order of placing them."""
    return np.asarray(_count_fitting_mig_partitions_by_gpu(snapshot, pod, selected_nodes).sum(axis=1, dtype=np.int32))


def _count_fitting_mig_partitions_by_gpu(
    snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, selected_nodes: NodeSelection
) -> NDArray[np.integer]:
    used = snapshot.slices_used[selected_nodes]
    usable = (used > 0) | (snapshot.gpu_free[selected_nodes] == snapshots.FULL)
    usable &= eligible_gpu_matrix(pod, snapshot.topology.width, selected_nodes)
    capacity = partitions.count_fitting_instances_per_gpu(pod, snapshot.topology.shape[selected_nodes], used)
    return np.where(usable, capacity, 0)


def eligible_gpu_matrix(
    pod: demands.CompiledRequest, max_gpus_per_node: int, selected_nodes: NodeSelection = ALL
) -> NDArray[np.bool_]:
    """Return the eligible GPUs of every node as a row of flags, shape (N, width)."""
    columns = np.arange(max_gpus_per_node, dtype=np.uint32)
    return (pod.eligible[selected_nodes, None] >> columns & np.uint32(1)).astype(np.bool_)


def _are_all_gpus_eligible(
    fleet: topologies.Topology, pod: demands.CompiledRequest, selected_nodes: NodeSelection
) -> bool:
    """Return whether every GPU of the nodes matches the request. In that common case no masking is needed."""
    return bool((pod.eligible[selected_nodes] == fleet.all_gpus[selected_nodes]).all())


def count_pods_under_device_rules(
    snapshot: snapshots.Snapshot,
    pod: demands.CompiledRequest,
    selected_nodes: NodeSelection = ALL,
    upper_bound: bool = False,
) -> Counts:
    """Return how many pods fit on each node under the pod's `device_rules`. Unschedulable nodes may be counted.

    If the search takes more than `device_search.MAX_CLUSTER_STEPS`, only the emptiest nodes are counted. With
    `upper_bound`, the count includes the pods that an incomplete search has not ruled out.
    """
    assert pod.rules is not None
    rows, positions = np.arange(len(pod.rules))[selected_nodes], pod.rules[selected_nodes]
    if pod.admitted is not None:  # Spend no steps on nodes that the pod may not use.
        positions = np.where(pod.eligible[selected_nodes] > 0, positions, -1)
    fit = np.where(positions >= 0, UNLIMITED * upper_bound, 0).astype(np.int32)
    free_gpus = np.bitwise_count(snapshot.free_mask[selected_nodes] & pod.eligible[selected_nodes])
    emptiest_first = positions[np.argsort(~free_gpus, kind="stable")]
    steps = device_search.MAX_CLUSTER_STEPS // pod.request.device_rules[0].alternatives
    for position in dict.fromkeys(emptiest_first[emptiest_first >= 0].tolist()):
        there = positions == position
        problem, free = (
            device_search.prepare(pod.request.device_rules[position]),
            free_stocks(snapshot, pod, rows[there]),
        )
        found, most, steps = device_search.count_pods(problem, free, int(there.sum()), steps)
        fit[there] = most if upper_bound else found
        if steps <= 0:
            break
    return fit


def free_stocks(
    snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, nodes: NDArray[np.int64]
) -> Callable[[device_search.Stock], NDArray[np.int64]]:
    """Return a function that tells how much each of `nodes` has free of a GPU, NIC or resource that a pod may take.

    The unit of a GPU is what the pod takes of one: all of it, a share or a partition.
    """
    if pod.kind is requests.RequestKind.MIG:
        gpus = _count_fitting_mig_partitions_by_gpu(snapshot, pod, nodes)
    else:
        gpus = snapshot.free_milli_for_sharing_mode(pod.request.sharing, nodes) // np.int32(pod.gpu_milli)
        gpus = gpus * eligible_gpu_matrix(pod, snapshot.topology.width, nodes)
    nics = pod.free_matching_nic_masks(snapshot.nic_mask, nodes)

    def free(stock: device_search.Stock) -> NDArray[np.int64]:
        name, index = stock
        if index < 0:
            return np.maximum(snapshot.free_extra_resource_by_node(name)[nodes], 0)
        if name == device_rules.NIC:
            return np.asarray(nics >> index & 1, dtype=np.int64)
        return np.asarray(gpus[:, index : index + 1].sum(axis=1, dtype=np.int64))  # The GPU may have left the cluster.

    return free


def describe_device_rules(pod: demands.CompiledRequest) -> str:
    """Describe the pod's `device_rules` for a message, such as "sets of devices that agree in numaNode"."""
    rules, phrases = pod.request.device_rules[0], []
    for verb, distinct in (("agree", False), ("differ", True)):
        named = (each.attribute for each in rules.constraints if each.attribute and each.distinct == distinct)
        if attributes := " and ".join(dict.fromkeys(name.rpartition("/")[2] for name in named)):
            phrases.append(f"{verb} in {attributes}")
    others = f", including those of class {' and '.join(rules.other_classes)}" if rules.other_classes else ""
    return f"sets of devices that {' and '.join(phrases) or 'match its requests'}{others}"
