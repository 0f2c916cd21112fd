"""Format the messages about unhealthy nodes, and about the pods on them."""

from collections.abc import Collection, Iterable

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.reports import Report
from scheduler.controller.lifecycle.views import faulty_pods
from scheduler.controller.messages import lost_pod_messages, wording
from scheduler.core.model import health_signals, names, reasons

NAMED = 3

STATES = {
    health_signals.NOT_READY: "is not ready",
    health_signals.UNHEALTHY_GPUS: "has unhealthy GPUs",
    health_signals.START_FAILED: "failed to start a pod",
    health_signals.STARTS_KEEP_FAILING: "failed to start pods whose template starts on other nodes",
}

wording.define(
    NodeSignals=lambda signals: f"the node {state(signals)}",
    DevicesUnhealthy=lambda devices: f"the kubelet reports {reasons.summarize_names(devices, NAMED)} as Unhealthy",
    ContainerNotStarted="a container fails with {error}",
    TooFewHealthy="the node's pods hold {used} of {resource}, but only {healthy} of these devices are healthy",
)


def state(signals: Iterable[str]) -> str:
    """Return a clause about a node, such as "is not ready", or "" without signals."""
    return " and ".join(STATES.get(signal, f"has the health signal {signal}") for signal in signals)


def overrule(name: str, signals: Iterable[str]) -> str:
    """Return the command that overrules signals on one node."""
    listed = ",".join(map(health_signals.shortest_name_to_ignore_signal, signals))
    return f"kubectl annotate node {name} --overwrite {names.IGNORE_SIGNALS}={listed}"


def misaligned(name: str) -> str:
    return (
        f"the Topology Manager of node {name} rejected a pod with TopologyAffinityError, so Muster now avoids nodes of "
        "this type whose free GPUs may not be on one NUMA node; publish NodeResourceTopology objects to let Muster see "
        "the free GPUs of each NUMA node"
    )


def node(name: str, signals: Collection[str], excluded: bool) -> str:
    effect = "Muster places no new gang on it" if excluded else "Muster prefers other nodes"
    remedy = "" if health_signals.NOT_READY in signals else f"; if the node works, run: {overrule(name, signals)}"
    return f"node {name} {state(signals)}, so {effect}{remedy}"


def widespread(signal: str, nodes: Collection[str]) -> str:
    named = reasons.summarize_names(sorted(nodes), NAMED)
    return (
        f"the health signal {signal} is firing on a large part of the GPU nodes ({named}), so Muster treats it only "
        "as a warning"
    )


def unhealthy(ctx: Context, report: Report) -> str:
    """Describe the fault of a gang's first affected pod, and name the others."""
    first, *others = (f"{pod.name} on node {pod.node}" for pod in report.pods)
    also = f"; also affected: {reasons.summarize_names(others, NAMED)}" if others else ""
    return f"pod {first}: {wording.describe(filter(None, [report.cause]))}{also}{_outlook(ctx, report)}"


def _outlook(ctx: Context, report: Report) -> str:
    """Return whether the fault is only a hint, and what a replacement depends on if the workload requests one."""
    if not (faults := faulty_pods.of(ctx, report.gang)):
        return ""
    if lost_pod_messages.is_stranded(ctx, faults[0].pod):
        return lost_pod_messages.outlook(ctx, faults[0].pod)
    if faults[0].of_node and not faults[0].fatal:
        remedy = f"if it is a false alarm, overrule it with the node's annotation {names.IGNORE_SIGNALS}"
        return f"; this signal is only a warning, so Muster does not replace the pod; {remedy}"
    if not faulty_pods.wants_replacements(ctx, report.gang):
        return ""
    if not faults[0].fatal:
        return "; this does not prove that the pod's hardware is faulty, so Muster does not replace it"
    waits = (
        "; a running pod is evicted only once its replacement has free capacity, and replicas are evicted one at a time"
    )
    return waits if faults[0].works else ""
