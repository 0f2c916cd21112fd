"""Finds the pods of a gang that are on a faulty GPU or node."""

from typing import NamedTuple

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.eviction import last_checkpoints
from scheduler.core.model import health_signals, names
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster.health import monitors, node_signals
from scheduler.inputs.objects import nodes, pods
from scheduler.inputs.workloads import services


class Fault(NamedTuple):
    """`fatal` tells evidence from a hint. `of_node` means that an agent reports it for the node, not the pod's devices."""

    pod: pods.Pod
    cause: Cause
    fatal: bool
    of_node: bool = False

    @property
    def works(self) -> bool:
        """Whether the pod may be doing its work. The pod of a job has no probe, and stays ready on a dead GPU."""
        pod = self.pod
        is_active = (
            pod.phase == "Running" if self.of_node else pod.ready and bool(services.service_membership_of_pod(pod))
        )
        return is_active and not pod.start_error


def wants_replacements(ctx: Context, gang: TrackedGang) -> bool:
    notes = last_checkpoints.annotations_of(ctx.view, gang.workload)
    return any(each.get(names.REPLACE_UNHEALTHY) == "true" for each in notes)


def of(ctx: Context, gang: TrackedGang) -> list[Fault]:
    """Return the faults of a gang's bound pods, the fatal ones first."""
    signals = ctx.machine.faults.signals
    suspects = (pod for pod in gang.pods if pod.unhealthy or pod.start_error or pod.node in signals)
    found = (_fault(ctx, pod) for pod in suspects if not (pod.is_finished_or_abandoned or pod.deleting))
    return sorted(filter(None, found), key=lambda fault: not fault.fatal)


def report(ctx: Context, gang: TrackedGang, topic: Topic = Topic.UNHEALTHY) -> Report | None:
    faults = of(ctx, gang)
    return Report(gang, topic, [each.pod for each in faults], cause=faults[0].cause) if faults else None


def _fault(ctx: Context, pod: pods.Pod) -> Fault | None:
    faults, node = ctx.machine.faults, ctx.cache.live.node(pod.node)
    obeyed = faults.non_widespread_signals_of(pod.node, ctx.compiled.topology)
    if node is None:
        return None
    if not node.ready:  # Kubernetes evicts the pod, whose status is stale.
        return Fault(pod, Cause.from_facts("NodeSignals", signals=(health_signals.NOT_READY,)), False)
    lost_gpus = health_signals.UNHEALTHY_GPUS in obeyed
    if pod.unhealthy:
        return Fault(pod, Cause.from_facts("DevicesUnhealthy", devices=pod.unhealthy), lost_gpus)
    of_agents = [each for each in obeyed if each not in (*monitors.OF_STARTS, health_signals.UNHEALTHY_GPUS)]
    shortage = _shortage(ctx, pod, node, lost_gpus)
    excluding = tuple(each for each in of_agents if ctx.health_table[each] == "exclude")
    if excluding and not (shortage and shortage.fatal):
        return Fault(pod, Cause.from_facts("NodeSignals", signals=excluding), True, of_node=True)
    if pod.start_error:
        return Fault(
            pod, Cause.from_facts("ContainerNotStarted", error=pod.start_error), health_signals.START_FAILED in obeyed
        )
    hints = tuple(each for each in of_agents if ctx.health_table[each] == "avoid")
    return shortage or (
        Fault(pod, Cause.from_facts("NodeSignals", signals=hints), False, of_node=True) if hints else None
    )


def _shortage(ctx: Context, pod: pods.Pod, node: nodes.Node, is_obeyed: bool) -> Fault | None:
    """Return a fault if the node's pods hold more devices than are healthy, and the kubelet does not name the pod."""
    if health_signals.UNHEALTHY_GPUS not in ctx.machine.faults.signals.get(node.name, ()):
        return None
    own, there = dict(pod.plugin_devices), ctx.cache.live.plugins.pods_on(pod.node)
    for resource, healthy in node_signals.degraded(node).items():
        used = sum(dict(other.plugin_devices).get(resource, 0) for other in there)
        if resource in own and used > healthy and not any(other.unhealthy for other in there):
            cause = Cause.from_facts("TooFewHealthy", resource=resource, used=used, healthy=healthy)
            return Fault(pod, cause, is_obeyed and own[resource] > healthy)
    return None
