"""What the machine wants done. The control loop carries these out in order; it decides nothing."""

from dataclasses import dataclass
from enum import Enum

from scheduler.model import gangs, reasons
from scheduler.placement import placements


class Eviction(Enum):
    """Why a gang, or some of its pods, are evicted. The values are the reasons in the pods' conditions."""

    PREEMPTED = "PreemptedByPriority"
    RECLAIMED = "QuotaReclaimed"
    FAIR_SHARE = "FairSharing"
    NODE_FAILED = "NodeFailed"
    DEVICE_FAILED = "DeviceFailed"
    NODE_REMOVED = "NodeRemoved"
    MOVED = "MovedToMakeRoom"
    MEMBER_LOST = "MemberNotReplaceable"
    NOT_BOUND = "NotBound"
    CLAIM_REPLACED = "ClaimReplaced"
    STALE_SUBGROUP = "SubgroupBelowMinimum"
    WEBHOOK_MISSED = "WebhookMissed"
    TIME_LIMIT = "TimeLimitExceeded"
    SOFT_LIMIT = "SoftTimeLimitExceeded"
    RESERVED = "NodesReserved"

    def between(self, victim: gangs.Gang, successor: gangs.Gang) -> "Eviction":
        """Return why a gang leaves for another: a tenant reclaims nothing from itself."""
        return Eviction.PREEMPTED if victim.tenant == successor.tenant else self


CHOSEN = (Eviction.PREEMPTED, Eviction.RECLAIMED, Eviction.FAIR_SHARE, Eviction.MOVED)
"""For these another gang could have left: those leave that lose least."""


@dataclass(frozen=True, slots=True)
class Start:
    """Allocate, pin and release the whole gang on exactly these devices.

    `decision` counts the machine's starts; `because` names the event that freed capacity or asked.
    """

    gang: gangs.Gang
    placement: placements.Placement
    decision: int
    because: str


@dataclass(frozen=True, slots=True)
class Wait:
    """The gang is queued; say why. Sent when it is first refused and when the reason is news, see `refusal_changes.is_news`."""

    gang: gangs.Gang
    rejection: reasons.Rejection
    because: str


@dataclass(frozen=True, slots=True)
class Reject:
    """The gang can never run here: it is not queued."""

    gang: gangs.Gang
    rejection: reasons.Rejection
    because: str


@dataclass(frozen=True, slots=True)
class Evict:
    """Stop the gang's pods. It holds nothing any more and is queued again in its old place.

    `lost_gpu_s` are the GPU-seconds since its last checkpoint where it was chosen by them, else 0. `spared` says why it left
    and not one that would lose less, "" where none would: those are more important (``priority``), a disruption budget
    protects one (``budget``), one can't start elsewhere (``resident``), or they have no devices that would do (``place``).
    Gangs that have neither quota for the other gang nor a node that it may use are not compared.

    `requested` is set in the answer to `events.EvictionRequested`, whose `detail` it repeats. That gang backs off first.
    So does one at its time limit: the program around the machine cancels it meanwhile, unless it is a service. `detail` is that
    limit, or the name of the advance reservation that needs its nodes.
    """

    gang: gangs.Gang
    placement: placements.Placement
    reason: Eviction
    because: str
    lost_gpu_s: int = 0
    spared: str = ""
    requested: bool = False
    detail: str = ""


@dataclass(frozen=True, slots=True)
class GangName:
    """A gang that the machine need not know: one whose bound pods have no devices can't be adopted."""

    name: str


@dataclass(frozen=True, slots=True)
class EvictPods:
    """Stop some pods of a gang, given by UID. The gang keeps what it holds until `events.GangChanged` says otherwise."""

    gang: GangName
    pods: tuple[str, ...]
    reason: Eviction
    because: str
    detail: str = ""


@dataclass(frozen=True, slots=True)
class Expire:
    """A reservation was not confirmed in time: undo what was written. The gang is queued again."""

    gang: gangs.Gang
    placement: placements.Placement
    because: str


@dataclass(frozen=True, slots=True)
class Refill:
    """Some pods of a running gang get devices; the others keep theirs.

    Attributes
    ----------
    placement : Placement
        Of the whole gang.
    ranks : tuple of int
        The pods that are new.
    keeps : tuple of int
        Where others have lost their devices and get none: the ranks that the pods of the gang had until now. Else ().
    shrunk : Eviction or None
        Why those others have to be stopped, where another gang gets their devices.
    """

    gang: gangs.Gang
    placement: placements.Placement
    ranks: tuple[int, ...]
    decision: int
    because: str
    keeps: tuple[int, ...] = ()
    shrunk: Eviction | None = None


@dataclass(frozen=True, slots=True)
class Conflict:
    """A gang that was found running holds what another holder has too: it is not followed as a gang."""

    gang: gangs.Gang
    detail: str
    because: str


Effect = Start | Wait | Reject | Evict | EvictPods | Expire | Refill | Conflict
