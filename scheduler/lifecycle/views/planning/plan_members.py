"""Looks up the pods and claims of a plan, and the pods that are evicted together with a gang."""

from collections.abc import Iterable, Iterator

from scheduler.cluster import caches, ownership, shared_claims
from scheduler.objects import claims, pods
from scheduler.workloads import observed_gangs, operators, plans


def pods_of(cache: caches.ClusterCache, namespace: str, planned: Iterable[plans.PlannedPod]) -> Iterator[pods.Pod]:
    """Yield the planned pods that still exist with the same UID, and the pods that share their claims."""
    for entry in planned:
        pod = cache.pod((namespace, entry.name))
        if pod is not None and pod.uid == entry.uid:
            yield pod
            yield from shared_claims.sharing(pod, cache)


def claims_of(
    cache: caches.ClusterCache, namespace: str, planned: Iterable[plans.PlannedPod]
) -> Iterator[claims.Claim]:
    """Yield the claims of the planned pods that still exist with the same UID."""
    for own in (own for entry in planned for own in entry.claims):
        claim = cache.claim(namespace, own.name)
        if claim is not None and claim.uid == own.uid:
            yield claim


def evicted_with(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> list[pods.Pod]:
    """Return all pods that are deleted when the gang is evicted, including pods outside its plan."""
    members = (member.pod for member in workload.members if not member.pod.gone)
    return list({pod.uid: pod for pod in (*members, *unplanned(cache, workload))}.values())


def unplanned(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> Iterator[pods.Pod]:
    """Yield the running pods outside the plan that are evicted with the gang. They use no devices, or another pod's."""
    planned = {member.pod.uid for member in workload.members}
    stay = operators.of(workload.identity).keeps_companions
    for pod in cache.gangs.members(workload.identity.key):
        if pod.uid in planned or not pod.node or pod.gone:
            continue
        companion = not stay and (not pod.has_devices or ownership.foreign(pod, cache))
        if companion or shared_claims.holder(pod, cache) is not None:
            yield pod
    yield from shared_claims.guests(workload, cache)
