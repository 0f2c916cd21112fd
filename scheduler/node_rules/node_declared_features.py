"""Nodes whose kubelets can do what a pod asks for, as they declare it: while a cluster is upgraded, some can't yet (KEP-5328)."""

from collections.abc import Iterator

from scheduler.cluster import subscriptions, world
from scheduler.model import causes, node_admission
from scheduler.node_rules import framework
from scheduler.objects import pods


class NodeDeclaredFeatures(framework.NodeRule):
    """Keeps a pod to the nodes that declare the features that it needs."""

    wake_ups = subscriptions.Topic(("nodes",))

    def applies_to(self, pod: pods.Pod, known: world.World) -> bool:
        """Return whether a pod needs any."""
        return bool(pod.features)

    def filter(self, pod: pods.Pod, context: framework.Context) -> Iterator[node_admission.Requirement]:
        """Yield which nodes declare them: one that joins is left out until it is known to.

        An API server takes the fields that need a feature only where kube-scheduler asks for it, also if no node declares any.
        """
        for feature in pod.features:
            able = tuple(
                sorted(node.name for node in context.known.store["nodes"].values() if feature in node.features)
            )
            why = f"its kubelet does not declare {feature}"
            yield node_admission.only(able, why, causes.Source.NODE_FEATURES)
