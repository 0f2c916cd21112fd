"""Whether a gang that waits for devices of pods that end could start on others that became free meanwhile."""

from collections.abc import Collection, Iterator, Mapping

from scheduler.gang import capacity_search, decision_machine
from scheduler.lifecycle import tracked_gangs
from scheduler.placement import placements
from scheduler.snapshot import bulk, snapshots
from scheduler.workloads import plans

Names = tuple[str, ...]

NEAR_S = 120.0
"""A gang that is late waits so long for its place rather than lie farther apart. New nodes seldom come sooner."""


def find(
    machine: decision_machine.Machine,
    gang: tracked_gangs.TrackedGang,
    stands: plans.Plan | None,
    occupied: Collection[str],
    others: Collection[tracked_gangs.TrackedGang],
    unbegun: Mapping[object, plans.Plan | None] | None = None,
) -> Names | None:
    """Return which gangs have to yield so that the pods that are not written yet fit on other devices; None if they don't.

    Parameters
    ----------
    stands : Plan or None
        What is written of the gang: its pods run, and stay where they are.
    occupied : collection of str
        Nodes where other pods have devices of the gang.
    others : collection of TrackedGang
        Those that have devices and no pods for them yet may yield, if they are less important.
    unbegun : Mapping, optional
        As in `Executor`: gangs of which nothing is written yet may yield too.

    Notes
    -----
    The pods will be as near to each other as planned while the gang `stays_near`.
    """
    if gang.plan is None or gang.key not in machine.held:
        return None
    holding = machine.held[gang.key]
    planned, room = holding.placement, machine.open_to(holding.gang).copy()
    written = {pod.uid for pod in stands.pods} if stands is not None else set()
    kept = {rank: grant for rank, grant in enumerate(planned.grants) if gang.ranked[rank] in written}
    if stands is None:  # what it does not wait for it may have again
        pairs = zip(gang.plan.pods, planned.grants, strict=True)
        bulk.release_all(room, [grant for pod, grant in pairs if pod.node not in occupied])
    levels = machine.scoring.topology.tree.levels
    widest = levels.index(planned.level) if gang.stays_near else 0

    def fits(room: snapshots.Snapshot) -> bool:
        answer = machine.fill(room, machine.asked(holding.gang), kept)
        return isinstance(answer, placements.Placement) and levels.index(answer.level) >= widest

    if fits(room):
        return ()
    if stands is not None:
        return None
    new = {task for task, before in (unbegun or {}).items() if before is None}
    unused = {other.key for other in others if (other.plan is None or other.task in new) and not other.reserver}
    for yielding in _reservations(machine, gang, unused):
        trial = room.copy()
        bulk.release_all(trial, [grant for name in yielding for grant in machine.held[name].placement.grants])
        if fits(trial):
            return yielding
    return None


def _reservations(
    machine: decision_machine.Machine, gang: tracked_gangs.TrackedGang, unused: Collection[str]
) -> Iterator[Names]:
    """Yield sets of gangs that may yield: each alone, the least important first, and then all of them."""
    if not (machine.config.preempt and unused):
        return
    for _, weaker in capacity_search.victim_sets(machine.held[gang.key].gang, machine.holders(machine.now)):
        able = [victim.gang for victim in weaker if victim.gang.name in unused]
        able.sort(key=lambda other: (other.priority, other.name))
        yield from ((other.name,) for other in able)
        if len(able) > 1:
            yield tuple(other.name for other in able)
