"""Find nodes that a gang cannot use now: reserved for other gangs, or with pods stuck terminating."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from scheduler.controller.messages import waits, wording
from scheduler.core.gang.diagnosis import preemptible_gangs, probes
from scheduler.core.gang.parts import reserved_capacity
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import demands, exclusions, node_pools, placing, wait_reasons
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause

NOT_FOR_CAPACITY = frozenset({reasons.Reason.QUOTA, reasons.Reason.QUEUED})
"""Rejection reasons that do not depend on nodes."""

RESERVATIONS = frozenset(
    {
        "AdvanceReservation",
        "OwnerWaits",
        "ReservedForGang",
        "ReservedForPreemptor",
        "ReservedForMissingPods",
        "ReservedForFollowers",
    }
)
"""The causes that name a reservation against the gang."""

NAMED = 2
"""The maximum number of nodes listed in a message."""

wording.define(
    PodsStuck="{pods}",
    AwaitedPodsStuck="{pods}",
    ReservedForGang=lambda gang, nodes: (
        f"nodes are reserved for {wording.gang(gang)}, so that other jobs stop overtaking it: "
        f"{reasons.summarize_names(nodes, NAMED)}"
    ),
    ReservedForPreemptor="capacity is reserved for {gang}, which is waiting for the workloads that it preempts to stop",
    ReservedForMissingPods=lambda gangs: (
        f"capacity is reserved for the missing pods of {reasons.summarize_names(gangs, reserved_capacity.MAX_NODES_IN_MESSAGE)}"
    ),
    ReservedForFollowers=lambda gangs: (
        f"capacity is reserved for the remaining pods of {reasons.summarize_names(gangs, reserved_capacity.MAX_NODES_IN_MESSAGE)}"
    ),
)


def reserved(wait: waits.Wait) -> Iterator[Cause]:
    """Report if nodes that a pending gang could use are reserved for a starving gang, or for another gang's future pods."""
    machine, refusal = wait.machine, wait.refusal
    if refusal.reason in NOT_FOR_CAPACITY:
        return
    starving, entry = machine.reservations.of_starving_gangs, machine.queue.waiting.get(refusal.gang)
    if entry is None:
        found = list(starving) if refusal.reason is reasons.Reason.CLOSED else []
    else:
        against = exclusions.find_exclusions(machine, entry.gang, entry.key).reservations
        found = [each for each in against if preemptible_gangs.can_use_any_of_nodes(machine, entry.gang, each.nodes)]
        # Another pool's nodes can only matter to pods without GPUs, and the rejection shows if they do.
        in_pool = [each for each in node_pools.starving_reservations_on_usable_nodes(machine, entry) if each in found]
        if in_pool or refusal.reason is not reasons.Reason.CLOSED:
            found = [*in_pool, *(each for each in found if each.purpose is not Purpose.STARVING)]
    for purpose, policy in reserved_capacity.POLICIES.items():
        if policy.cause and (own := [each for each in found if each.purpose is purpose]):
            yield from map(policy.cause, [[each] for each in own] if purpose is Purpose.STARVING else [own])


def booked(wait: waits.Wait) -> Iterator[Cause]:
    """Name the advance reservations that would still block a gang after it gets its quota or its turn."""
    machine, entry = wait.machine, wait.machine.queue.waiting.get(wait.refusal.gang)
    if entry is not None and wait.refusal.reason in NOT_FOR_CAPACITY:
        causes = tuple(wait_reasons.advance_reservation_causes(machine, entry.gang))
        if causes and isinstance(
            placing.place_demand(machine, demands.build_for_waiting_gang(entry)), reasons.Rejection
        ):
            yield from causes


def stuck_pods(wait: waits.Wait) -> Iterator[Cause]:
    """Report the pods that are stuck terminating on nodes that the gang may use."""
    if pods := wording.clause(wait.overdue(wait.gang)):
        yield (
            Cause.from_facts("AwaitedPodsStuck", pods=pods)
            if wait.refusal.is_capacity_free_soon
            else Cause.from_facts("PodsStuck", pods=pods)
        )


def reserved_against(wait: waits.Wait) -> frozenset[str]:
    """Return the nodes that are reserved against a gang in the queue."""
    entry = wait.machine.queue.waiting.get(wait.refusal.gang)
    return exclusions.find_exclusions(wait.machine, entry.gang, entry.key).nodes if entry else frozenset()


def without_incidental(wait: waits.Wait, found: Sequence[Cause]) -> Sequence[Cause]:
    """Return the causes without the reservations, unless the gang needs the reserved nodes."""
    others = [each for each in found if each.reason not in RESERVATIONS]
    is_booked = any(each.reason == "AdvanceReservation" for each in found)
    return found if len(others) == len(found) or _needs_reserved_nodes(wait, is_booked) else others


def _needs_reserved_nodes(wait: waits.Wait, is_booked: bool) -> bool:
    """Return whether the reserved nodes could hold the gang now or after a reclaim, or the others could never hold it."""
    entry, reason = wait.machine.queue.waiting.get(wait.refusal.gang), wait.refusal.reason
    # The diagnosis leaves a shortage only if the free GPUs of the reserved nodes would not end it, but borrowed GPUs
    # still might. Only a booking outlasts a shortage.
    is_short = reason in reasons.SHORTAGES and not is_booked
    if entry is None or reason in NOT_FOR_CAPACITY or (is_short and not wait.loans):
        return reason is reasons.Reason.CLOSED
    probe, nodes = probes.PlacementProbe(wait.machine, entry.gang, entry), reserved_against(wait)
    relaxed = gangs.map_node_constraints(
        probe.effective_request,
        lambda own: replace(own, closed=tuple(name for name in own.closed if name not in nodes)),
    )
    if not is_short and not probe.may_fit_when_idle(probe.effective_request) and probe.may_fit_when_idle(relaxed):
        return True
    machine = wait.machine
    return placing.has_capacity(machine, machine.capacity.free_capacity_for(entry.gang, wait.loans), relaxed)
