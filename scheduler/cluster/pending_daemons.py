"""Pods that DaemonSets are about to make for a node that has just come, or opened.

Their controller sees the node when Muster does, so pods that have waited for it would be released before these exist.
Muster reads no DaemonSets: what one will ask for is taken from its pod on another node with GPUs.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from scheduler.cluster import mirror, world
from scheduler.objects import nodes, pods

WAIT_S = 3.0
"""A DaemonSet that has made no pod for a node after so long is taken not to run there."""

Nodes = Mapping[str, nodes.Node | None]


def expected(names: Collection[str], known: world.World, before: Nodes) -> Iterator[tuple[str, pods.Pod]]:
    """Yield for some nodes a pod of each DaemonSet that may run there and has none for it yet.

    One that had no pod on a node as it was `before`, though it might have, is kept away by its affinity.
    """
    if not names:
        return
    indexed = known.indexed
    samples = {uid: pod for uid, keys in indexed.of_daemons.items() if (pod := _sample(keys, known))}
    bound = (pod for name in names for pod in indexed.on_node(name) if pod.owner.kind == "DaemonSet")
    there = (*indexed.of(indexed.unbound_daemons), *bound)
    served = {(pod.node or pod.pinned, pod.owner.uid) for pod in there if not (pod.claims or pod.gone)}
    for node in filter(None, map(known.live.node, sorted(names))):
        lacking = (pod for uid, pod in sorted(samples.items()) if (node.name, uid) not in served)
        was = before.get(node.name)
        yield from ((node.name, pod) for pod in lacking if _may_run(pod, node) and not (was and _may_run(pod, was)))


def _sample(keys: Iterable[mirror.Key], known: world.World) -> pods.Pod | None:
    """Return the first of some pods that runs on a node with GPUs."""
    for pod in filter(None, map(known.pod, keys)):
        if not (pod.claims or pod.gone) and (machine := known.live.machine(pod.node)) and machine.topology.gpus:
            return pod
    return None


def _may_run(pod: pods.Pod, node: nodes.Node) -> bool:
    """Return whether the selector and tolerations of a pod let its like on a node; its affinity names only its own node."""
    labels = dict(node.labels)
    selected = all(each.holds(labels.get(each.key)) for each in pod.nodes.selector)
    return selected and pod.nodes.tolerates(taint.plain for taint in node.taints)
