"""Keeps lower priorities off the nodes that a queued gang will take as soon as its pods are recreated.

Such a gang may not preempt yet. Whatever started on those nodes meanwhile would be evicted seconds later.
"""

import heapq
import math
from collections.abc import Collection

from scheduler.gang import machine_state
from scheduler.gang.parts import queues
from scheduler.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.gang.preemption import eviction_offers
from scheduler.gang.queries import placing
from scheduler.model import gangs
from scheduler.placement import placements

SEARCHES = 4
"""For how many such gangs nodes are reserved at a time. Each costs a search for victims."""


def update(state: machine_state.MachineState) -> None:
    """Replace the reservations with those that are needed now."""
    if not (state.config.preempt and state.config.awaits_pods):
        return
    before = state.reservations.of(Purpose.ABSENT)
    state.reservations.reset(Purpose.ABSENT)
    for entry in _contested(state) if state.snapshot.free_gpus and state.queue.waiting else ():
        if placement := _on_return(state, entry):
            behind_equals, nodes = (-entry.gang.priority, math.inf, 1 << 63), state.capacity.nodes_of(placement.grants)
            state.reservations.add(Reservation(Purpose.ABSENT, entry.gang, behind_equals, frozenset(nodes)))
    if before and before != state.reservations.of(Purpose.ABSENT):
        state.queue.unblock(state.snapshot.free_gpus)


def _contested(state: machine_state.MachineState) -> list[queues.Waiting]:
    lowest, absent = state.queue.lowest_priority(), (each for each in state.queue.waiting.values() if each.absent)
    able = (each for each in absent if each.gang.preempts and each.gang.priority > lowest)
    return heapq.nsmallest(SEARCHES, able, key=lambda each: each.key)


def _on_return(state: machine_state.MachineState, entry: queues.Waiting) -> placements.Placement | None:
    def asked(gone: Collection[str]) -> gangs.Gang:
        return placing.restricted_request(state, entry.gang, entry.key, gone=gone)

    state.capacity.assumed.end()
    if state.ledger.allows(entry.gang) and isinstance(free := placing.place(state, entry), placements.Placement):
        return free
    gang, context = asked(()), state.eviction_context(state.now, entry.gang)
    search = placing.search_for(state, gang)
    offer = eviction_offers.find_offer(search, gang, context, "preempt", asked, state.config.shrink)
    return offer.placement if offer else None
