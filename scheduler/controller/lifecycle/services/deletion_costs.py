"""Chooses the ``pod-deletion-cost`` of a service's pods, by which a ReplicaSet picks those that a scale-down removes."""

from collections import defaultdict

from scheduler.controller.lifecycle.context import Context
from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.gang.queries import replicas
from scheduler.core.model import names
from scheduler.core.placement import scale_downs
from scheduler.inputs.cluster import ownership
from scheduler.inputs.cluster.indexes import service_index
from scheduler.inputs.node_rules import served_pools
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, services, well_known

type Change = tuple[pods.Pod, dict[str, str | None]]
"""A pod, and the annotations to write on it. None removes one."""

KEYS = (well_known.DELETION_COST, names.ADDED_DELETION_COST)


def is_foreign(pod: pods.Pod) -> bool:
    """Return whether somebody else has set a pod's deletion cost."""
    return pod.annotations.get(well_known.DELETION_COST) not in (None, pod.annotations.get(names.ADDED_DELETION_COST))


def changes(ctx: Context, service: services.Service) -> list[Change]:
    """Return the pods whose costs are out of date, beginning with those that a scale-down should remove first.

    The pod to keep longest costs -1, the next -2, and so on. A scale-down then changes no other pod's cost, and any
    positive cost that a user sets protects a pod at once.
    """
    every = [pod for each in service.replicas for pod in each.members]
    if service.spec is None:
        return []
    if any(is_foreign(pod) or not _is_steered(ctx, pod) for pod in every):
        marked = (pod for pod in every if names.ADDED_DELETION_COST in pod.annotations)
        return [(pod, dict.fromkeys(KEYS[1:] if is_foreign(pod) else KEYS)) for pod in marked]
    by_owner = defaultdict(list)  # A ReplicaSet compares only its own pods.
    for pod in sorted(every, key=lambda pod: (pod.created, pod.name), reverse=True):  # The oldest are the warm ones.
        if pod.node in ctx.machine.snapshot.topology.row:
            by_owner[pod.owner.name].append(pod)
    orders = (_in_order(ctx, service, bound) for bound in by_owner.values() if len(bound) > 1)
    costs = ((pod, str(cost)) for order in orders for cost, pod in enumerate(order, -len(order)))
    return [(pod, dict.fromkeys(KEYS, cost)) for pod, cost in costs if pod.annotations.get(KEYS[0]) != cost]


def _in_order(ctx: Context, service: services.Service, bound: list[pods.Pod]) -> list[pods.Pod]:
    snapshot = ctx.machine.snapshot
    alone = {node: _is_alone(ctx, service, node) for node in {pod.node for pod in bound}}
    candidates = [
        scale_downs.Replica(snapshot.topology.row[pod.node], _gpus(ctx, pod), alone[pod.node]) for pod in bound
    ]
    others = [node for each in partners(ctx, service) for node in each.nodes]
    return [
        bound[index]
        for index in scale_downs.replica_removal_order(snapshot, candidates, _spread(ctx, bound[0]), others)
    ]


def partners(ctx: Context, service: services.Service) -> list[pool_replicas.Peer]:
    """Return the replicas of the other stages of a service's pool."""
    keys = (ctx.cache.plans.holders.get(each.members[0].uid, "") for each in service.replicas)
    gang = next((ctx.machine.placed_gangs[key].gang for key in keys if key in ctx.machine.placed_gangs), None)
    if gang is None or (own := gang.replica) is None or not (own.pool and own.stage):
        return []
    peers = replicas.list_peer_replicas(ctx.machine, gang)
    return [each for each in peers if each.replica.stage not in ("", own.stage) and each.replica.unit == own.unit]


def _is_steered(ctx: Context, pod: pods.Pod) -> bool:
    gang = ctx.gang_of(pod)
    given = pod.ungated or ownership.has_opted_in_to_muster(pod, ctx.cache)
    ours = given and not ownership.is_left_to_other_scheduler(pod, ctx.cache)
    return pod.owner.kind == services.REPLICA_SET and gang is not None and gang.kind == identities.STANDALONE and ours


def _gpus(ctx: Context, pod: pods.Pod) -> int:
    key, placed_gangs = ctx.cache.plans.holders.get(pod.uid, ""), ctx.machine.placed_gangs
    return placed_gangs[key].gang.gpus if key in placed_gangs else sum(count for _, count in pod.plugin_devices)


def _is_alone(ctx: Context, service: services.Service, node: str) -> bool:
    there = (pod for pod in ctx.cache.indexed.on_node(node) if service_index.uses_devices(pod))
    staying = (pod for pod in there if not services.is_terminating_or_finished(pod) and pod.owner.kind != "DaemonSet")
    return all(service_index.of_pod(pod) == service.name for pod in staying)


def _spread(ctx: Context, pod: pods.Pod) -> scale_downs.Spread:
    if pod.shared_rules:
        return "even"
    replica = served_pools.replica([pod], services.service_membership_of_pod(pod), ctx.cache)
    return "redundant" if replica and replica.spread else "none"
