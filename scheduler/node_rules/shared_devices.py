"""Gangs whose pods use the devices of a claim together with other pods; `shared_claims` says which pod gets them."""

import itertools
from collections.abc import Iterable
from dataclasses import replace

from scheduler.cluster import shared_claims, world
from scheduler.model import reasons
from scheduler.node_rules import framework, inter_pod_affinity
from scheduler.objects import pods
from scheduler.workloads import observed_gangs

NAMED = 3
"""Pods that a message names."""


class SharedDevices(framework.NodeRule):
    """Keeps a gang on the devices that others use too."""

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Return a gang that is not moved while it shares devices, and is preemptible only if the other users are.

        Templates are left as they are: which user of a claim gets its devices is decided among pods that exist.
        """
        known = context.known
        if seen.gang is None or context.templates:
            return seen
        others = shared_claims.of_other_gangs(seen, known)
        if not (others or any(shared_claims.borrowed(member.pod, known) for member in seen.members)):
            return seen
        evictable = seen.gang.preemptible and all(shared_claims.leaves_with(seen, other, known) for other in others)
        return replace(seen, gang=replace(seen.gang, preemptible=evictable, protected_pods=0, movable=False))


def problem(members: Iterable[pods.Pod], known: world.World) -> str:
    """Say which claim of some pods others use too that can't run beside them, and what to do; "" where there is none."""
    waiting = [pod for pod in members if shared_claims.may_share(pod) and not shared_claims.is_served(pod, known)]
    for claim, users in shared_claims.with_users(waiting, known):
        if any(inter_pod_affinity.are_apart(*pair, known) for pair in itertools.combinations(users, 2)):
            several = reasons.some([user.name for user in users], NAMED)
            why = "it ties them to one node, and their podAntiAffinity keeps them off each other"
            remedy = "name a ResourceClaimTemplate in spec.resourceClaims, or use one pod"
            return f"ResourceClaim {claim.namespace}/{claim.name} is used by pods {several}: {why}; {remedy}"
    return ""
