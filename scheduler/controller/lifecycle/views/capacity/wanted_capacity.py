"""Checks whether a waiting gang could use the capacity that idle pods hold."""

import itertools
from collections.abc import Iterator, Sequence

from scheduler.core.gang import decision_machine
from scheduler.core.gang.constraints import replacements
from scheduler.core.gang.diagnosis import preemptible_gangs
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.preemption import rights
from scheduler.core.gang.queries import placing, pod_fitting
from scheduler.core.model import gangs
from scheduler.core.placement import placements
from scheduler.core.snapshot import snapshots

TRIED = 32
"""The maximum number of waiting gangs to try, smallest first. The searches block the control loop."""


def is_selected(machine: decision_machine.MachineView, holder: str, node: str) -> bool:
    """Return whether a gang with at least the priority of gang `holder` waits for capacity and may run on `node`."""
    return is_any_selected(machine, holder, frozenset({node}))


def is_any_selected(machine: decision_machine.MachineView, holder: str, nodes: frozenset[str]) -> bool:
    """Return whether a gang with at least the priority of gang `holder` waits for capacity and may run on any of `nodes`."""
    if holder not in machine.placed_gangs:
        return False
    rivals = (
        gang
        for gang, _ in _lacking(machine, holder)
        if rights.has_priority_to_evict_stuck_holder(gang, machine.placed_gangs[holder].gang)
    )
    return any(preemptible_gangs.can_use_any_of_nodes(machine, gang, nodes) for gang in rivals)


def needed_nodes(
    machine: decision_machine.MachineView,
    holder: gangs.Gang,
    own: Sequence[snapshots.Grant],
    idle: Sequence[tuple[gangs.Gang, snapshots.Grant]],
) -> set[int]:
    """Return the nodes of the unused allocations `own` that the smallest waiting gang which needs them would use."""
    return needed_by(machine, holder, own, idle)[1]


def needed_by(
    machine: decision_machine.MachineView,
    holder: gangs.Gang,
    own: Sequence[snapshots.Grant],
    idle: Sequence[tuple[gangs.Gang, snapshots.Grant]],
) -> tuple[gangs.Gang | None, set[int]]:
    """Return the smallest waiting gang that needs the unused allocations `own`, if any, and which of their nodes.

    That gang must be allowed to evict `holder`, and fit only once the `idle` grants are freed.
    """

    def nodes(gang: gangs.Gang, kept: replacements.RunningGrants, freed: Sequence[snapshots.Grant]) -> set[int]:
        entry = machine.queue.waiting.get(gang.name)
        asked = (
            placing.build_request_for_waiting_gang(machine, entry)
            if entry
            else placing.build_restricted_request(machine, gang)
        )
        answer = pod_fitting.place_missing_pods(
            machine, machine.capacity.free_capacity_after_terminations(gang, freed), asked, kept
        )
        grants = answer.grants if isinstance(answer, placements.Placement) else ()
        return {grant.node for rank, grant in enumerate(grants) if rank not in kept}

    there = {grant.node for grant in own}
    names = frozenset(machine.scoring.topology.nodes[row].name for row in there)
    rivals = (
        (gang, kept)
        for gang, kept in sorted(_lacking(machine, holder.name), key=lambda each: each[0].gpus)
        if _may_evict(gang, holder) and preemptible_gangs.can_use_any_of_nodes(machine, gang, names)
    )
    for gang, kept in itertools.islice(rivals, TRIED):
        freed = [grant for other, grant in idle if _may_evict(gang, other)]
        if (used := nodes(gang, kept, freed) & there) and not nodes(gang, kept, ()):
            return gang, used
    return None, set()


def _may_evict(gang: gangs.Gang, holder: gangs.Gang) -> bool:
    return gang.preempts and rights.has_priority_to_evict_stuck_holder(gang, holder)


def _lacking(
    machine: decision_machine.MachineView, holder: str
) -> Iterator[tuple[gangs.Gang, replacements.RunningGrants]]:
    """Yield the other gangs that have quota but wait for capacity, each with the allocations of its running pods."""
    yield from (
        (entry.gang, {})
        for entry in machine.queue.waiting.values()
        if not entry.hold and machine.ledger.is_within_tenant_limits(entry.gang)
    )
    for name, short in machine.reservations.with_purpose(Purpose.MISSING_PODS).items():
        if name != holder and name in machine.placed_gangs:
            yield short.owner, pod_fitting.grants_of_kept_pods(machine, short.owner, short.stays)
