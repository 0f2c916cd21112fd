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

    running: victim_search.CandidateVictim
    placement: placements.Placement


@dataclass(frozen=True, slots=True)
class DefragmentationPlan:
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


type Restriction = Callable[[gangs.Gang, Sequence[Move]], gangs.Gang]
"""Returns a moving gang without the nodes that it must avoid, given the moves that are planned before its own."""


def find_moves(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    running: Sequence[victim_search.CandidateVictim],
    max_moved_gangs: int = victim_search.NO_LIMIT,
    max_fit_checks: int = victim_search.NO_LIMIT,
    constrain_moved_gang: Restriction | None = None,
) -> DefragmentationPlan | reasons.Rejection:
    """Plan moves of running gangs, regardless of priority, that let `gang` fit.

    Parameters
    ----------
    running : sequence of CandidateVictim
        The gangs allocated in the snapshot. Only preemptible gangs are moved.
    max_moved_gangs : int
        The maximum number of gangs to move.
    max_fit_checks : int
        Bounds the search time. After this many fit checks, the best plan so far is returned.

    Returns
    -------
    DefragmentationPlan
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
        return DefragmentationPlan((), answer, 0)
    movable = [candidate for candidate in running if candidate.gang.preemptible]
    movable.sort(key=lambda candidate: (candidate.cost_with_pdb_tie_break, candidate.gang.name))
    if answer.permanent or not movable:
        return answer
    emptied = victim_search.snapshot_without_victims(snapshot, movable)
    pool = victim_search.build_victim_table(movable)
    best: DefragmentationPlan | None = None
    ceiling = sum(candidate.cost_with_pdb_tie_break for candidate in movable) + 1
    budget = victim_search.FitCheckBudget(max_fit_checks)
    least = victim_search.VictimCostBounds(snapshot, pool, gang) if max_fit_checks == victim_search.NO_LIMIT else None
    need = pod_counts.compute_minimum_gpu_need(snapshot, emptied, gang, score) if least else None
    for domain in victim_search.domains_where_eviction_may_help(snapshot, emptied, gang, score):
        if least and least.must_cost_at_least(domain, ceiling):
            continue
        fits = budget.with_call_limit(
            partial(engine.minimum_size_fits, gang=gang, score=score, tiers=tiers, within=domain)
        )
        try:
            moved_gangs = victim_search.find_victims_in_domain(snapshot, pool, domain, fits, ceiling, need)
        except victim_search.SearchLimitReached:
            break
        plan = (
            None
            if moved_gangs is None or len(moved_gangs) > max_moved_gangs
            else _plan_placement_and_relocations(
                search.restricted_to_domain(domain), moved_gangs, gang, constrain_moved_gang
            )
        )
        if plan is not None:
            best = plan
            ceiling = sum(move.running.cost_with_pdb_tie_break for move in plan.moves)
    return best or answer.with_causes_appended(Cause("NoMoves"))


def _plan_placement_and_relocations(
    search: searches.PlacementSearch,
    moved_gangs: Sequence[victim_search.CandidateVictim],
    gang: gangs.Gang,
    constrain_moved_gang: Restriction | None,
) -> DefragmentationPlan | None:
    """Return a plan that puts `gang` where `moved_gangs` made room and those elsewhere, or None if any does not fit."""
    available = victim_search.snapshot_without_victims(search.snapshot, moved_gangs)
    placement = engine.place(available, gang, search.score, search.tiers, search.within)
    if not isinstance(placement, placements.Placement):
        return None
    bulk.take_all(available, placement.grants)
    moves: list[Move] = []
    for moved in sorted(moved_gangs, key=lambda moved: (-moved.gang.gpus, moved.gang.name)):
        request = constrain_moved_gang(moved.gang, moves) if constrain_moved_gang else moved.gang
        elsewhere = engine.place(available, request, search.score, search.tiers)
        if not isinstance(elsewhere, placements.Placement) or len(elsewhere.grants) < len(moved.grants):
            return None
        bulk.take_all(available, elsewhere.grants)
        moves.append(Move(moved, elsewhere))
    return DefragmentationPlan(tuple(moves), placement, sum(move.running.eviction_cost for move in moves))
