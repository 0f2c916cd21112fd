"""Handles Muster-allocated ResourceClaims that several pods share.

A plan assigns the claim's devices to one pod, the "holder". The allocation then ties the other pods, its "followers",
to the same node, where kube-scheduler binds them without a plan. The holder's request includes the resources of the
followers in its gang. A pod with additional claims is planned for only those claims, on that node.
"""

import itertools
from collections import Counter
from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import replace

from scheduler.core.model import annotations, names, node_constraints, reasons
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import caches, ownership
from scheduler.inputs.objects import claims, nodes, pods, volumes
from scheduler.inputs.workloads import observed_gangs
from scheduler.inputs.workloads.groups import batch_pod_groups

GIVEN_UP = "whose pods have not terminated yet"
"""The message fragment that describes a claim returned by `given_up`."""


def holder(pod: pods.Pod, cache: caches.ClusterCache) -> pods.Pod | None:
    """Return the pod that is assigned the devices which `pod` shares, or None if `pod` needs devices of its own."""
    lent = _lent(pod, cache)
    if not lent or len(lent) < len(ownership.claims_muster_may_allocate(pod, cache)):
        return None
    firsts = (_first(claim, cache) for claim in lent)
    return next((first for first in firsts if first is not None and first.uid != pod.uid), None)


def borrowed(pod: pods.Pod, cache: caches.ClusterCache) -> dict[str, claims.Claim]:
    """Return, by name, the shared claims to omit from a pod's plan because other pods are assigned their devices.

    The result is empty unless the pod also has claims for which it is assigned devices itself.
    """
    lent = _lent(pod, cache) if len(pod.claims) > 1 else []
    return (
        {claim.name: claim for claim in lent}
        if lent and len(lent) < len(ownership.claims_muster_may_allocate(pod, cache))
        else {}
    )


def pending_holder(pod: pods.Pod, cache: caches.ClusterCache) -> pods.Pod | None:
    """Return a pod of another gang that must first get devices for a claim it shares with `pod`, or None.

    That allocation determines the node of `pod`.
    """
    if not may_share(pod):
        return None
    gang = cache.gang_of(pod)
    firsts = filter(None, (_first(claim, cache) for claim in _lent(pod, cache) if claim.rows is None))
    return next((first for first in firsts if cache.gang_of(first) != gang), None)


def _lent(pod: pods.Pod, cache: caches.ClusterCache) -> list[claims.Claim]:
    """Return the pod's shared claims whose devices are assigned to another pod or were allocated before it arrived.

    If that other pod terminates, an active plan stays unchanged until the gang of the `heir` is adopted again.
    """
    if not may_share(pod):
        return []

    def is_lent(claim: claims.Claim) -> bool:
        if pod.uid in cache.plans.planned:
            receiver = cache.plans.receivers.get(claim.uid)
            return claim.rows is not None if receiver is None else receiver != pod.uid
        first = _first(claim, cache)
        late = claim.rows is not None and not (pod.node or _planned(pod, cache))
        return late or (first is not None and first.uid != pod.uid)

    named = (_common(pod, ref, cache) for ref in ownership.claims_muster_may_allocate(pod, cache))
    return [claim for claim in named if claim is not None and is_lent(claim)]


def may_share(pod: pods.Pod) -> bool:
    """Return whether a pod's claims could be shared: it references a claim by name, or belongs to a PodGroup."""
    return bool(pod.group) or not all(ref.template for ref in pod.claims)


def stays(pod: pods.Pod) -> bool:
    """Return whether a pod is neither finished, terminating nor being evicted."""
    return not (pod.is_finished_or_abandoned or pod.deleting or pod.evicted)


def heir(claim: claims.Claim, cache: caches.ClusterCache) -> pods.Pod | None:
    """Return the placed pod to charge for a shared claim once the pod charged so far (its holder) is terminating or gone.

    Return None if the planned holder is still active or no other user of the claim is placed.
    """
    staying = [user for user in _users(claim, cache) if stays(user)]
    if any(user.uid == cache.plans.receivers.get(claim.uid) for user in staying):
        return None
    placed = [user for user in staying if user.node or user.uid in cache.plans.planned or user.uid in claim.reserved]
    if not placed or ownership.requests_muster_devices(claim.spec, cache) is not True:
        return None
    return min(placed, key=lambda user: _turn(user, claim, cache))


