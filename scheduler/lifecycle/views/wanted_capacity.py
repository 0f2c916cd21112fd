"""Whether a gang that waits has a use for the room of pods that do no work."""

import itertools
import math
from collections.abc import Iterator, Sequence

from scheduler.gang import decision_machine, preemptible_gangs, replacements
from scheduler.gang.reservations.reserved_capacity import Purpose
from scheduler.model import gangs
from scheduler.placement import placements
from scheduler.snapshot import snapshots

TRIED = 32
"""Waiting gangs for which a place is looked for, the smallest first: the control loop stands still meanwhile."""


def is_selected(machine: decision_machine.Machine, holder: str, node: str) -> bool:
    """Return whether a gang that is as important as the `holder` lacks room, and may use a node."""
    return is_any_selected(machine, holder, frozenset({node}))


def is_any_selected(machine: decision_machine.Machine, holder: str, nodes: frozenset[str]) -> bool:
    """Return the same of one of several nodes, in one pass over the gangs that wait."""
    least = machine.held[holder].gang.as_victim if holder in machine.held else math.inf
    rivals = (gang for gang, _ in _lacking(machine, holder) if gang.priority >= least)
    return any(preemptible_gangs.selects_any(machine, gang, nodes) for gang in rivals)


def is_needed(
    machine: decision_machine.Machine,
    holder: gangs.Gang,
    own: Sequence[snapshots.Grant],
    idle: Sequence[tuple[gangs.Gang, snapshots.Grant]],
) -> bool:
    """Return whether a gang that may evict the `holder` fits only once the `idle` grants are free, on a node of its `own`."""
    return bool(needed_nodes(machine, holder, own, idle))


def needed_nodes(
    machine: decision_machine.Machine,
    holder: gangs.Gang,
    own: Sequence[snapshots.Grant],
    idle: Sequence[tuple[gangs.Gang, snapshots.Grant]],
) -> set[int]:
    """Return the nodes of the `own` grants that the smallest such gang would use; see `is_needed`."""

    def nodes(gang: gangs.Gang, kept: replacements.Kept, freed: Sequence[snapshots.Grant]) -> set[int]:
        entry = machine.queue.waiting.get(gang.name)
        asked = machine.asked_whole(entry) if entry else machine.asked(gang)
        answer = machine.fill(machine.open_soon(gang, freed), asked, kept)
        grants = answer.grants if isinstance(answer, placements.Placement) else ()
        return {grant.node for rank, grant in enumerate(grants) if rank not in kept}

    there = {grant.node for grant in own}
    names = frozenset(machine.scoring.topology.nodes[row].name for row in there)
    rivals = (
        (gang, kept)
        for gang, kept in sorted(_lacking(machine, holder.name), key=lambda each: each[0].gpus)
        if _may_evict(gang, holder) and preemptible_gangs.selects_any(machine, gang, names)
    )
    for gang, kept in itertools.islice(rivals, TRIED):
        freed = [grant for other, grant in idle if _may_evict(gang, other)]
        if (used := nodes(gang, kept, freed) & there) and not nodes(gang, kept, ()):
            return used
    return set()


def _may_evict(gang: gangs.Gang, holder: gangs.Gang) -> bool:
    return gang.preempts and gang.priority >= holder.as_victim and gang.name != holder.name


def _lacking(machine: decision_machine.Machine, holder: str) -> Iterator[tuple[gangs.Gang, replacements.Kept]]:
    """Yield the other gangs that have quota and lack room, with the grants of their pods that run."""
    yield from ((entry.gang, {}) for entry in machine.queue.waiting.values() if machine.ledger.allows(entry.gang))
    for name, short in machine.reservations.of(Purpose.MISSING_PODS).items():
        if name != holder and name in machine.held:
            yield short.owner, machine.staying(short.owner, short.stays)
