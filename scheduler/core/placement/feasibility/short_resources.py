"""Finds the limiting resource and its shortfall when all nodes together fit too few pods of a role."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import demands, fleet_caches, snapshots, topologies

type Limits = Sequence[node_capacity.ResourceLimit]

DEVICE_REASONS = (reasons.Reason.GPUS, reasons.Reason.PARTITION, reasons.Reason.SHAPE)


def resource_shortage_rejection(
    snapshot: snapshots.Snapshot,
    pod: demands.CompiledRequest,
    pods_needed: int,
    closest_domain: int,
    within_domain: int,
    earlier_pods_by_node: NDArray[np.int64] | None = None,
) -> reasons.Rejection:
    """Return a rejection that names the limiting resource and its shortfall. The caller fills in the level.

    Parameters
    ----------
    pods_needed : int
        The number of pods, which exceeds the capacity of `within_domain`.
    closest_domain : int
        The domain inside it that is closest to fitting, or -1.
    earlier_pods_by_node : ndarray of int64, shape (N,), optional
        For each node, the number of identical pods that are placed there first.

    Notes
    -----
    The first choice is a resource of which one pod needs more than any node has. Next is a resource that on its own
    allows too few pods, and last the resource whose freeing would let the most pods fit. A GPU shortfall is counted
    over the domain. For other resources in use, the rejection names the node that is closest to fitting one more pod.
    """
    tree = snapshot.topology.tree
    free_limits = _resource_limits_in_domain(snapshot, pod, within_domain)
    if earlier_pods_by_node is not None:
        free_limits = [
            replace(
                each,
                free=each.free - earlier_pods_by_node * each.each,
                pods=(each.pods - earlier_pods_by_node).astype(np.int32),
            )
            for each in free_limits
        ]
    empty, oversized = _empty_cluster_limits_and_rejection(snapshot.topology, pod, within_domain)
    if oversized:
        return oversized
    alone = [int(limit.pods.sum(dtype=np.int64)) for limit in free_limits]
    enough = min(alone) >= pods_needed
    row = _most_helpful_resource_index(free_limits, empty) if enough else alone.index(min(alone))
    limit, nearest = free_limits[row], tree.names[closest_domain] if closest_domain >= 0 else ""
    node_rejection = (
        None
        if limit.reason in DEVICE_REASONS
        else _rejection_for_closest_node(snapshot, free_limits, empty, row, closest_domain)
    )
    rows = slice(tree.first_node[closest_domain], tree.last_node[closest_domain]) if closest_domain >= 0 else slice(0)
    together = int(np.minimum.reduce([each.pods[rows] for each in free_limits]).sum(dtype=np.int64))
    if node_rejection is not None:
        return (
            node_rejection.with_causes_appended(Cause.from_facts("MorePods", pods=pods_needed - together))
            if pods_needed - together > 1
            else node_rejection
        )
    if enough:
        others = [other.unit for other in free_limits if (other.pods < limit.pods).any()]
        causes = (Cause.from_facts("OnDifferentNodes", units=(limit.unit, *others)),) if others else ()
        return reasons.Rejection("", limit.reason, nearest=nearest, missing=pods_needed - together, causes=causes)
    free, pods = int(limit.free[rows].sum()), int(limit.pods[rows].sum(dtype=np.int64))
    if limit.reason is reasons.Reason.GPUS and int(limit.free.sum()) >= pods_needed * limit.each:
        causes = () if pods else (_fragmented_gpus_cause(pod, limit),)
        return reasons.Rejection("", reasons.Reason.SHAPE, nearest=nearest, missing=pods_needed - pods, causes=causes)
    if free < pods_needed * limit.each:
        return reasons.Rejection(
            "", limit.reason, nearest=nearest, missing=pods_needed * limit.each - free, resource=limit.unit
        )
    return reasons.Rejection("", limit.reason, nearest=nearest, missing=pods_needed - pods)


def resources_whose_freeing_suffices(
    snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, pods_needed: int
) -> Iterator[node_capacity.ResourceLimit]:
    """Yield each resource that, if entirely freed, would let `pods_needed` pods fit. Yield nothing if they already fit."""
    now = list(node_capacity.pod_limits_by_resource(snapshot, pod))
    if np.minimum.reduce([limit.pods for limit in now]).sum(dtype=np.int64) >= pods_needed:
        return
    empty = list(node_capacity.pod_limits_by_resource(node_capacity.empty_cluster_snapshot(snapshot.topology), pod))
    for name, limit in {requests.normalize_host_port_resource(limit.unit): limit for limit in now}.items():
        freed = [
            (idle if requests.normalize_host_port_resource(each.unit) == name else each).pods
            for each, idle in zip(now, empty, strict=True)
        ]
        if (np.minimum.reduce(freed) * snapshot.up).sum(dtype=np.int64) >= pods_needed:
            yield limit


def _fragmented_gpus_cause(pod: demands.CompiledRequest, limit: node_capacity.ResourceLimit) -> Cause:
    """Return the cause for a pod that fits on no node because the free GPU capacity is fragmented."""
    is_share = pod.kind is requests.RequestKind.SHARE
    if pod.parts and pod.gpus > 1:
        return Cause.from_facts("ScatteredParts", gpus=pod.gpus, milli=pod.gpu_milli * is_share)
    if is_share:
        return Cause.from_facts("ScatteredShare", each=limit.each)
    return Cause.from_facts("ScatteredGPUs", each=limit.each, most=int(limit.free.max()))


@fleet_caches.cache_per_topology(16)
def _empty_cluster_limits_and_rejection(
    fleet: topologies.Topology, pod: demands.CompiledRequest, within_domain: int
) -> tuple[Limits, reasons.Rejection | None]:
    """Return a pod's limits in the empty cluster, which callers must not change, and why it fits no node at all."""
    idle = node_capacity.empty_cluster_snapshot(fleet)
    limits = _resource_limits_in_domain(idle, pod, within_domain)
    return limits, None if within_domain else _rejection_for_oversized_pod(idle, limits)


