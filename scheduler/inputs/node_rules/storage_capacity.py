"""Filters nodes by CSIStorageCapacity for volumes that have yet to be provisioned.

kube-scheduler checks each volume separately. Muster also sums a pod's volumes, because provisioning the first ties the
pod to its node. For node-local storage, it sums the volumes of pods that start together too.
"""

import functools
from collections import Counter
from collections.abc import Iterator, Mapping

from scheduler.core.model import causes, node_constraints
from scheduler.inputs.cluster import caches, subscriptions
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import pod_resources, pods, volumes

MOST_PODS = 256
"""More pods than any node runs. Storage for this many pods counts as unlimited."""


class StorageCapacity(framework.NodeRule):
    """Restricts a pod to the nodes that have enough storage capacity to provision its new volumes."""

    wake_ups: subscriptions.Topic = subscriptions.Topic((*volumes.KINDS, "csidrivers", "csistoragecapacities", "nodes"))

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        return bool(pod.mounts)

    def filter(self, pod: pods.Pod, context: framework.Context) -> Iterator[node_constraints.Requirement]:
        """Yield, per StorageClass, a requirement for the nodes with enough capacity for the pod's new volumes."""
        cache = context.cache
        sizes: dict[str, list[int]] = {}
        for name, claim in _to_make(pod, cache):
            if not claim.selected:
                sizes.setdefault(name, []).append(claim.mib)
        for name, each in sizes.items():
            asked = name, max(each), sum(each)
            able = cache.cached(self.wake_ups, asked, functools.partial(_nodes_with_storage, *asked, cache))
            together = f" for its {len(each)} volumes together" if len(each) > 1 else ""
            why = f"too little free storage of class {name}{together}"
            yield node_constraints.build_allowed_nodes_requirement(able, why, causes.Source.VOLUMES)


def claim_of(
    pod: pods.Pod, volume: pod_resources.ClaimedVolume, cache: caches.ClusterCache
) -> volumes.VolumeClaim | None:
    """Return a volume's PersistentVolumeClaim or, for a pod that does not exist yet, the one to be created with it."""
    if volume.coming is not None and pod.uid not in cache.by_uid:
        return volume.coming
    claim: volumes.VolumeClaim | None = cache.store["volumeclaims"].get((pod.namespace, volume.claim))
    return claim


def needed(pod: pods.Pod, cache: caches.ClusterCache) -> Counter[str]:
    """Return the MiB still to be provisioned for the pod's unshared claims, by capacity-tracked StorageClass."""
    total: Counter[str] = Counter()
    for name, claim in _to_make(pod, cache, alone=True):
        total[name] += claim.mib
    return +total


def pods_per_node(storage_class: str, mib: int, cache: caches.ClusterCache) -> Mapping[str, int]:
    """Return how many pods of `mib` each node has free storage for, or {} unless all of the class is node-local."""
    free: Counter[tuple[str, str]] = Counter()
    for capacity in cache.store["csistoragecapacities"].values():
        if capacity.storage_class == storage_class and capacity.nodes is not None and capacity.mib:
            if not (_is_one_label(capacity.nodes) and len(capacity.nodes[0].values) == 1 and capacity.free_mib):
                return {}
            free[capacity.nodes[0].key, capacity.nodes[0].values[0]] += capacity.free_mib // mib
    owners = [(name, label) for (_, name), node in cache.store["nodes"].items() for label in free.keys() & node.labels]
    if len(dict(owners)) < len(owners) or len({label for _, label in owners}) < len(owners):
        return {}
    return {name: min(free[label], MOST_PODS) for name, label in owners}


def _to_make(
    pod: pods.Pod, cache: caches.ClusterCache, alone: bool = False
) -> Iterator[tuple[str, volumes.VolumeClaim]]:
    """Yield ``(class, claim)`` for the pod's unprovisioned claims with capacity tracking. `alone` skips shared claims."""
    for mounted, claim in {volume.claim: claim_of(pod, volume, cache) for volume in pod.volumes}.items():
        if claim is None or claim.volume:
            continue
        name, storage = volumes.storage_class(claim.storage_class, cache.store["storageclasses"])
        if storage is None or not (storage.makes and _is_counted(storage.driver, cache)):
            continue
        if not alone or len(cache.mounting.get((pod.namespace, mounted), ())) <= 1:
            yield name, claim


def _is_counted(driver: str, cache: caches.ClusterCache) -> bool:
    """Return whether the CSIDriver enables storage capacity tracking."""
    storage: volumes.StorageDriver | None = cache.store["csidrivers"].get(("", driver))
    return storage is not None and storage.counted


def _nodes_with_storage(storage_class: str, largest: int, total: int, cache: caches.ClusterCache) -> tuple[str, ...]:
    """Return the nodes with a storage pool that fits `largest` MiB, and with `total` MiB free across their pools."""
    # Node-local storage has one object per node, selected by one label. Index them to avoid scanning 5,000 per node.
    by_label: dict[tuple[str, str], list[volumes.StorageCapacity]] = {}
    others, able = [], []
    for capacity in cache.store["csistoragecapacities"].values():
        if capacity.nodes is None or capacity.storage_class != storage_class or (largest and not capacity.mib):
            continue
        if _is_one_label(capacity.nodes):
            for value in capacity.nodes[0].values:
                by_label.setdefault((capacity.nodes[0].key, value), []).append(capacity)
        else:
            others.append(capacity)
    for (_, name), node in cache.store["nodes"].items():
        own = dict(node.labels) if others else {}
        pools = [pool for label in node.labels for pool in by_label.get(label, ())]
        pools += (pool for pool in others if all(each.matches_value(own.get(each.key)) for each in pool.nodes))
        # A `free_mib` of 0 means unknown.
        free = sum(max(pool.free_mib, pool.mib) if pool.free_mib else total for pool in pools)
        if free >= total and any(pool.mib >= largest for pool in pools):
            able.append(name)
    return tuple(sorted(able))


def _is_one_label(nodes: tuple[node_constraints.Requirement, ...]) -> bool:
    return len(nodes) == 1 and nodes[0].operator == "In"
