"""Detects roles that each fit on their own, but together exceed the capacity of the nodes that they may use."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import gangs, reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.core.placement.feasibility import node_capacity, refusals
from scheduler.core.snapshot import demands, fleet_caches, snapshots, topologies

type Gpus = NDArray[np.uint32]
"""A mask of GPUs for each node."""


def find_permanent_rejection(fleet: topologies.Topology, gang: gangs.Gang) -> reasons.Rejection | None:
    """Return a permanent rejection if the roles together exceed their eligible nodes even when those are empty."""
    if gang.size < 2 or not (len(gang.roles) > 1 or gang.roles[0].request.alternatives):
        return None
    asks = gangs.Gang("", gang.roles, constraint=gang.constraint, min_member=gang.min_member)
    block = _rejection_in_empty_cluster(fleet, refusals.without_transient_constraints(asks))
    return None if block is None else block.for_gang(gang, permanent=True)


@fleet_caches.cache_per_topology(4096)
def _rejection_in_empty_cluster(fleet: topologies.Topology, gang: gangs.Gang) -> reasons.Rejection | None:
    """Return a rejection if the roles together exceed their eligible nodes in the empty cluster, otherwise None."""
    wanted = [
        lower_bound_demand_of_alternatives(role.request, partial(demands.compile_pod_request, fleet))
        for role in gang.roles
    ]
    block = find_shared_pool_shortage(node_capacity.empty_cluster_snapshot(fleet), gang, wanted)
    return replace(block, reason=reasons.Reason.TOO_LARGE) if block and not block.level else block


def lower_bound_demand_of_alternatives(
    request: requests.PodRequest, compile_request: Callable[[requests.PodRequest], demands.CompiledRequest]
) -> demands.CompiledRequest:
    """Merge a pod's alternative requests into a lower bound: the smallest amounts, and every GPU that any accepts."""
    each = [compile_request(pod) for pod in (request, *request.alternatives)]
    return replace(
        each[0],
        gpus=min(pod.gpus if pod.kind is requests.RequestKind.WHOLE else 0 for pod in each),
        cpu_milli=min(pod.cpu_milli for pod in each),
        memory_mib=min(pod.memory_mib for pod in each),
        eligible=np.bitwise_or.reduce([pod.eligible for pod in each]),
    )


def find_shared_pool_shortage(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    role_requests: Sequence[demands.CompiledRequest],
    within_domain: int = 0,
) -> reasons.Rejection | None:
    """Return a rejection if the roles' total needs exceed a pool of nodes that they are limited to, otherwise None.

    A pool consists of the GPUs eligible for one role, or for any role. All roles that can use nothing outside a pool
    must fit into it together. If `within_domain` is given, only that domain is considered.
    """
    tree, level = snapshot.topology.tree, gang.constraint.required
    domains = np.array([within_domain]) if within_domain else tree.domains_at_level(tree.level_index(level) or 0)
    every_role = zip(gang.roles, role_requests, refusals.minimum_pod_counts_by_role(gang), strict=True)
    roles = [(role, pod, count) for role, pod, count in every_role if count]
    suiting = [pod.eligible for _, pod, _ in roles]
    pools = {pool.tobytes(): pool for pool in (np.bitwise_or.reduce(suiting), *suiting)}
    for pool in pools.values() if len(domains) else ():
        inside = [(role, pod, count) for role, pod, count in roles if not (pod.eligible & ~pool).any()]
        for reason, unit, free, need in _list_free_and_needed_in_pool(
            snapshot, pool, [(pod, count) for _, pod, count in inside]
        ):
            capacity = tree.sum_by_domain(np.maximum(free, 0).astype(np.int64) * (pool > 0) * snapshot.up)[domains]
            if need > capacity.max():
                some = () if len(inside) == len(roles) else tuple(role.name for role, _, _ in inside)
                cause, nearest = (
                    Cause.from_facts("Pool", roles=some, several=len(gang.roles) > 1),
                    tree.names[domains[capacity.argmax()]],
                )
                return reasons.Rejection("", reason, level, nearest, need - int(capacity.max()), unit, causes=(cause,))
    return None


def _list_free_and_needed_in_pool(
    snapshot: snapshots.Snapshot, pool: Gpus, pods: Sequence[tuple[demands.CompiledRequest, int]]
) -> Iterator[tuple[reasons.Reason, str, NDArray[np.integer], int]]:
    """Yield ``(reason, unit, free amount per node, total needed)`` for each resource of the ``(demand, count)`` pairs."""
    whole = [(pod.gpus, count) for pod, count in pods if pod.kind is requests.RequestKind.WHOLE and pod.gpus]
    free = np.bitwise_count(snapshot.free_mask & pool).astype(np.int64)
    yield reasons.Reason.GPUS, "GPUs", free, sum(gpus * count for gpus, count in whole)
    for size in sorted({gpus for gpus, _ in whole}, reverse=True):
        yield reasons.Reason.SHAPE, "pods", free // size, sum(gpus // size * count for gpus, count in whole)
    yield reasons.Reason.CPU, "milli-CPU", snapshot.cpu_free, sum(pod.cpu_milli * count for pod, count in pods)
    yield reasons.Reason.MEMORY, "MiB of memory", snapshot.memory_free, sum(pod.memory_mib * n for pod, n in pods)
