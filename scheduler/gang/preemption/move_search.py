"""Finds running gangs to move so that a waiting gang fits."""

from scheduler.gang.constraints import (
    mixed_gangs,
    pool_replicas,
)
from scheduler.gang.parts import holdings
from scheduler.gang.preemption import covered_gangs
from scheduler.gang.preemption.eviction_contexts import EvictionContext
from scheduler.model import gangs
from scheduler.placement import searches
from scheduler.placement.evictions import defragmentation, victim_search

MOST_MOVED = 16
"""The maximum number of gangs that are moved for one waiting gang."""

TRIALS = 400
"""The maximum number of fit checks in one search for moves. They take tenths of a second on thousands of nodes."""

SEARCH_REST_S = 30.0
"""The delay before a failed search for moves is repeated for the same gang."""

SEARCHES = 2
"""The maximum number of searches for moves in one scheduling pass."""


def find_moves(
    search: searches.Search, gang: gangs.Gang, holders: EvictionContext
) -> defragmentation.Defragmentation | None:
    """Find running gangs to move to other nodes so that `gang` fits, or return None.

    A gang can move only as a whole, and only if it is preemptible, has no higher priority, and has a controller that
    recreates its pods. Moves never violate a disruption budget because, unlike a preemption, they can wait.
    """
    staying = {*pool_replicas.warm(holders.held), *_guaranteed_against(gang, holders)}
    ledger = holders.ledger
    if ledger.tree.by_model:  # A move must keep the GPU model, which cannot be enforced for a gang on several models.
        staying |= {name for name, held in ledger.on_models.items() if len(held) > 1}
    able = [
        holders.running(ledger.on_same_models(holding.counted()))  # A moved gang keeps its current size.
        for holding in holders.held
        if holding.gang.name not in staying
        and _is_movable(holding, gang)
        and holding.since <= holders.before
        and not holders.broken.get(holding.gang.name)
    ]
    plan = defragmentation.find_moves(search, gang, able, MOST_MOVED, TRIALS)
    if not (isinstance(plan, defragmentation.Defragmentation) and plan.moves):
        return None
    if gang.companions is None:
        return plan
    free = victim_search.without(search.snapshot, [move.running for move in plan.moves])
    for move in plan.moves:
        free = mixed_gangs.without(free, move.placement)
    return plan if mixed_gangs.assign(free, gang, plan.placement) else None


def _guaranteed_against(gang: gangs.Gang, holders: EvictionContext) -> set[str]:
    """If `gang` must borrow quota, return the names of other tenants' gangs that run within their own quota.

    These must not be moved for it, because a move loses their unsaved work.
    """
    if not holders.ledger.quotas or holders.ledger.entitled(gang):
        return set()
    cover = covered_gangs.CoveredGangs(holders.held, holders.ledger, holders.hidden)
    return {each.gang.name for each in holders.held if each.gang.tenant != gang.tenant and cover.pods(each.gang)}


def _is_movable(holding: holdings.Holding, gang: gangs.Gang) -> bool:
    """Return whether the running gang in `holding` may be moved to free capacity for `gang`."""
    own = holding.gang
    # These constraints depend on other gangs, which might move at the same time.
    bound = own.apart is not None or own.later_roles or any(not rule.soft for rule in own.balances)
    return holding.may_move and not (bound or own.label_rules) and own.victim_priority <= gang.priority
