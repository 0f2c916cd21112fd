"""The results of Muster's Kueue admission check, and their encoding as `status.admissionChecks` entries."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from scheduler.common.apiserver import timestamps
from scheduler.core.model import names
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import identities, well_known

RETRY_S = (5, 600)
"""The minimum and maximum retry delay, in seconds."""

HOLD_S = 300.0
"""How long devices stay reserved for a Workload's pods after the check is Ready.

Apart from this timeout, only a loss of quota ends the reservation. Without it, another check that never becomes Ready,
or a job that never creates its pods, would leave the devices idle forever.
"""

MESSAGE_LENGTH = 1024

EXPIRED = "the pods were not created in time; the reserved devices were freed"

EVICTED = "Muster has evicted the gang; its GangPlacement says what it is waiting for"
NOTHING_KEPT = "no devices are reserved for it; its pods are waiting for capacity, as they would without Kueue"
"""The message of a check whose reservation has ended, but which stays Ready because the job is admitted."""

QUEUED = "the gang does not fit yet, so it keeps its quota, and its pods are waiting for capacity or new nodes: {why}"
PENDING = "the gang waits in Muster's queue, and the Workload keeps its quota: {why}"
YIELDS = "the gang is not expected to start soon, so the Workload releases its quota: {why}"
NO_AUTOSCALER = (
    "; Muster knows of no node autoscaler, so it does not let the job create pods to trigger a scale-up: if there is "
    "an autoscaler, have an administrator set --node-autoscaler"
)
OLD_PODS = "the evicted pods are still terminating; Kueue will start the job again when they have ended"
UNCHECKED = "the job has started without this check, so no devices are reserved for it"

KEEPS_QUOTA = (
    "; it holds its Kueue quota between retries, which blocks Workloads that would fit: deactivate it (spec.active: "
    "false) to let them start"
)


@dataclass(frozen=True, slots=True)
class Start:
    """The admission check result Ready: devices are reserved for the gang, or its pods may wait for them.

    Attributes
    ----------
    gang : str
        The name of the GangPlacement.
    decision_id : str
        The gang's decision id, or "" to let the webhook assign one.
    domain : str
        The level and name of the smallest domain that contains the gang.
    shared_name : str
        The gang name annotation that groups the pods, or "" if their owner groups them.
    podsets : frozenset of str
        The pod sets that get that annotation.
    provisional : bool
        The pods will form a different gang that inherits the devices, so they get no labels or annotations from this
        one.
    """

    gang: str
    decision_id: str
    message: str
    domain: str = ""
    shared_name: str = ""
    podsets: frozenset[str] = frozenset()
    provisional: bool = False

    @property
    def late(self) -> str:
        """The name of the pod set that the other pod sets may start without, or ""."""
        late = identities.late_set(self.shared_name)
        return late if late in self.podsets else ""


@dataclass(frozen=True, slots=True)
class Wait:
    """The admission check result Retry: the gang does not fit now, and nothing is reserved.

    The retry delay is fixed, because run times are rarely declared and other gangs may go first. It is short compared
    to a job, yet hundreds of queued Workloads cause only a few retries per second. `soon` means that terminating pods
    will free enough capacity: Kueue may have evicted them for this Workload.
    """

    message: str
    retry_s: float = 30.0
    soon: bool = False

    @property
    def delay_s(self) -> int:
        """`retry_s` clamped to `RETRY_S`. A long delay may starve others of quota, and a short one spins."""
        least, greatest = RETRY_S
        return int(min(max(self.retry_s, least), greatest))

    @property
    def with_quota(self) -> str:
        """The message, plus a note that the Workload holds its Kueue quota between retries."""
        return self.message[: MESSAGE_LENGTH - len(KEEPS_QUOTA)] + KEEPS_QUOTA


@dataclass(frozen=True, slots=True)
class Queued:
    """The admission check stays Pending: the gang waits in Muster's queue, and a `Start` follows when it gets devices.

    `soon` means that only terminating pods are in the way, so that the request is repeated after a moment.
    """

    message: str
    soon: bool = False


@dataclass(frozen=True, slots=True)
class Reject:
    """The admission check result Rejected: the gang can never fit, or is invalid. Nothing is reserved."""

    message: str


type Answer = Start | Queued | Wait | Reject


STATES = {Start: "Ready", Queued: "Pending", Wait: "Retry", Reject: "Rejected"}


def entry(answer: Answer, workload: kueue.Workload, now: float, retried: bool = False) -> dict[str, Any]:
    """Build a Kueue Workload's `status.admissionChecks` entry, without its name. `retried`: an earlier result was Retry."""
    message = answer.with_quota if retried and isinstance(answer, Wait) and not answer.soon else answer.message
    status: dict[str, Any] = {
        "state": STATES[type(answer)],
        "lastTransitionTime": timestamps.timestamp(now),
        "message": message[:MESSAGE_LENGTH],
    }
    if isinstance(answer, Start) and not answer.provisional:
        counted = answer.podsets - {answer.late}
        size = sum(podset.count for podset in workload.podsets if podset.name in counted)
        name = workload.name if answer.gang else ""
        if workload.of_plain_pods:
            # Plain pods already got both from the webhook, which no template shows. A conflict would fail the Workload.
            answer = replace(answer, gang="", decision_id="")
        status["podSetUpdates"] = [_update(podset, answer, size, name) for podset in workload.podsets]
    return status


def _update(podset: kueue.PodSet, start: Start, size: int, workload: str) -> dict[str, Any]:
    """Build a pod set's `podSetUpdates` entry, with labels and annotations for the gang, decision id and domain.

    Keys already in the template are skipped, because Kueue does not start a job on a conflict; the webhook and the
    planner resolve those. No node selector is added, because it would tie the job to this domain even after replanning.
    Each pod is instead pinned to its node when it is ungated.
    """
    there = podset.template.annotations
    notes = _new(names.DECISION, start.decision_id, there) | _new(names.DOMAIN, start.domain, there)
    notes |= _new(well_known.KUEUE_WORKLOAD, workload, there)  # Kueue writes it only with its feature gate for topology
    if podset.name in start.podsets and names.GANG_NAME not in {**there, **podset.template.labels}:
        notes |= {names.GANG_NAME: start.shared_name, names.GANG_SIZE: str(size)} | _new(names.ROLE, podset.name, there)
        notes |= _new(names.LATE_POD, names.THIS_POD if podset.name == start.late else start.late, there)
    return {"name": podset.name, "labels": _new(names.GANG, start.gang, podset.template.labels), "annotations": notes}


def _new(key: str, value: str, there: Mapping[str, str]) -> dict[str, str]:
    return {key: value} if value and key not in there else {}
