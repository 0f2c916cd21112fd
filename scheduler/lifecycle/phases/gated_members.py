"""Takes the gate off members without devices, such as a launcher, when their gang has room or can't do without them."""

import time

from scheduler.common.apiserver import timestamps
from scheduler.lifecycle import patience
from scheduler.lifecycle.phases.operators import driver_gates, outranked_gangs
from scheduler.model import names
from scheduler.objects import pods
from scheduler.service.loop import decisions
from scheduler.workloads import observed_gangs, well_known

GROUPS = (well_known.SIGS_POD_GROUP, well_known.MARKED_GROUP)
"""Gangs of which their own schedulers start no pod below the minimum, not even one without devices."""

MOST_AVOIDED = 256
"""Nodes that a member is asked to keep off: each is a term of its spec."""

KUEUE_GATES = frozenset({well_known.KUEUE_ADMISSION_GATE, well_known.KUEUE_TOPOLOGY_GATE})
"""Kueue takes these off whether or not other pods of the gang run. Of other gates that is not known."""


def is_gated(pod: pods.Pod) -> bool:
    """Return whether a pod waits for its gang, and needs no plan of its own."""
    return names.GATE in pod.gates and not (pod.claims or pod.gone)


def release(
    core: decisions.Decisions,
    identity: observed_gangs.Identity,
    now: float,
    drivers: driver_gates.DriverGates | None = None,
) -> None:
    """Let the members without devices of a gang go to kube-scheduler, unless they would only wait for the others."""
    living = [pod for pod in core.known.gangs.members(identity.key) if not (pod.gone or pod.deleting)]
    gated = list(filter(is_gated, living))
    if not gated:
        return
    if not (identity.key in core.machine.held or any(pod.place for pod in living)):
        gang = core.registry.gangs.get(identity.key)
        workload = gang.workload if gang is not None and gang.workload.members else None
        if workload is not None and _can_wait(workload) and not _needs_them_first(workload):
            return
        # A driver may be the one that makes the other pods, as in Spark: it waits only while they are still coming.
        left_s = timestamps.seconds(pods.newest_created(living)) + patience.BEHIND_S - time.time()
        if left_s > 0 and _is_forming(core, identity, workload, living):
            core.registry.look_for(identity, now + min(left_s, patience.BEHIND_S))
            return
        gated = [pod for pod in gated if not (drivers and drivers.keeps(identity, pod, now))]
    for pod in gated:
        if not _is_dangerous(core, identity.key, pod, now):
            core.executor.let_go(pod, _too_full(core, identity.key, pod))


def _is_dangerous(core: decisions.Decisions, key: str, member: pods.Pod, now: float) -> bool:
    """Return whether a member keeps its gate for the sake of a more important gang; autoscalers see it meanwhile."""
    gang = core.registry.gangs.get(key)
    asked = gang.workload.gang if gang is not None else None
    why = outranked_gangs.danger(core, gang, asked, member, now) if gang and asked else ""
    if why and not member.unbound and not core.known.fleet_changed:
        core.executor.mark_unschedulable([member], f"It waits for {why}", True)
    return bool(why)


def _too_full(core: decisions.Decisions, key: str, member: pods.Pod) -> tuple[str, ...]:
    """Return the nodes that are kept for a gang, and on which a member would take the CPU or memory of the others."""
    if key not in core.machine.held:
        return ()
    room = core.machine.snapshot
    rows = sorted(set(core.machine.held[key].placement.nodes))
    full = [row for row in rows if room.cpu_free[row] < member.cpu_milli or room.memory_free[row] < member.memory_mib]
    return tuple(room.topology.nodes[row].name for row in full[:MOST_AVOIDED])


def _can_wait(workload: observed_gangs.ObservedGang) -> bool:
    """Return whether a gang is whole, or a group below its minimum whose pods with devices are made by somebody else."""
    if not (workload.missing or workload.problem) and any(KUEUE_GATES & {*each.pod.gates} for each in workload.members):
        return True
    others_made = workload.identity.kind in GROUPS and any(member.pod.claims for member in workload.members)
    return workload.complete or (others_made and bool(workload.missing))


def _needs_them_first(workload: observed_gangs.ObservedGang) -> bool:
    """Return whether the places of pods with devices may follow from those of the others."""
    return any(member.pod.drawn for member in workload.members)


def _is_forming(
    core: decisions.Decisions,
    identity: observed_gangs.Identity,
    workload: observed_gangs.ObservedGang | None,
    living: list[pods.Pod],
) -> bool:
    """Return whether pods or claims of a gang are still to come."""
    if workload is None:
        return core.view.misses_pods(identity, living)
    return not (workload.complete or workload.problem)
