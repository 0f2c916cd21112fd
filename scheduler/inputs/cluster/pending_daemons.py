"""Predicts the pods that DaemonSets will create on a node that has just joined or become schedulable.

The DaemonSet controller sees the node at the same time as Muster, so queued pods could be ungated before the daemon
pods exist. Muster does not watch DaemonSets. It takes their requests from their pods on other GPU nodes.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.objects import nodes, pods

WAIT_S = 3.0
"""A DaemonSet that has not created a pod for a node within this time is assumed not to run there."""

type Nodes = Mapping[str, nodes.Node | None]


def expected(names: Collection[str], cache: caches.ClusterCache, before: Nodes) -> Iterator[tuple[str, pods.Pod]]:
    """Yield (node, sample pod) for each DaemonSet that could run on one of the named nodes but has no pod there yet.

    A DaemonSet that already matched the node's earlier state in `before` is skipped: its affinity must exclude the
    node.
    """
    if not names:
        return
    indexed = cache.indexed
    samples = {uid: pod for uid, keys in indexed.of_daemons.items() if (pod := _sample(keys, cache))}
    bound = (pod for name in names for pod in indexed.on_node(name) if pod.owner.kind == "DaemonSet")
    there = (*indexed.of(indexed.unbound_daemons), *bound)
    served = {
        (pod.node or pod.pinned, pod.owner.uid) for pod in there if not (pod.claims or pod.is_finished_or_abandoned)
    }
    for node in filter(None, map(cache.live.node, sorted(names))):
        lacking = (pod for uid, pod in sorted(samples.items()) if (node.name, uid) not in served)
        was = before.get(node.name)
        yield from ((node.name, pod) for pod in lacking if _may_run(pod, node) and not (was and _may_run(pod, was)))


def _sample(keys: Iterable[informer_store.Key], cache: caches.ClusterCache) -> pods.Pod | None:
    """Return the first of the given pods that runs on a GPU node and has no claims."""
    for pod in filter(None, map(cache.pod, keys)):
        if (
            not (pod.claims or pod.is_finished_or_abandoned)
            and (machine := cache.live.machine(pod.node))
            and machine.topology.gpus
        ):
            return pod
    return None


def _may_run(pod: pods.Pod, node: nodes.Node) -> bool:
    """Return whether a DaemonSet pod's node selector and tolerations allow a node.

    Node affinity is ignored, because it only pins the pod to its own node.
    """
    labels = dict(node.labels)
    selected = all(each.matches_value(labels.get(each.key)) for each in pod.nodes.selector)
    return selected and pod.nodes.tolerates(taint.plain for taint in node.taints)
