"""The state machine of Muster's Kueue admission check. It does no I/O, and returns planner requests and status writes.

When a Workload has quota and Muster's check is Pending, the planner is requested once to reserve devices. Its answers
`Start`, `Wait` and `Reject` set the check to Ready, Retry and Rejected. Reserved devices are held until the pods exist,
and are freed if the Workload loses its quota, finishes or times out.

After the answer `Queued` the check stays Pending, and the gang waits in Muster's queue until `Start` follows. The request
is repeated meanwhile, because no pods exist whose changes would update the gang. `waiting_workloads` chooses between
the answers for a gang that lacks capacity.

Retry makes Kueue evict the Workload and reset all its checks, which would discard the nodes that a ProvisioningRequest
is creating. So while another check is Pending, Muster's stays Pending too, and planning is retried when that check
completes. It also stays Pending for a running job that is scaling up, whose pods Kueue would stop, and when terminating
pods will soon free capacity.

Ready is valid for one quota reservation. Kueue resets checks when it evicts a Workload, but not when it takes the quota
of one that is not admitted yet, as in a stopped queue. This module then resets the check, or the Workload would next be
admitted unchecked.

With a ProvisioningRequest, Kueue assigns topology domains only after all checks are Ready. The planner therefore runs
without the assignment first, and again when it arrives.

Most Workloads give up their quota during the Retry delay (`quota_releases`). The others regain it at once, and their
check stays Pending during the delay.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from scheduler.common.apiserver.timestamps import timestamp
from scheduler.controller.kueue import quota_releases, waiting_workloads
from scheduler.controller.messages import reservation_answer
from scheduler.core.model import names
from scheduler.inputs.objects import kueue

CONTROLLER = kueue.CHECK_CONTROLLER
"""The ``spec.controllerName`` of Muster's AdmissionChecks."""

ACTIVE = "Active"
"""Muster evaluates the Workloads that have this admission check."""

UNKNOWN_PARAMETERS = "UnknownParameters"
"""The AdmissionCheck has `spec.parameters`, but Muster's check takes none. The check is inactive.

Remedy: Remove `spec.parameters`.
"""


ANSWER_S = 30.0
"""The timeout for the planner's answer. After it, the check is set to Retry so that other Workloads can use the quota."""

SOON_S = 1.0
"""The interval between the requests for a Workload that waits only for its own terminating pods."""

PROVISIONING = "kueue.x-k8s.io/provisioning-request"
"""The controller name of Kueue's ProvisioningRequest checks, which create nodes."""

SETTLE_S = 600.0
"""The time allowed for newly provisioned nodes to install their drivers and publish their devices.

cluster-autoscaler keeps such nodes for the same time.
"""

SCALED = "the job was scaled after its admission; its GangPlacement says where it is running"
GOES_ON = "a part of the job has completed; its GangPlacements say where the other pods are running"
NO_QUOTA = "the Workload has lost its quota, and no devices are reserved for it"
NOT_STOPPED = (
    "the Workload lost its quota while its job was waiting to scale up. Kueue does not stop pods in this case, even "
    "if the queue is being drained: deactivate the Workload (spec.active: false) to stop them"
)


@dataclass(frozen=True, slots=True)
class Reserve:
    """A request to the planner to reserve devices for a Workload. The planner answers once, asynchronously."""

    workload: kueue.Workload


@dataclass(frozen=True, slots=True)
class Cancel:
    """A request to the planner to free a Workload's reserved devices, or to drop its pending reservation request."""

    uid: str
    key: str
    because: str


@dataclass(frozen=True, slots=True)
class Report:
    """A write of Muster's ``status.admissionChecks`` entries, conditional on the resourceVersion of `workload`."""

    workload: kueue.Workload
    entries: tuple[Mapping[str, Any], ...]
    conditions: tuple[Mapping[str, Any], ...] = ()


@dataclass(frozen=True, slots=True)
class Reset:
    """A write that resets Muster's check to Pending on a Workload without quota, conditional on its resourceVersion."""

    workload: kueue.Workload
    entries: tuple[Mapping[str, Any], ...]
    conditions: tuple[Mapping[str, Any], ...] = ()


@dataclass(frozen=True, slots=True)
class FreeQuota:
    """A write that takes the quota from an evicted Workload without a job, conditional on its resourceVersion."""

    workload: kueue.Workload


@dataclass(frozen=True, slots=True)
class Requeue:
    """A write that evicts an admitted Workload for Muster's `reason`, conditional on its resourceVersion."""

    workload: kueue.Workload
    reason: str


