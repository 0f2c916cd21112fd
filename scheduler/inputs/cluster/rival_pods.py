"""Finds rivals: pending pods for which another scheduler may allocate devices that Muster allocates too."""

from collections.abc import Mapping

from scheduler.inputs.cluster import caches, ownership, subscriptions
from scheduler.inputs.objects import claims, device_classes, pods
from scheduler.inputs.workloads import identities, plans


def _may_be_rival(pod: pods.Pod) -> bool:
    return bool(pod.claims or pod.extended) and not (
        pod.node or pod.is_finished_or_abandoned or pod.gates or pod.ungated
    )


_INPUTS = subscriptions.Topic(("templates", "namespaces", "classes", *caches.FLEET), _may_be_rival)


def find(cache: caches.ClusterCache) -> Mapping[str, frozenset[str]]:
    """Return the rivals by UID, each with the nodes on which another scheduler could give it such devices."""
    if not (cache.indexed.queued and cache.live.unowned()):
        return {}
    found = cache.cached(_INPUTS, "rivals", lambda: _find(cache))
    return {uid: nodes for uid, nodes in found.items() if uid not in cache.plans.planned}


def ahead_of(cache: caches.ClusterCache, plan: plans.Plan) -> list[str]:
    """Return the UIDs of the rivals for a plan's nodes that kube-scheduler's queue would have served before its pods.

    A gang that has preempted others has none ahead of it, or its victims would have been evicted in vain.
    """
    rivals = find(cache)
    if not rivals or identities.base(plan.identity) in cache.plans.leaving.values():
        return []
    waiting = [(pod, each.node) for each in plan.pods if (pod := cache.pod_of(each.uid)) and not pod.place]
    first = min((_position(pod) for pod, _ in waiting), default=None)
    planned = {node for _, node in waiting}
    near = (cache.pod_of(uid) for uid, nodes in rivals.items() if not planned.isdisjoint(nodes))
    return [
        pod.uid
        for pod in near
        if pod and first and _position(pod) <= first and not ownership.has_opted_in_to_muster(pod, cache)
    ]


def _position(pod: pods.Pod) -> tuple[int, str]:
    return -pod.priority, pod.created


def _find(cache: caches.ClusterCache) -> dict[str, frozenset[str]]:
    found, by_kind = {}, dict[object, frozenset[str]]()
    for pod in filter(_may_be_rival, cache.indexed.of(cache.indexed.queued)):
        kind = pod.namespace, tuple(ref.template or ref.claim for ref in pod.claims), pod.extended, pod.nodes
        if kind not in by_kind:
            by_kind[kind] = _wanted_nodes(pod, cache)
        if by_kind[kind]:
            found[pod.uid] = by_kind[kind]
    return found


def _wanted_nodes(pod: pods.Pod, cache: caches.ClusterCache) -> frozenset[str]:
    """Return the nodes with devices, not reserved for Muster, that match a pod's claims or DRA-backed extended resources."""
    if any(not ref.template and cache.claim(pod.namespace, ref.claim) is None for ref in pod.claims):
        return frozenset(cache.live.unowned())  # the claim may yet appear, and that does not clear the cached answer
    classes = (device_classes.of_resource(cache.store["classes"].values(), resource) for resource, _ in pod.extended)
    by_limit = [claims.Request(own.name, own.name) for own in classes if own is not None]
    matching = ownership.find_nodes_with_matching_devices(
        (*ownership.device_requests_muster_allocates(pod, cache), *by_limit), cache
    )
    return ownership.filter_nodes_by_pod_affinity(matching.unowned, pod, cache)
