"""Find nodes that a gang cannot use now: reserved for other gangs, unschedulable, or with pods stuck terminating."""

from collections.abc import Iterator

from scheduler.gang import preemptible_gangs
from scheduler.gang.queries import exclusions, placing, wait_reasons
from scheduler.gang.reservations import reserved_capacity
from scheduler.messages import gang_messages, waits, wording
from scheduler.model import reasons
from scheduler.model.causes import Cause

NOT_FOR_CAPACITY = frozenset({reasons.Reason.QUOTA, reasons.Reason.QUEUED})
"""Rejection reasons that do not depend on nodes."""

wording.define(
    ReservedForGang=lambda gang, nodes: (
        f"nodes are reserved for gang {gang}, which is past its starvation deadline: "
        f"{reasons.some(nodes, reserved_capacity.NAMED)}"
    ),
    ReservedForPreemptor="capacity is reserved for {gang}, whose victims have notice of eviction",
    ReservedForMissingPods=lambda gangs: (
        f"capacity is reserved for the missing pods of {reasons.some(gangs, reserved_capacity.NAMED)}"
    ),
    ReservedForFollowers=lambda gangs: (
        f"capacity is reserved for the remaining pods of {reasons.some(gangs, reserved_capacity.NAMED)}"
    ),
)


def reserved(wait: waits.Wait) -> Iterator[Cause]:
    """Report if nodes that a pending gang could use are reserved for a starving gang, or for another gang's future pods."""
    machine, refusal = wait.machine, wait.refusal
    if refusal.reason in NOT_FOR_CAPACITY:
        return
    starving, entry = machine.reservations.starving, machine.queue.waiting.get(refusal.gang)
    if entry is None:
        found = [starving] if starving and refusal.reason is reasons.Reason.CLOSED else []
    else:
        against = exclusions.against(machine, entry.gang, entry.key).reservations
        found = [each for each in against if preemptible_gangs.selects_any(machine, entry.gang, each.nodes)]
    for purpose, policy in reserved_capacity.POLICIES.items():
        if policy.cause and (own := [each for each in found if each.purpose is purpose]):
            yield policy.cause(own)


def booked(wait: waits.Wait) -> Iterator[Cause]:
    """Name the advance reservations that would still block a gang after it gets its quota or its turn."""
    machine, entry = wait.machine, wait.machine.queue.waiting.get(wait.refusal.gang)
    if entry is not None and wait.refusal.reason in NOT_FOR_CAPACITY:
        causes = tuple(wait_reasons.calendar_causes(machine, entry.gang))
        if causes and isinstance(placing.place(machine, entry), reasons.Rejection):
            yield from causes


def unschedulable(wait: waits.Wait) -> Iterator[Cause]:
    """Yield causes listing the unschedulable nodes and the pods stuck terminating that affect the waiting gang."""
    entry = wait.machine.queue.waiting.get(wait.refusal.gang)
    gang = wait.workload.gang or (entry.gang if entry else None)  # its pods may be being recreated
    if wait.refusal.reason not in NOT_FOR_CAPACITY:
        yield from wording.note(gang_messages.closed(wait.compiled, gang))
    yield from wording.note(wait.overdue(gang))
