"""The metric of pods on unreachable nodes that are waiting for somebody's decision."""

from collections.abc import Iterable

from prometheus_client import metrics_core

from scheduler.inputs.objects import pods
from scheduler.programs.service.metrics import gauges

PODS = 50
"""The maximum number of pods that get a series."""


def awaiting_consent(waiting: Iterable[pods.Pod]) -> metrics_core.Metric:
    """The labels have a prefix, because Prometheus gives `node`, `namespace` and `pod` those of the scheduler's pod."""
    return gauges.gauge(
        "muster_pod_awaiting_consent",
        "1 for a pod of a gang that Muster does not remove from an unreachable node, because nobody has agreed to a "
        f"second copy of it. There are at most {PODS} samples.",
        ("lost_node", "lost_pod_namespace", "lost_pod"),
        sorted((pod.node, pod.namespace, pod.name, 1) for pod in waiting)[:PODS],
    )
