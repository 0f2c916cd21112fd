"""Ends the grace period for which a gang that has lost pods stays where it is. A new leader begins the period anew."""

import math
from dataclasses import replace

from scheduler.kube.gangs import identities, observed_gangs
from scheduler.kube.gangs.owners import batch_pod_groups
from scheduler.kube.loop import decisions
from scheduler.kube.objects import pods
from scheduler.kube.tracking import tracked_gangs


def graced(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang, now: float
) -> observed_gangs.ObservedGang:
    """Return a gang as it is to be planned: it waits in place no more once it has lacked pods for its grace period."""
    asked = workload.gang
    if asked is None:
        return workload
    members = [member.pod for member in workload.members]
    grace_s = batch_pod_groups.grace_s(members, core.view.object) if asked.waits_in_place else 0.0
    if not (0 < grace_s < math.inf and _is_stale(core, workload, asked.minimum)):
        gang.needs_no_grace()
        return workload
    gang.is_stale(grace_s, now)
    if now < gang.grace_until:
        core.registry.look_at(gang, gang.grace_until)
        return workload
    return replace(workload, gang=replace(asked, waits_in_place=False))


def _is_stale(core: decisions.Decisions, workload: observed_gangs.ObservedGang, minimum: int) -> bool:
    """Return whether a stage is below its minimum while pods run, maybe those of another stage."""
    if workload.identity.key in core.machine.short:
        return True
    everyone = core.known.gangs.members(identities.base(workload.identity).key)
    return sum(_runs(member.pod) for member in workload.members) < minimum and any(map(_runs, everyone))


def _runs(pod: pods.Pod) -> bool:
    return bool(pod.claims and pod.place) and not (pod.gone or pod.deleting)
