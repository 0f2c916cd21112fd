"""Keeps a pod off the nodes that lack a label which the pod needs. Muster remembers it, but Kubernetes does not."""

from dataclasses import replace

from scheduler.core.model import causes, node_constraints
from scheduler.inputs.cluster import caches, subscriptions
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import pods


class MissingLabels(framework.NodeRule):
    """Excludes the nodes that kube-scheduler or the kubelet would refuse until a label returns."""

    wake_ups = subscriptions.Topic(("nodes",), only_unbound=True)

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        lacking = cache.labels.lacking
        return bool(lacking and (pod.volumes or not _needed(pod.nodes).isdisjoint(lacking)))

    def amend(
        self, pod: pods.Pod, nodes: node_constraints.NodeConstraints, cache: caches.ClusterCache
    ) -> node_constraints.NodeConstraints:
        """Add the exclusion here, because only `nodes` has the labels that the pod's volumes need."""
        missing = sorted(_needed(nodes).intersection(cache.labels.lacking))
        if not missing:
            return nodes
        why = f"nodes that have lost the label {' or '.join(missing)}"
        excluded = node_constraints.build_excluded_nodes_requirement(
            cache.labels.nodes_without(missing), why, causes.Source.ABSENT_LABELS
        )
        return framework.requiring(nodes, (excluded,))


def _needed(nodes: node_constraints.NodeConstraints) -> frozenset[str]:
    """Return the node labels that a pod's hard constraints refer to."""
    return replace(nodes, preferred=()).label_keys
