"""Keeps pods off the device-plugin nodes whose Topology Manager would reject them, although enough GPUs are free."""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.core.model import causes, node_constraints
from scheduler.inputs.cluster import caches, subscriptions
from scheduler.inputs.cluster.numa_admission import Verdict
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import numa_zones, pods

WHY = "nodes whose kubelet's Topology Manager is expected to reject the pod, because it cannot align the free GPUs"

_INPUTS = subscriptions.Topic(
    (numa_zones.KIND, subscriptions.KUBELET_REJECTIONS, subscriptions.PUBLISHED_DEVICES),
    lambda pod: pod.plugin_devices and not pod.is_finished_or_abandoned and pod.place,
    only_unbound=True,
)


class TopologyManager(framework.NodeRule):
    """Excludes the nodes that would reject a pod, and prefers those that are sure to admit it.

    The decision machine can start a gang before this rule has seen the latest pods, so `devices_free` checks again.
    """

    wake_ups = _INPUTS

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        return bool(cache.kubelets and pod.plugin_devices)

    def amend(
        self, pod: pods.Pod, nodes: node_constraints.NodeConstraints, cache: caches.ClusterCache
    ) -> node_constraints.NodeConstraints:
        """Add a preference that outweighs the pod's own, because a rejected pod fails."""
        if not (unsure := _nodes(pod, cache)[Verdict.UNSURE]):
            return nodes
        others = node_constraints.Requirement(node_constraints.NODE_NAME_FIELD, "NotIn", tuple(unsure), field=True)
        return replace(
            nodes, preferred=(*nodes.preferred, (1 + sum(weight for weight, _ in nodes.preferred), (others,)))
        )

    def filter(self, pod: pods.Pod, context: framework.Context) -> Iterator[node_constraints.Requirement]:
        if rejecting := _nodes(pod, context.cache)[Verdict.REJECTS]:
            excluded = node_constraints.build_excluded_nodes_requirement(rejecting, WHY, causes.Source.TOPOLOGY_MANAGER)
            yield replace(excluded, kept_by=tuple(_blocking_gangs(pod, node, context.cache) for node in rejecting))


def _blocking_gangs(pod: pods.Pod, node: str, cache: caches.ClusterCache) -> tuple[str, ...]:
    """Return the gangs whose eviction lets a node admit the pod, or () if that would not help.

    These are all its gangs with GPUs, because no object says which NUMA node a running pod uses.
    """
    gangs = {cache.plans.holders.get(other.uid, "") for other in cache.live.plugins.pods_on(node)}
    helps = "" not in gangs and cache.kubelets.verdict(node, (), [pod]) is Verdict.ADMITS
    return tuple(sorted(gangs)) if helps else ()


def _nodes(pod: pods.Pod, cache: caches.ClusterCache) -> dict[Verdict, list[str]]:
    """Sort the nodes by the answer that their kubelets are expected to give to a pod."""

    def find() -> dict[Verdict, list[str]]:
        found: dict[Verdict, list[str]] = {verdict: [] for verdict in Verdict}
        for _, node in sorted(cache.store["nodes"]):
            found[cache.kubelets.verdict(node, list(cache.live.plugins.pods_on(node)), [pod])].append(node)
        return found

    return cache.cached(_INPUTS, (pod.extended, pod.container_devices, pod.cpu_milli), find)
