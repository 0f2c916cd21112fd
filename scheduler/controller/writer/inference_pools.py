"""Matches pods to InferencePools, so that a model's owner sees the pods' Events on the pool.

A pool specifies no devices, size or topology. Its pods are placed like any others: as standalone pods of a Deployment,
replicas of a LeaderWorkerSet, or annotated gangs. `constraints.pool_replicas` has the rules that a pool adds.
"""

from collections.abc import Iterable, Iterator

from scheduler.controller.writer import kubernetes_events
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import served_pools
from scheduler.inputs.objects import pods

API_VERSION, KIND = "inference.networking.k8s.io/v1", served_pools.POOL

selects = served_pools.selects


def serving(
    cache: caches.ClusterCache, members: Iterable[pods.Pod]
) -> Iterator[tuple[kubernetes_events.Subject, pods.Pod]]:
    """Yield the Event subject of each InferencePool that selects any of `members`, with the first such pod."""
    seen = set()
    for pod in members:
        for (namespace, name), item in cache.store["inferencepools"].items():
            if namespace == pod.namespace and name not in seen and selects(item, pod):
                seen.add(name)
                yield (
                    kubernetes_events.Subject(API_VERSION, KIND, namespace, name, item["metadata"].get("uid", "")),
                    pod,
                )


def members(cache: caches.ClusterCache, namespace: str, name: str) -> list[pods.Pod]:
    """Return the pods that an InferencePool selects, or nothing if the pool does not exist."""
    item = cache.store["inferencepools"].get((namespace, name))
    if item is None:
        return []
    return [pod for pod in cache.indexed.in_namespace(namespace) if selects(item, pod)]
