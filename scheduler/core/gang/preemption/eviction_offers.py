"""What users are shown of a proposal that is not committed."""

from collections.abc import Sequence
from dataclasses import dataclass

from scheduler.core.gang import queue_config
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.gang.preemption.eviction_contexts import EvictionContext
from scheduler.core.placement import placements
from scheduler.core.placement.evictions import defragmentation, victim_search


@dataclass(frozen=True, slots=True)
class EvictionOffer:
    """A proposed preemption or defragmentation that would let a waiting gang start now. It has not been applied.

    Attributes
    ----------
    evicted_gangs : tuple of PlacedGang
        The gangs that would be evicted, or restarted elsewhere.
    moves : tuple of Move
        Their new placements, in the order of allocation. Empty for ``preempt``.
    placement : Placement
        The placement of the waiting gang.
    lost_gpu_s : tuple of int
        The unsaved work of each of the `evicted_gangs`; see `EvictionContext.unsaved_work_gpu_s`.
    keeps : tuple of int
        How many pods each of the `evicted_gangs` would keep, 0 for a full eviction. Empty if no gang keeps any.
    """

    strategy: queue_config.OfferKind
    evicted_gangs: tuple[gang_allocations.PlacedGang, ...]
    moves: tuple[defragmentation.Move, ...]
    placement: placements.Placement
    lost_gpu_s: tuple[int, ...] = ()
    keeps: tuple[int, ...] = ()


def build_offer(
    context: EvictionContext,
    evicted: Sequence[victim_search.CandidateVictim],
    moves: Sequence[defragmentation.Move],
    placement: placements.Placement,
) -> EvictionOffer:
    evicted_gangs, keeps = (
        tuple(context.placed_gangs[each.gang.name] for each in evicted),
        tuple(map(context.count_remaining_pods, evicted)),
    )
    lost = tuple(context.prorate_lost_work(each, context.unsaved_work_gpu_s(each.gang.name)) for each in evicted)
    return EvictionOffer(
        "defragment" if moves else "preempt", evicted_gangs, tuple(moves), placement, lost, keeps if any(keeps) else ()
    )
