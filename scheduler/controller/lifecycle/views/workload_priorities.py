"""The priority and the ClusterQueue that Kueue gives a gang. Both are written into the Workload and not into the pods."""

from dataclasses import dataclass, replace

from scheduler.core.model import gangs
from scheduler.inputs.cluster import caches, control_targets
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import identities, observed_gangs, operators, well_known


def given(gang: gangs.Gang, workload: kueue.Workload, admission: gangs.QueueAdmission | None = None) -> gangs.Gang:
    """Return a gang with the priority, turn and admission of a Workload; kube-scheduler still sees its pods' priority."""
    gang = replace(gang, keeps_order=admission is not None and admission.is_strict_fifo, admitted_by=admission)
    same = workload.priority == gang.priority
    return gang if same else replace(gang, priority=workload.priority, pod_priority=gang.kube_scheduler_priority)


@dataclass(slots=True, eq=False)
class WorkloadPriorities:
    """Finds the Kueue Workload of a gang, in order to apply its priority and admission."""

    cache: caches.ClusterCache

    def apply(self, workload: observed_gangs.ObservedGang) -> observed_gangs.ObservedGang:
        """Return a gang with the priority and the admission of its Workload, and then with its PriorityOverride."""
        if workload.gang is not None and (found := self._present(workload)) is not None:
            workload = replace(workload, gang=given(workload.gang, found, self.cache.queued_workloads.admission(found)))
        return self.overridden(workload)

    def overridden(self, workload: observed_gangs.ObservedGang) -> observed_gangs.ObservedGang:
        if workload.gang is None or (priority := control_targets.priority(self.cache, workload.identity)) is None:
            return workload
        return replace(workload, gang=gangs.with_priority_override(workload.gang, priority))

    def follow_admission(self, workload: observed_gangs.ObservedGang) -> gangs.QueueAdmission | None:
        """Return the admission of a gang that has pods, or None outside Kueue, and reconcile the gang when it changes."""
        if (found := self._present(workload)) is None:
            return None
        index, pod = self.cache.queued_workloads, workload.members[0].pod
        index.subscribe((pod.namespace, pod.name), (found.namespace, found.name))
        return index.admission(found)

    def _present(self, workload: observed_gangs.ObservedGang) -> kueue.Workload | None:
        """Return the gang's Kueue Workload, found by a name on its pods or else by an owner, or None.

        An unfinished Workload with quota is preferred, because a growing elastic job gets a new one while its pods
        still name the old one.
        """
        identity, store = workload.identity, self.cache.store[kueue.WORKLOADS]
        if not store:
            return None
        first = [member.pod for member in workload.members[:1]]
        item = operators.of(identity).object_with_gang_settings(identity, self.cache.gangs.objects)
        above = pods.controller(item.get("metadata") or {})  # such as the RayJob of a RayCluster
        owners = workload.owner.uid, *(uid for pod in first for uid in (pod.owner.uid, pod.uid)), above.uid
        keys = [(identity.namespace, name) for pod in first for name in _workload_names(pod)]
        keys += (key for uid in owners for key in sorted(self.cache.queued_workloads.by_owner.get(uid, ())))
        theirs: list[kueue.Workload] = [store[key] for key in keys if key in store]
        return min(theirs, key=lambda each: ("Finished" in each.true, not each.quota.queue), default=None)


def _workload_names(pod: pods.Pod) -> tuple[str, ...]:
    """Return the names that a pod's Workload may have. Kueue writes the first only with topology-aware scheduling."""
    prebuilt = pod.annotations.get(kueue.PREBUILT) or pod.labels.get(kueue.PREBUILT, "")
    return pod.annotations.get(well_known.KUEUE_WORKLOAD, ""), prebuilt, identities.kueue_group_of(pod)
