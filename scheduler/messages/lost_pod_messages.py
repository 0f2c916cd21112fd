"""Formats what a gang with a pod on an unreachable node is waiting for, and how to end the wait."""

import math
from collections.abc import Sequence

from scheduler.common.apiserver import timestamps
from scheduler.lifecycle.context import Context
from scheduler.lifecycle.lost_pods import Delay
from scheduler.messages import overdue_messages
from scheduler.objects import pods

DELAYS = {
    Delay.DISABLED: "; Muster does not remove the pod, because --dead-node-after is not set",
    Delay.STATEFUL: "; Muster does not remove the pod, because it belongs to a StatefulSet",
    Delay.UNDECLARED: "; Muster removes the pod only after Kubernetes has tainted the node for eviction",
    Delay.TOLERATED: "; the pod has its own toleration for an unreachable node",
    Delay.OUTAGE: "; many nodes are not ready, so Muster removes the pod only after Kubernetes has evicted it",
    Delay.IRREPLACEABLE: "; the pod's work would be lost, so Muster removes it only after Kubernetes has evicted it",
    Delay.TIMEOUT: "",
}


def is_unreachable(ctx: Context, pod: pods.Pod) -> bool:
    node = ctx.cache.live.node(pod.node)
    return node is not None and node.silent and not pod.finished


def outlook(ctx: Context, pod: pods.Pod) -> str:
    """Return a message suffix about the future of a pod that `is_unreachable`."""
    verdict = ctx.lost.verdict(pod)
    why = DELAYS[verdict.delay]
    if verdict.at < math.inf:
        return f"{why}; unless the node returns, Muster removes the pod at {timestamps.timestamp(verdict.at)}"
    return (
        f"; the gang is waiting for the node to return, or for the pod to be removed{why}; once you are sure that the "
        f"machine is off, run: kubectl taint node {pod.node} {overdue_messages.OUT_OF_SERVICE}"
    )


def stuck(ctx: Context, members: Sequence[pods.Pod]) -> str:
    """Return a message suffix about the pods of a gang that are stuck terminating or on an unreachable node, or ""."""
    overdue = overdue_messages.text(ctx.overdue, members)
    lost = next((pod for pod in members if is_unreachable(ctx, pod)), None)
    if lost is None:
        return overdue
    if ctx.overdue.any_of([lost]):  # That text names the node and the remedy.
        return overdue + DELAYS[ctx.lost.verdict(lost).delay]
    return f"{overdue}; pod {lost.name} is on the unreachable node {lost.node}{outlook(ctx, lost)}"
