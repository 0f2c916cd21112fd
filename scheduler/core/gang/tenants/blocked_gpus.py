"""Counts the GPUs that a pod blocks with its requests for CPU and memory, so that its tenant's quota is charged for them.

A GPU's share of a node is the node's allocatable CPU and memory, divided by its GPUs. A pod that requests more than the
share of its GPUs leaves too little for the others. Its charge is the median of what it would block on the nodes on
which it could run, weighted by their GPUs. So a few unusual nodes neither lower nor raise it, it is known before the pod
is placed, and Muster's choice of a node never turns a covered job into a borrower.

The charge is stored in `PodRequest.blocked_milli`. Whatever is derived from a gang therefore costs the same, and the
ledger takes back exactly what it has booked. `handlers.quota_charges` updates all gangs when the nodes change.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import queue_config
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs, node_constraints, plugin_resources, requests
from scheduler.core.snapshot import fleet_caches, node_masks, topologies

CACHE_SIZE = 4096
"""How many answers are cached for each topology."""


class NodeSize(NamedTuple):
    """A node's devices in milli-GPUs, as a quota counts them, and its allocatable CPU and memory."""

    gpu_milli: int
    cpu_milli: int
    memory_mib: int


class BlockedGpus(NamedTuple):
    """The milli-GPUs that a pod blocks on a node, and the resource with which it does so."""

    milli: int
    resource: Literal["cpu", "memory"]
    node: NodeSize


type Rule = Callable[[requests.PodRequest], BlockedGpus | None]


def with_blocked_gpu_charges(
    gang: gangs.Gang, fleet: topologies.Topology | None, legacy_charge_rule: queue_config.EarlierCharge | None = None
) -> gangs.Gang:
    """Return `gang` with each request's `blocked_milli` set to the GPUs that its CPU and memory block on `fleet`.

    If `fleet` is None, those charges are removed. The result is the same object if no charge has changed.
    """
    if fleet is None and not any(map(_may_have_blocked_gpu_charge, gang.roles)):
        return gang
    roles = tuple(
        _role_with_blocked_gpu_charges(
            role, lambda pod: None if fleet is None else gpus_blocked_by_pod(pod, fleet, legacy_charge_rule)
        )
        for role in gang.roles
    )
    return gang if _are_identical_objects(roles, gang.roles) else replace(gang, roles=roles)


def _may_have_blocked_gpu_charge(role: gangs.Role) -> bool:
    """Return whether a role may carry a charge for blocked GPUs, on its request, an alternative or its followers."""
    return bool(role.request.blocked_milli or role.request.alternatives or role.followers)


def _are_identical_objects(new: tuple[object, ...], old: tuple[object, ...]) -> bool:
    """Compare by identity, because requests that differ only in their charge are equal."""
    return all(one is other for one, other in zip(new, old, strict=True))


def _role_with_blocked_gpu_charges(role: gangs.Role, find_blocked_gpus: Rule) -> gangs.Role:
    request, followers = _request_with_blocked_gpu_charge(role.request, find_blocked_gpus), role.followers
    if followers is not None:
        asks = followers.asks and _request_with_blocked_gpu_charge(followers.asks, find_blocked_gpus)
        later = tuple(_role_with_blocked_gpu_charges(each, find_blocked_gpus) for each in followers.roles)
        if not _are_identical_objects((asks, *later), (followers.asks, *followers.roles)):
            followers = replace(followers, asks=asks, roles=later)
    if request is role.request and followers is role.followers:
        return role
    return replace(role, request=request, followers=followers)


def _request_with_blocked_gpu_charge(pod: requests.PodRequest, find_blocked_gpus: Rule) -> requests.PodRequest:
    found = find_blocked_gpus(pod)
    milli = found.milli if found else 0
    alternatives = pod.alternatives and tuple(
        _request_with_blocked_gpu_charge(each, find_blocked_gpus) for each in pod.alternatives
    )
    if milli == pod.blocked_milli and (not alternatives or _are_identical_objects(alternatives, pod.alternatives)):
        return pod
    return replace(pod, blocked_milli=milli, alternatives=alternatives)


def gpus_blocked_by_pod(
    pod: requests.PodRequest, fleet: topologies.Topology, legacy_charge_rule: queue_config.EarlierCharge | None = None
) -> BlockedGpus | None:
    """Return the GPUs that a pod's CPU or memory request blocks on a typical node, or None if it requests as many GPUs.

    `legacy_charge_rule` selects how an earlier release charged. A pod without GPUs is not charged, and neither is one
    that fits on no node.
    """
    own = quotas.requested_milli_ignoring_alternatives(1, pod)
    if legacy_charge_rule == "requested" or _blocks_no_extra_gpus_anywhere(pod, own, fleet):
        return None
    return _median_or_least_blocked_gpus(
        fleet, replace(pod, nodes=_constraints_from_pod_spec_only(pod.nodes)), legacy_charge_rule == "most-generous"
    )


@fleet_caches.cache_per_topology(CACHE_SIZE)
def _median_or_least_blocked_gpus(
    fleet: topologies.Topology, pod: requests.PodRequest, takes_least: bool
) -> BlockedGpus | None:
    """Return the median of the GPUs that a pod blocks on its suitable nodes, or with `takes_least` the minimum.

    The result is None if that is no more than the pod requests. Each node may have its own size, differing by a few
    MiB.
    """
    own = quotas.requested_milli_ignoring_alternatives(1, pod)
    sizes = _count_suitable_nodes_by_size(fleet, pod.gpus > 0, pod.gpu_models, pod.accelerators, pod.nodes)
    costs = sorted(
        (found, count * size.gpu_milli)
        for size, count in sizes
        if (found := _gpus_blocked_on_node_size(pod, own, size))
    )
    rest = 0 if takes_least else sum(milli for _, milli in costs) // 2
    for found, milli in costs:
        if (rest := rest - milli) < 0:  # Of two equal halves, the stricter decides, as it protects other tenants.
            return found if found.milli > own else None
    return None


