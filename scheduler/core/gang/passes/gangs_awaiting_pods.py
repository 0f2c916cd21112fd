"""Keeps lower priorities off the nodes that a queued gang will take as soon as its pods are recreated.

Such a gang may not preempt yet. Whatever started on those nodes meanwhile would be evicted seconds later.
"""

import heapq
import math

from scheduler.core.gang import machine_state
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.gang.queries import demands
from scheduler.core.gang.strategies import free_capacity, preemptions, victims
from scheduler.core.gang.strategies.proposals import Proposal, Strategy

MAX_RESERVATIONS = 4
"""For how many such gangs nodes are reserved at a time. Each costs a search for victims."""


def update_node_reservations(state: machine_state.MachineState) -> None:
    """Reserve the nodes that evicted gangs will take once their new pods exist, replacing the earlier reservations."""
    if not (state.config.preempt and state.config.awaits_pods):
        return
    before = state.reservations.with_purpose(Purpose.ABSENT)
    state.reservations.replace_all_with_purpose(Purpose.ABSENT)
    for entry in (
        _find_gangs_needing_reservation(state) if state.snapshot.free_gpu_count and state.queue.waiting else ()
    ):
        if proposal := _propose_start_with_new_pods(state, entry):
            behind_equals, nodes = (
                (-entry.gang.priority, math.inf, 1 << 63),
                state.capacity.node_names_of(proposal.needed_grants),
            )
            state.reservations.add(Reservation(Purpose.ABSENT, entry.gang, behind_equals, frozenset(nodes)))
    if before and before != state.reservations.with_purpose(Purpose.ABSENT):
        state.queue.unblock_groups_that_may_fit(state.snapshot.free_gpu_count)


def _find_gangs_needing_reservation(state: machine_state.MachineState) -> list[queues.QueueEntry]:
    """Return the first few gangs that await new pods, may preempt, and have a higher priority than some waiting gang."""
    lowest, awaiting_pods = (
        state.queue.lowest_priority(),
        (each for each in state.queue.waiting.values() if each.awaits_new_pods and not each.hold),
    )
    able = (each for each in awaiting_pods if each.gang.preempts and each.gang.priority > lowest)
    return heapq.nsmallest(MAX_RESERVATIONS, able, key=lambda each: each.key)


def _propose_start_with_new_pods(state: machine_state.MachineState, entry: queues.QueueEntry) -> Proposal | None:
    """Return how a gang would start if its new pods existed now, on free capacity or by preemption, or None."""
    demand = demands.build_for_waiting_gang(entry)
    if state.ledger.has_quota_for(entry.gang) and (
        free := free_capacity.propose_placement(state, Strategy.START, demand)
    ):
        return free
    search = victims.VictimSearch(state, demand)
    return (
        preemptions.propose_capacity_of_terminating_pods(search)
        if search.fits_after_pods_terminate
        else search.propose_cheapest_victims()
    )
