"""Chooses the node of a pod with `schedulerName: muster` that is in no plan, such as a launcher without devices.

This step runs where a gated pod is left to kube-scheduler. It preempts nothing.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.actions import (
    Bind,
    Condition,
    CountForeignUsage,
    SetCondition,
    Step,
    Ungate,
    WakeAt,
)
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.views.binding import node_filters, scheduler_signs
from scheduler.core.model import causes, names, node_constraints, topology_spread
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks
from scheduler.inputs.cluster import ownership, shared_claims
from scheduler.inputs.node_rules import binding_limits, framework, inter_pod_affinity, pod_topology_spread, registry
from scheduler.inputs.objects import pod_spreading, pods, volumes
from scheduler.inputs.workloads import gang_specs

REPLICA_SETS = ("ReplicaSet", "StatefulSet", "ReplicationController")
"""The owners whose pods kube-scheduler spreads over nodes and zones by default."""

POD_CPU_MILLI = 100
"""Counted for each pod on a node when nodes are compared, so that pods without requests are spread too."""


def bind(ctx: Context, action: Ungate, failed: Mapping[str, Mapping[str, int]], now: float) -> Step[None]:
    """Bind a pod or report why it waits. Pods that are ahead of it in the queue and fit on its node are bound first.

    `failed` counts each pod's failed attempts by UID and node. The nodes with the fewest are tried first.
    """
    pod = action.pod
    node = yield from _choose(ctx, action, failed.get(pod.uid, {}), now)
    waiting = filter(None, map(ctx.cache.pod_of, ctx.nodeless)) if node else ()
    for other in sorted((other for other in waiting if _position(other) < _position(pod)), key=_position):
        if node and not node_filters.NodeFilters(ctx.cache).misfit(other, node):
            yield from _bind(other, (yield from _choose(ctx, Ungate(other), failed.get(other.uid, {}), now)))
            node = yield from _choose(ctx, action, failed.get(pod.uid, {}), now)
    yield from _bind(pod, node)


def _position(pod: pods.Pod) -> tuple[int, str, str]:
    return -pod.priority, pod.created, pod.key


def _bind(pod: pods.Pod, node: str) -> Step[None]:
    if node:
        yield Bind(pod, node)
        yield CountForeignUsage()


def _choose(ctx: Context, action: Ungate, failed: Mapping[str, int], now: float) -> Step[str]:
    """Return the pod's node, or report why it has none and return ""."""
    pod = action.pod
    cache, gang = ctx.cache, ctx.gang_of(pod)
    ctx.nodeless.discard(pod.uid)
    if gang is None or pod.is_finished_or_abandoned or pod.gates != (names.GATE,) or pod.uid in cache.plans.assumed:
        return ""
    try:
        wanted = _constrained(ctx, pod)
    except gang_specs.NotYet as awaited:
        yield WakeAt(gang, now + patience.BEHIND_S)
        yield from _report_once(ctx, pod, Condition.HELD, Cause.from_facts("PodAwaits", what=str(awaited)))
        return ""
    except ValueError as error:
        yield from _report_once(ctx, pod, Condition.REFUSED, Cause.from_facts("PodRefused", problem=str(error)))
        return ""
    wanted = replace(wanted, nodes=framework.requiring(wanted.nodes, action.required))
    if ctx.awaits_labels(wanted.nodes):
        yield WakeAt(gang, now + patience.LABELS_S)
        return ""
    filters = node_filters.NodeFilters(cache)
    if node := next((name for name in _candidates(ctx, wanted, failed) if not filters.misfit(pod, name)), ""):
        return node
    if gang.key not in ctx.registry.gangs:
        ctx.nodeless.add(pod.uid)
    yield WakeAt(gang, now + patience.BEHIND_S)  # freed CPUs wake no gang
    why = Cause.from_facts("NoNodeFits", cpu_milli=pod.cpu_milli, memory_mib=pod.memory_mib, selector=str(wanted.nodes))
    if pod.claims:  # a new node would not have their devices
        yield from _report_once(ctx, pod, Condition.HELD, why)
    elif not scheduler_signs.is_refused(pod):
        yield SetCondition([pod], Condition.UNSCHEDULABLE, cause=why)
    return ""


def _report_once(ctx: Context, pod: pods.Pod, condition: Condition, why: Cause) -> Step[None]:
    if pod.unbound or ctx.unbound_causes.get(pod.uid) != why:
        ctx.unbound_causes[pod.uid] = why
        yield SetCondition([pod], condition, cause=why)


