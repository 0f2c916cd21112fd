"""Frees the quota of a Workload for the time of its Retry, pure.

Kueue 0.19 evicts a Workload in Retry only when the delay is over. It then queues that Workload at once and the others a
second later, so the same one gets the quota again. The check therefore writes the condition Evicted together with Retry.
The controller of the job takes the quota at once, and Kueue gives none to a Workload in Retry.

Muster ends such a Retry itself, and tells Kueue no delay. Kueue sets checks back only in its own evictions. After a delay
it also queues a Workload without the devices of its claims, which it may then admit beyond the quota.
"""

from collections.abc import Container, Mapping
from typing import Any

from scheduler.apiserver.timestamps import timestamp
from scheduler.kube.objects import kueue
from scheduler.kube.reports import reservation_answer

RELEASED = "Muster has no room for the Workload, and its quota serves others meanwhile"
ASKS_AGAIN = "Muster looks again when the Workload has quota"

DELAY = "requeueAfterSeconds"
USUAL_S = reservation_answer.Wait("").retry_s
"""Length of a Retry that an earlier leader has begun."""

Items = tuple[Mapping[str, Any], ...]


class QuotaReleases:
    """Which Workloads give up their quota, and when they may have it again."""

    def __init__(self) -> None:
        self._keepers: set[str] = set()
        self._victims: dict[str, str] = {}
        self._delays: dict[str, float] = {}
        self._due: dict[str, float] = {}

    def changed(self, workload: kueue.Workload) -> None:
        """Take over a Workload as it is now."""
        uid = workload.uid
        known = self._victims.pop(uid, "")
        if workload.preemptor:
            self._victims[uid] = workload.preemptor
            if workload.preemptor != known:  # a victim names it for as long as it waits, also after that one has run
                self._keepers.add(workload.preemptor)
        if workload.admitted:
            self._keepers.discard(uid)
        if workload.eviction.get("message") == RELEASED and workload.true.isdisjoint(("QuotaReserved", "Finished")):
            delay_s = self._delays.get(uid, USUAL_S)
            ends = (check.since_s + delay_s for check in workload.checks if check.state == "Retry")
            self._due[uid] = max(ends, default=0.0)
            if not workload.checks:
                self._keepers.add(uid)
        else:
            self._due.pop(uid, None)

    def releases(self, workload: kueue.Workload, ours: Container[str]) -> bool:
        """Return whether a Workload gives up its quota with a Retry; `ours` are the names of Muster's checks.

        One for which Kueue has preempted would come back and preempt again after every delay. Checks of other
        controllers have to begin anew with the next quota, which only Kueue's own eviction brings about. A check that is
        only for some flavours is removed together with the quota, so its Retry holds nothing back: Kueue would ask
        again at once, without end. That shows at the first Retry.
        """
        alone = all(check.name in ours for check in workload.checks)
        return alone and not workload.admitted and workload.uid not in self._keepers

    def begin(self, workload: kueue.Workload, retry: Mapping[str, Any]) -> tuple[Items, Items]:
        """Return the checks and conditions by which a Retry, as an entry without its name, frees the quota."""
        said = dict(retry)
        self._delays[workload.uid] = said.pop(DELAY)
        # The delay of an earlier Retry is Kueue's field too, and stays where it is only left out.
        entries = ({"name": check.name, **said, **({DELAY: 0} if check.delay_s else {})} for check in workload.checks)
        evicted = {"type": "Evicted", "status": "True", "reason": "AdmissionCheck", "message": RELEASED}
        return tuple(entries), (evicted | {"lastTransitionTime": said["lastTransitionTime"]},)

    def take_due(self, now: float, present: Mapping[str, kueue.Workload]) -> list[kueue.Workload]:
        """Return the Workloads whose Retry is over, once for each change; forget those that are not `present`."""
        self._keepers = {uid for uid in self._keepers if uid in present}
        self._victims = {uid: preemptor for uid, preemptor in self._victims.items() if uid in present}
        self._delays = {uid: delay_s for uid, delay_s in self._delays.items() if uid in present}
        due = [present[uid] for uid, at in self._due.items() if at <= now and uid in present]
        self._due = {uid: at for uid, at in self._due.items() if at > now}
        return due


def ended(workload: kueue.Workload, ours: Container[str], now: float) -> tuple[Items, Items]:
    """Return the checks and conditions of the next of two writes that end a Retry.

    Kueue looks again at a Workload that it has set aside when Evicted changes, but not when a check does. It misses a
    change that comes while it looks. So the checks change first: what Kueue looks at during the second write is Pending.

    Kueue 0.19 leaves Requeued False in a Workload with claims, and does not look at that again when quota gets free.
    """
    own = [check for check in workload.checks if check.name in ours]
    entries = tuple(
        {"name": check.name, "state": "Pending", "lastTransitionTime": timestamp(now), "message": _message(check)}
        for check in own
    )
    first = any(check.state == "Retry" for check in own)
    evicted = {**workload.eviction, "message": RELEASED if first else ASKS_AGAIN}
    requeued = {"type": "Requeued", "status": "True", "reason": "BackoffFinished", "message": ASKS_AGAIN}
    return entries, (evicted, requeued | {"lastTransitionTime": timestamp(now)})


def _message(check: kueue.Check) -> str:
    if check.state != "Retry":
        return check.message
    return f"{ASKS_AGAIN}; the last answer was {check.message}"[: reservation_answer.MESSAGE_LENGTH]
