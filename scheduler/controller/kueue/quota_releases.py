"""Times the delay between a Workload's Retries, and frees its quota during the delay where that is safe.

It does no I/O.

Muster never uses Kueue's own requeue delay. After one, Kueue 0.19 queues a Workload without counting the devices of its
claims, and may admit it beyond the quota. Kueue also holds the quota during the delay, and then gives it to the same
Workload again.

Instead, the check writes the Evicted condition together with Retry. The job's controller then frees the quota at once,
and Kueue reserves none for a Workload in Retry. Muster must end this Retry itself, because Kueue only resets checks
after its own evictions.

Kueue immediately resubmits a Workload that cannot be held back in this way. Its check then stays Pending during the
delay.

A MultiKueue copy or a prebuilt Workload has no job yet, so no controller would free its quota after an eviction, be it
Muster's or Kueue's. Muster does that in the job's place.
"""

import math
from collections.abc import Container, Mapping
from dataclasses import dataclass
from typing import Any

from scheduler.common.apiserver.timestamps import timestamp
from scheduler.controller.messages import reservation_answer
from scheduler.inputs.objects import kueue

RELEASED = "Muster cannot place the Workload now, so its quota is released for other Workloads"
ASKS_AGAIN = "Muster retries when the Workload has quota"
BY_CHECK = "AdmissionCheck"
"""The reason of the Evicted condition when an admission check is in Retry."""

USUAL_S = reservation_answer.Wait("").delay_s
"""The assumed delay of a Retry that a previous leader started."""

type Items = tuple[Mapping[str, Any], ...]


@dataclass(slots=True)
class _Record:
    """The retry state of one Workload.

    Attributes
    ----------
    has_preempted : bool
        Whether Kueue has preempted other Workloads for this one since its last admission.
    preemptor : str
        The UID of the Workload that preempted this one. It stays set while this one waits, even after the preemptor has
        run.
    until : float
        When the delay of the last Retry ends, or 0 before the first Retry.
    due : float
        When to requeue the Workload.
    held_back_since_s : float or None
        The transition time of Muster's check while another controller's check was in Retry. It becomes None when that
        time changes, as it does with the requeuing write.
    """

    has_preempted: bool = False
    preemptor: str = ""
    until: float = 0.0
    due: float = math.inf
    held_back_since_s: float | None = None


class QuotaReleases:
    """Decides which Workloads give up their quota on Retry, and when to requeue them. `ours` names Muster's checks."""

    def __init__(self, ours: Container[str]) -> None:
        self._ours = ours
        self._records: dict[str, _Record] = {}

    def changed(self, workload: kueue.Workload) -> None:
        """Update a Workload's preemption history and requeue time from its current status."""
        record = self._record(workload.uid)
        if workload.preemptor not in ("", record.preemptor):
            self._record(workload.preemptor).has_preempted = True
        record.preemptor = workload.preemptor
        record.has_preempted &= not workload.admitted
        since_s = max((check.since_s for check in workload.checks if check.name in self._ours), default=None)
        record.held_back_since_s = (
            since_s if self._is_held_back(workload) or record.held_back_since_s == since_s else None
        )
        record.due = self._due(workload, record)
        if record == _Record():  # most Workloads need no record, and every tick scans all records
            del self._records[workload.uid]

    def next_retry(self, uid: str, now: float) -> float | None:
        """Return when a Workload's current Retry delay ends, or None if it may be set to Retry again now.

        Kueue resubmits a Workload immediately after its own eviction. It also does so if the check applies only to some
        flavors, because it removes such a check together with the quota.
        """
        record = self._records.get(uid)
        return record.until if record is not None and now < record.until else None

    def retry(self, workload: kueue.Workload, answer: reservation_answer.Wait, now: float) -> tuple[Items, Items]:
        """Start a Retry delay, and return the (check entries, conditions) to write.

        An Evicted condition frees the quota.

        A Workload that has preempted others keeps its quota, or it would preempt again after every delay. So does a
        Workload with other controllers' checks: they must be reset for the next quota, which only Kueue's own eviction
        does.
        """
        record = self._record(workload.uid)
        record.until = math.floor(now) + answer.delay_s  # the check's timestamp has whole seconds
        own = [check for check in workload.checks if check.name in self._ours]
        keeps = record.has_preempted or workload.admitted or len(own) < len(workload.checks)
        check_state = reservation_answer.entry(answer, workload, now, keeps and any(check.retries for check in own))
        # Kueue co-owns a delay that an earlier Muster version wrote, so omitting the field would not clear it.
        entries = (
            {"name": check.name, **check_state, **({"requeueAfterSeconds": 0} if check.delay_s else {})}
            for check in own
        )
        evicted = {"type": "Evicted", "status": "True", "reason": BY_CHECK, "message": RELEASED}
        # A job's controller would write this. Without it, the Workload would block a StrictFIFO queue during the delay.
        held_back = [evicted | {"type": "Requeued", "status": "False"}] if _is_jobless(workload) else []
        conditions = (each | {"lastTransitionTime": timestamp(now)} for each in (evicted, *held_back))
        return tuple(entries), () if keeps else tuple(conditions)

    def take_due(self, now: float, present: Mapping[str, kueue.Workload]) -> list[kueue.Workload]:
        """Return the Workloads whose Retry delay has ended, once per update, and forget Workloads that are not in `present`."""
        for uid in self._records.keys() - present.keys():
            del self._records[uid]
        due = [uid for uid, record in self._records.items() if record.due <= now]
        for uid in due:
            self._records[uid].due = math.inf
        return [present[uid] for uid in due]

    def _record(self, uid: str) -> _Record:
        return self._records.setdefault(uid, _Record())

    def _due(self, workload: kueue.Workload, record: _Record) -> float:
        if _gives_up_requeued(workload):
            return 0.0
        if workload.eviction.get("reason") != BY_CHECK or {"QuotaReserved", "Finished"} & workload.true:
            return math.inf
        if workload.eviction.get("message") == RELEASED:
            ends = (record.until or check.since_s + USUAL_S for check in workload.checks if check.state == "Retry")
            return max(ends, default=0.0)
        retried = record.until or any(check.retries for check in workload.checks if check.name in self._ours)
        if not retried or self._is_held_back(workload):
            return math.inf
        # A check change alone does not trigger Kueue, so Requeued is written after the last Retry has ended.
        return 0.0 if record.held_back_since_s is not None or "Requeued" not in workload.true else math.inf

    def _is_held_back(self, workload: kueue.Workload) -> bool:
        return any(check.state == "Retry" and check.name not in self._ours for check in workload.checks)


