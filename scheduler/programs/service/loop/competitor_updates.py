"""Reports to the decision machine which pods wait in kube-scheduler's queue for a device plugin's devices."""

import heapq
import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from scheduler.controller.messages import workload_names
from scheduler.core.gang import events
from scheduler.core.gang.parts.disruption_limits import Competitor
from scheduler.core.model import levels, plugin_resources, requests
from scheduler.inputs.claims import plugin_requests
from scheduler.inputs.cluster import caches, fleet, foreign_usage, informer_store, ownership
from scheduler.inputs.node_rules import inter_pod_affinity, volume_binding
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities
from scheduler.programs.service.loop import decisions

MOST_GROUPS, MOST_PODS = 32, 1024
"""Bounds for one event: the largest request groups, and the pods of each. A longer backlog changes without an event."""


class _RequestGroupKey(NamedTuple):
    devices: plugin_resources.Amounts
    request: requests.PodRequest
    priority: int
    gang: str = ""
    tenant: str = ""


@dataclass(slots=True, eq=False)
class CompetitorUpdates:
    """Groups the competing pods by identical requests. Pods are keyed by UID."""

    core: decisions.Decisions
    _changed: set[str] = field(default_factory=set)
    _group_keys: dict[str, _RequestGroupKey] = field(default_factory=dict)
    _pods: dict[_RequestGroupKey, dict[str, pods.Pod]] = field(default_factory=dict)
    _compiled: fleet.Compiled | None = None

    def begin(self, now: float) -> None:
        self.core.cache.listen(self._take)
        self._changed.update(self.core.cache.live.plugins.competitors)
        self.update(now)

    def _take(self, change: informer_store.Change) -> None:
        if change.kind == "pods":
            both = (pod for pod in (change.before, change.after) if pod is not None)
            self._changed.update(pod.uid for pod in both if pod.unbound and pod.extended and not pod.gates)

    def update(self, now: float) -> bool:
        """Report any change, and return whether there was one. Call this after the usage of bound pods is reported."""
        core = self.core
        if not self._changed and self._compiled is core.compiled:
            return False
        for uid in sorted(self._changed):
            self._regroup(uid)
        self._changed, self._compiled = set(), core.compiled
        if (found := tuple(self._competitors())) == core.machine.disruptions.competitors:
            return False
        core.decide(events.CompetitorsChanged(found), now)
        core.capacity_appeared = True  # Running gangs may now preempt for their missing pods.
        return True

    def _regroup(self, uid: str) -> None:
        pod, before = self.core.cache.live.plugins.competitors.get(uid), self._group_keys.pop(uid, None)
        group_key = self._group_key(pod) if pod is not None and _lacks_only_capacity(pod, self.core.cache) else None
        if before is not None and before != group_key:
            del self._pods[before][uid]
            if not self._pods[before]:
                del self._pods[before]
        if pod is not None and group_key is not None:
            self._group_keys[uid] = group_key
            self._pods.setdefault(group_key, {})[uid] = pod

    def _group_key(self, pod: pods.Pod) -> _RequestGroupKey:
        cache, nodes = self.core.cache, pod.nodes
        if pod.volumes and (near := volume_binding.bound(pod, cache)):
            pairs = itertools.product(nodes.terms or ((),), near)
            nodes = replace(nodes, terms=tuple(own + more for own, more in pairs))
        others = (each for each in (*pod.resources, *pod.extended) if each[1] and each not in pod.plugin_devices)
        request = requests.PodRequest(pod.cpu_milli, pod.memory_mib, nodes=nodes, resources=tuple(sorted(others)))
        if not cache.managed(pod.namespace):
            return _RequestGroupKey(pod.plugin_devices, request, pod.priority)
        gang = cache.gang_of(pod)
        name = gang.key if gang and gang.kind != identities.STANDALONE else ""
        return _RequestGroupKey(pod.plugin_devices, request, pod.priority, name, self.core.view.tenant_of(pod))

    def _competitors(self) -> Iterator[Competitor]:
        for group_key, alike in heapq.nlargest(MOST_GROUPS, self._pods.items(), key=lambda each: len(each[1])):
            workload = workload_names.of_pod(next(iter(alike.values())))
            for request in plugin_requests.added(group_key.request, group_key.devices, self.core.cache.live.catalog()):
                yield Competitor(
                    workload, request, min(len(alike), MOST_PODS), group_key.priority, group_key.gang, group_key.tenant
                )


def _lacks_only_capacity(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pending pod will be bound as soon as it fits. A nominated pod is already counted on its node."""
    waits_for_others = pod.group or pod.scheduler in ownership.OTHER_SCHEDULERS
    if not pod.unbound or pod.nominated or pod.ungated or waits_for_others or _may_fail_later_filters(pod, cache):
        return False
    return not any(text in pod.unbound.lower() for text in foreign_usage.OTHER_OBSTACLES)


def _may_fail_later_filters(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod has rules that kube-scheduler checks only where it fits. A full cluster's message omits them.

    Rules that only put equal pods on different nodes do not count, because they seldom close a freed node.
    """
    if pod.claims or pod.spreads_of_others or any(term.topology != levels.HOSTNAME for term in pod.spread):
        return True
    claims = (cache.store["volumeclaims"].get((pod.namespace, volume.claim)) for volume in pod.volumes)
    terms = *pod.affinity, *cache.repelling.about(pod, cache.namespace_labels(pod))
    apart = {term for term in pod.affinity if term.apart and term.topology == levels.HOSTNAME}
    return not (
        all(claim and claim.volume for claim in claims)
        and all(term in apart and inter_pod_affinity.selected(term, pod, cache) for term in terms)
    )
