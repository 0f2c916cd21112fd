"""Keeps a gang from starting while the Queue of Volcano that its PodGroup names is not open."""

from dataclasses import replace

from scheduler.kube.cluster import gang_index
from scheduler.kube.gangs import observed_gangs
from scheduler.kube.gangs.owners import batch_pod_groups
from scheduler.kube.loop import decisions
from scheduler.kube.tracking import tracked_gangs


def awaited(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang
) -> observed_gangs.ObservedGang:
    """Return a gang that has not started as one that waits without devices, if its Queue is closed."""
    if gang.plan is not None or not workload.complete or any(each.pod.place for each in workload.members):
        return workload
    members = (member.pod for member in workload.members)
    why = batch_pod_groups.awaited_queue(members, core.view.object, core.known.store[gang_index.QUEUES])
    return replace(workload, waiting_for=why, unbindable=True) if why else workload
