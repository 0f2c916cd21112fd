"""Keeps the pods of unmanaged namespaces off the nodes whose devices lack Muster's ownership taint."""

from collections.abc import Sequence

from scheduler.core.model import causes, names, node_constraints, requests
from scheduler.inputs.cluster import caches, ownership, subscriptions
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import pods


class DeviceOwnership(framework.NodeRule):
    """Excludes the nodes whose devices are left to kube-scheduler, for a pod that has not opted in to Muster."""

    def admit(self, pod: pods.Pod, request: requests.PodRequest, context: framework.Context) -> requests.PodRequest:
        """Exclude those nodes. This does not apply to pod templates, whose pods may still get the scheduling gate."""
        cache = context.cache
        if not cache.live.unowned() or not pod.claims or not pod.uid or pod.node or pod.ungated:
            return request
        if ownership.has_opted_in_to_muster(pod, cache):
            return request
        nodes = ownership.find_nodes_with_matching_devices(
            ownership.device_requests_muster_allocates(pod, cache), cache
        ).unowned
        why = f"nodes whose devices are left to kube-scheduler outside namespaces with the label {names.MANAGED}=true"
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
