"""Filters nodes by the features that their kubelets declare (KEP-5328), which can differ during an upgrade."""

from collections.abc import Iterator

from scheduler.core.model import causes, node_constraints
from scheduler.inputs.cluster import caches, subscriptions
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import pods


class NodeDeclaredFeatures(framework.NodeRule):
    """Restricts a pod to the nodes that declare the features it needs."""

    wake_ups = subscriptions.Topic(("nodes",))

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        return bool(pod.features)

    def filter(self, pod: pods.Pod, context: framework.Context) -> Iterator[node_constraints.Requirement]:
        """Yield an allowlist of nodes for each feature that the pod needs. A new node is excluded until it declares it.

        This applies even if no node declares anything: the API server accepts such pod fields only where kube-scheduler
        enforces the feature.
        """
        for feature in pod.features:
            able = tuple(
                sorted(node.name for node in context.cache.store["nodes"].values() if feature in node.features)
            )
            why = f"its kubelet does not declare {feature}"
            yield node_constraints.build_allowed_nodes_requirement(able, why, causes.Source.NODE_FEATURES)
