"""Keeps lower priorities off the nodes that a queued gang will take as soon as its pods are recreated.

Such a gang may not preempt yet. Whatever started on those nodes meanwhile would be evicted seconds later.
"""

import heapq
import math

from scheduler.core.gang import machine_state
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.gang.queries import demands
from scheduler.core.gang.ways import free_capacity, preemptions, victims
from scheduler.core.gang.ways.proposals import Proposal, Way

SEARCHES = 4
"""For how many such gangs nodes are reserved at a time. Each costs a search for victims."""


def update(state: machine_state.MachineState) -> None:
    """Reserve the nodes that evicted gangs will take once their new pods exist, replacing the earlier reservations."""
    if not (state.config.preempt and state.config.awaits_pods):
        return
    before = state.reservations.of(Purpose.ABSENT)
    state.reservations.reset(Purpose.ABSENT)
    for entry in _contested(state) if state.snapshot.free_gpus and state.queue.waiting else ():
        if proposal := _on_return(state, entry):
            behind_equals, nodes = (-entry.gang.priority, math.inf, 1 << 63), state.capacity.nodes_of(proposal.needed)
            state.reservations.add(Reservation(Purpose.ABSENT, entry.gang, behind_equals, frozenset(nodes)))
    if before and before != state.reservations.of(Purpose.ABSENT):
        state.queue.unblock(state.snapshot.free_gpus)


def _contested(state: machine_state.MachineState) -> list[queues.Waiting]:
    """Return the first few gangs that await new pods, may preempt, and have a higher priority than some waiting gang."""
    lowest, absent = state.queue.lowest_priority(), (each for each in state.queue.waiting.values() if each.absent)
    able = (each for each in absent if each.gang.preempts and each.gang.priority > lowest)
    return heapq.nsmallest(SEARCHES, able, key=lambda each: each.key)


def _on_return(state: machine_state.MachineState, entry: queues.Waiting) -> Proposal | None:
    """Return how a gang would start if its new pods existed now, on free capacity or by preemption, or None."""
    demand = demands.of_waiting(entry)
    if state.ledger.allows(entry.gang) and (free := free_capacity.propose(state, Way.START, demand)):
        return free
    search = victims.VictimSearch(state, demand)
    return preemptions.of_terminating_pods(search) if search.fits_soon else search.propose()
