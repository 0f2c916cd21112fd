"""Keeps a gang from starting while the Queue of Volcano that its PodGroup names is not open."""

from dataclasses import replace

from scheduler.kube.cluster import gang_index
from scheduler.kube.gangs import marks, observed_gangs
from scheduler.kube.gangs.owners import batch_pod_groups
from scheduler.kube.loop import decisions
from scheduler.kube.tracking import tracked_gangs


def awaited(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang
) -> observed_gangs.ObservedGang:
    """Return a gang that has not started as one that waits without devices, if its Queue is closed."""
    states = core.known.store[gang_index.QUEUES]
    if not states or gang.plan is not None or not workload.complete or any(each.pod.place for each in workload.members):
        return workload
    for group in (batch_pod_groups.of(member.pod, core.view.object) for member in workload.members):
        if group and group.item and group.kind == marks.VOLCANO_POD_GROUP:
            queue = str(group.spec.get("queue") or "default")
            if (state := states.get(("", queue), batch_pod_groups.OPEN)) != batch_pod_groups.OPEN:
                why = f"Volcano's Queue {queue}, which is {state}, to be opened"
                return replace(workload, waiting_for=why, unbindable=True)
    return workload
