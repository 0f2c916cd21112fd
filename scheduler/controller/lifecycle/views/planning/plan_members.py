"""Looks up the pods and claims of a plan, and the pods that are evicted together with a gang."""

from collections.abc import Callable, Iterable, Iterator

from scheduler.inputs.cluster import caches, ownership, shared_claims
from scheduler.inputs.objects import claims, pods
from scheduler.inputs.workloads import observed_gangs, operators, plans, replacements, services, well_known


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
    members = (member.pod for member in workload.members if not member.pod.is_finished_or_abandoned)
    return list({pod.uid: pod for pod in (*members, *unplanned(cache, workload))}.values())


def unplanned(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> Iterator[pods.Pod]:
    """Yield the running pods outside the plan that are evicted with the gang. They use no devices, or another pod's."""
    planned = {member.pod.uid for member in workload.members}
    stay = operators.of(workload.identity).keeps_companions
    for pod in cache.gangs.members(workload.identity.key):
        if pod.uid in planned or not pod.node or pod.is_finished_or_abandoned:
            continue
        companion = not stay and (not pod.has_devices or ownership.is_left_to_other_scheduler(pod, cache))
        if companion or shared_claims.holder(pod, cache) is not None:
            yield pod
    yield from shared_claims.guests(workload, cache)


def preempted_with(
    cache: caches.ClusterCache, workload: observed_gangs.ObservedGang, is_overfull: Callable[[str], bool]
) -> list[pods.Pod]:
    """Return those of `evicted_with` that a preemption deletes.

    A pod without devices stays if it stands alone. One that its job cannot afford to lose goes only if its node
    `is_overfull`, which means that its own capacity was given away.
    """
    every, ranked = evicted_with(cache, workload), {member.pod.uid for member in workload.members}
    companions = [pod for pod in every if not (pod.has_devices or (workload.gang and pod.uid in ranked))]
    is_guess = workload.gang is not None and workload.gang.division.is_guess
    lacks_retries = bool(companions and is_guess and replacements.retry_limit(every, cache.gangs.objects, spare=1))
    staying = {
        pod.uid
        for pod in companions
        if stands_alone(pod) or ((lacks_retries or is_lost_for_good(pod)) and not is_overfull(pod.node))
    }
    return [pod for pod in every if pod.uid not in staying]


def stands_alone(pod: pods.Pod) -> bool:
    """Return whether a pod without devices is preempted apart from its gang, as a frontend or an optional worker is."""
    return pod.owner.kind == services.REPLICA_SET or any(
        each.is_preempted_separately(pod) for each in operators.registry().all
    )


def is_lost_for_good(pod: pods.Pod) -> bool:
    """Return whether no controller would recreate a pod, or its state would be lost with it."""
    known = operators.registry()
    if not pod.owner.uid or pod.owner.kind in well_known.ONE_ATTEMPT:
        return True
    owner = known.workloads.get(pod.owner.kind)
    return bool(owner and owner.keeps_companions) or any(
        each.is_pod_irreplaceable(pod) or each.pod_creates_rest_of_gang(pod) for each in known.all
    )
