"""Reads the health signals of a Node, and tells failures from planned work."""

import re
from collections.abc import Container, Iterable, Iterator

from scheduler.core.model import health_signals
from scheduler.inputs.objects import nodes, pods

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


def of(node: nodes.Node, there: Iterable[pods.Pod], table: health_signals.SignalActions) -> Iterator[str]:
    """Yield the signals in a Node and in the status of its pods, except those that act as a Reservation."""
    labelled = health_signals.signals_with_label_values(table, node.labels)
    yield from (each for each, value in labelled if not (table[each] == "maintenance" and _UNIX_TIME.fullmatch(value)))
    yield from health_signals.signals_from_node_conditions(table, node.conditions)
    if not node.ready:
        yield health_signals.NOT_READY
    if any(degraded(node).values()) or any(pod.unhealthy for pod in there):
        yield health_signals.UNHEALTHY_GPUS


def lasting_evidence(node: nodes.Node, table: health_signals.SignalActions, earlier: Iterable[str]) -> tuple[str, ...]:
    """Return the `earlier` fatal reasons whose conditions still hold. An agent overwrites a reason with any later one."""
    present = {f"condition:{kind}={status}" for kind, status, _ in node.conditions}
    fatal = (
        (each, *health_signals.split_off_condition_reason(each)) for each in earlier if table.get(each) == "exclude"
    )
    return tuple(signal for signal, plain, reason in fatal if reason and plain in present)


def in_force(node: nodes.Node, table: health_signals.SignalActions, signals: Iterable[str]) -> list[str]:
    """Return the signals that are not ignored on a node. Its annotation can also name a reason that has no row."""
    overruled = set(node.ignored_signals)
    for kind, status, reason in node.conditions:
        if overruled & {reason, f"{kind}={status}/{reason}", f"condition:{kind}={status}/{reason}"}:
            overruled.add(f"condition:{kind}={status}")
    return sorted(each for each in signals if health_signals.is_signal_enabled(table, each, overruled))


def announced_times(node: nodes.Node, table: health_signals.SignalActions, actions: Container[str]) -> dict[str, int]:
    """Return the Unix times in a node's labels, by signal, for the signals with one of `actions`."""
    return {
        signal: int(value)
        for signal, value in health_signals.signals_with_label_values(table, node.labels)
        if table[signal] in actions and _UNIX_TIME.fullmatch(value)
        if health_signals.is_signal_enabled(table, signal, node.ignored_signals)
    }


def degraded(node: nodes.Node) -> dict[str, int]:
    """Return the allocatable amounts of the resources that have lost devices. A stopped plugin also shows as 0."""
    left, every = dict(node.extended), node.accelerators if RECONFIGURING.isdisjoint(node.labels) else ()
    return {name: left.get(name, 0) for name, capacity in every if left.get(name, 0) < capacity}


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
