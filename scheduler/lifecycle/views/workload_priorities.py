"""The priority that Kueue gives a gang: a WorkloadPriorityClass is written into the Workload and not into the pods."""

from dataclasses import dataclass, field, replace

from scheduler.cluster import caches, mirror
from scheduler.model import gangs
from scheduler.objects import kueue
from scheduler.workloads import observed_gangs, well_known


def given(gang: gangs.Gang, workload: kueue.Workload) -> gangs.Gang:
    """Return a gang with the priority and the turn of a Workload; kube-scheduler still sees the priority of its pods."""
    gang = replace(gang, keeps_order="QuotaReserved" in workload.true)
    same = workload.priority == gang.priority
    return gang if same else replace(gang, priority=workload.priority, pod_priority=gang.kube_priority)


@dataclass(slots=True, eq=False)
class WorkloadPriorities:
    """Indexes Kueue Workloads by their owner, in order to apply their priorities to gangs."""

    cache: caches.ClusterCache
    _by_owner: dict[str, set[mirror.Key]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for change in self.cache.present(kueue.WORKLOADS):
            self.take(change)

    def take(self, change: mirror.Change) -> None:
        """Update the index of Workloads by owner from a watch event."""
        if change.kind != kueue.WORKLOADS:
            return
        if change.before is not None and (keys := self._by_owner.get(change.before.owner.uid)):
            keys.discard(change.key)
            if not keys:
                del self._by_owner[change.before.owner.uid]
        if change.after is not None and change.after.owner.uid:
            self._by_owner.setdefault(change.after.owner.uid, set()).add(change.key)

    def apply(self, workload: observed_gangs.ObservedGang) -> observed_gangs.ObservedGang:
        """Return a gang with the priority of its Workload, if it has one."""
        if workload.gang is None:
            return workload
        admitted = self._present(workload)
        if admitted is None:
            return workload
        return replace(workload, gang=given(workload.gang, admitted))

    def _present(self, workload: observed_gangs.ObservedGang) -> kueue.Workload | None:
        """Return the gang's Kueue Workload, found by the pods' annotation or else by their owner, or None.

        An unfinished Workload is preferred, because a growing elastic job gets a new one while its pods still name the
        old one.
        """
        namespace, store = workload.identity.namespace, self.cache.store[kueue.WORKLOADS]
        named = [
            (namespace, member.pod.annotations.get(well_known.KUEUE_WORKLOAD, "")) for member in workload.members[:1]
        ]
        owners = workload.owner, *(member.pod.owner for member in workload.members[:1])  # an independent pod's Job
        keys = (*named, *(key for owner in owners for key in sorted(self._by_owner.get(owner.uid, ()))))
        theirs: list[kueue.Workload] = [store[key] for key in keys if key in store]
        return min(theirs, key=lambda each: "Finished" in each.true, default=None)
