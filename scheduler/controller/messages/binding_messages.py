"""Messages about the pods that Muster binds itself."""

from scheduler.controller.messages import wording
from scheduler.core.model import names, reasons
from scheduler.core.model.causes import Cause

WAITING = "the pod is waiting for Muster; `kubectl muster explain` says why"


def misfit(pod: str, node: str, cause: Cause) -> str:
    return f"pod {pod} can't be bound to node {node}: {wording.describe([cause])}"


def awaited(pod: str, node: str, cause: Cause) -> str:
    return f"pod {pod} will be bound to node {node} when {wording.describe([cause])}"


def no_volume(pod: str, node: str, claim: str) -> str:
    return f"pod {pod} can't start on node {node}: {wording.describe([Cause.from_facts('ProvisioningFailed', claim=claim)])}"


def failed(error: str) -> str:
    return f"the pod was not bound, and Muster will try again: {error}"


def _no_node(cpu_milli: int, memory_mib: int, selector: str) -> str:
    nodes = f"node with {selector}" if selector else "node"
    return (
        f"no schedulable {nodes} has {wording.cpu_and_memory(cpu_milli, memory_mib)} free and meets the pod's other "
        "requests, tolerations and affinity; Muster preempts nothing for this pod"
    )


wording.define(
    NodeClosedToPod=lambda state: f"the node {state or 'was deleted'}",
    NodeNotSelected="the node no longer matches the pod's node selector or affinity",
    VolumeOutOfReach="the node can't use the pod's volumes",
    NodeLacksResource="insufficient {resource}",
    AntiAffinityUnmet="a pod anti-affinity forbids that",
    AffinityUnmet="the pods that its pod affinity requires are not there",
    DevicesNeedAttaching=(
        "the devices there have binding conditions, for which only kube-scheduler waits; recreate the pod without "
        f"schedulerName: {names.SCHEDULER}"
    ),
    ProvisioningFailed="no volume was provisioned for PersistentVolumeClaim {claim}; see the Events of the claim",
    VolumeAwaited="PersistentVolumeClaim {claim} has its volume; see the Events of the claim",
    TerminationAwaited=lambda count: (
        f"{reasons.format_count(count, 'pod in its way has', 'pods in its way have')} terminated"
    ),
    CompetitorAwaited="another scheduler has had time to place a pending pod that also fits there",
    PodAwaits="waiting for {what}",
    PodRefused="{problem}",
    NoNodeFits=_no_node,
)
