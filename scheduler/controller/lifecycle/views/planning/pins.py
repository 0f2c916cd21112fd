"""Decides which pods are ungated without a pin, which is a required node affinity for the planned node.

The node affinity of an ungated pod is immutable. If the node stops accepting the pod, a controller can replace it, but
a pod without a controller would wait forever. An allocated claim also leads kube-scheduler to the planned node. If that
node fails the filters while another passes, kube-scheduler deallocates the claim and the pod is planned again.

A pin also stays on a running pod. cluster-autoscaler then finds no other node for a replica, and never removes its
node.
"""

from collections.abc import Container
from dataclasses import dataclass, replace

from scheduler.core.model import names
from scheduler.inputs.cluster import caches, unpinned_pods
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, plans, well_known

MOST_NODES = 100
"""The largest cluster in which pins are omitted by default.

kube-scheduler filters every node for an unpinned pod, and it filters this many nodes for any pod.
"""


@dataclass(slots=True, eq=False)
class Pins:
    """Decides which standalone pods are ungated without a required node affinity (a pin) for their planned node."""

    cache: caches.ClusterCache

    def loosened(self, plan: plans.Plan, workload: observed_gangs.ObservedGang, full: Container[str]) -> plans.Plan:
        """Return the plan without the required node affinity (the pin) if its standalone pod is better off without one.

        The pin stays on `full` nodes. kube-scheduler must preempt there, and would deallocate the claim first.
        """
        if not workload.lone or plan.pods[0].node in full or not self._needs_none(workload.members[0].pod):
            return plan
        return replace(plan, pods=(replace(plan.pods[0], pinned=False),))

    def _needs_none(self, pod: pods.Pod) -> bool:
        """Return whether a required node affinity would harm the pod, and its claim alone leads it to the planned node.

        kube-scheduler may bind replicas out of the planned order, and would refuse one whose topology spread depends on
        that order. Such replicas keep their pin unless they opt out.
        """
        asks = bool(pod.loose_rules) or pod.annotations.get(well_known.SAFE_TO_EVICT) == "true"
        harms = not pod.owner.uid or (pod.owner.kind == "ReplicaSet" and not (pod.spread or pod.spreads_of_others))
        cheap = len(self.cache.store["nodes"]) <= MOST_NODES
        return (asks or (harms and cheap)) and unpinned_pods.is_led_by_claim(pod, self.cache)


def is_displaced(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod that was ungated without a node affinity is pending, and its claim has lost Muster's allocation.

    A claim without Muster's annotation is allocated by kube-scheduler, or the informer store has not seen the writes
    yet. But a pod that Muster ungated did have devices, so if its claim is in no plan, the claim was recreated.
    """
    claim = cache.claim(pod.namespace, pod.claims[0].claim) if len(pod.claims) == 1 else None
    waits = not (pod.node or pod.gates or pod.is_finished_or_abandoned) and (pod.loose or not pod.pinned)
    if not waits or claim is None or claim.rows is not None:
        return False
    return names.TERM in (claim.annotations or {}) or (pod.loose and claim.uid not in cache.plans.holders)
