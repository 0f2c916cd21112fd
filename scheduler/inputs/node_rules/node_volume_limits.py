"""Models each CSI driver's limit on attached volumes as a node resource.

kube-scheduler counts a volume once per node, however many pods use it. Here a ReadWriteOnce volume is charged to its
first user on the node. Later users go to that node, or to one that can attach another volume. A multi-node volume is
charged to a pod only if it is the sole user. Volumes charged to no pod are reported as held by the node.

A new node registers its drivers some time after it is Ready. kube-scheduler waits for that only if the CSIDriver
requests it. Muster also waits if the driver has a volume limit. Otherwise the node would get any number of pods, and
those over the limit would hold their devices and never start.
"""

import functools
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from scheduler.core.model import causes, fabrics, gangs, node_constraints, requests
from scheduler.inputs.cluster import caches, informer_store, node_volumes, subscriptions
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import pods, volumes
from scheduler.inputs.workloads import observed_gangs

REGISTRATIONS = subscriptions.Topic(("nodes", "csinodes"))


class NodeVolumeLimits(framework.NodeRule):
    """Keeps pods off the nodes that can't attach their volumes."""

    wake_ups = subscriptions.Topic(
        (*volumes.KINDS, *REGISTRATIONS.kinds, "csidrivers", "volumeattachments"),
        lambda pod: pod.mounts and subscriptions.placement(pod),
    )

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        return bool(pod.mounts)

    def filter(self, pod: pods.Pod, context: framework.Context) -> Iterator[node_constraints.Requirement]:
        """Exclude nodes that lack one of the pod's CSI drivers, or cannot attach the volumes that it shares."""
        cache = context.cache
        for driver, (own, shared) in _by_driver([pod], cache).items():
            if shared and (full := [node for node, left in _left(pod, driver, shared, cache) if left < own]):
                why = f"no more volumes of {driver} can be attached"
                yield node_constraints.build_excluded_nodes_requirement(full, why, causes.Source.VOLUMES)
        yield from with_drivers(pod, cache)

    def resources(self, pod: pods.Pod, cache: caches.ClusterCache) -> Iterable[tuple[str, int]]:
        """Yield, for each CSI driver with a limit, the number of volume attachments charged to the pod."""
        if pod.mounts:
            own = (driver for claim, driver in _limited(pod, cache) if _counts(pod, claim, cache))
            yield from Counter(map(requests.volume_attachment_resource_name, own)).items()

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Limit a pending gang's pods per node, so that their own and their shared volumes fit the attachment limit."""
        members = [member.pod for member in seen.members]
        if seen.gang is None or len(members) < 2 or any(pod.node or pod.ungated or not pod.mounts for pod in members):
            return seen
        rules = set(seen.gang.balances)
        for driver, (own, shared) in _by_driver(members, context.cache).items():
            slots = _left(members[0], driver, shared, context.cache) if own else ()
            fitting = {node: max(0, left) // own for node, left in slots}
            there = tuple((node, len(members) - most) for node, most in fitting.items() if most < len(members))
            if shared and there:
                group = f"volumes of {driver} for {seen.gang.name}"
                rules.add(gangs.Balance(fabrics.NODE_LEVEL, group, most=len(members), there=there))
        return replace(seen, gang=replace(seen.gang, balances=tuple(sorted(rules))))


def with_drivers(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[node_constraints.Requirement]:
    """Yield requirements that restrict the pod to nodes on which its CSI drivers are registered, where that matters."""
    for driver in sorted({driver for _, driver in drivers(pod, cache)}):
        storage = cache.store["csidrivers"].get(("", driver))
        why = f"the storage driver {driver} is not on the node"
        if storage is not None and storage.expected:
            able = sorted(name for (_, name), node in cache.store["csinodes"].items() if driver in node.drivers)
            yield node_constraints.build_allowed_nodes_requirement(able, why, causes.Source.VOLUMES)
        elif cache.live.limited(driver) and (
            lacking := cache.cached(REGISTRATIONS, driver, functools.partial(_lacking, driver, cache))
        ):
            yield node_constraints.build_excluded_nodes_requirement(lacking, why, causes.Source.VOLUMES)


def _lacking(driver: str, cache: caches.ClusterCache) -> tuple[str, ...]:
    """Return the sorted nodes that have not registered a CSI driver. There are usually few or none."""
    able = {name for (_, name), node in cache.store["csinodes"].items() if driver in node.drivers}
    lacking = (name for _, name in cache.store["nodes"] if name not in able)
    return tuple(sorted(name for name in lacking if not cache.live.is_node_deleted(name)))


def attached(node: str, cache: caches.ClusterCache) -> node_volumes.Attached:
    """Return the volumes that count against a node's attachment limits, by driver, each with the pods that use it.

    A volume that is still attached but no longer used has no pods.
    """
    if node not in cache.mounted.attached:
        there: node_volumes.Attached = {}
        for key in cache.mounted.pods.get(node, ()):
            for name, driver in _limited(cache.store["pods"][key], cache):
                there.setdefault(driver, {}).setdefault((key[0], name), []).append(key)
        for attachment in cache.mounted.attachments.get(node, {}).values():
            volume: volumes.Volume | None = cache.store["volumes"].get(("", attachment.volume))
            if volume is not None and cache.live.limited(attachment.driver):
                namespace, _, name = volume.meant_for.rpartition("/")
                claim: volumes.VolumeClaim | None = cache.store["volumeclaims"].get((namespace, name))
                # The claim was deleted, or recreated under the same name.
                reused = claim is None or claim.volume not in ("", attachment.volume)
                key = ("", attachment.volume) if reused else (namespace, name)
                there.setdefault(attachment.driver, {}).setdefault(key, [])
        if not there:
            return there
        cache.mounted.memoize(node, there)
    return cache.mounted.attached[node]


def _by_driver(
    several: Sequence[pods.Pod], cache: caches.ClusterCache
) -> dict[str, tuple[int, set[informer_store.Key]]]:
    """Return, per CSI driver, the fewest volumes charged to any one pod, and the volumes not charged to every user."""
    own, shared = [Counter[str]() for _ in several], dict[str, set[informer_store.Key]]()
    for counts, pod in zip(own, several, strict=True):
        for name, driver in _limited(pod, cache):
            others = shared.setdefault(driver, set())
            if _counts(pod, name, cache):
                counts[driver] += 1
            else:
                others.add((pod.namespace, name))
    return {driver: (min(counts[driver] for counts in own), others) for driver, others in shared.items()}


def _left(
    pod: pods.Pod, driver: str, shared: set[informer_store.Key], cache: caches.ClusterCache
) -> Iterator[tuple[str, int]]:
    """Yield each node that would have to attach any of the `shared` volumes, with the attachment slots then left.

    Volumes of gangs that the pod may preempt are ignored. The decision machine counts those, since it decides on
    preemption.
    """
    gang = cache.gang_of(pod)

    def stays(key: informer_store.Key) -> bool:
        other: pods.Pod = cache.store["pods"][key]
        return not may_leave(other, pod, cache) and bool(other.node or cache.gangs.gang_of(key) != gang)

    for (_, node), limits in sorted(cache.store["csinodes"].items()):
        most, there = dict(limits.most).get(driver), attached(node, cache).get(driver, {})
        staying = {volume for volume, users in there.items() if not users or any(map(stays, users))}
        if most is not None and not all(there.get(volume) and volume in staying for volume in shared):
            yield node, most - len(staying | shared)


def may_leave(other: pods.Pod, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether `other` could be preempted for `pod`: it has lower priority and was placed by Muster."""
    return other.priority < pod.priority and other.uid in cache.plans.holders


def drivers(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[tuple[str, str]]:
    """Yield the PersistentVolumeClaims of a pod, each once, and its inline disks, with their storage drivers."""
    yield from pod.disks
    for volume in dict.fromkeys(pod.volumes):
        claim: volumes.VolumeClaim | None = cache.store["volumeclaims"].get((pod.namespace, volume.claim))
        bound: volumes.Volume | None = cache.store["volumes"].get(("", claim.volume)) if claim else None
        name = claim.storage_class if claim is not None else volume.storage_class or None
        _, storage_class = volumes.storage_class(name, cache.store["storageclasses"])
        source: volumes.Volume | volumes.StorageClass | None = bound if bound is not None else storage_class
        if source is not None and source.driver:
            yield volume.claim, source.driver


def _limited(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[tuple[str, str]]:
    return ((claim, driver) for claim, driver in drivers(pod, cache) if cache.live.limited(driver))


def _counts(pod: pods.Pod, claim: str, cache: caches.ClusterCache) -> bool:
    """Return whether a volume's attachment is charged to this pod, as its first user on the node or its only user."""
    named = (cache.pod(key) for key in cache.mounting.get((pod.namespace, claim), ()))
    others = (
        other for other in named if other is not None and other.uid != pod.uid and not other.is_finished_or_abandoned
    )
    if _is_for_one_node(pod, claim, cache):
        return not any(pod.node in ("", other.node) and _is_before(other, pod, cache) for other in others)
    return bool(pod.uid) and not any(others)  # A pod without a UID represents all pods of its template.


def _is_for_one_node(pod: pods.Pod, name: str, cache: caches.ClusterCache) -> bool:
    claim: volumes.VolumeClaim | None = cache.store["volumeclaims"].get((pod.namespace, name))
    return claim is None or claim.modes <= volumes.ONE_NODE


def _is_before(other: pods.Pod, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a shared volume is charged to `other` before `pod`: by name within a gang, else by who ran first."""
    owners = [cache.gang_of(each) for each in (other, pod)]
    if owners[0] is not None and owners[0] == owners[1]:
        return (len(other.name), other.name) < (len(pod.name), pod.name)
    turns = [(not each.node, not each.started, each.started, each.created, each.uid) for each in (other, pod)]
    return turns[0] < turns[1]