@dataclass(frozen=True, slots=True)
class Activate:
    """A write of an AdmissionCheck's Active condition."""

    check: kueue.AdmissionCheck
    active: bool
    reason: str
    message: str


type Write = Report | Reset | FreeQuota | Requeue | Activate
type Effect = Reserve | Cancel | Write


@dataclass(slots=True)
class _Case:
    """The state of the request to reserve devices for one Kueue Workload.

    Attributes
    ----------
    since : float
        The Unix time of the request, or of the answer once there is one.
    seen : bool
        Whether a state other than Pending was observed after the answer. Until then, Pending is a stale read and not a
        new request from Kueue.
    here : bool
        Whether the pods exist.
    again_at : float or None
        When to retry planning while the check stays Pending. Infinity means after the other checks complete.
    pending : str
        The check's message until that retry.
    noted : bool
        Whether that message is written or being written.
    runs : bool
        Whether the job had running pods at the time of the last request.
    reworded : bool
        Whether the answer's message was replaced by an update about the reserved devices.
    queued : bool
        Whether the gang waits in Muster's queue while the check is Pending, and so may get devices at any time.
    """

    workload: kueue.Workload
    since: float
    answer: reservation_answer.Answer | None = None
    seen: bool = False
    here: bool = False
    again_at: float | None = None
    pending: str = ""
    noted: bool = False
    runs: bool = False
    reworded: bool = False
    queued: bool = False