def circles(members: Iterable[pods.Pod], cache: caches.ClusterCache) -> list[set[str]]:
    """Return disjoint sets of pod UIDs that must run on the same node because they share claims, directly or transitively."""
    apart: list[set[str]] = []
    for _, users in with_users(members, cache):
        circle = {user.uid for user in users}
        apart = [each for each in apart if not each & circle] + [
            circle.union(*(each for each in apart if each & circle))
        ]
    return apart


def advice(members: Sequence[pods.Pod], cache: caches.ClusterCache) -> str:
    """Return a message suffix explaining that pods which share a claim count as one pod, or "" if none do."""
    for pod in members:
        if beside := followers(pod, cache):
            claim = next(claim.key for claim, _ in with_users([pod], cache))
            return (
                f"; {len(beside) + 1} pods share ResourceClaim {claim} and so need one node: they count as one pod with "
                "the requests and node selectors of all of them; for several nodes give each pod a claim of its own"
            )
    return ""


def restated(refusal: reasons.Rejection, members: Sequence[pods.Pod], cache: caches.ClusterCache) -> reasons.Rejection:
    """Add the pod count to a "pod is too large" rejection whose amount is the sum of several pods that share a claim.

    The placement engine sees these pods as one.
    """
    oversized = next((cause for cause in refusal.causes if cause.reason == "Oversized"), None)
    if oversized is None:
        return refusal
    for pod in members:
        if beside := followers(pod, cache):
            whole = together(pod, beside)
            if oversized.get_fact("each") in (whole.cpu_milli, whole.memory_mib, *dict(whole.resources).values()):
                return refusal.with_cause_replaced(
                    oversized,
                    Cause.from_facts("Oversized", oversized.source, **dict(oversized.facts, pods=len(beside) + 1)),
                )
    return refusal


def sharing(pod: pods.Pod, cache: caches.ClusterCache) -> list[pods.Pod]:
    """Return the other unfinished pods of the same gang that share a claim with `pod`."""
    if not may_share(pod):
        return []
    gang = cache.gang_of(pod)
    named = [_common(pod, ref, cache) for ref in pod.claims]
    users = {user.uid: user for claim in named if claim is not None for user in _users(claim, cache)}
    users.pop(pod.uid, None)
    return [user for user in users.values() if gang and cache.gang_of(user) == gang]


def followers(pod: pods.Pod, cache: caches.ClusterCache) -> list[pods.Pod]:
    """Return the unfinished pods of the same gang that use the devices assigned to `pod`, and so must run on its node."""
    holders = ((user, holder(user, cache)) for user in sharing(pod, cache))
    return [user for user, first in holders if first is not None and first.uid == pod.uid]


def all_followers(seen: observed_gangs.ObservedGang, cache: caches.ClusterCache) -> list[pods.Pod]:
    """Return the pods that only share the devices of a gang's members. They are not listed as members themselves."""
    return [follower for each in seen.members if may_share(each.pod) for follower in followers(each.pod, cache)]


def together(pod: pods.Pod, others: Iterable[pods.Pod]) -> pods.Pod:
    """Return a copy of `pod` with the requests of `others` added, and their node constraints too if it is not placed yet."""
    for other in others:
        waits = not (pod.node or names.PLANNED_RANK in pod.annotations)
        pod = replace(
            pod,
            cpu_milli=pod.cpu_milli + other.cpu_milli,
            memory_mib=pod.memory_mib + other.memory_mib,
            resources=_sum(pod.resources, other.resources),
            extended=_sum(pod.extended, other.extended),
            nodes=_both(pod.nodes, other.nodes) if waits else pod.nodes,
        )
    return pod


def _sum(*several: Iterable[tuple[str, int]]) -> tuple[tuple[str, int], ...]:
    total: Counter[str] = Counter()
    for name, count in itertools.chain(*several):
        total[name] += count
    return tuple(sorted(total.items()))


