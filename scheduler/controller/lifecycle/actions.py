"""The actions that life cycle steps yield for the control loop to carry out.

A step is a generator. The loop carries out each action before it resumes the step, so the order of actions matters, and
after a `Decide` the step can read the decision machine's new state. Call one step from another with ``yield from``.
"""

import enum
from collections.abc import Generator, Mapping, Sequence
from dataclasses import dataclass, field

from scheduler.controller.lifecycle.reports import Report
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang import effects, events
from scheduler.core.model.causes import Cause
from scheduler.core.model.node_constraints import Requirement
from scheduler.inputs.objects.node_selection import Terms
from scheduler.inputs.objects.pods import Pod
from scheduler.inputs.workloads import observed_gangs, plans


@dataclass(slots=True)
class Decide:
    """Send an event to the decision machine and apply its effects. The message for `cause` becomes the event's `detail`."""

    event: events.Event
    cause: Cause | None = None


@dataclass(slots=True)
class WakeAt:
    """Reconcile a gang at time `at` (infinity for never), unless an earlier reconciliation is scheduled.

    An `Identity` may refer to a gang that is not tracked.
    """

    gang: TrackedGang | observed_gangs.Identity
    at: float


@dataclass(slots=True)
class Postpone:
    """Reconcile a gang at `until`, replacing any earlier `WakeAt`. Failed writes are not retried before then."""

    gang: TrackedGang
    until: float


@dataclass(slots=True)
class Requeue:
    """Reconcile a gang, and all other gangs of the same workload, in the next iteration of the control loop.

    With `when_bound`, a gang that only waits for kube-scheduler is reconciled once its pods are bound, or after a short
    delay.
    """

    gang: TrackedGang
    when_bound: bool = False


class Task(enum.Enum):
    """An operation whose only argument is the gang. Each value describes the operation."""

    START_TRACKING = "begin its timeline"
    STOP_TRACKING = "end its timeline"
    MARK_COMPLETE = "note that all its pods exist, which ends a reservation for Kueue"
    CANCEL_WRITE = "stop waiting for the devices of a plan of which nothing is written"
    DRY_RUN = "find out whether the API server would let each of its roles start"
    RESUME_WRITE = "write the rest of its plan"
    ABANDON_PLAN = "deallocate the claims of its pods, if all are still gated"
    FREE_CLAIMS = "deallocate the claims that are reserved for no pod"
    RESUME_EVICTION = "delete the pods that an eviction has left"
    RESTORE_RECORD = "write its GangPlacement again"
    DELETE_RECORD = "stop its writes, and delete its GangPlacement"
    DROP_ANSWER = "send Kueue no refusal that was found in this turn"
    SYNC_BUDGETS = "send the machine its PodDisruptionBudgets"
    SYNC_NOTICE = "write its notice of eviction on its pods, or remove it"


@dataclass(slots=True)
class Do:
    """A request to the control loop to carry out one operation on a gang, such as deleting its GangPlacement."""

    task: Task
    gang: TrackedGang


@dataclass(slots=True)
class Write:
    """Allocate a gang's claims and ungate its pods as planned, once no other claim holds the devices."""

    gang: TrackedGang
    plan: plans.Plan
    before: plans.Plan | None


@dataclass(slots=True)
class IndexPlan:
    """Record in the cache that the pods and claims of a plan belong to the gang `key`."""

    key: str
    plan: plans.Plan


@dataclass(slots=True)
class UnindexPlan:
    """Remove a plan's pods and claims from the cache's index, so that they count as usage outside Muster's plans.

    `staying` holds the UIDs of pods that remain indexed because they are in the next plan too.
    """

    plan: plans.Plan
    staying: frozenset[str] = frozenset()


@dataclass(slots=True)
class CountForeignUsage:
    """Update the decision machine at once with the resource usage of pods and claims outside Muster's plans."""


@dataclass(slots=True)
class EvictGang:
    """Delete all pods of a gang that the decision machine has evicted."""

    gang: TrackedGang
    effect: effects.Evict


@dataclass(slots=True)
class EvictPods:
    """Delete the given evicted pods of a gang. `surplus` means that another gang gets their capacity."""

    gang: TrackedGang
    pods: Sequence[Pod]
    reason: effects.Eviction
    detail: str = ""
    surplus: bool = False
    by: effects.Claimant | None = None


