"""What a step asks of the control loop.

A step is a generator. The loop carries out each action before it resumes the step, so the order of actions is behaviour,
and after a `Decide` the step can read what the machine has decided. Call one step from another with ``yield from``.
"""

import enum
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import TypeVar

from scheduler.gang import effects, events
from scheduler.lifecycle.reports import Report
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.model.causes import Cause
from scheduler.objects.pods import Pod
from scheduler.workloads import observed_gangs, plans


@dataclass(slots=True)
class Decide:
    """Send the machine an event, and apply its effects. The words for a `cause` become the event's `detail`."""

    event: events.Event
    cause: Cause | None = None


@dataclass(slots=True)
class WakeAt:
    """Reconcile a gang at a time, unless it is scheduled earlier; infinite for never. An identity need not be tracked."""

    gang: TrackedGang | observed_gangs.Identity
    at: float


@dataclass(slots=True)
class Postpone:
    """Reconcile a gang at a time, in place of any earlier `WakeAt`; failed writes are not retried before."""

    gang: TrackedGang
    until: float


@dataclass(slots=True)
class Requeue:
    """Reconcile a gang in the next turn, with all its stages.

    With `when_bound`, one that only waits for kube-scheduler is reconciled when its pods are bound, or after a moment.
    """

    gang: TrackedGang
    when_bound: bool = False


class Task(enum.Enum):
    """Work for a gang that needs no further arguments."""

    START_TRACKING = "begin its timeline"
    STOP_TRACKING = "end its timeline"
    MARK_COMPLETE = "note that all its pods exist, which ends a reservation for Kueue"
    CANCEL_WRITE = "stop waiting for the devices of a plan of which nothing is written"
    RESUME_WRITE = "write the rest of its plan"
    ABANDON_PLAN = "deallocate the claims of its pods, if all are still gated"
    FREE_CLAIMS = "deallocate the claims that are reserved for no pod"
    RESUME_EVICTION = "delete the pods that an eviction has left"
    RESTORE_RECORD = "write its GangPlacement again"
    DELETE_RECORD = "stop its writes, and delete its GangPlacement"
    DROP_ANSWER = "send Kueue no refusal that was found in this turn"
    SYNC_BUDGETS = "send the machine its PodDisruptionBudgets"


@dataclass(slots=True)
class Do:
    """Carry out a task."""

    task: Task
    gang: TrackedGang


@dataclass(slots=True)
class Write:
    """Write a plan, once no other claim has its devices."""

    gang: TrackedGang
    plan: plans.Plan
    before: plans.Plan | None


@dataclass(slots=True)
class IndexPlan:
    """Count the pods and claims of a plan as a gang's."""

    key: str
    plan: plans.Plan


@dataclass(slots=True)
class UnindexPlan:
    """Count them as foreign again, but for the pods that are `staying` in the next plan, by UID."""

    plan: plans.Plan
    staying: frozenset[str] = frozenset()


@dataclass(slots=True)
class CountForeignUsage:
    """Send the machine what pods and claims outside plans hold, without waiting for the next turn."""


@dataclass(slots=True)
class EvictGang:
    """Delete all pods of a gang, as the machine has decided."""

    gang: TrackedGang
    effect: effects.Evict


@dataclass(slots=True)
class EvictPods:
    """Delete some pods of a gang, as the machine has decided; `surplus` if they only were above its minimum."""

    gang: TrackedGang
    pods: Sequence[Pod]
    reason: effects.Eviction
    detail: str = ""
    surplus: bool = False


@dataclass(slots=True)
class ReplaceMissed:
    """Delete pods that missed the webhook, as the machine has decided. Their gang need not be tracked."""

    pods: Sequence[Pod]


@dataclass(slots=True)
class GiveUp:
    """Ask the machine to evict pods that kube-scheduler does not bind: `only` some, or the whole gang."""

    cause: Report
    only: Sequence[Pod] | None = None


@dataclass(slots=True)
class Ungate:
    """Remove the scheduling gate of a pod that needs no plan, and steer it away from some nodes."""

    pod: Pod
    avoided: tuple[str, ...] = ()


@dataclass(slots=True)
class Unplan:
    """Remove the former placement from a pod whose claim was deallocated."""

    pod: Pod


@dataclass(slots=True)
class AnnotateTerms:
    """Record on an ungated pod what its PodGroup says now."""

    pod: Pod
    terms: str


class Condition(enum.Enum):
    """What the condition PodScheduled of a pod is to say."""

    GATED = "what the API server wrote"
    HELD = "why a hold keeps its gate, with an Event"
    NO_NODE = "Unschedulable, so that autoscalers add a node"
    NO_NODES = "the same, for a pod and the rest of its gang"
    ASKED_AGAIN = "kube-scheduler's last refusal, marked as old"


@dataclass(slots=True)
class SetCondition:
    """Write the condition PodScheduled of some pods, with a quoted `detail` or the words for a `cause`."""

    pods: Sequence[Pod]
    condition: Condition
    detail: str = ""
    cause: Cause | None = None


Action = (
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
    | ReplaceMissed
    | GiveUp
    | Ungate
    | Unplan
    | AnnotateTerms
    | SetCondition
)

Result = TypeVar("Result")
Step = Generator[Action, None, Result]


def request_eviction(
    gang: TrackedGang, reason: effects.Eviction, detail: str = "", only: Sequence[Pod] | None = None
) -> Decide:
    """Return the event that a gang can't go on, or `only` some of its pods."""
    uids = None if only is None else tuple(pod.uid for pod in only)
    return Decide(events.EvictionRequested(gang.key, reason, detail, uids))
