"""Checks whether a gang that waits for the devices of terminating pods could start on other devices instead."""

from collections.abc import Collection, Iterator, Mapping

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.gang.preemption import candidates
from scheduler.core.gang.queries import placing, pod_fitting, replicas
from scheduler.core.placement import placements
from scheduler.core.snapshot import snapshots
from scheduler.inputs.workloads import plans

type Names = tuple[str, ...]

NEAR_S = 120.0
"""How long a blocked gang waits for its planned devices before it accepts a less compact placement.

New nodes seldom arrive sooner.
"""

SPREAD_S = 25.0
"""The same for a replica and a less redundant placement. By then, the default grace period of 30 seconds is over."""


def find(
    machine: decision_machine.MachineView,
    gang: tracked_gangs.TrackedGang,
    stands: plans.Plan | None,
    occupied: Collection[str],
    others: Collection[tracked_gangs.TrackedGang],
    unbegun: Mapping[object, plans.Plan | None] | None = None,
) -> Names | None:
    """Check whether a gang's unwritten pods fit on other devices, and return the gangs that must yield reservations.

    The result is empty if no gang must yield, and None if the pods would not get any. While `gang.stays_near`, the
    new placement must be as compact as the planned one, and while `gang.stays_spread` as redundant.

    Parameters
    ----------
    stands : Plan or None
        The part of the gang's plan that is already written. Its pods stay where they are.
    occupied : collection of str
        The nodes on which other pods still hold the gang's devices.
    others : collection of TrackedGang
        Lower-priority gangs among these may yield devices that no pod uses yet.
    unbegun : Mapping, optional
        See `Executor`. Gangs whose first write has not begun may yield too.
    """
    if gang.plan is None or gang.key not in machine.placed_gangs:
        return None
    placed = machine.placed_gangs[gang.key]
    planned = placed.placement
    written = {pod.uid for pod in stands.pods} if stands is not None else set()
    kept = {rank: grant for rank, grant in enumerate(planned.grants) if gang.ranked[rank] in written}
    own: list[snapshots.Grant] = []
    if stands is None:  # the gang may reuse its grants on nodes that are not occupied
        pairs = zip(gang.plan.pods, planned.grants, strict=True)
        own = [grant for pod, grant in pairs if pod.node not in occupied]
    levels = machine.scoring.topology.tree.levels
    widest = levels.index(planned.level) if gang.stays_near else 0

    def fits(yielding: Names) -> bool:
        yielded = (grant for name in yielding for grant in machine.placed_gangs[name].placement.grants)
        available = machine.capacity.free_capacity_for(placed.gang, [*own, *yielded]).copy()
        answer = pod_fitting.place_missing_pods(
            machine, available, placing.build_restricted_request(machine, placed.gang), kept
        )
        if not isinstance(answer, placements.Placement) or levels.index(answer.level) < widest:
            return False
        if gang.stays_near and replicas.would_rollout_waste_idle_node(machine, answer):
            return False
        return not gang.stays_spread or replicas.score_redundancy(machine, answer) >= replicas.score_redundancy(
            machine, planned
        )

    if stands is not None:
        return () if fits(()) else None
    if fits(()) and _would_start(machine, gang.key, ()):
        return ()
    new = {task for task, before in (unbegun or {}).items() if before is None}
    unused = {other.key for other in others if (other.plan is None or other.task in new) and not other.reserver}
    for yielding in _reservations(machine, gang, unused):
        if fits(yielding) and _would_start(machine, gang.key, yielding):
            return yielding
    return None


def _would_start(machine: decision_machine.MachineView, name: str, yielding: Names) -> bool:
    """Return whether a gang that gave up its devices would get others at once, with no victims but `yielding`.

    A fit is not enough: the gang is queued again, where quota, reservations and higher priorities can hold it back.
    """
    trial = machine.copy()
    follows = trial.handle(events.Reconsidered(name, yielding), machine.now)
    losses = (each for each in follows if isinstance(each, effects.Evict | effects.Refill))
    return name in trial.placed_gangs and all(
        each.gang.name in yielding for each in losses if each.by and each.by.gang == name
    )


def _reservations(
    machine: decision_machine.MachineView, gang: tracked_gangs.TrackedGang, unused: Collection[str]
) -> Iterator[Names]:
    """Yield candidate sets of preemptible `unused` gangs: each alone, lowest priority first, and then all together."""
    if not (machine.config.preempt and unused):
        return
    for _, weaker in candidates.generate_candidate_sets(
        machine.placed_gangs[gang.key].gang, machine.build_eviction_context(machine.now)
    ):
        able = [victim.gang for victim in weaker if victim.gang.name in unused]
        able.sort(key=lambda other: (other.priority, other.name))
        yield from ((other.name,) for other in able)
        if len(able) > 1:
            yield tuple(other.name for other in able)