def _constrained(ctx: Context, pod: pods.Pod) -> pods.Pod:
    """Return the pod with the constraints of all node rules. Raise `NotYet` if it must wait, or another ValueError."""
    cache = ctx.cache
    binding_limits.check(pod, cache)
    ownership.validate_device_requests(pod, cache)
    registry.run_pre_enqueue_hooks(pod, cache)
    claims = [cache.claim(pod.namespace, ref.claim) for ref in pod.claims]
    if pod.plugin_devices or any(claim is None or claim.rows is None for claim in claims):
        raise gang_specs.NotYet("its devices")
    return registry.apply_node_rules_and_subscribe(pod, ctx.view.context(ctx.compiled))


def _requirements(ctx: Context, pod: pods.Pod) -> Iterator[node_constraints.Requirement]:
    """Yield what the decision machine enforces for planned pods: the node of shared devices, and topology spread."""
    for claim in (ctx.cache.claim(pod.namespace, ref.claim) for ref in pod.claims):
        if claim is not None and claim.node:
            yield node_constraints.build_allowed_nodes_requirement((claim.node,), "", causes.Source.ALLOCATED_CLAIMS)
    terms = {(term.topology, pod_spreading.group(term.pods)): term for term in pod.spread}
    written = ctx.cache.pod_of(pod.uid) or pod  # volumes and other pods do not change which domains count
    for rule in pod.shared_rules:
        if rule.skew and not rule.soft:
            term = terms[rule.level, rule.group]
            counts = pod_topology_spread.by_value(rule, term, written, ctx.cache, ctx.compiled, {pod.uid})
            full = topology_spread.SpreadCounter(counts, rule.skew, rule.wanted).full_domains(True)
            yield framework.on_label(rule.level, "NotIn", sorted(full), "", causes.Source.TOPOLOGY_SPREAD)


def _candidates(ctx: Context, pod: pods.Pod, failed: Mapping[str, int]) -> Iterator[str]:
    """Yield the nodes with capacity for the pod: by preferences, without GPUs, away from its replicas, by free CPUs."""
    fleet, free = ctx.compiled.topology, ctx.machine.snapshot
    fits = (free.cpu_free >= pod.cpu_milli) & (free.memory_free >= pod.memory_mib) & (free.pods_free > 0)
    for resource, amount in (*pod.resources, *pod.extended):
        fits &= free.free_extra_resource_by_node(resource) >= amount
    if (own := ctx.cache.plans.set_aside.get(pod.uid, "")) in fleet.row:
        fits[fleet.row[own]] = True
    usable = fits | shared_claims.is_counted(pod, ctx.cache.plans.holders, ctx.cache)
    usable &= node_masks.find_eligible_nodes(
        fleet, framework.requiring(pod.nodes, _requirements(ctx, pod))
    ).allowed_by_all_constraints
    liked = np.zeros(len(fleet.nodes))
    for weight, term in pod.nodes.preferred:
        liked += (
            weight * node_masks.find_eligible_nodes(fleet, node_constraints.NodeConstraints(terms=(term,))).selected
        )
    taints = node_masks.label_values_by_node(fleet, node_constraints.AVOIDED_TAINTS_LABEL)
    avoided = [
        bool(each and node_constraints.should_avoid_taints(each, pod.nodes.tolerations)) for each in taints.values
    ]
    spare = free.cpu_free - POD_CPU_MILLI * (fleet.max_pods - free.pods_free)
    failures = np.zeros(len(fleet.nodes))
    for name in filter(fleet.row.__contains__, failed):
        failures[fleet.row[name]] = failed[name]
    order = np.lexsort(
        (-spare, *_replicas(ctx, pod), fleet.gpus > 0, -liked, np.array(avoided)[taints.code], failures, ~fits)
    )
    best_first = (fleet.nodes[row].name for row in order[usable[order]])
    return (name for name in best_first if not ctx.compiled.closes(name, pod.nodes))


def _replicas(ctx: Context, pod: pods.Pod) -> list[NDArray[np.int64]]:
    """Count the pod's fellow replicas in each node's zone and on each node, unless it has spread constraints of its own."""
    cache, fleet = ctx.cache, ctx.compiled.topology
    if pod.owner.kind not in REPLICA_SETS or pod.spread or pod.spreads_of_others:
        return []
    fellows = (other for other in cache.indexed.in_namespace(pod.namespace) if other.owner == pod.owner)
    nodes = Counter(cache.node_of(other) for other in fellows if not (other.finished or other.deleting))
    on_node = np.array([nodes[node.name] for node in fleet.nodes], dtype=np.int64)
    zones = [inter_pod_affinity.label_value(volumes.ZONES[0], node.name, cache) or "" for node in fleet.nodes]
    codes = np.unique(zones, return_inverse=True)[1]
    return [np.bincount(codes, on_node).astype(np.int64)[codes], on_node]
