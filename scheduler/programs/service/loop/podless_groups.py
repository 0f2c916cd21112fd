"""Warns about PodGroups that get no pods, because some operators wait for a status that only another scheduler writes."""

import math
from dataclasses import dataclass, field

from scheduler.controller.writer import evictors, kubernetes_events
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.workloads import operators
from scheduler.inputs.workloads.groups import group_labels, group_objects

KINDS = {kind.watch.store: kind for kind in operators.registry().groups_by_key.values() if kind.podless_advice}

type Key = tuple[str, informer_store.Key]
"""The store of a PodGroup, and its key there."""


@dataclass(slots=True, eq=False)
class PodlessGroups:
    """Watches PodGroups whose status no scheduler has written, until a pod refers to them.

    Attributes
    ----------
    next_due : float
        The time of the next check, or infinity.
    """

    cache: caches.ClusterCache
    record: evictors.RecordEvent
    patience_s: float
    next_due: float = math.inf
    _new: set[Key] = field(default_factory=set)
    _due: dict[Key, float] = field(default_factory=dict)

    def __post_init__(self) -> None:
        # Any other group from before this leader may have had its pods, and outlived them.
        for store, kind in KINDS.items():
            self._new.update(
                (store, key) for key, item in self.cache.store[store].items() if kind(*key, item).awaits_verdict()
            )

    def take(self, change: informer_store.Change) -> None:
        """Start watching a new or recreated PodGroup, and stop watching one when a pod of it is deleted."""
        if change.kind == "pods" and change.after is None and change.before is not None:
            key = change.key[0], group_labels.named(change.before.labels, change.before.annotations)
            for store in KINDS:
                self._new.discard((store, key))
                self._due.pop((store, key), None)
        if change.kind in KINDS:
            before, after = (item and item["metadata"].get("uid") for item in (change.before, change.after))
            if before != after:
                self._new.add((change.kind, change.key))

    def update(self, now: float) -> None:
        """Record an Event for each PodGroup that has no pods after `patience_s`, and repeat it before the Event expires."""
        if not self._new and now < self.next_due:
            return
        self._due |= dict.fromkeys(self._new, now + self.patience_s)
        self._new.clear()
        for store, key in sorted(key for key, due in self._due.items() if due <= now):
            del self._due[store, key]
            item = self.cache.store[store].get(key)
            if item is not None and not item["judged"] and not self.cache.gangs.naming(*key):
                if self.cache.managed(key[0]):  # in other namespaces the group's own scheduler is responsible
                    self._report(KINDS[store](*key, item))
                self._due[store, key] = now + kubernetes_events.WINDOW_S
        self.next_due = min(self._due.values(), default=math.inf)

    def _report(self, group: group_objects.PodGroup) -> None:
        """Record the warning on the PodGroup and on its controller, which is the object that users look at."""
        assert group.item is not None
        own = group.reference
        subjects = [kubernetes_events.Subject.owner(group.namespace, own)]
        subjects += (
            kubernetes_events.Subject(each["apiVersion"], each["kind"], group.namespace, each["name"], each["uid"])
            for each in group.item["metadata"].get("ownerReferences") or ()
            if each.get("controller")
        )
        for subject in subjects:
            self.record(subject, kubernetes_events.Reason.GANG_INCOMPLETE, f"{group.where} {group.podless_advice}")