def gpus_blocked_on_assigned_node(pod: requests.PodRequest, fleet: topologies.Topology, row: int) -> BlockedGpus | None:
    """Return the GPUs that a pod's CPU or memory request blocks on the node `row`, or None if it requests as many GPUs.

    The pod's quota charge may be lower.
    """
    own = quotas.requested_milli_ignoring_alternatives(1, pod)
    if _blocks_no_extra_gpus_anywhere(pod, own, fleet):
        return None
    node = NodeSize(*(int(each[row]) for each in (_gpu_milli_by_node(fleet), fleet.cpu_milli, fleet.memory_mib)))
    found = _gpus_blocked_on_node_size(pod, own, node)
    return found if found and found.milli > own else None


def _blocks_no_extra_gpus_anywhere(pod: requests.PodRequest, requested_milli: int, fleet: topologies.Topology) -> bool:
    """Return whether a pod requests no more CPU and memory per GPU than every node has, and so blocks no further GPUs."""
    cpu_share, memory_share = _least_cpu_and_memory_per_milli(fleet)
    return not requested_milli or (
        pod.cpu_milli <= requested_milli * cpu_share and pod.memory_mib <= requested_milli * memory_share
    )


def _gpus_blocked_on_node_size(pod: requests.PodRequest, requested_milli: int, node: NodeSize) -> BlockedGpus | None:
    """Return the GPUs that a pod's CPU or memory request blocks on a node of this size; None if it does not fit."""
    if requested_milli > node.gpu_milli or pod.cpu_milli > node.cpu_milli or pod.memory_mib > node.memory_mib:
        return None
    by_cpu = pod.cpu_milli * node.memory_mib > pod.memory_mib * node.cpu_milli
    requested, allocatable = (pod.cpu_milli, node.cpu_milli) if by_cpu else (pod.memory_mib, node.memory_mib)
    milli = node.gpu_milli * requested // max(1, allocatable)
    # If fewer such pods fit than the GPUs would hold, a node is full with them, and they share the cost of all its GPUs.
    if milli > requested_milli and (pods := allocatable // requested) < node.gpu_milli // requested_milli:
        milli = node.gpu_milli // pods
    return BlockedGpus(milli, "cpu" if by_cpu else "memory", node)


def _constraints_from_pod_spec_only(nodes: node_constraints.NodeConstraints) -> node_constraints.NodeConstraints:
    """Return the constraints of a pod's own spec. Those of its volumes and of other pods are unknown once it runs."""

    def own(required: tuple[node_constraints.Requirement, ...]) -> tuple[node_constraints.Requirement, ...]:
        return tuple(each for each in required if not (each.passing or each.volume))

    terms = tuple(map(own, nodes.terms))
    return node_constraints.NodeConstraints(own(nodes.selector), terms if all(terms) else (), nodes.tolerations)


@fleet_caches.cache_per_topology(1)
def _gpu_milli_by_node(fleet: topologies.Topology) -> NDArray[np.int64]:
    """Return each node's devices in milli-GPUs, including time slices and the MIG partitions of a device plugin."""
    milli = fleet.gpus.astype(np.int64) * quotas.WHOLE
    for kind, counts in fleet.accelerators.items():
        if plugin_resources.is_plugin_resource_name(kind):
            part = plugin_resources.gpu_fraction_per_unit(kind)
            milli = milli + counts * quotas.WHOLE * part.numerator // part.denominator
    return milli


@fleet_caches.cache_per_topology(1)
def _least_cpu_and_memory_per_milli(fleet: topologies.Topology) -> tuple[float, float]:
    """Return the least CPU and memory that a node has for a milli-GPU. Most pods are within both."""
    milli = _gpu_milli_by_node(fleet)
    cpu, memory = (
        float((amounts[milli > 0] / milli[milli > 0]).min(initial=np.inf))
        for amounts in (fleet.cpu_milli, fleet.memory_mib)
    )
    return cpu, memory


@fleet_caches.cache_per_topology(CACHE_SIZE)
def _count_suitable_nodes_by_size(
    fleet: topologies.Topology,
    needs_gpus: bool,
    models: tuple[str, ...],
    accelerators: tuple[tuple[str, int], ...],
    constraints: node_constraints.NodeConstraints,
) -> tuple[tuple[NodeSize, int], ...]:
    """Count by size the nodes that suit a pod, whether or not they are free, cordoned or healthy."""
    has_model = [any(not models or gpu.model.name in models for gpu in shape.machine.gpus) for shape in fleet.shapes]
    eligible = node_masks.find_eligible_nodes(fleet, constraints)
    suits = eligible.selected & (np.array(has_model, dtype=np.bool_)[fleet.shape] | (not needs_gpus))
    for kind, count in accelerators:
        suits &= fleet.accelerators.get(kind, 0) >= count
    if (suits & eligible.tolerated).any():  # Otherwise its nodes were tainted after it had started.
        suits &= eligible.tolerated
    columns = (each[suits].tolist() for each in (_gpu_milli_by_node(fleet), fleet.cpu_milli, fleet.memory_mib))
    return tuple(Counter(map(NodeSize, *columns, strict=False)).items())
