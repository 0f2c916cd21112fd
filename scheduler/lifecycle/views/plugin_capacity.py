"""Counts the devices of device plugins as kube-scheduler does, from the pods alone.

No claim reserves them between a plan and the binding. So they are counted once more right before pods are ungated.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from scheduler.cluster import ownership, world
from scheduler.objects import pods
from scheduler.workloads import plans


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


def shortages(known: world.World, plan: plans.Plan) -> Iterator[Shortage]:
    """Yield the device plugin shortages that currently keep a plan's gated pods off their nodes."""
    for node, coming in _gated(known, plan).items():
        yield from _shortages(known, node, coming, _users(known, node, coming))


def shortage_of(known: world.World, pod: pods.Pod) -> Shortage | None:
    """Return a device plugin shortage on an ungated pod's node that terminating pods will not resolve, or None."""
    bound = [other for other in known.live.plugins.pods_on(pod.place) if other.node]
    return next((each for each in _shortages(known, pod.place, [pod], bound) if not each.passing), None)


def has_competitor(known: world.World, plan: plans.Plan) -> bool:
    """Return whether a pod in kube-scheduler's queue could take free plugin devices on one of the plan's nodes."""
    waiting = {(pod.plugin_devices, pod.nodes): pod for pod in known.live.plugins.competitors.values()}
    for node, coming in _gated(known, plan).items() if waiting else ():
        free = _allocatable(known, node) - _sum(_users(known, node, coming))
        fitting = (pod for pod in waiting.values() if _sum([pod]) <= free)
        if any(ownership.selected(frozenset((node,)), pod, known) for pod in fitting):
            return True
    return False


def _gated(known: world.World, plan: plans.Plan) -> dict[str, list[pods.Pod]]:
    """Group by planned node the plan's still gated pods that request device plugin resources."""
    by_node: dict[str, list[pods.Pod]] = {}
    for planned in plan.pods:
        if (pod := known.pod_of(planned.uid)) is not None and pod.plugin_devices and not (pod.place or pod.gone):
            by_node.setdefault(planned.node, []).append(pod)
    return by_node


def _users(known: world.World, node: str, coming: list[pods.Pod]) -> list[pods.Pod]:
    """Return the pods other than `coming` that use the node's plugin devices, or are being ungated for that node."""
    plugins, own = known.live.plugins, {pod.uid for pod in coming}
    there = {pod.uid: pod for pod in plugins.pods_on(node) if pod.node or pod.uid in known.planned}
    begun = (known.pod_of(uid) for uid in plugins.ungating.intersection(plugins.planned_on(node)) - own)
    return [*there.values(), *(pod for pod in begun if pod is not None and not (pod.place or pod.gone))]


def _shortages(known: world.World, node: str, coming: list[pods.Pod], users: list[pods.Pod]) -> Iterator[Shortage]:
    wanted = _sum(coming)
    lacking = wanted + _sum(users) - _allocatable(known, node)
    for resource in sorted(wanted.keys() & lacking.keys()):
        using = sorted((pod for pod in users if resource in dict(pod.plugin_devices)), key=lambda pod: pod.key)
        leaving = [pod for pod in using if _is_leaving(known, pod)]
        if _sum(leaving)[resource] >= lacking[resource]:
            yield Shortage(node, resource, leaving, passing=True)
        else:
            foreign = [pod for pod in using if pod.uid not in known.planned and not _is_leaving(known, pod)]
            yield Shortage(node, resource, foreign, passing=False)


def _is_leaving(known: world.World, pod: pods.Pod) -> bool:
    """Return whether a pod terminates, or is about to: the mirror sees an eviction only after the decision."""
    dropped = pod.released and pod.uid not in known.planned
    return bool(pod.deleting or pod.evicted or dropped) or pod.uid in known.leaving


def _allocatable(known: world.World, node: str) -> Counter[str]:
    machine = known.live.machine(node)
    return Counter(dict(machine.plugin_devices)) - Counter(dict(machine.unallocatable)) if machine else Counter()


def _sum(some: Iterable[pods.Pod]) -> Counter[str]:
    total = Counter[str]()
    for pod in some:
        total.update(dict(pod.plugin_devices))
    return total
