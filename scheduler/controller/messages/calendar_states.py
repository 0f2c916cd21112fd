"""The current state of advance reservations, for their status, `kubectl muster calendar`, the console and replays."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

from scheduler.controller.messages import calendar_messages, wording
from scheduler.core.gang import state_views
from scheduler.core.gang.parts import reserved_capacity
from scheduler.core.gang.reservations import booked_quotas, calendars
from scheduler.core.model import reasons

type Phase = Literal["Refused", "Scheduled", "Blocked", "Active", "Ended"]


@dataclass(frozen=True, slots=True)
class State:
    """The current state of a Reservation, which sets nodes aside for a tenant or for maintenance during a time window.

    Times, tenant and nodes are those that the scheduler granted. If it granted none, times and tenant come from the
    spec.

    Attributes
    ----------
    gpus : int
        The GPU count of its nodes that are currently in the cluster.
    reason, refusal : str
        The reason code and message if the spec is not satisfied, else "".
    blocked_by : tuple of str
        The gangs on its nodes that may not be evicted, each with the reason.
    warnings : tuple of str
        Where the booking conflicts with what runs on its nodes, or with the quotas.
    """

    name: str
    phase: Phase
    start: str
    end: str
    tenant: str
    nodes: tuple[str, ...]
    gpus: int
    reason: str
    refusal: str
    blocked_by: tuple[str, ...]
    warnings: tuple[str, ...] = ()

    @property
    def message(self) -> str:
        """The status message: why the reservation is refused, which gangs block it, and its warnings, or ""."""
        blocked = reasons.summarize_names(self.blocked_by, calendar_messages.NAMED)
        blocked = blocked and f"gangs on its nodes may not be evicted: {blocked}"
        return "; ".join(filter(None, (self.refusal, blocked, *self.warnings)))


def of(
    state: state_views.StateView,
    entry: reserved_capacity.CalendarEntry,
    now: float,
    epoch_s: float | None = None,
    name_of: Callable[[str], str] = str,
) -> State:
    """Compute the phase, nodes and blocking gangs of an advance node reservation.

    `now` is on the scheduler's own clock, which read 0 at `epoch_s`. An empty calendar does not know that time.
    `name_of` returns what the reader may see of a gang's key.
    """
    epoch_s = state.calendar.epoch_s if epoch_s is None else epoch_s
    problems = (
        *calendars.find_occupant_problems_of_booking(state, entry, epoch_s),
        *booked_quotas.find_quota_problems_of_booking(state, entry),
    )
    name, booking, today = entry.wanted.name, entry.booking, now + epoch_s
    terms, fleet, nodes = booking or entry.wanted, state.scoring.topology, booking.nodes if booking else ()
    reserved = state.reservations.with_purpose(reserved_capacity.Purpose.CALENDAR).get(name)
    staying = tuple(calendars.unevictable_gangs_with_reasons(state, reserved, now)) if reserved else ()
    phase: Phase
    if terms.end <= today:
        phase = "Ended"
    elif not booking:
        phase = "Refused"
    elif today < terms.start:
        phase = "Scheduled"
    else:
        phase = "Blocked" if staying else "Active"
    refusal = wording.describe([entry.refusal]) if entry.refusal else ""
    return State(
        name,
        phase,
        calendar_messages.moment(terms.start),
        calendar_messages.moment(terms.end),
        terms.tenant,
        nodes,
        sum(int(fleet.gpus[fleet.row[node]]) for node in nodes if node in fleet.row),
        entry.refusal.reason if entry.refusal else "",
        refusal + "; its earlier booking stays in force" * bool(refusal and booking),
        tuple(f"{name_of(gang)} ({calendar_messages.PROTECTIONS[why]})" for gang, why in staying),
        tuple(wording.describe([each]) for each in problems if phase != "Ended"),
    )


def every(state: state_views.StateView, now: float) -> list[State]:
    """Return the states of all reservations, sorted by start time."""
    return sorted((of(state, each, now) for each in state.calendar.entries.values()), key=lambda each: each.start)
