"""InferencePools: which pools a pod serves, and who serves a pool.

A pool says nothing about devices, size or topology. Its pods are placed as what they are besides: lone pods of a
Deployment, replicas of a LeaderWorkerSet, gangs by annotation; `constraints.pool_replicas` has what the pool adds to that.
Events about them are recorded on the pool as well, so that the owner of a model need not look for its pods.
"""

from collections.abc import Iterable, Iterator

from scheduler.cluster import world
from scheduler.node_rules import served_pools
from scheduler.objects import pods
from scheduler.writer import kubernetes_events

API_VERSION, KIND = "inference.networking.k8s.io/v1", served_pools.POOL

selects = served_pools.selects


def serving(known: world.World, members: Iterable[pods.Pod]) -> Iterator[tuple[kubernetes_events.Subject, pods.Pod]]:
    """Yield each pool that some of the pods serve, with the first of them."""
    seen = set()
    for pod in members:
        for (namespace, name), item in known.store["inferencepools"].items():
            if namespace == pod.namespace and name not in seen and selects(item, pod):
                seen.add(name)
                yield (
                    kubernetes_events.Subject(API_VERSION, KIND, namespace, name, item["metadata"].get("uid", "")),
                    pod,
                )


def members(known: world.World, namespace: str, name: str) -> list[pods.Pod]:
    """Return the pods that serve a pool, by name; none for a pool that does not exist."""
    item = known.store["inferencepools"].get((namespace, name))
    if item is None:
        return []
    return [pod for pod in known.indexed.in_namespace(namespace) if selects(item, pod)]
