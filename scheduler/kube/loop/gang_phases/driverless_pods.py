"""Replaces bound pods that can't start because the driver of their node has gone: the kubelet would try for ever."""

import dataclasses

from scheduler.kube.cluster import fleet
from scheduler.kube.gangs import observed_gangs
from scheduler.kube.loop import decisions
from scheduler.kube.tracking import tracked_gangs


def replace(core: decisions.Decisions, gang: tracked_gangs.TrackedGang, patience_s: float, now: float) -> None:
    """Have such pods deleted after some time, if their controller makes others; a driver that restarts is back before."""
    starting = (member for member in gang.workload.members if member.pod.unprepared and member.pod.replaceable)
    stuck = [member.pod for member in starting if _lacks_driver(core, gang.workload, member)]
    due = gang.lacks_driver(bool(stuck), now) + patience_s
    if now < due:
        core.registry.look_at(gang, due)
    else:
        gang.lacks_driver(False, now)
        core.executor.replace_driverless(gang, stuck)


def _lacks_driver(
    core: decisions.Decisions, workload: observed_gangs.ObservedGang, member: observed_gangs.Member
) -> bool:
    """Return whether the node of a pod has withdrawn its devices, under this leader or before."""
    withdrawn = core.compiled.closed.get(member.pod.node) == fleet.WITHDRAWN
    return withdrawn or bool(core.view.hidden(dataclasses.replace(workload, members=(member,)), core.compiled))