def _both(
    own: node_constraints.NodeConstraints, others: node_constraints.NodeConstraints
) -> node_constraints.NodeConstraints:
    """Intersect the node constraints of two pods that must run on the same node."""
    shared = volumes.joined(own, [others.terms])
    return replace(
        shared,
        selector=tuple(sorted({*shared.selector, *others.selector})),
        tolerations=node_constraints.intersect_tolerations([own.tolerations, others.tolerations]),
        closed=tuple(sorted({*own.closed, *others.closed})),
    )


def is_counted(pod: pods.Pod, planned: Container[str], cache: caches.ClusterCache) -> bool:
    """Return whether a pod's CPU and memory are already charged to a planned pod of its gang whose claim it shares."""
    first = holder(pod, cache)
    if first is None or first.uid not in planned:
        return False
    return cache.gang_of(pod) == cache.gang_of(first)


def guests(seen: observed_gangs.ObservedGang, cache: caches.ClusterCache) -> list[pods.Pod]:
    """Return the standalone pods that share a gang's claims and are evicted together with the gang."""
    return [other for other in of_other_gangs(seen, cache) if leaves_with(seen, other, cache)]


def of_other_gangs(seen: observed_gangs.ObservedGang, cache: caches.ClusterCache) -> list[pods.Pod]:
    """Return the unfinished pods of other gangs that share a claim whose devices are assigned to this gang."""
    refs = ((member.pod, ref) for member in seen.members if may_share(member.pod) for ref in member.pod.claims)
    named = (_common(pod, ref, cache) for pod, ref in refs if ref.claim not in borrowed(pod, cache))
    common = {claim.key: claim for claim in named if claim is not None}
    if not common:
        return []
    gang = cache.gangs.gang_of((seen.identity.namespace, seen.members[0].pod.name))
    ours = (claim for claim in common.values() if ownership.requests_muster_devices(claim.spec, cache) is not False)
    users = {user.uid: user for claim in ours for user in _users(claim, cache)}
    return [user for user in users.values() if cache.gang_of(user) != gang]


