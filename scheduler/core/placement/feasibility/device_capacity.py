"""Counts how many identical pods fit on each node's free GPUs, shares and partitions, including device constraints."""

import itertools
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import requests
from scheduler.core.placement.feasibility import partitions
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
    used = snapshot.slices_used[selected_nodes]
    usable = (used > 0) | (snapshot.gpu_free[selected_nodes] == snapshots.FULL)
    usable &= eligible_gpu_matrix(pod, snapshot.topology.width, selected_nodes)
    capacity = partitions.count_fitting_instances_per_gpu(pod, snapshot.topology.shape[selected_nodes], used)
    return np.asarray(np.where(usable, capacity, 0).sum(axis=1, dtype=np.int32))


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


def count_pods_under_device_constraints(
    snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, selected_nodes: NodeSelection = ALL
) -> Counts:
    """Return how many pods fit on each node under the pod's device constraints. Unschedulable nodes may be counted.

    Notes
    -----
    The count is exact. Attribute groups are disjoint, so their capacities add up. Under a distinct constraint, p pods
    get g devices each if and only if the groups, counted with at most p devices each, have p * g.
    """
    assert pod.groups is not None
    if pod.groups.requires_distinct_across_gpus_and_nics:
        return count_pods_with_distinct_groups(
            *count_free_devices_by_group(snapshot, pod, selected_nodes), pod.gpus, pod.nics
        )
    sets_per_group = count_device_sets_by_group(snapshot, pod, selected_nodes)
    if not pod.groups.rule.distinct:
        return np.asarray(sets_per_group.sum(axis=1, dtype=np.int32) // np.int32(pod.groups.rule.sets))
    each = pod.gpus if pod.groups.rule.gpus else pod.nics
    fit = np.zeros(len(sets_per_group), dtype=np.int32)
    for pods in range(1, int(sets_per_group.sum(axis=1).max(initial=0)) // each + 1):
        fit[np.minimum(sets_per_group, pods).sum(axis=1) >= pods * each] = pods
    return fit


def count_pods_with_distinct_groups(
    free_gpus_by_group: Counts, free_nics_by_group: Counts, gpus_per_pod: int, nics_per_pod: int
) -> Counts:
    """Return how many pods fit on each node if no pod may have two devices from the same attribute group.

    An attribute group is the devices of a node with one value of the constrained attribute, such as one NUMA node.
    `free_gpus_by_group` and `free_nics_by_group` are indexed by node and group.

    Notes
    -----
    The count is exact. A group serves each of p pods at most once. The three sums are the cuts of the flow from both
    device kinds to the groups, and an equitable edge colouring divides that flow among the pods.
    """
    fit = np.zeros(len(free_gpus_by_group), dtype=np.int32)
    cuts = (
        (free_gpus_by_group, gpus_per_pod),
        (free_nics_by_group, nics_per_pod),
        (free_gpus_by_group + free_nics_by_group, gpus_per_pod + nics_per_pod),
    )
    for pods in range(1, int(free_gpus_by_group.sum(axis=1).max(initial=0)) // gpus_per_pod + 1):
        fit[
            np.all([np.minimum(free_devices, pods).sum(axis=1) >= pods * each for free_devices, each in cuts], axis=0)
        ] = pods
    return fit


def count_free_devices_by_group(
    snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, selected_nodes: NodeSelection
) -> tuple[Counts, Counts]:
    """Count the available GPUs and NICs separately, by node and attribute group, for a pod with a distinct constraint.

    An attribute group is the devices of a node with one value of the constrained attribute, such as one NUMA node.
    """
    assert pod.groups is not None
    rules = replace(pod.groups.rule, nics=False), replace(pod.groups.rule, gpus=False)
    gpus, nics = (
        count_device_sets_by_group(snapshot, replace(pod, groups=replace(pod.groups, rule=rule)), selected_nodes)
        for rule in rules
    )
    return gpus, nics


def count_device_sets_by_group(
    snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, selected_nodes: NodeSelection = ALL
) -> Counts:
    """Count how many of a pod's sets of matching devices fit, by selected node and by attribute group.

    An attribute group is the devices of a node with one value of the constrained attribute, such as one NUMA node.
    Under a distinct constraint, single devices are counted instead of sets.
    """
    assert pod.groups is not None
    rule, layout_indices = pod.groups.rule, snapshot.topology.shape[selected_nodes]
    sets_per_group = np.zeros((len(layout_indices), pod.groups.gpus.shape[1]), dtype=np.int32)
    for group in range(sets_per_group.shape[1]):
        sets = np.full(len(layout_indices), UNLIMITED, dtype=np.int32)
        if rule.gpus and pod.gpus:
            eligible = np.zeros_like(pod.eligible)
            eligible[selected_nodes] = pod.eligible[selected_nodes] & pod.groups.gpus[layout_indices, group]
            gpus = 1 if rule.distinct else pod.gpus // rule.sets
            sets = np.minimum(
                sets, count_pods_fitting_free_gpus(snapshot, replace(pod, gpus=gpus, eligible=eligible), selected_nodes)
            )
        if rule.nics and pod.nics:
            nics = 1 if rule.distinct else pod.nics // rule.sets
            suiting = (
                pod.free_matching_nic_masks(snapshot.nic_mask, selected_nodes) & pod.groups.nics[layout_indices, group]
            )
            free = np.bitwise_count(suiting).astype(np.int32)
            sets = np.minimum(sets, free // np.int32(nics))
        sets_per_group[:, group] = sets
    for (
        numa,
        resource,
        amount,
    ) in rule.takes:  # The groups of one NUMA node share its resource, so the first ones get it.
        there = pod.groups.numa[layout_indices] == numa
        left = np.maximum(snapshot.free_extra_resource_by_node(resource)[selected_nodes], 0) // amount
        served = np.minimum((sets_per_group * there).cumsum(axis=1), left[:, None])
        sets_per_group = np.where(there, np.diff(served, axis=1, prepend=0), sets_per_group).astype(np.int32)
    return sets_per_group


def describe_device_constraints(pod: demands.CompiledRequest) -> str:
    """Describe the pod's device constraints for a message, such as "sets of devices that agree in numa"."""
    rules = pod.request.device_constraints
    verb = "differ" if rules[0].distinct else "agree"
    beside = ", with enough CPUs on their NUMA node" if rules[0].takes else ""
    return f"sets of devices that {verb} in {' and '.join(rule.attribute for rule in rules)}{beside}"
