"""Says why a PodGroup of Volcano may get no pods: some operators wait for a phase that only Volcano writes.

Muster does not write that phase: where Volcano runs too, its jobs would get past their queues.
"""

import math
from dataclasses import dataclass, field

from scheduler.cluster import mirror, world
from scheduler.workloads.groups import group_labels, group_objects
from scheduler.workloads.operators import volcano
from scheduler.writer import evictors, kubernetes_events

STORE = volcano.PodGroup.watch.store


WHY = (
    "has no pods; if its job has not ended and its operator waits for the phase Inqueue, none will come: "
    "only Volcano's scheduler writes that. Then set status.phase of this one to Inqueue, "
    "or have the operator make PodGroups of scheduling.x-k8s.io instead, if it can. "
    "Either way its pod templates need schedulerName: default-scheduler, or the operator writes another"
)


@dataclass(slots=True, eq=False)
class PodlessGroups:
    """Watches the PodGroups that no scheduler has judged, until a pod names them.

    Attributes
    ----------
    next_due : float
        When the next one is looked at; infinite for never.
    """

    known: world.World
    record: evictors.Record
    patience_s: float
    next_due: float = math.inf
    _new: set[mirror.Key] = field(default_factory=set)
    _due: dict[mirror.Key, float] = field(default_factory=dict)

    def __post_init__(self) -> None:
        # Any other group from before this leader may have had its pods, and outlived them.
        self._new.update(key for key, item in self.known.store[STORE].items() if volcano.is_awaited(item))

    def take(self, change: mirror.Change) -> None:
        """Take note of a PodGroup that is new, or has the name of an earlier one; and of one that has had a pod."""
        if change.kind == "pods" and change.after is None and change.before is not None:
            key = change.key[0], group_labels.named(change.before.labels, change.before.annotations)
            self._new.discard(key)
            self._due.pop(key, None)
        if change.kind == STORE:
            before, after = (item and item["metadata"].get("uid") for item in (change.before, change.after))
            if before != after:
                self._new.add(change.key)

    def update(self, now: float) -> None:
        """Record an Event for each that is due, and again before the API server forgets it."""
        if not self._new and now < self.next_due:
            return
        self._due |= dict.fromkeys(self._new, now + self.patience_s)
        self._new.clear()
        for key in sorted(key for key, due in self._due.items() if due <= now):
            del self._due[key]
            item = self.known.store[STORE].get(key)
            if item is not None and not item["judged"] and not self.known.gangs.naming(*key):
                if self.known.managed(key[0]):  # elsewhere the group is Volcano's business
                    self._say(volcano.PodGroup(*key, item))
                self._due[key] = now + kubernetes_events.WINDOW_S
        self.next_due = min(self._due.values(), default=math.inf)

    def _say(self, group: group_objects.PodGroup) -> None:
        """Tell the PodGroup and its owner: users look at the job that they have made."""
        assert group.item is not None
        own = group.reference
        subjects = [kubernetes_events.Subject.owner(group.namespace, own)]
        subjects += (
            kubernetes_events.Subject(each["apiVersion"], each["kind"], group.namespace, each["name"], each["uid"])
            for each in group.item["metadata"].get("ownerReferences") or ()
            if each.get("controller")
        )
        for subject in subjects:
            self.record(subject, kubernetes_events.Reason.GANG_INCOMPLETE, f"{group.where} {WHY}")
