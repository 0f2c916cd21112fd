"""Proposes a preemption or a defragmentation without applying it."""

from collections.abc import Sequence
from dataclasses import dataclass

from scheduler.gang import queue_config
from scheduler.gang.constraints import (
    blocking_gangs,
    separate_roles,
)
from scheduler.gang.parts import holdings
from scheduler.gang.preemption import candidates, eviction_search, move_search, partial_victims
from scheduler.gang.preemption.eviction_contexts import EvictionContext
from scheduler.model import gangs
from scheduler.placement import placements, searches
from scheduler.placement.evictions import defragmentation, preemption, victim_search

OFFER_TRIALS = 60
"""The maximum number of fit checks in a dry-run victim search, which blocks the loop that answers kube-scheduler."""


@dataclass(frozen=True, slots=True)
class Offer:
    """A proposed preemption or defragmentation that would let a waiting gang start now. It has not been applied.

    Attributes
    ----------
    gone : tuple of Holding
        The gangs that would be evicted, or restarted elsewhere.
    moves : tuple of Move
        Their new placements, in the order of allocation. Empty for ``preempt``.
    placement : Placement
        The placement of the waiting gang.
    lost_gpu_s : tuple of int
        The unsaved work of each gang in `gone`; see `EvictionContext.lost_gpu_s`.
    keeps : tuple of int
        How many pods each gang in `gone` would keep, 0 for a full eviction. Empty if no gang keeps any.
    """

    way: queue_config.Way
    gone: tuple[holdings.Holding, ...]
    moves: tuple[defragmentation.Move, ...]
    placement: placements.Placement
    lost_gpu_s: tuple[int, ...] = ()
    keeps: tuple[int, ...] = ()


def find_offer(
    search: searches.Search,
    gang: gangs.Gang,
    holders: EvictionContext,
    way: queue_config.Way,
    asked: blocking_gangs.Asked | None = None,
    shrink: bool = False,
) -> Offer | None:
    """Propose a preemption or a defragmentation, according to `way`, that lets `gang` start; None if there is none.

    Without `asked`, nodes that the victims' pods exclude by anti-affinity or spread stay excluded. With `shrink`,
    elastic victims may lose some pods instead of all.
    """
    if way == "defragment":
        if holders.held_back is not None:
            return None
        plan = move_search.find_moves(search, gang, holders)
        if plan is None or separate_roles.is_broken(search.snapshot.topology, gang, plan.placement, holders.held):
            return None
        return _offer(way, [move.running for move in plan.moves], holders, plan)
    for _, weaker in candidates.victim_sets(gang, holders, shrink=shrink):
        clearing = eviction_search.preempt(search, gang, weaker, holders, OFFER_TRIALS)
        if eviction_search.is_uneven(search, gang, clearing, holders):
            clearing = eviction_search.preempt_evenly(search, gang, weaker, holders, OFFER_TRIALS)
        if shrink:
            clearing = partial_victims.lessened(search, gang, clearing, weaker, holders, OFFER_TRIALS)
        if (
            isinstance(clearing, preemption.Preemption)
            and clearing.victims
            and candidates.is_fair(gang, clearing.victims, holders)
        ):
            return _offer(way, clearing.victims, holders, clearing)
        opening = eviction_search.open_nodes(search, asked, weaker, holders) if asked is not None else None
        if opening is not None and candidates.is_fair(gang, opening.victims, holders):
            return _offer(way, opening.victims, holders, opening)
    return None


def _offer(
    way: queue_config.Way,
    gone: Sequence[victim_search.Running],
    holders: EvictionContext,
    plan: preemption.Preemption | defragmentation.Defragmentation,
) -> Offer:
    names = [leaving.gang.name for leaving in gone]
    moves = plan.moves if isinstance(plan, defragmentation.Defragmentation) else ()
    lost_gpu_s = tuple(holders.share_of(each, holders.lost_gpu_s(each.gang.name)) for each in gone)
    held = tuple(holders.held[name] for name in names)
    keeps = tuple(map(holders.pods_left, gone))
    return Offer(way, held, moves, plan.placement, lost_gpu_s, keeps if any(keeps) else ())
