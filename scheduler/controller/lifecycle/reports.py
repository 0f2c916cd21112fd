"""Structured reports about a gang that steps yield. `scheduler.controller.messages` turns them into text."""

from dataclasses import dataclass, field
from enum import Enum, auto

from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.model import reasons
from scheduler.core.model.causes import Cause
from scheduler.inputs.objects.pods import Pod


class Topic(Enum):
    """The situation that a `Report` describes. Each topic needs a row in `service.loop.report_topics`."""

    # Gangs without a plan.
    UNREAD_ANNOTATIONS = auto()
    INVALID = auto()
    CLASS_UNPUBLISHED = auto()
    FORMING = auto()
    INCOMPLETE = auto()
    PLAN_DROPPED = auto()
    HELD_BY_KUEUE = auto()
    STOPPED = auto()
    WITHHELD = auto()
    WAITING = auto()
    STILL_WAITING = auto()
    REJECTED = auto()
    RESERVED = auto()
    RESERVED_FOR_KUEUE = auto()
    RESERVATION_EXPIRED = auto()
    EVICTED = auto()
    PREEMPTED_BEFORE_START = auto()

    # Writing or adopting a plan.
    WRITE_FAILED = auto()
    UNGATED = auto()
    ADOPTED = auto()
    DEVICES_UNPUBLISHED = auto()
    DEVICE_CONFLICT = auto()

    # Ungated pods that are not bound yet.
    NO_VERDICT = auto()
    REFUSED = auto()
    BELOW_QUORUM = auto()
    GROUP_MEMBER_GATED = auto()
    DEVICES_UNATTACHED = auto()
    VOLUMES_UNPROVISIONED = auto()
    SCHEDULER_SILENT = auto()

    # Ungated pods that have not been bound in time.
    BIND_TIMEOUT = auto()
    QUORUM_TIMEOUT = auto()
    STRANDED = auto()
    IMMOVABLE = auto()
    IMMOVABLE_ON_LOST_NODE = auto()
    OUT_OF_RETRIES = auto()
    DISPLACED = auto()

    # Pods that did not get their devices from a device plugin.
    DEVICES_TAKEN = auto()
    KUBELET_REJECTED = auto()
    NOT_REPLACED = auto()

    # Bound pods.
    BOUND = auto()
    NODES_DELETED = auto()
    NODES_GONE = auto()
    DRIVER_GONE = auto()
    CLAIM_REPLACED = auto()
    CLAIM_REFUSED = auto()
    UNHEALTHY = auto()
    UNHEALTHY_WHILE_SHORT = auto()
    SOME_STALLED = auto()
    ALL_STALLED = auto()
    NO_SANDBOX = auto()
    VOLUME_ON_LOST_NODE = auto()
    COMPANIONS_REFUSED = auto()
    NO_VOLUME = auto()
    FOLLOWERS_RESERVED = auto()
    FOLLOWERS_MISSING = auto()
    IDLE = auto()
    IDLE_WARNING = auto()
    HUNG = auto()
    HUNG_WARNING = auto()
    INVALID_CHECKPOINT = auto()
    BORROWS_WITHOUT_RESTART = auto()
    BACKFILLS = auto()

    # Missing pods, and the end.
    PODS_MISSING = auto()
    GROUP_PODS_LOST = auto()
    BELOW_MINIMUM = auto()
    JOB_ENDED = auto()
    VANISHED = auto()
    TERMINATING = auto()
    LINGERING = auto()


@dataclass(slots=True)
class Report:
    """An update for a gang's status and Events, with the facts that can't be read from the gang or the cluster.

    Attributes
    ----------
    names : list of str
        Names of nodes, or of pods that no longer exist.
    seconds : float
        How long the state has lasted, or may last.
    detail : str
        Text from another source, such as an error of the API server.
    """

    gang: TrackedGang
    topic: Topic
    pods: list[Pod] = field(default_factory=list)
    names: list[str] = field(default_factory=list)
    seconds: float = 0.0
    detail: str = ""
    rejection: reasons.Rejection | None = None
    cause: Cause | None = None
