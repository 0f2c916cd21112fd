"""Messages of the control loop's own Events: about pods that it deletes or cannot ungate, and about devices."""

from collections.abc import Sequence

from scheduler.cluster import double_allocation, ownership
from scheduler.gang import effects
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.messages import gang_messages
from scheduler.model import names, reasons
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


def still_gated(error: str) -> str:
    """Format the message that a pod's scheduling gate could not be removed."""
    return f"the scheduling gate {names.GATE} can't be removed from the pod: {error}"


def without_level(group: group_objects.PodGroup, pod: Pod) -> str:
    """Format the warning that a PodGroup's required topology level is not enforced for a pod without Muster's devices."""
    return (
        f"the required level of {group.where} applies only to pods whose devices Muster allocates, not to pods such "
        f"as {pod.name}; keep these together with a required pod affinity"
    )


def replaced(gang: TrackedGang, lost: Sequence[Pod], left: bool) -> str:
    """Format the message for pods deleted because their nodes were removed (`left`) or are unschedulable."""
    nodes = ", ".join(sorted({pod.place or "a node that is gone" for pod in lost}))
    count = gang_messages.deleted(gang, lost)
    unmade = gang_messages.ONE_NOT_REMADE if len(lost) == 1 else gang_messages.NOT_REMADE
    follows = gang_messages.where(gang) if any(pod.owner.uid for pod in lost) else unmade
    return f"{count}: {nodes} {'left the cluster' if left else 'cannot start new pods'}; {follows}"


def missed_webhook(missed: Sequence[Pod]) -> str:
    """Format the message for pending pods deleted because they were created without Muster's webhook."""
    named = reasons.first([pod.name for pod in missed], 3)
    why = "it did not answer, or the namespace was labelled or Muster upgraded later"
    return (
        f"pending pods were created without Muster's webhook ({why}), so Muster deletes them to have them recreated: "
        f"{named}"
    )


def driverless(gang: TrackedGang, stuck: Sequence[Pod]) -> str:
    """Format the message for bound pods deleted because their node's DRA driver disappeared before they started."""
    nodes = ", ".join(sorted({pod.node for pod in stuck}))
    why = f"{gang_messages.NO_DRIVER} {nodes}, so no pod with claims can start there"
    return f"{gang_messages.deleted(gang, stuck)}, to be recreated: {why}"


def evicted_on_time(gang: TrackedGang, effect: effects.Evict, stopped: bool) -> str:
    """Format the message for a gang evicted by a time limit or Reservation, including whether it will restart."""
    why = f"Reservation {effect.detail} has started on its nodes"
    if effect.reason is effects.Eviction.TIME_LIMIT:
        why = f"it has reached its time limit of {effect.detail}"
    then = gang_messages.NOT_REMADE if gang.bare else "recreated pods are queued again"
    if stopped:
        then = f"{gang.workload.identity.where} does not start again until it is recreated or has a longer limit"
    return f"the pods are deleted: {why}; {then}"


def shrunk(gang: TrackedGang, spare: Sequence[Pod], reason: effects.Eviction) -> str:
    """Format the message that an elastic gang's pods above its minimum are preempted."""
    some = reasons.first([pod.name for pod in spare], NAMED)
    return f"pods above the minimum are deleted ({some}): {gang_messages.shrunk(reason, len(gang.ranked))}"


def stale_subgroup(subgroup: str, rest: Sequence[Pod]) -> str:
    """Format the message that a subgroup's remaining pods are deleted because it is below its minimum."""
    some = reasons.first([pod.name for pod in rest], NAMED)
    return (
        f"subgroup {subgroup} is below its minimum while other gangs wait, so its pods are deleted ({some}); it "
        "rejoins the gang when its pods exist and fit"
    )


def unowned(own: Sequence[str]) -> str:
    """Format the warning that the devices in `own` lack Muster's ownership taint."""
    return (
        f"{reasons.counted(len(own), 'device')} ({reasons.first(own, 1)}) {'lack' if own[1:] else 'lacks'} the taint "
        f"{ownership.TAINT}: any pod can be allocated them; {REMEDY}"
    )


def given_twice(conflict: double_allocation.Conflict) -> str:
    """Format the warning that a device is allocated to several claims."""
    return f"device {conflict.device} is allocated twice, to {', '.join(conflict.claims)}: {conflict.why}; {CURE}"
