"""Messages of the control loop's own Events: about pods that it deletes or cannot ungate, and about devices."""

from collections.abc import Sequence

from scheduler.cluster import double_allocation, ownership
from scheduler.gang import effects
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.messages import gang_messages
from scheduler.model import divisions, names, reasons
from scheduler.objects.pods import Pod
from scheduler.workloads.groups import group_objects

NAMED = 3
"""The maximum number of pods listed in an Event."""

GATED = "Scheduling is blocked due to non-empty scheduling gates"
"""The message that the API server puts in the PodScheduled condition of a gated pod."""

REMEDY = (
    "apply deploy/scheduler/ownership.yaml, or have the driver publish the taint; "
    "docs/reference/ownership.md says what protects devices on servers without device taints"
)

CURE = "delete one of the pods; the driver serves only the claim that was prepared first"


def started_without_muster(living: Sequence[Pod]) -> str:
    """Format the warning that Muster leaves a partly started job to kube-scheduler."""
    bound = sum(bool(pod.node) for pod in living)
    return (
        f"kube-scheduler has bound {bound} of {len(living)} pods, which were created without Muster's gate, and finds no "
        "node for the others; Muster neither places nor evicts them; if they need each other, suspend and resume the "
        "job, or recreate it"
    )


def still_gated(error: str) -> str:
    """Format the message that a pod's scheduling gate could not be removed."""
    return f"the scheduling gate {names.GATE} can't be removed from the pod: {error}"


def without_level(group: group_objects.PodGroup, pod: Pod) -> str:
    """Format the warning that a PodGroup's required topology level is not enforced for a pod without Muster's devices."""
    return (
        f"the required level of {group.where} applies only to pods whose devices Muster allocates, not to pods such "
        f"as {pod.name}; keep these together with a required pod affinity"
    )


def shrunk(gang: TrackedGang, spare: Sequence[Pod], reason: effects.Eviction, lacks_retries: bool = False) -> str:
    """Format the message that some pods of a gang are preempted, and what becomes of the others."""
    some = reasons.first([pod.name for pod in spare], NAMED)
    division = gang.placement.gang.division if gang.placement else divisions.DEFAULT
    if lacks_retries:
        outlook = "but its job has too few retries for these deletions, and is expected to fail"
    elif division.is_guess and len(gang.ranked) < gang.workload.needed:
        outlook = "to save its job's retries, but probably cannot work until the replacements start"
    else:
        outlook = "and grows again when it can"
    return f"some pods are deleted ({some}): {gang_messages.shrunk(reason, len(gang.ranked))}, {outlook}"


def unowned(own: Sequence[str]) -> str:
    """Format the warning that the devices in `own` lack the taint that stops other schedulers from allocating them."""
    return (
        f"{reasons.counted(len(own), 'device')} ({reasons.first(own, 1)}) {'lack' if own[1:] else 'lacks'} the taint "
        f"{ownership.TAINT}: any pod can be allocated them; {REMEDY}"
    )


def given_twice(conflict: double_allocation.Conflict) -> str:
    """Format the warning that a device is allocated to several claims."""
    return f"device {conflict.device} is allocated twice, to {', '.join(conflict.claims)}: {conflict.why}; {CURE}"