class CheckedWorkloads:
    """Tracks the admission check state of all Workloads. Methods return the effects to carry out, and `now` is Unix time."""

    def __init__(self, answer_s: float = ANSWER_S, hold_s: float = reservation_answer.HOLD_S) -> None:
        self.answer_s, self.hold_s = answer_s, hold_s
        self.checks: dict[str, kueue.AdmissionCheck] = {}
        self.provisioning: set[str] = set()
        self.workloads: dict[str, kueue.Workload] = {}
        self._cases: dict[str, _Case] = {}
        self._without_quota: set[str] = set()
        self._lost: dict[str, str] = {}  # by UID, the Pending message of Workloads that lost their quota
        self._requeues: dict[str, str] = {}  # by UID, the reason of an eviction that the Workload does not show yet
        self._releases = quota_releases.QuotaReleases(self.checks)

    @property
    def open(self) -> tuple[str, ...]:
        """Return the UIDs of the Workloads whose check is Ready or is awaiting the result of a device reservation."""
        return tuple(uid for uid, case in self._cases.items() if _is_standing(case))

    def check_changed(self, check: kueue.AdmissionCheck, now: float) -> list[Effect]:
        """Handle an added or updated AdmissionCheck. If it is a new Muster check, reprocess the Workloads already seen."""
        if check.controller != CONTROLLER:
            effects = self.forget_admission_check(check.name)
            if check.controller == PROVISIONING:
                self.provisioning.add(check.name)
            return effects
        new = check.name not in self.checks
        self.checks[check.name] = check
        self.provisioning.discard(check.name)
        effects = list(_activation(check))
        for workload in tuple(self.workloads.values()) if new else ():
            effects += self.changed(workload, now)
        return effects

    def forget_admission_check(self, name: str) -> list[Effect]:
        """Forget a deleted AdmissionCheck. Reservations are freed later, when Kueue removes its entries from the Workloads."""
        self.checks.pop(name, None)
        self.provisioning.discard(name)
        return []

    def changed(self, workload: kueue.Workload, now: float) -> list[Effect]:
        """Handle an added or updated Workload: request, renew or cancel its reservation, and update its check."""
        uid, states = workload.uid, self._states(workload)
        before, self.workloads[uid] = self.workloads.get(uid), workload
        if not (before and workload.admitted and workload.quota.since == before.quota.since):
            self._requeues.pop(uid, None)  # a new list may have skipped the versions in between
        self._releases.changed(workload)
        case = self._cases.get(uid)
        self._track_lost_quota(workload, case)
        if not states or not workload.reserved:
            is_stranded = states and quota_releases.is_stranded(workload)
            return [*self._close(uid, _ended(workload)), *([FreeQuota(workload)] if is_stranded else [])]
        if uid in self._requeues:
            return [Requeue(workload, self._requeues[uid])]
        if case is None:
            return self._open(workload, now) if states & {"Pending", "Ready"} else []
        return self._update_case(case, workload, states, now)

    def _track_lost_quota(self, workload: kueue.Workload, case: _Case | None) -> None:
        """Record whether a Workload has lost its quota, so that the next `tick` resets its check."""
        uid = workload.uid
        if not workload.true.isdisjoint(("QuotaReserved", "Evicted", "Finished")):
            self._lost.pop(uid, None)
        elif case is not None and (case.runs or case.pending):
            self._lost[uid] = NOT_STOPPED if case.runs and not case.workload.admitted else NO_QUOTA
        if uid in self._lost or (not workload.reserved and any(map(_implies_quota, self._own(workload)))):
            self._without_quota.add(uid)

    def _update_case(self, case: _Case, workload: kueue.Workload, states: set[str], now: float) -> list[Effect]:
        """Handle an update of a Workload that has quota and for which a device reservation was already requested."""
        uid = workload.uid
        before, case.workload = case.workload, workload
        if before.unclaimed and not workload.unclaimed and _is_standing(case):
            effects = self._open(workload, now)  # move the reserved devices to the gang of its job
            self._cases[uid].reworded = True
            return effects
        scaled = _counts(before) != _counts(workload)
        changed = scaled or (before.priority, before.additions) != (workload.priority, workload.additions)
        moved = _assignments(before) != _assignments(workload)
        if (_is_kept(case) and changed) or (moved and (case.queued or _is_awaited(case))):
            # Do not cancel first: other gangs could take the devices before the new request.
            return self._open(workload, now)
        outdated = _outdated_message(before, workload, scaled)
        if outdated and isinstance(case.answer, reservation_answer.Start) and (case.answer.gang or case.runs):
            case.answer, case.reworded = replace(case.answer, message=outdated), True
        if case.again_at is not None:
            return self._ask_again(case, now) if scaled else self._other_checks_changed(case, now)
        if case.answer is None:
            return []
        if states != {"Pending"}:
            case.seen = True
        elif case.seen:  # Kueue has reset the check
            return [*self._close(uid, "Kueue asks again"), *self._open(workload, now)]
        return self._report(case, now)

    def flavor_changed(self, name: str, now: float) -> list[Effect]:
        """Replan the Ready or queued Workloads that use a ResourceFlavor whose node labels or tolerations changed."""
        return self.renew(lambda workload: any(name in podset.flavors for podset in workload.podsets), now)

    def renew(self, is_outdated: Callable[[kueue.Workload], bool], now: float) -> list[Effect]:
        """Request a new reservation for each Ready or queued, not yet admitted Workload for which `is_outdated` is true."""
        kept = [case.workload for case in self._cases.values() if _is_kept(case)]
        return [effect for workload in filter(is_outdated, kept) for effect in self._open(workload, now)]

    def forget_workload(self, uid: str) -> list[Effect]:
        """Forget a deleted Workload and cancel its reservation."""
        self.workloads.pop(uid, None)
        self._lost.pop(uid, None)
        return self._close(uid, "the Workload was deleted")

    def listed(self, workloads: Iterable[kueue.Workload], now: float) -> list[Effect]:
        """Resynchronize with a full list of Workloads. Workloads missing from the list count as deleted."""
        there = {workload.uid: workload for workload in workloads}
        effects = [effect for uid in set(self.workloads) - set(there) for effect in self.forget_workload(uid)]
        return effects + [effect for workload in there.values() for effect in self.changed(workload, now)]

    def answered(self, uid: str, answer: reservation_answer.Answer, now: float) -> list[Effect]:
        """Apply the result of a device reservation to a Workload's check.

        A reservation that arrives too late is cancelled. `Wait` or `Reject` after `Start` withdraws the reservation,
        unless the Workload is already admitted.
        """
        case = self._cases.get(uid)
        starts = isinstance(answer, reservation_answer.Start)
        stands = starts or isinstance(answer, reservation_answer.Queued)
        if case is None or not _is_standing(case):
            return [Cancel(uid, "", "the answer came too late")] if stands else []
        if starts and case.answer:
            return self.reworded(uid, answer.message, now)
        if case.workload.admitted and not starts:
            # The job may already be running, so its admission stands. Its pods wait in Muster's own queue.
            if case.answer is None and self._states(case.workload) == {"Ready"}:
                case.answer = reservation_answer.Start("", "", "")
                cancel = Cancel(uid, case.workload.key, answer.message)  # frees the previous request's devices
                return [cancel, *self.reworded(uid, reservation_answer.NOTHING_KEPT, now)]
            return self.reworded(uid, reservation_answer.NOTHING_KEPT, now)
        if isinstance(answer, reservation_answer.Queued):
            return self._queue(case, answer, now)
        leaves_queue = case.queued and not (isinstance(answer, reservation_answer.Start) and answer.gang)
        withdrawal = [Cancel(uid, case.workload.key, answer.message)] if leaves_queue else []
        return [*withdrawal, *self._take(case, answer, now)]

    def reworded(self, uid: str, message: str, now: float) -> list[Effect]:
        """Replace the message of a Ready check, to report what happened to its reserved devices. The state stays Ready."""
        case = self._cases.get(uid)
        if case is None or not isinstance(case.answer, reservation_answer.Start) or case.answer.message == message:
            return []
        case.answer, case.reworded = replace(case.answer, message=message), True
        return self._report(case, now)

    def may_requeue(self, uid: str) -> bool:
        """Return whether Muster's check has admitted a Workload, and so could hold it back after an eviction."""
        workload = self.workloads.get(uid)
        return workload is not None and workload.admitted and workload.reserved and self._states(workload) == {"Ready"}

    def requeue(self, uid: str, reason: str) -> list[Effect]:
        """Evict an admitted Workload. The write is repeated for each new version of the Workload that lacks it."""
        if uid in self._requeues:
            return []
        self._requeues[uid] = reason
        return [Requeue(self.workloads[uid], reason)]

    def admits_waiting(self, uid: str) -> bool:
        """Return whether the checks of a Workload whose pods exist or come anyway let them wait for capacity."""
        workload = self.workloads.get(uid)
        return workload is not None and waiting_workloads.may_wait_as_pods(self.setting(workload), is_queued=True)

    def setting(self, workload: kueue.Workload) -> waiting_workloads.Setting:
        """Return what a Workload's checks say about a wait for capacity. Of several settings, the one that admits last holds."""
        own = {self.checks[check.name].without_capacity for check in workload.checks if check.name in self.checks}
        value = kueue.RETRY if kueue.RETRY in own else kueue.ADMIT if own == {kueue.ADMIT} else kueue.WAIT
        return waiting_workloads.Setting(value, self._undecided(workload))

    def pods_came(self, uid: str) -> list[Effect]:
        """Record that all of a Workload's pods exist, so that its reservation no longer times out."""
        if uid in self._cases:
            self._cases[uid].here = True
        return []

    def kept_until(self, uid: str) -> float | None:
        """Return when a Ready Workload's reservation expires if its pods do not appear, or None if no pods are awaited.

        Moving the reservation to other devices does not extend the deadline.
        """
        case = self._cases.get(uid)
        return case.since + self.hold_s if case is not None and _is_awaited(case) else None

    def pods_run(self, uid: str, runs: bool) -> None:
        """Record whether the Workload's job has running pods, which Retry or Rejected would stop."""
        if uid in self._cases:
            self._cases[uid].runs = runs

    def tick(self, now: float) -> list[Effect]:
        """Process timers: expire requests and reservations, retry planning, and reset checks of Workloads without quota."""
        effects: list[Effect] = []
        for uid, case in tuple(self._cases.items()):
            effects += self._overdue(uid, case, now) if case.again_at is None else self._stay_pending(case, now)
        for workload in self._releases.take_due(now, self.workloads):
            effects.append(Reset(workload, *quota_releases.ended(workload, self.checks, now)))
        uids, self._without_quota = self._without_quota, set()
        return effects + [effect for uid in uids & self.workloads.keys() for effect in self._reset(uid, now)]

    def _reset(self, uid: str, now: float) -> Iterator[Reset]:
        workload = self.workloads[uid]
        message = self._lost.get(uid, NO_QUOTA)
        is_lost = uid in self._lost
        own = [
            check for check in self._own(workload) if _implies_quota(check) or (is_lost and check.state == "Pending")
        ]
        stale = [check for check in own if (check.state, check.message) != ("Pending", message)]
        if stale and not (workload.deleting or {"QuotaReserved", "Finished"} & workload.true):
            entry = {"state": "Pending", "lastTransitionTime": timestamp(now), "message": message}
            yield Reset(workload, tuple({"name": check.name, **entry} for check in stale))

    def _own(self, workload: kueue.Workload) -> list[kueue.Check]:
        return [check for check in workload.checks if check.name in self.checks]

    def _states(self, workload: kueue.Workload) -> set[str]:
        return {check.state for check in self._own(workload)}

    def _open(self, workload: kueue.Workload, now: float) -> list[Effect]:
        before = self._cases.get(workload.uid)
        self._cases[workload.uid] = _Case(workload, now, queued=before is not None and before.queued)
        return [Reserve(workload)]

    def _close(self, uid: str, because: str) -> list[Effect]:
        case = self._cases.pop(uid, None)
        self._requeues.pop(uid, None)
        return [] if case is None else [Cancel(uid, case.workload.key, because)]

    def _overdue(self, uid: str, case: _Case, now: float) -> list[Effect]:
        if case.here or isinstance(case.answer, reservation_answer.Wait | reservation_answer.Reject):
            return []
        if isinstance(case.answer, reservation_answer.Start) and not case.answer.gang:
            return []  # no devices are reserved
        timeout_s = self.answer_s if case.answer is None else self.hold_s
        if now - case.since <= timeout_s:
            return []
        what = "no decision" if case.answer is None else "not all pods were created"
        message = f"{what} within {now - case.since:.0f} s; the reserved devices were freed"
        cancel = Cancel(uid, case.workload.key, message)
        if case.workload.admitted:  # the job may be running; later pods wait in Muster's own queue
            case.here = True
            return [cancel, *self.reworded(uid, message, now)]
        return [cancel, *self._take(case, reservation_answer.Wait(message), now)]

    def _queue(self, case: _Case, answer: reservation_answer.Queued, now: float) -> list[Effect]:
        """Keep the check Pending for a gang in Muster's queue, or set it back to Pending if the gang has lost its devices."""
        case.answer, case.queued, case.pending, case.noted = None, True, answer.message, False
        case.again_at = now + SOON_S if answer.soon else waiting_workloads.next_review(case.workload, now)
        return self._stay_pending(case, now)

    def _take(self, case: _Case, answer: reservation_answer.Answer, now: float) -> list[Effect]:
        """Record a reservation's result and return its status write, or schedule a retry if the check must stay Pending."""
        case.queued, case.again_at = False, None
        if case.runs and isinstance(answer, reservation_answer.Reject):
            answer = reservation_answer.Wait(answer.message)
        if isinstance(answer, reservation_answer.Wait):
            case.again_at, message = self._ask_again_at(case, answer, now), answer.message
            if case.again_at is None:
                case.again_at, message = self._releases.next_retry(case.workload.uid, now), answer.with_quota
            if case.again_at is not None:
                case.answer, case.pending, case.noted = None, message, False
                return []
        case.answer, case.since = answer, now
        case.seen = self._states(case.workload) != {"Pending"}
        return self._report(case, now)

    def _ask_again_at(self, case: _Case, answer: reservation_answer.Wait, now: float) -> float | None:
        """Return when to retry planning while keeping the check Pending, or None if the check should be set to Retry."""
        if self._undecided(case.workload):
            return math.inf
        if answer.soon:
            return now + reservation_answer.RETRY_S[0]
        made = [check.since_s for check in case.workload.checks if check.name in self.provisioning]
        stays = case.runs or any(now - since_s < SETTLE_S for since_s in made)
        return now + max(answer.retry_s, reservation_answer.RETRY_S[0]) if stays else None

    def _undecided(self, workload: kueue.Workload) -> bool:
        return any(check.state == "Pending" and check.name not in self.checks for check in workload.checks)

    def _other_checks_changed(self, case: _Case, now: float) -> list[Effect]:
        """Retry planning once no other controller's check is Pending, or once the Workload is admitted."""
        case.noted = False
        answered = case.again_at == math.inf and not self._undecided(case.workload)
        return self._ask_again(case, now) if answered or case.workload.admitted else []

    def _ask_again(self, case: _Case, now: float) -> list[Effect]:
        case.again_at, case.since = None, now
        return [Reserve(case.workload)]

    def _stay_pending(self, case: _Case, now: float) -> list[Effect]:
        """Retry planning if its time has come. Otherwise, make sure that the Pending check's message explains the wait."""
        if case.again_at is not None and now >= case.again_at:
            return self._ask_again(case, now)
        message = case.pending
        if case.again_at == math.inf and now - case.since > self.answer_s:  # the last answer may be stale
            message = f"Muster retries when the other checks have answered; the last answer was {message}"
        message = message[: reservation_answer.MESSAGE_LENGTH]
        own = self._own(case.workload)
        stale = [check for check in own if (check.state, check.message) != ("Pending", message)]
        if case.noted or not stale:
            return []
        case.noted = True
        entry = {"state": "Pending", "lastTransitionTime": timestamp(now), "message": message}
        return [Report(case.workload, tuple({"name": check.name, **entry} for check in stale))]

    def _report(self, case: _Case, now: float) -> list[Effect]:
        """Return the status write that records a device reservation's result, or [] if the Workload already shows it."""
        assert case.answer is not None
        own = self._own(case.workload)
        if not any(_is_stale(check, case.answer, case.reworded) for check in own):
            return []
        if isinstance(case.answer, reservation_answer.Wait):
            return [Report(case.workload, *self._releases.retry(case.workload, case.answer, now))]
        check_state = reservation_answer.entry(case.answer, case.workload, now)
        return [Report(case.workload, tuple(_entry(check, check_state) for check in own))]


