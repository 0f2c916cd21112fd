"""Pods that have their node already, and wait there for devices."""

from dataclasses import replace

from scheduler.cluster import ownership, world
from scheduler.model import names, requests
from scheduler.node_rules import framework
from scheduler.objects import node_selection, pods


class NodeName(framework.NodeRule):
    """Replaces all that a pod asks of nodes by the one node that it has."""

    def admit(self, pod: pods.Pod, request: requests.PodRequest, context: framework.Context) -> requests.PodRequest:
        """Return a request for that node; devices that don't suit the pod stay excluded."""
        if not is_fixed(pod, context.known):
            return request
        return request.with_nodes(lambda own: replace(node_selection.only(pod.place), closed=own.closed))


def is_fixed(pod: pods.Pod, known: world.World) -> bool:
    """Return whether a pod can start on one node alone, and waits there for devices.

    It was created with that node, so that no scheduler looks at it; or ungated for it, and its devices were taken back
    while no scheduler led.
    """
    planned = names.PLANNED_RANK in pod.annotations if pod.node else pod.uid in known.planned
    if pod.gone or planned or pod.loose or known.live.node(pod.place) is None:
        return False
    own = (known.claim(pod.namespace, ref.claim) for ref in ownership.planned_claims(pod, known))
    return any(claim is None or claim.rows is None for claim in own)
