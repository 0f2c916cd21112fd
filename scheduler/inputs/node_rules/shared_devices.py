"""Handles gangs that share a claim's devices with other pods. `shared_claims` decides which pod is charged for them."""

import itertools
from collections.abc import Iterable
from dataclasses import replace

from scheduler.core.model import reasons
from scheduler.inputs.cluster import caches, shared_claims
from scheduler.inputs.node_rules import framework, inter_pod_affinity
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs

NAMED = 3
"""The maximum number of pods listed in a message."""


class SharedDevices(framework.NodeRule):
    """Restricts moving and preempting a gang whose devices other pods also use."""

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Make a gang that shares devices immovable, and preemptible only if the other users can be evicted with it.

        Templates are unchanged, because the pod that is charged for a shared claim is chosen only among existing pods.
        """
        cache = context.cache
        if seen.gang is None or context.templates:
            return seen
        others = shared_claims.of_other_gangs(seen, cache)
        if not (others or any(shared_claims.borrowed(member.pod, cache) for member in seen.members)):
            return seen
        evictable = seen.gang.preemptible and all(shared_claims.leaves_with(seen, other, cache) for other in others)
        return replace(seen, gang=replace(seen.gang, preemptible=evictable, protected_pods=0, movable=False))


def problem(members: Iterable[pods.Pod], cache: caches.ClusterCache) -> str:
    """Return an error message if pods that share a claim have anti-affinity to each other, otherwise ""."""
    waiting = [pod for pod in members if shared_claims.may_share(pod) and not shared_claims.is_served(pod, cache)]
    for claim, users in shared_claims.with_users(waiting, cache):
        if any(inter_pod_affinity.are_apart(*pair, cache) for pair in itertools.combinations(users, 2)):
            several = reasons.summarize_names([user.name for user in users], NAMED)
            why = "the claim requires them to be on one node, but their podAntiAffinity forbids that"
            remedy = "name a ResourceClaimTemplate in spec.resourceClaims, or use one pod"
            return f"ResourceClaim {claim.namespace}/{claim.name} is used by pods {several}: {why}; {remedy}"
    return ""