@dataclass(slots=True)
class Notify:
    """Record the Event for a notice of eviction or its withdrawal, and update the gang's pods."""

    gang: TrackedGang
    effect: effects.Notice | effects.NoticeWithdrawn


@dataclass(slots=True)
class EvictUntracked:
    """Delete pending pods whose gang need not be tracked, so that they are recreated."""

    pods: Sequence[Pod]
    reason: effects.Eviction


@dataclass(slots=True)
class RemoveLost:
    """Delete pods on unreachable nodes by force. `gang` is None if their gang is no longer tracked."""

    gang: TrackedGang | None
    pods: Sequence[Pod]
    reason: effects.Eviction


@dataclass(slots=True)
class GiveUp:
    """Request an eviction because kube-scheduler does not bind pods: of the pods in `only`, or else of the whole gang."""

    cause: Report
    only: Sequence[Pod] | None = None


@dataclass(slots=True)
class Ungate:
    """Remove the scheduling gate of a pod that needs no plan, and steer the pod away from the `avoided` nodes.

    Its node must meet the `required` terms. Until its scheduler answers, it counts on the `expected` node, if any.
    """

    pod: Pod
    avoided: tuple[str, ...] = ()
    required: tuple[Requirement, ...] = ()
    expected: str = ""


@dataclass(slots=True)
class SetAside:
    """Count gated pods without devices on their planned nodes, so that other gangs leave them that capacity. "" frees it."""

    nodes: Sequence[tuple[Pod, str]]


@dataclass(slots=True)
class Bind:
    """Bind a pod that names Muster as its scheduler and needs no plan."""

    pod: Pod
    node: str


@dataclass(slots=True)
class SelectNode:
    """Have the volume of a PersistentVolumeClaim provisioned for the node of a bound pod."""

    pod: Pod
    claim: str


@dataclass(slots=True)
class Unplan:
    """Remove the former placement from a pod whose claim was deallocated."""

    pod: Pod


@dataclass(slots=True)
class AnnotateTerms:
    """Annotate an ungated pod with the current settings of its PodGroup."""

    pod: Pod
    terms: str


@dataclass(slots=True)
class Annotate:
    """Add annotations to a pod, or remove them with None."""

    pod: Pod
    annotations: Mapping[str, str | None]


class Condition(enum.Enum):
    """The variants of the PodScheduled condition that Muster writes on pods."""

    GATED = "SchedulingGated again, after Unschedulable"
    WAITING = "why its gang waits"
    HELD = "why a hold keeps its gate, with an Event"
    NO_NODE = "Unschedulable, so that autoscalers add a node"
    NO_NODES = "the same, for a pod and the rest of its gang"
    NO_FAST_NODE = "the same, for a pod that fits but waits for a better place"
    ASKED_AGAIN = "kube-scheduler's last refusal, marked as old"
    UNSCHEDULABLE = "Unschedulable, for a pod without devices that Muster has found no node for"
    REFUSED = "why Muster can't bind the pod, with a warning"


@dataclass(slots=True)
class SetCondition:
    """Set the PodScheduled condition of pods. The message comes from `detail` or `cause`.

    `hints` has, by UID, the preferred node affinity that shows autoscalers where each pod needs a node.
    """

    pods: Sequence[Pod]
    condition: Condition
    detail: str = ""
    cause: Cause | None = None
    hints: Mapping[str, Terms] = field(default_factory=dict)


type Action = (
    Decide
    | WakeAt
    | Postpone
    | Requeue
    | Do
    | Report
    | Write
    | IndexPlan
    | UnindexPlan
    | CountForeignUsage
    | EvictGang
    | EvictPods
    | EvictUntracked
    | RemoveLost
    | Notify
    | GiveUp
    | Ungate
    | SetAside
    | Bind
    | SelectNode
    | Unplan
    | AnnotateTerms
    | Annotate
    | SetCondition
)

type Step[Result] = Generator[Action, None, Result]


def request_eviction(
    gang: TrackedGang,
    reason: effects.Eviction,
    detail: str = "",
    only: Sequence[Pod] | None = None,
    by: effects.Claimant | None = None,
) -> Decide:
    """Return the action that requests the eviction of a whole gang, or of the pods in `only`."""
    uids = None if only is None else tuple(pod.uid for pod in only)
    return Decide(events.EvictionRequested(gang.key, reason, detail, uids, by))
