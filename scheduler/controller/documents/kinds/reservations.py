"""``Reservation``: the calendar. The status has the booked nodes, and the next leader reads them from there."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import pydantic

from scheduler.common import bad_input, document
from scheduler.common.apiserver import timestamps
from scheduler.controller.documents import condition_reasons, definitions, interfaces
from scheduler.controller.messages import calendar_messages, calendar_states, wording
from scheduler.core.gang import events
from scheduler.core.gang.reservations import calendars
from scheduler.core.model import node_constraints, reasons
from scheduler.core.model.advance_reservations import AdvanceReservation, Booking
from scheduler.inputs.policies import reservation_documents

NAMED = 64
"""The maximum number of gangs in `status.blockedBy`."""

LATE_S = 600.0
"""A start further in the past than this is treated as a mistake in the date or time zone."""


class Status(pydantic.BaseModel):
    """What the reservation has booked."""

    model_config = document.STRICT

    phase: str = pydantic.Field(
        description="Refused, Scheduled, Active, Blocked (by gangs that Muster is not allowed to evict) or Ended."
    )
    start: str = pydantic.Field(description="The start, in UTC.")
    end: str = pydantic.Field(description="The end, in UTC.")
    tenant: str = pydantic.Field("", description="The tenant that may use the nodes. It is absent for maintenance.")
    nodes: list[str] = pydantic.Field([], description="The reserved nodes.")
    node_count: int = pydantic.Field(0, description="The number of reserved nodes.")
    gpus: int = pydantic.Field(0, description="The GPUs of those reserved nodes that are in the cluster now.")
    blocked_by: list[str] = pydantic.Field(
        [], description="The gangs on the reserved nodes that Muster is not allowed to evict, and why."
    )


RESOURCE = interfaces.Resource(
    "reservations",
    reservation_documents.Spec,
    "Reserves nodes for a period, for maintenance or for one tenant. Until the period starts, other gangs may use "
    "the nodes if they are expected to finish in time. Gangs that are still running when it starts are evicted.",
    Status,
    (
        interfaces.Column("Phase", "string", ".status.phase"),
        interfaces.Column("Start", "string", ".status.start"),
        interfaces.Column("End", "string", ".status.end"),
        interfaces.Column("Tenant", "string", ".status.tenant"),
        interfaces.Column("Nodes", "integer", ".status.nodeCount"),
        interfaces.Column("GPUs", "integer", ".status.gpus"),
    ),
)


def apply(loop: interfaces.Loop, in_force: interfaces.InForce, now: float) -> None:
    """If the Reservations changed, apply them to the scheduler, with the reserved nodes and times stored in their status."""
    wanted = [*in_force.objects(KIND).values(), *loop.notices()]
    if wanted != [replace(each.wanted, recorded=None) for each in loop.machine.calendar.entries.values()]:
        for each in wanted:
            loop.cache.look_for(node_constraints.NodeConstraints(each.selector))
        recorded = tuple(replace(each, recorded=_recorded(loop, each.name)) for each in wanted)
        loop.reconfigure(events.CalendarChanged(recorded, timestamps.now() - loop.clock()), now)


def _recorded(loop: interfaces.Loop, name: str) -> Booking | None:
    written = (loop.cache.store[RESOURCE.name].get(("", name)) or {}).get("status") or {}
    try:
        start, end = timestamps.seconds(written["start"]), timestamps.seconds(written["end"])
        return Booking(start, end, written.get("tenant", ""), tuple(written["nodes"]))
    except KeyError, ValueError:
        return None


def admit(loop: interfaces.Loop, _name: str, wanted: AdvanceReservation) -> Sequence[str]:
    """Return admission warnings for a Reservation that has ended, has an unknown tenant, or cannot be booked or filled.

    It is still admitted, because a conflicting Reservation may be deleted next.

    Raises
    ------
    BadInput
        Its start is in the past, so it would evict gangs before anyone could read a warning.
    """
    machine, today = loop.machine, timestamps.now()
    if wanted.end <= today:
        return [f"the reservation has already ended, at {calendar_messages.moment(wanted.end)}"]
    entry = None  # stays None until the selector's node labels are indexed
    if not (loop.cache.look_for(node_constraints.NodeConstraints(wanted.selector)) or loop.cache.pending.fleet_changed):
        entry = calendars.dry_run_booking(machine, wanted, today - loop.clock())
    before = machine.calendar.entries.get(wanted.name)
    if wanted.start < today - LATE_S and not (before and before.wanted.start <= today < before.wanted.end):
        nodes = entry.booking.nodes if entry and entry.booking else machine.scoring.topology.row
        if calendars.filter_nodes_in_use(machine, nodes):
            raise bad_input.BadInput(
                "is in the past, so gangs would be evicted at once",
                field="spec.start",
                value=calendar_messages.moment(wanted.start),
                remedy=f"check the date and the time zone, or write {calendar_messages.moment(today)} to start now",
            )
    warnings = []
    tenants = {each.name for each in machine.config.tenants}
    if wanted.tenant and tenants and wanted.tenant not in tenants:
        warnings.append(
            f"there is no Tenant {wanted.tenant}, and all other tenants would be excluded; check spec.tenant"
        )
    if entry:
        # Anyone who reaches the webhook gets this answer.
        if (cause := entry.refusal) and cause.get_fact("reservations"):
            facts = dict(cause.facts) | {"reservations": (wording.Hidden("another Reservation"),)}
            entry = replace(entry, refusal=replace(cause, facts=tuple(facts.items())))
        state = calendar_states.of(machine, entry, loop.clock(), today - loop.clock())
        warnings += [f"refused: {state.refusal}"] if state.refusal else state.warnings
    return warnings


def status(loop: interfaces.Loop, name: str, _wanted: AdvanceReservation) -> Mapping[str, Any]:
    """Return a Reservation's status fields: its phase, booked nodes, blocking gangs and conditions."""
    state = calendar_states.of(loop.machine, loop.machine.calendar.entries[name], loop.clock())
    reason, words = str(state.phase), state.message
    if (
        state.phase == "Active"
        and not state.tenant
        and (used := calendars.filter_nodes_in_use(loop.machine, state.nodes))
    ):
        reason = condition_reasons.Reservation.PODS_REMAIN.value
        words = (
            "terminating pods, or pods that belong to no gang, are still using GPUs of "
            f"{reasons.summarize_names(used, calendar_messages.NAMED)}"
        )
    conditions = [{"type": "Ready", "status": str(reason == "Active"), "reason": reason, "message": words}]
    if state.refusal:
        conditions.append(
            {"type": definitions.ACCEPTED, "status": "False", "reason": state.reason, "message": state.refusal}
        )
    return {
        "phase": state.phase,
        "start": state.start,
        "end": state.end,
        "tenant": state.tenant or None,
        "nodes": list(state.nodes) or None,
        "nodeCount": len(state.nodes),
        "gpus": state.gpus,
        "blockedBy": list(state.blocked_by[:NAMED]) or None,
        "conditions": conditions,
    }


KIND: interfaces.Kind[AdvanceReservation] = interfaces.Kind(
    "Reservation", reservation_documents.checked, apply, RESOURCE, admit=admit, status=status
)
