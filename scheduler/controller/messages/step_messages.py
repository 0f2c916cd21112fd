"""Message templates for the causes that the life cycle's holds and steps report."""

from collections.abc import Iterable

from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.messages import wording
from scheduler.core.model import names, time_limits
from scheduler.core.model.causes import Cause
from scheduler.core.model.reasons import format_count


def text(cause: Cause | None) -> str:
    """Render a structured reason why a gang or pod waits as user-facing text, or return "" for None."""
    return wording.describe([cause] if cause else [])


def awaited(gang: TrackedGang) -> str:
    """Return a noun phrase for what an incomplete gang is waiting for, such as "2 more pods"."""
    workload = gang.workload
    return workload.waiting_for or text(workload.hold_cause) or format_count(workload.missing, "more pod")


def set_aside(where: str, cause: Cause) -> str:
    return f"{where} is set aside, and its running pods keep their devices; it is waiting for {text(cause)}"


def left_out(problem: str) -> str:
    return f"Muster has set this object aside until it changes, and running pods keep their devices; {problem}"


def partly_read(problem: str) -> str:
    return f"Muster ignores a part of this object, and uses the rest as usual; {problem}"


def costly_selectors(gang: str) -> str:
    return (
        f"the device selectors of {gang} are expensive to evaluate, so Muster handles other workloads first; "
        "to start sooner, use simpler selectors"
    )


def unknown_scheduler(scheduler: str) -> str:
    """Format the warning that a scheduler may not exist, because it has never bound or refused a pod."""
    return (
        f"the pods name the scheduler {scheduler}, which may not be installed, because Muster has not seen it handle "
        "any pod: install it, or recreate the pods "
        "with schedulerName: default-scheduler (the gang scheduling option of an operator overwrites that field)"
    )


def _other_gangs(count: int, group: str) -> str:
    return f"capacity for {format_count(count, 'more pod')} of {group}, which belong to other gangs"


def _exceeded(limit_s: float, where: str, tenant: str | None) -> str:
    how = f"raise the limit of tenant {tenant}" if tenant else f"raise its annotation {names.TIME_LIMIT}"
    if tenant is None:  # Without its pods, it is not known whose limit that was.
        how += " or its tenant's timeLimit, whichever is lower"
    stopped = (
        f"{where} was evicted at its time limit of {time_limits.format_duration(limit_s)} and will not start again"
    )
    return f"{stopped}; {how}, and recreate it if it has failed"


def _not_tried(by_kubelet: bool, until: Iterable[tuple[str, str]]) -> str:
    why = "the kubelet refused a pod" if by_kubelet else "a pod could not be bound"
    return f"Muster is avoiding nodes on which {why}: {', '.join(f'{node} until {time}' for node, time in until)}"


# Conditions that a held gang or pod waits for.
wording.define(
    GroupBelowMinimum=lambda count, group: (
        f"{format_count(count, 'more pod')} of {group} that can start: the gang is below its minimum"
    ),
    GroupTooLarge=lambda causes, group: (
        f"{wording.describe(causes)}: it can't hold the gangs that form the minimum of {group} together"
    ),
    LargerQuota="a larger quota of tenant {tenant}",
    TimeLimitExceeded=_exceeded,
    GangQuarantined="another attempt after an internal error of Muster ({site}); change or recreate it, and report that",
    NamespaceQuarantined="another attempt after many gangs of its namespace met an internal error of Muster ({site})",
    KindUnavailable="the API server to list {kind} for Muster; the scheduler's log has the error",
    ObjectLeftOut="{kind}/{name}, which Muster cannot handle; the scheduler's log has the error",
    JobStopped="{where} was evicted with the reason {code} and will not start again; recreate it",
    LargerFleet="a larger cluster",
    GroupLacksCapacity=_other_gangs,
    ReservedForGroup=lambda count, group: f"{_other_gangs(count, group)}; its own devices are reserved",
    LatePod="its {role}",
    SchedulerUnknown=lambda scheduler: f"its scheduler; {unknown_scheduler(scheduler)}",
    MembersUnplaced="nodes for its pods without devices",
    MemberUnbound="{by} to bind pod {pod}, which needs no devices; see the Events of that pod",
    MemberBlocked="pod {pod}, which needs no devices and can't start yet: {what}",
    MemberRefused="capacity for pod {pod}, which needs no devices; {by} says: {refusal}",
    MemberBeyondEvictions=lambda pod, refusal, by: (
        f"capacity for pod {pod}, which needs no devices; preemption would not help"
        + (refusal and f"; {by} says: {refusal}")
    ),
    MemberWouldPreempt=lambda pod, victim: (
        f"capacity for pod {pod}, which needs no devices; kube-scheduler would preempt pods of the higher-priority "
        f"gang {victim or 'of another namespace'} for it, since their pod priority is lower"
    ),
    NodeLabelsPending="the labels of the nodes for pod {pod}",
    PodHeld=lambda causes: f"It is waiting for {wording.describe(causes)}",
)

# Consequences of earlier failures to bind or start the gang's pods.
wording.define(
    NodesRefused=_not_tried,
    VolumeNotProvisioned=(
        "the volume of PersistentVolumeClaim {claim} was not provisioned: see its Events; a change to the claim or "
        "its StorageClass triggers a retry"
    ),
    PodsKeptApart="its pods are placed on separate nodes until {until}, since some could not be bound to the same node",
    NoPreemptionBeforeRetry=(
        "it will not preempt other workloads until it has had time to retry the nodes whose kubelets rejected it"
    ),
    NoPreemptionWhileStalled="it will not preempt other workloads while pod {pod} can't start: {state}",
)

# Why reserved devices are not given to its pods, or are taken back.
wording.define(
    PodsNotRecreated="its pods have not been recreated yet",
    PodTerminating="pod {pod} is being deleted",
    PodBoundElsewhere="pod {pod} is running on {node} without devices of this gang; delete it",
    PodStranded="pod {pod} was ungated for {node}, where it can't start any more; delete it",
    PlacementOutdated="its placement depends on a pod that has been placed in the meantime",
    CompanionsDisplaced="its placement leaves no nodes for its pods without devices",
    ReservedNodeChanged="the labels or taints of node {node} have changed",
    ReservedNodeClosed="node {node} {state}",
    VolumeNeeded="{gang} needs its volume",
)

# Why ungated pods are not bound.
wording.define(
    NodeUnschedulable="{node} {state}",
    NodeRelabeled=lambda node, unmet: (
        f"{node} does not have {', '.join(unmet)} any more"
        if unmet
        else f"{node} no longer matches the pod's node affinity"
    ),
    AttachFailed="{node}/{device} can't be attached: {failure}",
    AttachTimedOut="{node}/{device} was not attached in time, and kube-scheduler deallocated it",
    SlowVictims="the pods that were preempted for it have not terminated, and it fits on other nodes now",
)
