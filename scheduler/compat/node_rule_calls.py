"""Adapters for the node filters and requeueing sets that releases offered before node rules had a registry."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, cast

from scheduler.controller.lifecycle.views import gang_views, held_devices
from scheduler.controller.lifecycle.views.planning import write_checks
from scheduler.core.model.node_constraints import NodeConstraints, Requirement
from scheduler.inputs.cluster import caches, fleet, gang_index, subscriptions, unpinned_pods
from scheduler.inputs.cluster.indexes import pod_terms
from scheduler.inputs.node_rules import (
    dynamic_resources,
    framework,
    inter_pod_affinity,
    job_rules,
    label_rules,
    local_disks,
    node_declared_features,
    node_name,
    node_volume_limits,
    pod_topology_spread,
    registry,
    served_pools,
    shared_devices,
    shared_volumes,
    storage_capacity,
    volume_binding,
)
from scheduler.inputs.objects.pods import Pod
from scheduler.inputs.workloads import plans
from scheduler.inputs.workloads.observed_gangs import Identity, Member, ObservedGang

_VOLUMES = volume_binding.VolumeBinding.wake_ups


def _context(known: caches.ClusterCache) -> framework.Context:
    """Return the inputs for a node filter that needs only cached API objects, and not the device inventory."""
    return framework.Context(known, cast(fleet.Compiled, None))


def _filter(rule: framework.NodeRule) -> Callable[..., Iterator[Requirement]]:
    return lambda pod, known: iter(rule.filter(pod, _context(known)))


def _amend(rule: framework.NodeRule) -> Callable[..., NodeConstraints]:
    return lambda nodes, pod, known: rule.amend(pod, nodes, known)


def _constrain(rule: framework.NodeRule) -> Callable[..., ObservedGang]:
    return lambda seen, known, compiled=None, templates=None: rule.constrain(
        seen, framework.Context(known, compiled, templates=templates)
    )


feature_requirements = _filter(node_declared_features.NodeDeclaredFeatures())
storage_requirements = _filter(storage_capacity.StorageCapacity())
disk_requirements = _filter(local_disks.LocalDisks())
narrowed_by_claims = _amend(dynamic_resources.DynamicResources())
as_wished = _amend(inter_pod_affinity.InterPodAffinity())
is_concerned = inter_pod_affinity.InterPodAffinity().applies_to
confined_by_claims = _constrain(dynamic_resources.DynamicResources())
confined_by_volumes = _constrain(shared_volumes.SharedVolumes())
with_job_rules = _constrain(job_rules.JobRules())
with_label_rules = _constrain(label_rules.LabelRules())
with_spread_counts = _constrain(pod_topology_spread.SpreadCounts())
limited_by_disks = _constrain(local_disks.LocalDisks())
limited_by_attachments = _constrain(node_volume_limits.NodeVolumeLimits())
kept_on_devices = _constrain(shared_devices.SharedDevices())


def attachment_requirements(pod: Pod, known: caches.ClusterCache) -> Iterator[Requirement]:
    """Yield a pod's node requirements from `NodeVolumeLimits`, except those for the presence of CSI drivers."""
    drivers = set(node_volume_limits.with_drivers(pod, known))
    return (each for each in node_volume_limits.NodeVolumeLimits().filter(pod, _context(known)) if each not in drivers)


def volume_admission(pod: Pod, known: caches.ClusterCache) -> NodeConstraints:
    """Return a pod's node constraints narrowed by all volume rules, and subscribe its gang to volume changes."""
    if not pod.mounts:
        return pod.nodes
    rules = storage_capacity.StorageCapacity(), local_disks.LocalDisks(), node_volume_limits.NodeVolumeLimits()
    for topic in filter(None, (_VOLUMES, *(rule.wake_ups for rule in rules))):
        known.subscribe(pod, topic)
    nodes = volume_binding.VolumeBinding().amend(pod, pod.nodes, known)
    return framework.requiring(nodes, (each for rule in rules for each in rule.filter(pod, _context(known))))


def narrowed_by_spread(pod: Pod, known: caches.ClusterCache, compiled: fleet.Compiled, plain: Pod | None = None) -> Pod:
    """Add the node requirements of `PodTopologySpread` to a pod. A bound or ungated pod is returned unchanged."""
    if pod.node or pod.ungated:
        return pod
    own = replace(pod, nodes=(plain or known.pod_of(pod.uid) or pod).nodes)
    more = pod_topology_spread.PodTopologySpread().filter(own, framework.Context(known, compiled))
    return replace(pod, nodes=framework.requiring(pod.nodes, more))


def served(seen: ObservedGang, known: caches.ClusterCache, members: Iterable[Pod] = ()) -> ObservedGang:
    """Mark a gang as a replica of the inference pool that its pods serve, using `members` as its pods if it has none."""
    every = seen.members or tuple(Member(0, "", 0, pod) for pod in members)
    return replace(seen, gang=served_pools.ServedPools().constrain(replace(seen, members=every), _context(known)).gang)


