"""Handles pods that are already tied to a node but still wait for devices."""

from dataclasses import replace

from scheduler.core.model import names, requests
from scheduler.inputs.cluster import caches, ownership
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import node_selection, pods


class NodeName(framework.NodeRule):
    """Replaces the node constraints of a pod that is already tied to a node by that node alone."""

    def admit(self, pod: pods.Pod, request: requests.PodRequest, context: framework.Context) -> requests.PodRequest:
        """If the pod is tied to a node, restrict its request to that node. Excluded devices stay excluded."""
        if not is_fixed(pod, context.cache):
            return request
        return request.map_node_constraints(lambda own: replace(node_selection.only(pod.place), closed=own.closed))


def is_fixed(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod is already tied to one node and still has an unallocated claim.

    Either it was created with `spec.nodeName` and bypasses scheduling, or it was pinned and ungated and then lost its
    devices while no scheduler replica was the leader.
    """
    planned = names.PLANNED_RANK in pod.annotations if pod.node else pod.uid in cache.plans.planned
    if pod.is_finished_or_abandoned or planned or pod.loose or cache.live.node(pod.place) is None:
        return False
    own = (cache.claim(pod.namespace, ref.claim) for ref in ownership.claims_muster_may_allocate(pod, cache))
    return any(claim is None or claim.rows is None for claim in own)
