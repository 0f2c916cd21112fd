"""Finds running gangs to move so that a waiting gang fits."""

from collections.abc import Sequence

from scheduler.core.gang.preemption import rights
from scheduler.core.gang.preemption.eviction_contexts import EvictionContext
from scheduler.core.model import gangs
from scheduler.core.placement import searches
from scheduler.core.placement.evictions import defragmentation, victim_search

MAX_MOVED_GANGS = 16
"""The maximum number of gangs that are moved for one waiting gang."""

MAX_FIT_CHECKS = 400
"""The maximum number of fit checks in one search for moves. They take tenths of a second on thousands of nodes."""

SEARCH_RETRY_DELAY_S = 30.0
"""The delay before a failed search for moves is repeated for the same gang."""

MAX_SEARCHES_PER_PASS = 2
"""The maximum number of searches for moves in one scheduling pass."""


def find_moves(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    context: EvictionContext,
    movable_gangs: Sequence[victim_search.CandidateVictim] | None = None,
    move_restriction: defragmentation.Restriction | None = None,
) -> defragmentation.DefragmentationPlan | None:
    """Find whole gangs to move to other nodes so that `gang` fits, or return None. They keep their current sizes.

    The search is among `movable_gangs` if given, or else among all gangs that `gang` may move.
    """
    # Counts of GPUs have narrowed the given ones, but say nothing about a restriction.
    trials = MAX_FIT_CHECKS if movable_gangs is None or move_restriction else victim_search.NO_LIMIT
    if movable_gangs is None:
        own = rights.PreemptionRights(gang, context)
        able = (each for each in context.placed_gangs if each.since <= context.before and own.may_move_gang(each))
        movable_gangs = [
            context.build_candidate(context.ledger.restrict_to_current_models(each.gang_with_allocated_pods_only()))
            for each in able
        ]
    plan = defragmentation.find_moves(search, gang, movable_gangs, MAX_MOVED_GANGS, trials, move_restriction)
    return plan if isinstance(plan, defragmentation.DefragmentationPlan) and plan.moves else None