def _implies_quota(check: kueue.Check) -> bool:
    """Return whether a check is true only of a Workload with quota. An eviction leaves a Pending check's message as it is."""
    is_queued = check.state == "Pending" and check.message.startswith(reservation_answer.PENDING.format(why=""))
    return is_queued or check.state == "Ready"


def _is_standing(case: _Case) -> bool:
    """Return whether a Workload's request for devices has succeeded, or still may."""
    is_open = case.answer is None and (case.queued or case.again_at is None)
    return is_open or isinstance(case.answer, reservation_answer.Start)


def _is_awaited(case: _Case) -> bool:
    """Return whether a Workload's check is Ready and its pods do not exist yet."""
    return isinstance(case.answer, reservation_answer.Start) and not case.here


def _is_kept(case: _Case) -> bool:
    """Return whether a gang is queued or has devices, but its Workload is not admitted and its pods do not exist yet."""
    return (case.queued or _is_awaited(case)) and not case.workload.admitted


def _is_stale(check: kueue.Check, answer: reservation_answer.Answer, reworded: bool) -> bool:
    """Return whether a check's state, or its message about the reserved devices, differs from the reservation's result."""
    if check.state != reservation_answer.STATES[type(answer)]:
        return True
    follows = isinstance(answer, reservation_answer.Start) and (bool(answer.gang) or reworded)
    return follows and check.message not in ("", answer.message[: reservation_answer.MESSAGE_LENGTH])


