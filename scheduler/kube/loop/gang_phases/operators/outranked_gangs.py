"""Gangs whose priority stands on their group alone: kube-scheduler would evict their pods for a less important gang's master."""

from scheduler.kube.loop import decisions, patience
from scheduler.kube.objects import pods
from scheduler.kube.tracking import tracked_gangs
from scheduler.model import gangs, names
from scheduler.snapshot import admissions


def danger(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, asked: gangs.Gang, member: pods.Pod, now: float
) -> str:
    """Say what a gated member without devices waits for, if it has room only in the place of such a gang; "" else.

    Its gang is looked at again: no pod of it changes when there is room.
    """
    machine, fleet = core.machine, core.compiled.topology
    if names.GATE not in member.gates or not member.preempts or len(fleet.nodes) < len(core.known.store["nodes"]):
        return ""
    exposed = [
        each for each in machine.held if each.gang.in_pods < member.priority and each.gang.priority > asked.priority
    ]
    if not exposed:
        return ""
    if core.known.look_for(member.nodes) or core.known.fleet_changed:
        core.registry.look_at(gang, now + patience.LOOK_S)
        core.known.wake.set()
        return f"the labels of the nodes for pod {member.name}"
    holding = core.holding(gang) if gang.plan is None else None  # kube-scheduler does not see what is only kept
    room = machine.foreign.without(
        machine.snapshot, machine.foreign.ending, holding.placement.grants if holding else ()
    )
    usable = admissions.admitted(fleet, member.nodes).both & room.up
    if (usable & (room.cpu_free >= member.cpu_milli) & (room.memory_free >= member.memory_mib)).any():
        return ""
    other = min((each.gang.name for each in exposed if any(usable[row] for row in each.placement.nodes)), default="")
    if not other:
        return ""
    core.registry.look_at(gang, now + patience.BEHIND_S)
    return (
        f"room for pod {member.name}, which needs no devices; kube-scheduler might evict pods of the more important gang "
        f"{other} for it, since their own priority is lower"
    )
