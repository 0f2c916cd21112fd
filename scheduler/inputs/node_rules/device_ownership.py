"""Avoids racing with kube-scheduler on nodes whose devices lack Muster's ownership taint, where both could allocate."""

from collections.abc import Sequence

from scheduler.core.model import causes, names, node_constraints, requests
from scheduler.inputs.cluster import caches, ownership, ownership_rules, subscriptions
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import claims, device_classes, pods


def _competes(pod: pods.Pod) -> bool:
    """Return whether a pod waits for a node, and a scheduler other than Muster may allocate devices for it."""
    return bool(pod.claims or pod.extended) and not (
        pod.node or pod.is_finished_or_abandoned or pod.gates or pod.ungated
    )


COMPETITORS = subscriptions.Topic(
    ("templates", "namespaces", subscriptions.PUBLISHED_DEVICES), _competes, only_unbound=True
)
"""Changes to the pending pods of other allocators, and to the devices that they could use."""

_INPUTS = subscriptions.Topic((*COMPETITORS.kinds, *caches.FLEET, "classes"), _competes)
"""The changes that invalidate the cache of contested nodes.

It adds every node change to `COMPETITORS`, because clearing the cache is cheaper than waking gangs.
"""


class DeviceOwnership(framework.NodeRule):
    """Excludes nodes whose devices are left to kube-scheduler, or are wanted by pods that it has yet to schedule."""

    def admit(self, pod: pods.Pod, request: requests.PodRequest, context: framework.Context) -> requests.PodRequest:
        """Exclude the nodes on which Muster would compete with another allocator.

        This does not apply to pod templates. Their pods may still get the scheduling gate, and the current competitors will
        be gone by then.
        """
        cache = context.cache
        if not cache.live.unowned() or not pod.claims or not pod.uid or pod.node or pod.ungated:
            return request
        nodes = ownership.find_nodes_with_matching_devices(
            ownership.device_requests_muster_allocates(pod, cache), cache
        ).unowned
        why = f"nodes whose devices are left to kube-scheduler outside namespaces with the label {names.MANAGED}=true"
        if ownership.has_opted_in_to_muster(pod, cache):
            shared, contested = cache.cached(_INPUTS, "nodes", lambda: _shared_nodes(cache))
            if not nodes.isdisjoint(shared):
                cache.subscribe(pod, COMPETITORS)
            nodes &= contested
            why = (
                "nodes left to kube-scheduler while pods of unmanaged namespaces wait for their devices (the chart "
                "value ownedNodes hands nodes to Muster)"
            )
        excluded = node_constraints.build_excluded_nodes_requirement(sorted(nodes), why, causes.Source.OWNERSHIP)
        return request.map_node_constraints(lambda own: framework.requiring(own, (excluded,))) if nodes else request


def manages_any(members: Sequence[pods.Pod], cache: caches.ClusterCache) -> bool:
    """Return whether any pod of a gang requests devices that Muster plans.

    Pods for which that depends on node ownership are subscribed to device changes.
    """
    for pod in (pod for pod in members if not (pod.node or pod.ungated)):
        if not (ownership.has_opted_in_to_muster(pod, cache) or ownership.requests_no_muster_devices(pod, cache)):
            # Whether Muster adopts the pod depends on who owns each node's devices.
            cache.subscribe(pod, subscriptions.DEVICES)
    return any(
        (pod.claims and not ownership.muster_allocates_no_claim_of_pod(pod, cache))
        or ownership.is_managed_device_plugin_pod(pod, cache)
        or ownership.find_dra_only_extended_resource(pod, cache)
        for pod in members
    )


def _shared_nodes(cache: caches.ClusterCache) -> tuple[frozenset[str], frozenset[str]]:
    """Return the nodes whose devices other schedulers may also allocate, and the subset that their pending pods could use."""
    machines = filter(None, map(cache.live.machine, cache.live.unowned()))
    shared = frozenset(machine.topology.name for machine in machines if ownership_rules.yields(machine.driver))
    waiting = cache.indexed.of(cache.indexed.waiting) if shared else ()
    others = (pod for pod in waiting if _competes(pod) and not ownership.has_opted_in_to_muster(pod, cache))
    distinct = {(_wanted_nodes(pod, cache) & shared, pod.nodes): pod for pod in others}
    return shared, frozenset().union(
        *(ownership.filter_nodes_by_pod_affinity(nodes, pod, cache) for (nodes, _), pod in distinct.items())
    )


def _wanted_nodes(pod: pods.Pod, cache: caches.ClusterCache) -> frozenset[str]:
    """Return the nodes with devices, not reserved for Muster, that match a pod's claims or DRA-backed extended resources."""
    classes = (device_classes.of_resource(cache.store["classes"].values(), resource) for resource, _ in pod.extended)
    by_limit = [claims.Request(own.name, own.name) for own in classes if own is not None]
    return ownership.find_nodes_with_matching_devices(
        (*ownership.device_requests_muster_allocates(pod, cache), *by_limit), cache
    ).unowned