@dataclass(slots=True, eq=False)
class LoosePods:
    """Answers questions about pods that were ungated without a node affinity, with an earlier release's interface."""

    known: caches.ClusterCache

    def is_led_by_claim(self, pod: Pod) -> bool:
        return unpinned_pods.is_led_by_claim(pod, self.known)

    def ruled(self, identity: Identity, pod: Pod) -> Pod:
        return unpinned_pods.with_own_spread(identity, pod, self.known)


class Owned:
    """Finds published devices that lack the taint which keeps kube-scheduler from allocating them."""

    def missing(self, known: caches.ClusterCache) -> dict[str, tuple[str, ...]]:
        return dict(sorted(known.live.unowned().items()))


def ruled(self: gang_views.GangView, seen: ObservedGang, compiled: fleet.Compiled) -> ObservedGang:
    return registry.constrain(seen, self.context(compiled))


def foreseen(
    self: gang_views.GangView, seen: ObservedGang, compiled: fleet.Compiled, templates: Mapping[str, Pod]
) -> ObservedGang:
    return registry.constrain_templates(seen, templates, self.context(compiled))


def counted(self: gang_views.GangView, pod: Pod) -> Pod:
    """Apply the node filters to a pod, except topology spread, which needs the inventory of all nodes."""
    asked = registry.filter_nodes(replace(pod, spread=(), spreads_of_others=()), _context(self.cache))
    return replace(pod, nodes=asked.nodes, resources=asked.resources)


def fixed(self: gang_views.GangView, pod: Pod) -> bool:
    return node_name.is_fixed(pod, self.cache)


def _on_view(function: Callable[..., Any]) -> Callable[..., Any]:
    """Turn a function that takes the cluster cache into a `GangView` method, accepting `found` as an alias of `workload`."""
    return lambda self, *args, **kwargs: function(
        self.cache, *args, **{"workload" if name == "found" else name: value for name, value in kwargs.items()}
    )


claims_of = _on_view(held_devices.claims_of)
grants = _on_view(held_devices.grants)
standing = _on_view(held_devices.standing)
unplugged = _on_view(held_devices.unplugged)
hidden = _on_view(held_devices.hidden)
classes = _on_view(caches.ClusterCache.device_classes)


def unwritten(self: gang_views.GangView, plan: plans.Plan, before: plans.Plan | None) -> bool:
    return write_checks.unwritten(plan, before)


def _subscribers(topic: subscriptions.Topic) -> property:
    def assign(index: gang_index.GangIndex, gangs: Iterable[str]) -> None:
        own, new = index.subscriptions.subscribers(topic), set(gangs)
        own.clear()
        own.update(new)

    return property(lambda index: index.subscriptions.subscribers(topic), assign)


def _cache(topic: subscriptions.Topic) -> property:
    def assign(known: caches.ClusterCache, answers: Mapping[Any, Any]) -> None:
        own, new = known.gangs.subscriptions.cache(topic), dict(answers)
        own.clear()
        own.update(new)

    return property(lambda known: known.gangs.subscriptions.cache(topic), assign)


sensitive, mounting, by_node = map(_subscribers, (subscriptions.POD_TERMS, _VOLUMES, subscriptions.DEVICES))
matching = _cache(pod_topology_spread.COUNTED_PODS)
roomy = _cache(storage_capacity.StorageCapacity.wake_ups)
unregistered = _cache(node_volume_limits.REGISTRATIONS)


def _mark(index: gang_index.GangIndex, *topics: subscriptions.Topic) -> None:
    for gang in sorted({gang for topic in topics for gang in index.subscriptions.subscribers(topic)}):
        index.mark(gang)


def mark_sensitive(self: gang_index.GangIndex, mounting: bool = True) -> None:
    """Mark for reconciliation the gangs that depend on other pods and, if `mounting` is set, those that depend on volumes."""
    _mark(self, subscriptions.POD_TERMS, *([_VOLUMES] if mounting else []))


def mark_mounting(self: gang_index.GangIndex) -> None:
    """Mark for reconciliation the gangs that depend on volumes."""
    _mark(self, _VOLUMES)


def mark_depending(self: gang_index.GangIndex, pod: Pod, namespace_labels: Mapping[str, str]) -> None:
    """Mark for reconciliation the gangs with an affinity or spread term that matches the pod."""
    for gang in self.subscriptions.following(pod, namespace_labels):
        self.mark(gang)


def depend(self: gang_index.GangIndex, gang: str, terms: Iterable[pod_terms.Term]) -> None:
    self.subscriptions.add_terms(gang, terms)


def is_sensitive(self: gang_index.GangIndex, gang: str) -> bool:
    """Return whether a gang depends on other pods or on volumes."""
    return any(gang in self.subscriptions.subscribers(topic) for topic in (subscriptions.POD_TERMS, _VOLUMES))


def settle(self: gang_index.GangIndex, gang: str) -> None:
    self.subscriptions.remove(gang)