def leaves_with(seen: observed_gangs.ObservedGang, other: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether `other` may be evicted along with the gang: it is standalone, preemptible and of no higher priority."""
    return _may_leave(other, min(member.pod.priority for member in seen.members), cache)


def _may_leave(other: pods.Pod, least: int, cache: caches.ClusterCache) -> bool:
    """Return whether a pod is standalone, preemptible, and of no higher priority than `least`."""
    gang = cache.gang_of(other)
    stays = annotations.is_preemption_forbidden(other.annotations) or batch_pod_groups.protects(other)
    return gang is not None and gang.kind == "Pod" and not stays and other.priority <= least


def given_up(pod: pods.Pod, cache: caches.ClusterCache) -> str:
    """Return the key of an allocated shared claim that an unbound pod must not join because it is being vacated, or "".

    A claim is being vacated if each of its consumers is evicted, deleted, or terminating on a node that the pod does
    not tolerate. Joining would withhold the devices from the preemptor, or keep the claim on that node.
    """

    def leaves(uid: str, closed: bool) -> bool:
        user = cache.pod_of(uid)
        if "/" in uid or uid == pod.uid:
            return False
        return user is None or bool(user.evicted) or uid in cache.plans.leaving or (closed and not stays(user))

    for claim in (_common(pod, ref, cache) for ref in pod.claims if not pod.node):
        if claim is None or not (claim.rows and claim.reserved):
            continue
        node = cache.live.node(claim.node)
        closed = node is not None and not pod.nodes.tolerates(nodes.barring(node))
        if (
            all(leaves(uid, closed) for uid in claim.reserved)
            and ownership.requests_muster_devices(claim.spec, cache) is True
        ):
            return claim.key
    return ""


def being_deleted(pod: pods.Pod, cache: caches.ClusterCache) -> str:
    """Return the key of a gated pod's claim that is being deleted, or "". kube-scheduler would not bind such a pod."""
    own = (cache.claim(pod.namespace, ref.claim) for ref in pod.claims if names.GATE in pod.gates and stays(pod))
    return next((claim.key for claim in own if claim is not None and claim.deleting), "")


def follows(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod can now join the pod that got their shared claim's devices, without starting ahead of its gang."""
    first, gang = holder(pod, cache), cache.gang_of(pod)
    if first is None or gang is None or not ((first.node or first.ungated) and is_served(pod, cache)):
        return False
    fellows = [
        other
        for other in cache.gangs.members(gang.key)
        if not other.is_finished_or_abandoned and not ownership.is_left_to_other_scheduler(other, cache)
    ]
    return any(other.place for other in fellows) or all(is_served(other, cache) for other in fellows)


def all_served(members: Iterable[pods.Pod], cache: caches.ClusterCache) -> bool:
    """Return whether the pods need no plan, because they share claims that are already allocated and charged to another gang."""
    living = [pod for pod in members if not pod.is_finished_or_abandoned]
    shares = any(True for _ in with_users(living, cache))
    if not (shares and all(is_served(pod, cache) and not _planned(pod, cache) for pod in living)):
        return False
    return not any(_inherits(pod, cache) for pod in living)


def _inherits(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a running pod is now charged for its shared claims, so that its gang uses quota and can be preempted."""
    return bool(pod.node) and not pod.deleting and holder(pod, cache) is None


def is_served(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod is bound, or all its Muster claims are allocated and are not being vacated or deleted."""
    own = [cache.claim(pod.namespace, ref.claim) for ref in ownership.claims_muster_may_allocate(pod, cache)]
    allocated = all(claim is not None and claim.rows is not None for claim in own)
    return bool(pod.node) or (allocated and not given_up(pod, cache) and not being_deleted(pod, cache))


def _planned(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether the API shows a plan for a pod: it has a planned rank, or is gated and has a claim reserved for it."""
    own = [cache.claim(pod.namespace, ref.claim) for ref in pod.claims]
    reserved = any(claim is not None and pod.uid in claim.reserved for claim in own)
    return names.PLANNED_RANK in pod.annotations or (names.GATE in pod.gates and reserved)


def with_users(
    members: Iterable[pods.Pod], cache: caches.ClusterCache
) -> Iterator[tuple[claims.Claim, list[pods.Pod]]]:
    """Yield (claim, pods) for each Muster-allocated claim of `members` that several unfinished pods reference."""
    several = (_common(pod, ref, cache) for pod in filter(may_share, members) for ref in pod.claims)
    named = {claim.key: claim for claim in several if claim is not None}
    for _, claim in sorted(named.items()):
        if ownership.requests_muster_devices(claim.spec, cache) is not True:
            continue
        users = _users(claim, cache)
        if len(users) > 1:
            yield claim, users


def _common(pod: pods.Pod, ref: pods.ClaimRef, cache: caches.ClusterCache) -> claims.Claim | None:
    """Return the claim behind `ref` if other pods could share it: it is referenced by name or owned by a PodGroup."""
    claim = cache.claim(pod.namespace, ref.claim) if ref.claim and (pod.group or not ref.template) else None
    return None if claim is None or (ref.template and claim.owner.kind != "PodGroup") else claim


def _users(claim: claims.Claim, cache: caches.ClusterCache) -> list[pods.Pod]:
    """Return the unfinished pods that reference a claim."""
    named = (cache.pod(key) for key in cache.gangs.users(claim))
    return [pod for pod in named if pod is not None and not pod.is_finished_or_abandoned]


def _first(claim: claims.Claim, cache: caches.ClusterCache) -> pods.Pod | None:
    """Return the holder of a shared claim: the pod to which its devices are assigned.

    This is the pod named in a plan, or else the running pod that comes first in `reservedFor`. Among waiting pods, the
    highest priority wins, then the most claims, then the oldest.
    """
    users, receiver = _users(claim, cache), cache.plans.receivers.get(claim.uid)
    given = next((user for user in users if user.uid == receiver), None)
    return given or min(users, key=lambda user: _turn(user, claim, cache), default=None)


def _turn(pod: pods.Pod, claim: claims.Claim, cache: caches.ClusterCache) -> tuple[tuple[int, ...], int, str, str]:
    """Return the sort key that picks which of a shared claim's pods is charged for its devices.

    The order stays the same after a leader election.
    """
    planned = _planned(pod, cache) or pod.uid in cache.plans.planned
    waits, own = not (pod.node or planned), len(ownership.claims_muster_may_allocate(pod, cache))
    turn = claim.reserved.index(pod.uid) if not waits and pod.uid in claim.reserved else len(claim.reserved)
    return (waits, not stays(pod), turn, not planned, -pod.priority if waits else 0), -own, pod.created, pod.name
