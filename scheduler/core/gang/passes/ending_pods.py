"""Delays starts while the pods of a gang terminate one by one, so that the order in which they do decides no placement.

The measure is what the waiting gangs would get if all those pods were gone. A start is delayed only if it falls short of
that, for the gang itself or for a larger one. `gang_endings` bounds the delay.
"""

import itertools
from collections.abc import Iterator, Mapping
from functools import cached_property

from scheduler.core.gang import machine_state
from scheduler.core.gang.constraints import followed_gangs
from scheduler.core.gang.parts import queues
from scheduler.core.gang.queries import demands, placing, preferences, queue_order
from scheduler.core.gang.queries.trials import Trial
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs
from scheduler.core.placement import paces, placements
from scheduler.core.placement.evictions import victim_search
from scheduler.core.snapshot import bulk, snapshots

LOOKAHEAD = 16
"""How many waiting gangs are tried on the capacity that is about to be free."""


class Prospect:
    """The cluster as it will be once the terminating pods are gone. It is valid while the state does not change."""

    def __init__(self, state: machine_state.MachineState) -> None:
        self.state = state
        self.gangs = {each.gang.name: each for each in state.endings.expected(state.held, state.now)}

    def __bool__(self) -> bool:
        foreign = self.state.foreign
        return bool(self.gangs) or any(each.mask or each.accelerators for each in foreign.taken_by(foreign.ending))

    def is_worth_waiting(self, entry: queues.Waiting, placement: placements.Placement) -> bool:
        """Return whether starting on `placement` now is worse than waiting, for this gang or for a larger one."""
        if not self:
            return False
        state, gang = self.state, entry.gang
        if followed_gangs.with_followers(gang, state.scoring.topology) is not gang:
            placement = _fit(state, entry, state.capacity.open_to(gang)) or placement
        return self._gains(entry, placement) or self._harms_larger(entry, placement)

    def fits(self, entry: queues.Waiting) -> bool:
        """Return whether a gang has quota and capacity once the terminating pods are gone.

        False if none are terminating.
        """
        if not (self and self._view.ledger.allows(entry.gang)):
            return False
        view = self._view
        return placing.fits(view, view.capacity.open_to(entry.gang), placing.request_of_waiting(view, entry))

    @cached_property
    def _view(self) -> StateView:
        ending = [victim_search.Running(each.gang, each.placement.grants) for each in self.gangs.values()]
        return Trial(self.state, ending, frozenset(self.state.foreign.ending)).view

    def _gains(self, entry: queues.Waiting, placement: placements.Placement) -> bool:
        """Return whether the gang gets a better placement than `placement` once the terminating pods are gone."""
        gang = entry.gang
        if len(placement.grants) == gang.size == 1 and placement.bandwidth_mb_s >= self.state.best_pace(gang).mb_s:
            return False
        later = _fit(self._view, entry, self._view.capacity.open_to(gang))
        return later is not None and _is_worse(self.state, gang, placement, later)

    def _harms_larger(self, entry: queues.Waiting, placement: placements.Placement) -> bool:
        """Return whether a start on `placement` now would leave a larger waiting gang with a worse placement, or with none.

        Smaller and equal gangs lose nothing: they fit whenever this one does, so the queue's order decides. A service
        waits for no other gang, and no gang for a lower priority.
        """
        if entry.gang.serves:
            return False

        def counts(other: queues.Waiting) -> bool:
            return other.shape.whole_gpus > entry.shape.whole_gpus and other.gang.priority >= entry.gang.priority

        if not any(map(counts, self._next_gangs)):
            return False
        before, after = self._starts(entry, None), self._starts(entry, placement)
        return any(
            other not in after or _is_worse(self.state, other.gang, after[other], before[other])
            for other in filter(counts, before)
        )

    @cached_property
    def _next_gangs(self) -> list[queues.Waiting]:
        """The first waiting gangs that have quota and enough free GPUs once the terminating pods are gone."""
        view = self._view
        free_gpus = view.snapshot.free_gpus + sum(
            each.mask.bit_count() for each in view.foreign.taken_by(view.foreign.ending)
        )
        small = (each for each in view.queue.in_order() if each.shape.whole_gpus <= free_gpus)
        able = (each for each in queue_order.in_turn(view, small) if view.ledger.allows(each.gang))
        return list(itertools.islice(able, LOOKAHEAD))

    def _starts(
        self, entry: queues.Waiting, started: placements.Placement | None
    ) -> Mapping[queues.Waiting, placements.Placement]:
        """Return the placements that `_next_startable_entries` get in turn.

        `entry` first takes `started`, if that is given.
        """
        view, found = self._view, {}
        free, ledger = view.capacity.open_to(entry.gang).copy(), view.ledger.trial()
        if started is not None and bulk.are_free(free, started.grants):
            bulk.take_all(free, started.grants)
            ledger.charge(entry.gang, +1)
        for other in (each for each in self._next_gangs if started is None or each is not entry):
            may_fit = other.shape.whole_gpus <= free.free_gpus and ledger.allows(other.gang)
            if may_fit and (placement := _fit(view, other, free)):
                bulk.take_all(free, placement.grants)
                ledger.charge(other.gang, +1)
                found[other] = placement
        return found


def _fit(view: StateView, entry: queues.Waiting, free: snapshots.Snapshot) -> placements.Placement | None:
    """Return a placement in `free` for a waiting gang together with the pods that it gets later, or None."""
    request = placing.request_of_waiting(view, entry)
    if not placing.has_capacity(view, free, request):  # A rejection would take long to explain.
        return None
    answer = preferences.Choice(view, demands.of_waiting(entry), free).fit(request)
    return answer if isinstance(answer, placements.Placement) else None


def _is_worse(state: StateView, gang: gangs.Gang, own: placements.Placement, other: placements.Placement) -> bool:
    """Return whether a placement has fewer pods than the `other`, spans more domains, or is slower."""
    if len(own.grants) != len(other.grants) or not gang.communicates:
        return len(own.grants) < len(other.grants)
    if list(_spans(state, own)) > list(_spans(state, other)):
        return True
    return paces.of(own, state.scoring, state.tiers).by_all(paces.of(other, state.scoring, state.tiers)) > 1


def _spans(state: StateView, placement: placements.Placement) -> Iterator[int]:
    """Yield the number of a placement's domains at each level, from the coarsest to the nodes."""
    nodes = list(placement.nodes)
    return (len(set(ancestors[nodes].tolist())) for ancestors in state.scoring.topology.tree.ancestor)
