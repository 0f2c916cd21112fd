"""Format the messages about unhealthy nodes, and about the pods on them."""

from collections.abc import Collection, Iterable

from scheduler.lifecycle.context import Context
from scheduler.lifecycle.reports import Report
from scheduler.messages import wording
from scheduler.model import health_signals, reasons

NAMED = 3

STATES = {
    health_signals.NOT_READY: "is not ready",
    health_signals.UNHEALTHY_GPUS: "has unhealthy GPUs",
    health_signals.START_FAILED: "failed to start a pod",
    health_signals.STARTS_KEEP_FAILING: "failed to start the pods of several workloads",
}

wording.define(
    NodeSignals=lambda signals: f"the node {state(signals)}",
    DevicesUnhealthy=lambda devices: f"the kubelet reports {reasons.some(devices, NAMED)} as Unhealthy",
    ContainerNotStarted="a container fails with {error}",
    TooFewHealthy="the node's pods hold {used} of {resource}, but it has only {healthy} healthy",
)


def state(signals: Iterable[str]) -> str:
    """Return a clause about a node, such as "is not ready", or "" without signals."""
    return " and ".join(STATES.get(signal, f"has the health signal {signal}") for signal in signals)


def node(name: str, signals: Iterable[str], excluded: bool) -> str:
    return f"node {name} {state(signals)}, so {'it gets no new gang' if excluded else 'Muster uses it last'}"


def widespread(signal: str, nodes: Collection[str]) -> str:
    named = reasons.some(sorted(nodes), NAMED)
    return f"the health signal {signal} fires on a large part of the GPU nodes ({named}), so Muster does not act on it"


def unhealthy(_: Context, report: Report) -> str:
    """Describe the fault of a gang's first affected pod, and name the others."""
    first, *others = (f"{pod.name} on node {pod.node}" for pod in report.pods)
    also = f"; also affected: {reasons.some(others, NAMED)}" if others else ""
    return f"pod {first}: {wording.describe(filter(None, [report.cause]))}{also}"
