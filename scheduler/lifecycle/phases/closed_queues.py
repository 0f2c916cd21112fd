"""Keeps a gang from starting while the Queue of Volcano that its PodGroup names is not open, or too few devices are distinct."""

from dataclasses import replace

from scheduler.cluster import foreign_devices
from scheduler.lifecycle import tracked_gangs
from scheduler.service.loop import decisions
from scheduler.workloads import observed_gangs
from scheduler.workloads.groups import batch_pod_groups


def awaited(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang
) -> observed_gangs.ObservedGang:
    """Return a gang that has not started as one that waits without devices, if one of these is the case."""
    if gang.plan is not None or not workload.complete or any(each.pod.place for each in workload.members):
        return workload
    members = (member.pod for member in workload.members)
    why = batch_pod_groups.closed_queue(members, core.view.objects)
    why = why or (foreign_devices.awaited(core.known, workload.gang) if workload.gang else "")
    return replace(workload, waiting_for=why, unbindable=True) if why else workload
