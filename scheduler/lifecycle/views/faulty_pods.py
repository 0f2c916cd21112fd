"""Finds the pods of a gang that are on a faulty GPU or node."""

from typing import NamedTuple

from scheduler.cluster.health import monitors, node_signals
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.reports import Report, Topic
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.model import health_signals
from scheduler.model.causes import Cause
from scheduler.objects import pods


class Fault(NamedTuple):
    """`fatal` means that the pod itself is certainly affected, and that a replacement would avoid the node."""

    pod: pods.Pod
    cause: Cause
    fatal: bool


def of(ctx: Context, gang: TrackedGang) -> list[Fault]:
    """Return the faults of a gang's bound pods, the fatal ones first."""
    signals = ctx.machine.faults.signals
    suspects = (pod for pod in gang.pods if pod.unhealthy or pod.start_error or pod.node in signals)
    found = (_fault(ctx, pod) for pod in suspects if not (pod.gone or pod.deleting))
    return sorted(filter(None, found), key=lambda fault: not fault.fatal)


def report(ctx: Context, gang: TrackedGang, topic: Topic = Topic.UNHEALTHY) -> Report | None:
    faults = of(ctx, gang)
    return Report(gang, topic, [each.pod for each in faults], cause=faults[0].cause) if faults else None


def _fault(ctx: Context, pod: pods.Pod) -> Fault | None:
    faults, node = ctx.machine.faults, ctx.cache.live.node(pod.node)
    obeyed = faults.obeyed(pod.node, ctx.compiled.topology)
    if node is None:
        return None
    if not node.ready:  # Kubernetes evicts the pod, whose status is stale.
        return Fault(pod, Cause.of("NodeSignals", signals=(health_signals.NOT_READY,)), False)
    lost_gpus = health_signals.UNHEALTHY_GPUS in obeyed
    if pod.unhealthy:
        return Fault(pod, Cause.of("DevicesUnhealthy", devices=pod.unhealthy), lost_gpus)
    of_agents = [each for each in obeyed if each not in (*monitors.OF_STARTS, health_signals.UNHEALTHY_GPUS)]
    if excluding := tuple(each for each in of_agents if ctx.health_table[each] == "exclude"):
        return Fault(pod, Cause.of("NodeSignals", signals=excluding), True)
    if pod.start_error:
        return Fault(pod, Cause.of("ContainerNotStarted", error=pod.start_error), health_signals.START_FAILED in obeyed)
    own, there = dict(pod.plugin_devices), ctx.cache.live.plugins.pods_on(pod.node)
    for resource, healthy in node_signals.degraded(node).items():
        used = sum(dict(other.plugin_devices).get(resource, 0) for other in there)
        if resource in own and used > healthy and not any(other.unhealthy for other in there):
            cause = Cause.of("TooFewHealthy", resource=resource, used=used, healthy=healthy)
            return Fault(pod, cause, lost_gpus and own[resource] > healthy)
    warnings = tuple(each for each in of_agents if ctx.health_table[each] == "avoid")
    return Fault(pod, Cause.of("NodeSignals", signals=warnings), False) if warnings else None
