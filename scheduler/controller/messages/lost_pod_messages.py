"""Formats what a gang with a pod on an unreachable or unready node is waiting for, and how to end the wait."""

import math
from collections.abc import Sequence

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.lost_pods import RemovalDelay
from scheduler.controller.lifecycle.reports import Report
from scheduler.controller.messages import overdue_messages
from scheduler.core.model import names
from scheduler.inputs.objects import pods

DELAYS = {
    RemovalDelay.DISABLED: "; Muster does not remove the pod, because --dead-node-after is 0",
    RemovalDelay.NO_CONSENT: "; the pod may still be running, so Muster does not replace it without consent",
    RemovalDelay.UNDECLARED: "; Muster removes the pod only after Kubernetes has tainted the node for eviction",
    RemovalDelay.TOLERATED: "; the pod has its own toleration for an unreachable node",
    RemovalDelay.OUTAGE: "; many nodes are not ready, so Muster removes the pod only after Kubernetes has evicted it",
    RemovalDelay.IRREPLACEABLE: "; the pod's work would be lost, so Muster removes it only after Kubernetes has evicted it",
    RemovalDelay.NO_PLACE: "; the cluster has no free capacity for a replacement",
    RemovalDelay.TIMEOUT: "",
}


def is_stranded(ctx: Context, pod: pods.Pod) -> bool:
    """Return whether an unfinished pod is on a node that is not ready, which includes an unreachable one."""
    node = ctx.cache.live.node(pod.node)
    return node is not None and not node.ready and not pod.finished


def outlook(ctx: Context, pod: pods.Pod) -> str:
    """Return a message suffix about the future of a pod that `is_stranded`."""
    if not _is_unreachable(ctx, pod):
        eviction = "; by default, Kubernetes evicts the pod after five minutes" * (not pod.deleting)
        return (
            f"; the gang is waiting for the node to recover{eviction}; Muster does not remove the pod, because its "
            f"containers may still be running; repair the fault that kubectl describe node {pod.node} shows, or turn "
            f"the machine off{_removal(ctx, pod, ' and run: ')}"
        )
    verdict = ctx.lost.removal_schedule_of(pod)
    why = DELAYS[verdict.delay]
    if verdict.at < math.inf:
        return f"{why}; unless the node returns, Muster will remove the pod at {timestamps.timestamp(verdict.at)}"
    removal = _removal(ctx, pod, "; once you are sure that the machine is off, run: ")
    return (
        f"; the gang is waiting for the node to return, or for the pod to be removed{why}{_consent(ctx, pod)}{removal}"
    )


def stuck(ctx: Context, members: Sequence[pods.Pod]) -> str:
    """Return a message suffix about the pods of a gang that are stuck terminating or on an unready node, or ""."""
    overdue = overdue_messages.text(ctx.overdue, members[0].namespace, members) if members else ""
    lost = next((pod for pod in members if is_stranded(ctx, pod)), None)
    if lost is None:
        return overdue
    is_unreachable = _is_unreachable(ctx, lost)
    if ctx.overdue.any_of([lost]):  # That text names the node and the remedy.
        return overdue + (DELAYS[ctx.lost.removal_schedule_of(lost).delay] + _consent(ctx, lost)) * is_unreachable
    node = f"the unreachable node {lost.node}" if is_unreachable else f"node {lost.node}, which is not ready"
    return f"{overdue}; pod {lost.name} is on {node}{outlook(ctx, lost)}"


def _consent(ctx: Context, pod: pods.Pod) -> str:
    """Return the command that lets Muster replace a pod, or "" if consent is not what it lacks."""
    if ctx.lost.removal_schedule_of(pod).delay is not RemovalDelay.NO_CONSENT:
        return ""
    command = f"kubectl annotate --overwrite -n {pod.namespace} pod {pod.name} {names.SAFE_TO_FORCE_DELETE}=true"
    return f"; if a second copy of the pod is safe, run: {command}"


def attached_volume(ctx: Context, report: Report) -> str:
    """Explain that a pod cannot start until its volume is detached from an unreachable node."""
    (volume, node), pod = report.names, report.pods[0]
    return (
        f"pod {pod.name} is waiting for the volume of PersistentVolumeClaim {volume}, which is still attached to the "
        f"unreachable node {node}; by default, Kubernetes detaches the volume six minutes after the old pod is gone; "
        "to detach it now, make sure that the machine is off, and run: "
        f"kubectl taint node {node} {overdue_messages.OUT_OF_SERVICE}"
    )


def _is_unreachable(ctx: Context, pod: pods.Pod) -> bool:
    node = ctx.cache.live.node(pod.node)
    return node is not None and node.silent


def _removal(ctx: Context, pod: pods.Pod, introduction: str) -> str:
    """Return the commands that are still needed to remove a pod from a machine that is off, or "" if none is.

    Kubernetes removes only terminating pods from a node that is out of service. A deletion by force would not do
    instead, because a Job with a failure policy keeps the pod until it has a final phase.
    """
    node, commands = ctx.cache.live.node(pod.node), []
    if not (node and node.out_of_service):
        commands.append(f"kubectl taint node {pod.node} {overdue_messages.OUT_OF_SERVICE}")
    if pod.tolerates_out_of_service and not (pod.deleting or ctx.lost.may_remove_when_node_is_off(pod)):
        commands.append(f"kubectl delete pod -n {pod.namespace} {pod.name}")
    return introduction + " && ".join(commands) if commands else ""
