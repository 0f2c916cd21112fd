"""Reads the health signals of a Node, and tells failures from planned work."""

import re
from collections.abc import Iterable, Iterator

from scheduler.model import health_signals
from scheduler.objects import nodes, pods

REMOVAL_TAINTS = (
    "ToBeDeletedByClusterAutoscaler",
    "karpenter.sh/disrupt",
    "cloud.google.com/impending-node-termination",
    "aws-node-termination-handler/",
    "remediator.kubernetes.azure.com/",
)
"""The prefixes of the taints with which autoscalers and clouds drain a node without cordoning it."""

RECONFIGURING = {("nvidia.com/mig.config.state", "pending"), ("nvidia.com/mig.config.state", "rebooting")}

_UNIX_TIME = re.compile(r"[0-9]{10}")


def of(node: nodes.Node, there: Iterable[pods.Pod], table: health_signals.Table) -> Iterator[str]:
    """Yield the signals in a Node and in the status of its pods, except the notices that name a time."""
    labelled = health_signals.firing(table, "label", node.labels)
    yield from (signal for signal, value in labelled if not _is_notice(table[signal], value))
    yield from (signal for signal, _ in health_signals.firing(table, "condition", node.conditions))
    if not node.ready:
        yield health_signals.NOT_READY
    if degraded(node) or any(pod.unhealthy for pod in there):
        yield health_signals.UNHEALTHY_GPUS


def maintenance_at(node: nodes.Node, table: health_signals.Table) -> int:
    """Return the Unix time for which maintenance of a node is announced, or 0."""
    labelled = health_signals.firing(table, "label", node.labels)
    return min((int(value) for signal, value in labelled if _is_notice(table[signal], value)), default=0)


def _is_notice(action: health_signals.Action, value: str) -> bool:
    return action == "maintenance" and bool(_UNIX_TIME.fullmatch(value))


def degraded(node: nodes.Node) -> dict[str, int]:
    """Return the allocatable amounts of the resources that have lost some of their devices.

    A resource loses all of them whenever its plugin stops, which is no fault.
    """
    left = dict(node.extended) if RECONFIGURING.isdisjoint(node.labels) else {}
    return {name: left[name] for name, capacity in node.accelerators if 0 < left.get(name, 0) < capacity}


def has_recovered(before: nodes.Node, after: nodes.Node) -> bool:
    """Return whether a node is ready again, or all devices of a resource are allocatable again."""
    had, has = dict(before.extended), dict(after.extended)
    return after.ready > before.ready or any(
        had.get(name, 0) < all_ == has.get(name) for name, all_ in after.accelerators
    )


def is_worked_on(node: nodes.Node) -> bool:
    """Return whether a node is being drained, removed or reconfigured."""
    removed = node.deleting or any(taint.key.startswith(REMOVAL_TAINTS) for taint in node.taints)
    return removed or node.unschedulable or not RECONFIGURING.isdisjoint(node.labels)
