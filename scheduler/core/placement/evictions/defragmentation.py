"""Plans how to move whole running gangs so that a domain has enough free capacity for a waiting gang."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import engine, placements, searches
from scheduler.core.placement.evictions import pod_counts, victim_search
from scheduler.core.snapshot import bulk


@dataclass(frozen=True, slots=True)
class Move:
    """A running gang and the new placement that it moves to."""

    running: victim_search.Running
    placement: placements.Placement


@dataclass(frozen=True, slots=True)
class Defragmentation:
    """A gang's placement once some gangs have moved.

    Attributes
    ----------
    moves : tuple of Move
        To be carried out together: all old grants are released before the new ones are taken, `placement` first, then
        the moves in this order.
    cost : int
        Sum of the moved gangs' costs.
    """

    moves: tuple[Move, ...]
    placement: placements.Placement
    cost: int


Restriction = Callable[[gangs.Gang, Sequence[Move]], gangs.Gang]
"""Returns a moving gang without the nodes that it must avoid, given the moves that are planned before its own."""


def find_moves(
    search: searches.Search,
    gang: gangs.Gang,
    running: Sequence[victim_search.Running],
    most: int = victim_search.NO_LIMIT,
    trials: int = victim_search.NO_LIMIT,
    restrict: Restriction | None = None,
) -> Defragmentation | reasons.Rejection:
    """Plan moves of running gangs, regardless of priority, that let `gang` fit.

    Parameters
    ----------
    running : sequence of Running
        The gangs allocated in the snapshot. Only preemptible gangs are moved.
    most : int
        The maximum number of gangs to move.
    trials : int
        Bounds the search time. After this many fit checks, the best plan so far is returned.

    Returns
    -------
    Defragmentation
        Only a plan. The snapshot is not modified.
    Rejection
        Why the gang does not fit, with a cause stating that no moves were found.

    Notes
    -----
    For each domain, the search removes the cheapest set of gangs, places `gang`, and then places the removed gangs
    anywhere, largest first. The cheapest domain for which all of them fit wins.
    """
    snapshot, score, tiers = search.snapshot, search.score, search.tiers
    answer = engine.place(snapshot, gang, score, tiers)
    if isinstance(answer, placements.Placement):
        return Defragmentation((), answer, 0)
    movable = [candidate for candidate in running if candidate.gang.preemptible]
    movable.sort(key=lambda candidate: (candidate.burden, candidate.gang.name))
    if answer.permanent or not movable:
        return answer
    emptied = victim_search.without(snapshot, movable)
    pool = victim_search.pool(movable)
    best: Defragmentation | None = None
    ceiling = sum(candidate.burden for candidate in movable) + 1
    budget = victim_search.Budget(trials)
    least = victim_search.LeastBurden(snapshot, pool, gang) if trials == victim_search.NO_LIMIT else None
    need = pod_counts.need(snapshot, emptied, gang, score) if least else None
    for domain in victim_search.candidates(snapshot, emptied, gang, score):
        if least and least.reaches(domain, ceiling):
            continue
        fits = budget.counting(partial(engine.fits, gang=gang, score=score, tiers=tiers, within=domain))
        try:
            gone = victim_search.clear(snapshot, pool, domain, fits, ceiling, need)
        except victim_search.SearchLimit:
            break
        plan = None if gone is None or len(gone) > most else _resettle(search.inside(domain), gone, gang, restrict)
        if plan is not None:
            best = plan
            ceiling = sum(move.running.burden for move in plan.moves)
    return best or answer.with_causes_appended(Cause("NoMoves"))


def _resettle(
    search: searches.Search, gone: Sequence[victim_search.Running], gang: gangs.Gang, restrict: Restriction | None
) -> Defragmentation | None:
    """Plan to place `gang` without the `moved_gangs`, and then to place those. Return None if any does not fit."""
    available = victim_search.without(search.snapshot, gone)
    placement = engine.place(available, gang, search.score, search.tiers, search.within)
    if not isinstance(placement, placements.Placement):
        return None
    bulk.take_all(available, placement.grants)
    moves: list[Move] = []
    for moved in sorted(gone, key=lambda moved: (-moved.gang.gpus, moved.gang.name)):
        request = restrict(moved.gang, moves) if restrict else moved.gang
        elsewhere = engine.place(available, request, search.score, search.tiers)
        if not isinstance(elsewhere, placements.Placement) or len(elsewhere.grants) < len(moved.grants):
            return None
        bulk.take_all(available, elsewhere.grants)
        moves.append(Move(moved, elsewhere))
    return Defragmentation(tuple(moves), placement, sum(move.running.price for move in moves))