def _rejection_for_oversized_pod(
    snapshot: snapshots.Snapshot, empty_cluster_limits: Limits
) -> reasons.Rejection | None:
    """Return a rejection if one pod requests more of a resource than the largest node has, otherwise None."""
    for limit in empty_cluster_limits:
        node = int(limit.free.argmax())
        most = int(limit.free[node])
        if limit.reason is not reasons.Reason.SHAPE and 0 < most < limit.each:
            cause = Cause.from_facts("Oversized", pods=1, each=limit.each, unit=limit.unit, most=most)
            name, reason = snapshot.topology.nodes[node].name, reasons.Reason.POD_TOO_LARGE
            return reasons.Rejection("", reason, "", name, limit.each - most, limit.unit, causes=(cause,))
    return None


def node_mask_of_domain(snapshot: snapshots.Snapshot, domain: int) -> NDArray[np.int32]:
    """Return 1 for the nodes of a domain and 0 for all others."""
    tree = snapshot.topology.tree
    mask = np.zeros(len(snapshot.up), dtype=np.int32)
    if domain >= 0:
        mask[tree.first_node[domain] : tree.last_node[domain]] = 1
    return mask


def _resource_limits_in_domain(snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, domain: int) -> Limits:
    """Return, for each requested resource, how many such pods it allows on each node, with zeros outside `domain`."""
    every = node_capacity.pod_limits_by_resource(snapshot, pod)
    if not domain:
        return list(every)
    mask = node_mask_of_domain(snapshot, domain)
    return [replace(limit, free=limit.free * mask, pods=limit.pods * mask) for limit in every]


def _most_helpful_resource_index(current_limits: Limits, empty_cluster_limits: Limits) -> int:
    """Return the index of the resource whose freeing would let the most pods fit.

    Ties go to the resource that would allow the most pods if it were unlimited, then to the first.
    """
    totals = []
    for row, limit in enumerate(empty_cluster_limits):
        others = np.minimum.reduce([other.pods for i, other in enumerate(current_limits) if i != row])
        freed = np.minimum(others, np.maximum(limit.pods, current_limits[row].pods))
        totals.append((int(freed.sum(dtype=np.int64)), int(others.sum(dtype=np.int64))))
    return totals.index(max(totals))


def _rejection_for_closest_node(
    snapshot: snapshots.Snapshot, current_limits: Limits, empty_cluster_limits: Limits, resource_index: int, domain: int
) -> reasons.Rejection | None:
    """Return a rejection naming the node with the smallest shortfall of the given resource for one more pod.

    Return None if freeing that resource would help on no node of the domain.
    """
    limit = current_limits[resource_index]
    others = [other.pods for i, other in enumerate(current_limits) if i != resource_index]
    could = np.minimum.reduce([empty_cluster_limits[resource_index].pods, *others]) * node_mask_of_domain(
        snapshot, domain
    )
    nodes = np.flatnonzero(could > limit.pods)
    if not len(nodes):
        return None
    missing = limit.each * (limit.pods[nodes].astype(np.int64) + 1) - limit.free[nodes]
    node = int(missing.argmin())
    name = snapshot.topology.nodes[int(nodes[node])].name
    return reasons.Rejection("", limit.reason, nearest=name, missing=int(missing[node]), resource=limit.unit)
