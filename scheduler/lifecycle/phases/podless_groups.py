"""Says why a PodGroup of Volcano may get no pods: some operators wait for a phase that only Volcano writes.

Muster does not write that phase: where Volcano runs too, its jobs would get past their queues.
"""

import math
from dataclasses import dataclass, field

from scheduler.cluster import gang_index, mirror, world
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.workloads import observed_gangs, outlines, well_known
from scheduler.workloads.operators import batch_pod_groups, group_labels
from scheduler.writer import evictors, kubernetes_events

STORE = gang_index.BATCH_GROUPS[well_known.VOLCANO_POD_GROUP]

WAITING = ("kubeflow.org/v1", well_known.VOLCANO_JOB_API)
"""The APIs of jobs whose operators wait for that phase. They delete the PodGroup when its job ends."""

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
        self._new.update(key for key, item in self.known.store[STORE].items() if _is_awaited(item))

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
                    self._say(batch_pod_groups.Group(well_known.VOLCANO_POD_GROUP, *key, item))
                self._due[key] = now + kubernetes_events.WINDOW_S
        self.next_due = min(self._due.values(), default=math.inf)

    def _say(self, group: batch_pod_groups.Group) -> None:
        """Tell the PodGroup and its owner: users look at the job that they have made."""
        assert group.item is not None
        own = outlines.owner_of(group.item, batch_pod_groups.VERSIONS[group.kind], "PodGroup")
        subjects = [kubernetes_events.Subject.owner(group.namespace, own)]
        subjects += (
            kubernetes_events.Subject(each["apiVersion"], each["kind"], group.namespace, each["name"], each["uid"])
            for each in group.item["metadata"].get("ownerReferences") or ()
            if each.get("controller")
        )
        for subject in subjects:
            self.record(subject, kubernetes_events.Reason.GANG_INCOMPLETE, f"{group.where} {WHY}")


def advice(known: world.World, workload: observed_gangs.ObservedGang) -> str:
    """Say after a semicolon that the operator of a gang which lacks pods waits for that phase; "" if it does not."""
    identity = workload.identity
    item = (
        known.store[STORE].get((identity.namespace, identity.owner))
        if identity.kind == well_known.MARKED_GROUP
        else None
    )
    if item is None or item["judged"] or not _is_awaited(item):
        return ""
    return (
        f"; the operator of PodGroup {identity.namespace}/{identity.owner} may make no pods before its phase is Inqueue, "
        "which only Volcano's scheduler writes: set its status.phase"
    )


def _is_awaited(item: JsonObject) -> bool:
    """Return whether the owner of a PodGroup is known to make no pods before a verdict."""
    return any(each.get("apiVersion") in WAITING for each in item["metadata"].get("ownerReferences") or ())
