"""Delays starts while the pods of a gang terminate one by one, so that the order in which they do decides no placement.

The measure is what the waiting gangs would get if all those pods were gone. A start is delayed only if it falls short of
that, for the gang itself or for a larger one. `expected_terminations` bounds the delay.
"""

import itertools
from collections.abc import Iterator, Mapping
from functools import cached_property

from scheduler.core.gang import machine_state
from scheduler.core.gang.constraints import followed_gangs
from scheduler.core.gang.parts import queues
from scheduler.core.gang.queries import demands, placing, preferences, queue_order
from scheduler.core.gang.queries.trials import TrialState
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs
from scheduler.core.placement import paces, placements
from scheduler.core.placement.evictions import victim_search
from scheduler.core.snapshot import bulk, snapshots

LOOKAHEAD = 16
"""How many waiting gangs are tried on the capacity that is about to be free."""


class ClusterAfterTermination:
    """The cluster as it will be once the terminating pods are gone. It is valid while the state does not change."""

    def __init__(self, state: machine_state.MachineState) -> None:
        self.state = state
        self.terminating_gangs = {
            each.gang.name: each for each in state.terminations.gangs_about_to_end(state.placed_gangs, state.now)
        }

    def __bool__(self) -> bool:
        foreign = self.state.foreign
        return bool(self.terminating_gangs) or any(
            each.mask or each.accelerators for each in foreign.grants_charged_to(foreign.terminating)
        )

    def should_delay_start(self, entry: queues.QueueEntry, placement: placements.Placement) -> bool:
        """Return whether starting on `placement` now is worse than waiting, for this gang or for a larger one."""
        if not self:
            return False
        state, gang = self.state, entry.gang
        if followed_gangs.add_all_future_followers(gang, state.scoring.topology) is not gang:
            placement = _place_with_followers(state, entry, state.capacity.free_capacity_for(gang)) or placement
        return self._offers_better_placement(entry, placement) or self._would_start_harm_larger_gang(entry, placement)

    def has_quota_and_capacity(self, entry: queues.QueueEntry) -> bool:
        """Return whether a gang has quota and capacity once the terminating pods are gone.

        False if none are terminating.
        """
        if not (self and self._simulated_state.ledger.has_quota_for(entry.gang)):
            return False
        view = self._simulated_state
        return placing.fits_under_hard_constraints(
            view, view.capacity.free_capacity_for(entry.gang), placing.build_request_for_waiting_gang(view, entry)
        )

    @cached_property
    def _simulated_state(self) -> StateView:
        terminating = [
            victim_search.CandidateVictim(each.gang, each.placement.grants) for each in self.terminating_gangs.values()
        ]
        return TrialState(self.state, terminating, frozenset(self.state.foreign.terminating)).simulated_state

    def _offers_better_placement(self, entry: queues.QueueEntry, placement: placements.Placement) -> bool:
        """Return whether the gang gets a better placement than `placement` once the terminating pods are gone."""
        gang = entry.gang
        if (
            len(placement.grants) == gang.size == 1
            and placement.bandwidth_mb_s >= self.state.speed_on_best_placement(gang).mb_s
        ):
            return False
        later = _place_with_followers(
            self._simulated_state, entry, self._simulated_state.capacity.free_capacity_for(gang)
        )
        return later is not None and _is_worse_placement(self.state, gang, placement, later)

    def _would_start_harm_larger_gang(self, entry: queues.QueueEntry, placement: placements.Placement) -> bool:
        """Return whether a start on `placement` now would leave a larger waiting gang with a worse placement, or with none.

        Smaller and equal gangs lose nothing: they fit whenever this one does, so the queue's order decides. A service
        waits for no other gang, and no gang for a lower priority.
        """
        if entry.gang.serves:
            return False

        def is_larger(other: queues.QueueEntry) -> bool:
            return (
                other.request_group.whole_gpus > entry.request_group.whole_gpus
                and other.gang.priority >= entry.gang.priority
            )

        if not any(map(is_larger, self._next_startable_entries)):
            return False
        before, after = self._simulate_next_starts(entry, None), self._simulate_next_starts(entry, placement)
        return any(
            other not in after or _is_worse_placement(self.state, other.gang, after[other], before[other])
            for other in filter(is_larger, before)
        )

    @cached_property
    def _next_startable_entries(self) -> list[queues.QueueEntry]:
        """The first waiting gangs that have quota and enough free GPUs once the terminating pods are gone."""
        view = self._simulated_state
        free_gpus = view.snapshot.free_gpu_count + sum(
            each.mask.bit_count() for each in view.foreign.grants_charged_to(view.foreign.terminating)
        )
        small = (each for each in view.queue.entries_in_order() if each.request_group.whole_gpus <= free_gpus)
        able = (each for each in queue_order.in_scheduling_order(view, small) if view.ledger.has_quota_for(each.gang))
        return list(itertools.islice(able, LOOKAHEAD))

    def _simulate_next_starts(
        self, entry: queues.QueueEntry, entry_placement: placements.Placement | None
    ) -> Mapping[queues.QueueEntry, placements.Placement]:
        """Return the placements that `_next_startable_entries` get in turn.

        `entry` first takes `entry_placement`, if that is given.
        """
        view, found = self._simulated_state, {}
        free, ledger = view.capacity.free_capacity_for(entry.gang).copy(), view.ledger.what_if_copy()
        if entry_placement is not None and bulk.can_take_all(free, entry_placement.grants):
            bulk.take_all(free, entry_placement.grants)
            ledger.adjust_usage_by_gang(entry.gang, +1)
        for other in (each for each in self._next_startable_entries if entry_placement is None or each is not entry):
            may_fit = other.request_group.whole_gpus <= free.free_gpu_count and ledger.has_quota_for(other.gang)
            if may_fit and (placement := _place_with_followers(view, other, free)):
                bulk.take_all(free, placement.grants)
                ledger.adjust_usage_by_gang(other.gang, +1)
                found[other] = placement
        return found


def _place_with_followers(
    view: StateView, entry: queues.QueueEntry, free: snapshots.Snapshot
) -> placements.Placement | None:
    """Return a placement in `free` for a waiting gang together with the pods that it gets later, or None."""
    request = placing.build_request_for_waiting_gang(view, entry)
    if not placing.has_capacity(view, free, request):  # A rejection would take long to explain.
        return None
    answer = preferences.PlacementContext(
        view, demands.build_for_waiting_gang(entry), free
    ).place_under_hard_constraints(request)
    return answer if isinstance(answer, placements.Placement) else None


def _is_worse_placement(
    state: StateView, gang: gangs.Gang, placement: placements.Placement, other: placements.Placement
) -> bool:
    """Return whether a placement has fewer pods than the `other`, spans more domains, or is slower."""
    if len(placement.grants) != len(other.grants) or not gang.communicates:
        return len(placement.grants) < len(other.grants)
    if list(_count_domains_by_level(state, placement)) > list(_count_domains_by_level(state, other)):
        return True
    return (
        paces.speed_factors_of_placement(placement, state.scoring, state.tiers).total_run_time_ratio(
            paces.speed_factors_of_placement(other, state.scoring, state.tiers)
        )
        > 1
    )


def _count_domains_by_level(state: StateView, placement: placements.Placement) -> Iterator[int]:
    """Yield the number of a placement's domains at each level, from the coarsest to the nodes."""
    nodes = list(placement.nodes)
    return (len(set(ancestors[nodes].tolist())) for ancestors in state.scoring.topology.tree.ancestor)