def _entry(check: kueue.Check, check_state: Mapping[str, Any]) -> dict[str, Any]:
    """Build a check's new status entry. If it stays Ready, preserve its transition time and ``podSetUpdates``."""
    entry = {"name": check.name, **check_state}
    if check.state == check_state["state"] == "Ready":
        entry |= {"lastTransitionTime": timestamp(check.since_s), "podSetUpdates": list(check.updates)}
    return entry


def _activation(check: kueue.AdmissionCheck) -> Iterator[Activate]:
    """Yield a write of the AdmissionCheck's Active condition if it is outdated. A check with parameters is inactive."""
    active, reason, message = True, ACTIVE, "Muster places the pods of Workloads that have this check"
    if check.without_capacity not in (kueue.WAIT, kueue.ADMIT, kueue.RETRY):
        values = f"{kueue.WAIT}, {kueue.ADMIT} or {kueue.RETRY}"
        message += f"; the annotation {names.WITHOUT_CAPACITY} is ignored: set it to {values}"
    if check.parameters:
        active, reason = False, UNKNOWN_PARAMETERS
        message = f"spec.parameters names {check.parameters}, but this check takes none: remove spec.parameters"
    if (check.active, check.message) != (active, message):
        yield Activate(check, active, reason, message)


def _outdated_message(before: kueue.Workload, after: kueue.Workload, scaled: bool) -> str:
    """Return the new message for a Ready check whose job was scaled or has partly completed, or "" to keep the old one."""
    if scaled:
        return SCALED
    return GOES_ON if _goes_on(before, after) else ""


def _goes_on(before: kueue.Workload, after: kueue.Workload) -> bool:
    """Return whether a pod set just completed while others continue, so that the check's message may be outdated."""
    return after.admitted and before.completed < after.completed and len(after.completed) < len(after.podsets)


def _counts(workload: kueue.Workload) -> list[int]:
    return [podset.count for podset in workload.podsets]


def _assignments(workload: kueue.Workload) -> list[kueue.Assignment | None]:
    return [podset.assignment for podset in workload.podsets]


def _ended(workload: kueue.Workload) -> str:
    for condition in ("Finished", "Evicted", "DeactivationTarget"):
        if condition in workload.true:
            return f"the Workload has the condition {condition}"
    if workload.deleting or not workload.active:
        return "the Workload is being deleted" if workload.deleting else "the Workload was deactivated"
    return "the Workload has no quota any more"
