"""What users are shown of a proposal that is not committed."""

from collections.abc import Sequence
from dataclasses import dataclass

from scheduler.core.gang import queue_config
from scheduler.core.gang.parts import holdings
from scheduler.core.gang.preemption.eviction_contexts import EvictionContext
from scheduler.core.placement import placements
from scheduler.core.placement.evictions import defragmentation, victim_search


@dataclass(frozen=True, slots=True)
class Offer:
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

    way: queue_config.OfferKind
    gone: tuple[holdings.Holding, ...]
    moves: tuple[defragmentation.Move, ...]
    placement: placements.Placement
    lost_gpu_s: tuple[int, ...] = ()
    keeps: tuple[int, ...] = ()


def of(
    context: EvictionContext,
    evicted: Sequence[victim_search.Running],
    moves: Sequence[defragmentation.Move],
    placement: placements.Placement,
) -> Offer:
    gone, keeps = tuple(context.held[each.gang.name] for each in evicted), tuple(map(context.pods_left, evicted))
    lost = tuple(context.share_of(each, context.lost_gpu_s(each.gang.name)) for each in evicted)
    return Offer("defragment" if moves else "preempt", gone, tuple(moves), placement, lost, keeps if any(keeps) else ())
