"""Counts the devices of device plugins as kube-scheduler does, from the pods alone.

No claim reserves them between a plan and the binding. So they are counted once more right before pods are ungated.
"""

from collections import Counter
from collections.abc import Container, Iterable, Iterator
from typing import NamedTuple

from scheduler.controller.lifecycle.views.binding import scheduler_signs
from scheduler.inputs.cluster import caches, ownership
from scheduler.inputs.cluster.numa_admission import Verdict
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import plans


class Shortage(NamedTuple):
    """A lack of a device plugin resource on a node.

    Attributes
    ----------
    holders : list of Pod
        The pods that occupy the resource, sorted by name. Empty if the node reports fewer devices than before.
    passing : bool
        Whether the shortage is temporary, because the holders are terminating and will free enough.
    """

    node: str
    resource: str
    holders: list[pods.Pod]
    passing: bool


def shortages(cache: caches.ClusterCache, plan: plans.Plan) -> Iterator[Shortage]:
    """Yield the device plugin shortages that currently keep a plan's gated pods off their nodes."""
    for node, coming in _gated(cache, plan).items():
        yield from _shortages(cache, node, coming, _users(cache, node, coming), plan.displaces)


def shortage_of(cache: caches.ClusterCache, pod: pods.Pod) -> Shortage | None:
    """Return a device plugin shortage on an ungated pod's node that terminating pods will not resolve, or None."""
    bound = [other for other in cache.live.plugins.pods_on(pod.place) if other.node]
    return next((each for each in _shortages(cache, pod.place, [pod], bound) if not each.passing), None)


def has_competitor(cache: caches.ClusterCache, plan: plans.Plan) -> bool:
    """Return whether a pod in kube-scheduler's queue could take free plugin devices on one of the plan's nodes."""
    waiting = {(pod.plugin_devices, pod.nodes): pod for pod in cache.live.plugins.competitors.values()}
    for node, coming in _gated(cache, plan).items() if waiting else ():
        free = _allocatable(cache, node) - _sum(_users(cache, node, coming))
        fitting = (pod for pod in waiting.values() if _sum([pod]) <= free)
        if any(ownership.filter_nodes_by_pod_affinity(frozenset((node,)), pod, cache) for pod in fitting):
            return True
    return False


def unadmitted(cache: caches.ClusterCache, plan: plans.Plan) -> Iterator[list[str]]:
    """Yield for each node of a plan the UIDs of earlier planned pods that its kubelet has yet to admit or reject."""
    for node, coming in _gated(cache, plan).items():
        yield [pod.uid for pod in _users(cache, node, coming) if pod.uid in cache.plans.planned and is_unadmitted(pod)]


class Misalignment(NamedTuple):
    """A node whose Topology Manager may reject pods of a plan.

    Attributes
    ----------
    is_expected : bool
        Whether a rejection is expected, and not only possible.
    may_change : bool
        Whether more will be known soon, because pods are starting or terminating there, or its NodeResourceTopology
        is outdated.
    conflicting : list of Pod
        The plan's pods on the node, if it would admit each of them alone.
    """

    node: str
    is_expected: bool
    may_change: bool
    conflicting: list[pods.Pod]


def misalignments(cache: caches.ClusterCache, plan: plans.Plan) -> Iterator[Misalignment]:
    """Yield the nodes of a plan that are not sure to admit its gated pods, or the pods that these could overtake."""
    kubelets = cache.kubelets
    for node, coming in _gated(cache, plan).items() if kubelets else ():
        users = [pod for pod in _users(cache, node, coming) if pod.uid not in plan.displaces]
        ahead, running = [pod for pod in users if is_unadmitted(pod)], [pod for pod in users if not is_unadmitted(pod)]
        if kubelets.verdict(node, running, [*ahead, *coming]) is not Verdict.ADMITS:
            may_change = (
                bool(ahead) or any(_is_leaving(cache, pod) for pod in users) or kubelets.is_outdated(node, users)
            )
            alone = all(kubelets.verdict(node, users, [pod]) is not Verdict.REJECTS for pod in coming)
            is_expected = kubelets.verdict(node, users, coming) is Verdict.REJECTS
            yield Misalignment(node, is_expected, may_change, coming if alone else [])


def is_unadmitted(pod: pods.Pod) -> bool:
    return pod.phase == "Pending" and not (pod.started or pod.deleting)


def is_bound_soon(cache: caches.ClusterCache, pod: pods.Pod) -> bool:
    """Return whether a planned pod waits only for its turn. Volumes can take minutes to provision."""
    claims = (cache.store["volumeclaims"].get((pod.namespace, volume.claim)) for volume in pod.volumes)
    return all(claim is not None and claim.bound for claim in claims) and not scheduler_signs.is_refused(pod)


def _gated(cache: caches.ClusterCache, plan: plans.Plan) -> dict[str, list[pods.Pod]]:
    """Group by planned node the plan's still gated pods that request device plugin resources."""
    by_node: dict[str, list[pods.Pod]] = {}
    for planned in plan.pods:
        if (
            (pod := cache.pod_of(planned.uid)) is not None
            and pod.plugin_devices
            and not (pod.place or pod.is_finished_or_abandoned)
        ):
            by_node.setdefault(planned.node, []).append(pod)
    return by_node


def _users(cache: caches.ClusterCache, node: str, coming: list[pods.Pod]) -> list[pods.Pod]:
    """Return the pods other than `coming` that use the node's plugin devices, or are being ungated for that node."""
    plugins, own = cache.live.plugins, {pod.uid for pod in coming}
    there = {pod.uid: pod for pod in plugins.pods_on(node) if pod.node or pod.uid in cache.plans.planned}
    begun = (cache.pod_of(uid) for uid in plugins.ungating.intersection(plugins.planned_on(node)) - own)
    return [
        *there.values(),
        *(pod for pod in begun if pod is not None and not (pod.place or pod.is_finished_or_abandoned)),
    ]


def _shortages(
    cache: caches.ClusterCache, node: str, coming: list[pods.Pod], users: list[pods.Pod], displaced: Container[str] = ()
) -> Iterator[Shortage]:
    wanted = _sum(coming)
    lacking = wanted + _sum(users) - _allocatable(cache, node)
    for resource in sorted(wanted.keys() & lacking.keys()):
        using = sorted((pod for pod in users if resource in dict(pod.plugin_devices)), key=lambda pod: pod.key)
        leaving = [pod for pod in using if _is_leaving(cache, pod) and pod.uid not in displaced]
        if _sum([*leaving, *(pod for pod in using if pod.uid in displaced)])[resource] >= lacking[resource]:
            if leaving:  # kube-scheduler counts terminating pods as staying, and would preempt others in their place.
                yield Shortage(node, resource, leaving, passing=True)
        else:
            foreign = [pod for pod in using if pod.uid not in cache.plans.planned and not _is_leaving(cache, pod)]
            yield Shortage(node, resource, foreign, passing=False)


def _is_leaving(cache: caches.ClusterCache, pod: pods.Pod) -> bool:
    """Return whether a pod is about to free its devices, as an ungated pod does whose plan was dropped."""
    return cache.plans.is_leaving(pod) or (pod.ungated and pod.uid not in cache.plans.planned)


def _allocatable(cache: caches.ClusterCache, node: str) -> Counter[str]:
    machine = cache.live.machine(node)
    return Counter(dict(machine.plugin_devices)) - Counter(dict(machine.unallocatable)) if machine else Counter()


def _sum(some: Iterable[pods.Pod]) -> Counter[str]:
    total = Counter[str]()
    for pod in some:
        total.update(dict(pod.plugin_devices))
    return total
