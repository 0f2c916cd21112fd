"""Gangs whose priority stands on their group alone: kube-scheduler would evict their pods for a less important gang's master."""

from scheduler.gang import decision_machine
from scheduler.kube.loop import decisions, patience
from scheduler.kube.objects import pods
from scheduler.kube.tracking import tracked_gangs, yielding_gangs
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
    if core.known.awaits_labels(member.nodes):
        core.registry.look_at(gang, now + patience.LOOK_S)
        return f"the labels of the nodes for pod {member.name}"
    own = {gang.key} if gang.plan is None else set()  # kube-scheduler does not see what is only kept
    lower = {each.gang.name for each in machine.held if each.gang.in_pods < member.priority}
    leaving = own | yielding_gangs.names(machine, asked) | (lower - {each.gang.name for each in exposed})
    if _nodes_for(machine, member, leaving).any():
        return ""
    opened = _nodes_for(machine, member, leaving | lower)
    other = min((each.gang.name for each in exposed if any(opened[row] for row in each.placement.nodes)), default="")
    if not other:
        return ""
    core.registry.look_at(gang, now + patience.BEHIND_S)
    return (
        f"room for pod {member.name}, which needs no devices; kube-scheduler would evict pods of the more important gang "
        f"{other} for it, since their own priority is lower"
    )


def _nodes_for(machine: decision_machine.Machine, member: pods.Pod, leaving: set[str]) -> admissions.Mask:
    """Return the nodes with room for a member once some gangs have left, and the other pods that would for it."""
    fleet, foreign = machine.scoring.topology, machine.foreign
    grants = [
        grant for name in sorted(leaving) if name in machine.held for grant in machine.held[name].placement.grants
    ]
    gone = foreign.pressed((node.name for node in fleet.nodes), member.priority)
    gone -= {holder for holder, name in foreign.members.items() if name in machine.held and name not in leaving}
    room = foreign.without(machine.snapshot, gone | foreign.ending, grants)
    usable = admissions.admitted(fleet, member.nodes).both & room.up
    return usable & (room.cpu_free >= member.cpu_milli) & (room.memory_free >= member.memory_mib)
