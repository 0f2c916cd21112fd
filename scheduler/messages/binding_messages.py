"""Messages about the pods that Muster binds itself."""

from scheduler.messages import wording
from scheduler.model import names, reasons
from scheduler.model.causes import Cause

WAITING = "the pod waits for Muster; `kubectl muster explain` says why"


def misfit(pod: str, node: str, cause: Cause) -> str:
    return f"pod {pod} can't be bound to node {node}: {wording.describe([cause])}"


def awaited(pod: str, node: str, cause: Cause) -> str:
    return f"pod {pod} is bound to node {node} when {wording.describe([cause])}"


def no_volume(pod: str, node: str, claim: str) -> str:
    return f"pod {pod} can't start on node {node}: {wording.describe([Cause.of('ProvisioningFailed', claim=claim)])}"


def failed(error: str) -> str:
    return f"the pod was not bound, and is tried again: {error}"


def _no_node(cpu_milli: int, memory_mib: int, selector: str) -> str:
    nodes = f"node with {selector}" if selector else "node"
    return (
        f"no schedulable {nodes} has {cpu_milli}m of CPU and {memory_mib} MiB of memory free and meets the pod's other "
        "requests, tolerations and affinity; Muster preempts nothing for this pod"
    )


wording.define(
    NodeClosedToPod=lambda state: f"the node {state or 'was deleted'}",
    NodeNotSelected="the node no longer matches its node selector or affinity",
    VolumeOutOfReach="the node can't use its volumes",
    NodeLacksResource="insufficient {resource}",
    AntiAffinityUnmet="a pod anti-affinity forbids that",
    AffinityUnmet="no pod that its pod affinity requires is there",
    DevicesNeedAttaching=(
        "the devices there have binding conditions, for which only kube-scheduler waits; recreate the pod without "
        f"schedulerName: {names.SCHEDULER}"
    ),
    ProvisioningFailed="no volume was provisioned for PersistentVolumeClaim {claim}; see the Events of the claim",
    VolumeAwaited="PersistentVolumeClaim {claim} has its volume; see the Events of the claim",
    TerminationAwaited=lambda count: (
        f"{reasons.counted(count, 'pod in its way has', 'pods in its way have')} terminated"
    ),
    CompetitorAwaited="another scheduler has had its turn with a pending pod that fits there too",
    PodAwaits="waiting for {what}",
    PodRefused="{problem}",
    NoNodeFits=_no_node,
)
