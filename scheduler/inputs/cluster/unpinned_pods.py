"""Decides which standalone pods need no node-affinity pin, because their allocated claim already determines the node."""

from dataclasses import replace

from scheduler.core.model import names
from scheduler.inputs.cluster import caches, ownership
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs


def is_led_by_claim(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether its claim's allocation alone can steer an unbound pod to its node, without adding node affinity.

    The pod must have exactly one claim, created from a template, that no scheduler but Muster could reallocate.
    """
    if pod.binds_directly:
        return False
    if pod.node or (pod.pinned and not pod.loose) or len(pod.claims) != 1 or not pod.claims[0].template:
        return False
    return not ownership.leaves_allocation_to_kube_scheduler(replace(pod, gates=()), cache) and not cache.live.unowned()


def with_own_spread(identity: observed_gangs.Identity, pod: pods.Pod, cache: caches.ClusterCache) -> pods.Pod:
    """Restore a standalone pod's original topology spread rules if Muster will not pin it to a node with node affinity.

    Such a pin adds a per-node limit to the pod's topology spread. Other pods are returned unchanged.
    """
    if not pod.loose_rules or identity.kind != "Pod":
        return pod
    loose = names.PLANNED_NODE in pod.annotations if pod.ungated else is_led_by_claim(pod, cache)
    return replace(pod, shared_rules=pod.loose_rules) if loose else pod