def ended(workload: kueue.Workload, ours: Container[str], now: float) -> tuple[Items, Items]:
    """Return the (check entries, conditions) of the next write that ends a Retry and requeues the Workload.

    If Muster evicted the Workload, this takes two writes. Kueue reconsiders an inadmissible Workload when Evicted
    changes but not when a check does, and it misses changes made while it evaluates. So the first write sets the checks
    to Pending, and the second changes Evicted.

    Requeued is set to True as well. Kueue 0.19 leaves it False on Workloads with claims, even after its own evictions,
    and then ignores them when quota becomes free.
    """
    own = [check for check in workload.checks if check.name in ours]
    entries = tuple(
        {"name": check.name, "state": "Pending", "lastTransitionTime": timestamp(now), "message": _message(check)}
        for check in own
    )
    if _gives_up_requeued(workload):
        return entries, (workload.eviction,) if workload.eviction else ()
    first = any(check.state == "Retry" for check in own)
    evicted = {**workload.eviction, "message": RELEASED if first else ASKS_AGAIN}
    requeued = {"type": "Requeued", "status": "True", "reason": "BackoffFinished", "message": ASKS_AGAIN}
    requeued |= {"lastTransitionTime": timestamp(now)}
    return entries, (evicted, requeued) if workload.eviction.get("message") == RELEASED else (requeued,)


def is_stranded(workload: kueue.Workload) -> bool:
    """Return whether an evicted Workload holds quota that no job's controller will free. No pods can exist for it."""
    has_started = workload.deleting or not workload.true.isdisjoint(("Admitted", "Finished"))
    return _is_jobless(workload) and {"Evicted", "QuotaReserved"} <= workload.true and not has_started


def _is_jobless(workload: kueue.Workload) -> bool:
    return workload.is_copy or workload.unclaimed


def without_quota(workload: kueue.Workload, now: float) -> dict[str, Any]:
    """Return the merge patch of the status that frees the quota of a stranded Workload.

    Server-side apply cannot remove the admission, which Kueue owns.
    """
    unreserved = {"status": "False", "reason": "Pending", "message": workload.eviction.get("message") or ""}
    unreserved["lastTransitionTime"] = timestamp(now)
    conditions = [{**each, **unreserved} if each["type"] == "QuotaReserved" else each for each in workload.conditions]
    return {"admission": None, "conditions": conditions}


def as_preempted(workload: kueue.Workload, reason: str, now: float) -> dict[str, Any]:
    """Return the merge patch of the status that evicts an admitted Workload. `reason` is that of Muster's eviction.

    After a check's Retry, Kueue orders a Workload by the time of its eviction, behind all later ones. So this is what
    Kueue's own preemption writes. Kueue then queues the Workload at once by its creation time, and counts no requeuing.
    """
    since = {"lastTransitionTime": timestamp(now)}
    evicted = {"type": "Evicted", "status": "True", "reason": "Preempted", "message": f"{kueue.BY_MUSTER} ({reason})"}
    others = (each for each in workload.conditions if each["type"] != "Evicted")
    checks = [{"name": each.name, "state": "Pending", "message": kueue.BY_MUSTER, **since} for each in workload.checks]
    return {"conditions": [*others, evicted | since], "admissionChecks": checks, "unhealthyNodes": None}


def _gives_up_requeued(workload: kueue.Workload) -> bool:
    """Return whether the next write must omit the Requeued condition, so that Muster stops being its field manager.

    Kueue 0.19 removes a False Requeued condition when it reserves quota for a Workload with claims. If Muster still
    managed the condition's type, only that field would remain, and the API server would reject Kueue's write.
    """
    waits = workload.true.isdisjoint(("QuotaReserved", "Finished"))
    return workload.requeue_overruled and waits and workload.eviction.get("message") != RELEASED


def _message(check: kueue.Check) -> str:
    if check.state != "Retry":
        return check.message
    return f"{ASKS_AGAIN}; the last answer was {check.message}"[: reservation_answer.MESSAGE_LENGTH]
