"""The calendar: books advance reservations, and evicts the gangs that are on their nodes at the start.

A booking is a `Reservation` with `Purpose.CALENDAR`. It excludes gangs from the moment at which it is made, so evictions are
only needed for gangs that were there before, or run longer than expected.
"""

import copy
import math
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from scheduler.gang import effects, holdings, machine_state
from scheduler.gang.reservations import calendar_nodes, reserved_capacity
from scheduler.gang.reservations.reserved_capacity import Entry, Purpose, Reservation
from scheduler.model import gangs, requests
from scheduler.model.advance_reservations import AdvanceReservation, Booking
from scheduler.model.causes import Cause

LASTING = ("NotPreemptible", "DisruptionBudget")
"""The codes of `protection` that do not end by themselves."""


def update(state: machine_state.MachineState, wanted: tuple[AdvanceReservation, ...], epoch_s: float) -> None:
    """Follow the reservations that exist now; `epoch_s` as in `events.CalendarChanged`."""
    before = state.calendar.entries
    entries = {
        each.name: Entry(each, before[each.name].booking if each.name in before else each.recorded) for each in wanted
    }
    state.calendar = reserved_capacity.Calendar(entries, epoch_s)
    review(state, restored=entries.keys() - before.keys())


def review(state: machine_state.MachineState, restored: Collection[str] = ()) -> None:
    """Book each reservation anew, in order. One that can't be keeps what it has, so no other one takes its nodes.

    A new leader books the `restored` ones before it knows what runs, so no node counts as idle for them.
    """
    calendar, entries = state.calendar, dict(state.calendar.entries)
    for name in sorted(entries, key=lambda name: entries[name].booking is None):  # those that have nodes may free some
        others = [each for each in entries.values() if each is not entries[name]]
        entries[name] = _booked(state, entries[name], others, restored=name in restored)
    state.calendar = replace(calendar, entries=entries, check_at=state.now if entries else math.inf)
    made = (_reservation(state, entry, entry.booking) for entry in entries.values() if entry.booking)
    state.reservations.reset(Purpose.CALENDAR, {each.owner.name: each for each in made if each.until > state.now})
    state.queue.follow_calendar(bool(state.reservations.of(Purpose.CALENDAR)))


def use_idle_nodes(state: machine_state.MachineState) -> None:
    """Let reservations that lack nodes after their start have those that became idle, before any gang does."""
    if any(each.refusal and each.refusal.reason == "NoIdleNodes" for each in state.calendar.entries.values()):
        review(state)


def try_out(state: machine_state.MachineState, wanted: AdvanceReservation, epoch_s: float) -> Entry:
    """Return what would become of a new or edited reservation now; changes nothing."""
    state, others = copy.copy(state), dict(state.calendar.entries)
    state.calendar = replace(state.calendar, epoch_s=epoch_s)
    before = others.pop(wanted.name, None)
    return _booked(state, Entry(wanted, before.booking if before else None), list(others.values()))


def _booked(state: machine_state.MachineState, entry: Entry, others: list[Entry], restored: bool = False) -> Entry:
    wanted, had, today = entry.wanted, entry.booking, state.now + state.calendar.epoch_s
    if wanted.end <= today:
        return Entry(wanted, had and Booking(wanted.start, wanted.end, wanted.tenant, had.nodes))
    taken = {
        node: other.wanted.name
        for other in others
        if other.booking and _conflicts(wanted, other.booking, today)
        for node in other.booking.nodes
    }
    started = had is not None and max(had.start, wanted.start) <= today < had.end
    given = calendar_nodes.Circumstances(taken, frozenset(had.nodes if had else ()), {}, started)
    nodes = calendar_nodes.choose(wanted, state.snapshot, given)
    if wanted.gpus and not isinstance(nodes, Cause) and not given.own.issuperset(nodes):  # else no gang need be read
        busy = dict.fromkeys(state.scoring.topology.row.values(), 1) if restored and had else _busy(state, wanted)
        nodes = calendar_nodes.choose(wanted, state.snapshot, replace(given, busy=busy))
    if isinstance(nodes, Cause):
        return Entry(wanted, had, nodes)
    return Entry(wanted, Booking(wanted.start, wanted.end, wanted.tenant, nodes))


def _conflicts(wanted: AdvanceReservation, other: Booking, today: float) -> bool:
    """Return whether two can't share a node. Maintenance windows can."""
    return bool(wanted.tenant or other.tenant) and max(wanted.start, other.start, today) < min(wanted.end, other.end)


def _busy(state: machine_state.MachineState, wanted: AdvanceReservation) -> dict[int, int]:
    """Return `Circumstances.busy`."""
    start, busy = wanted.start - state.calendar.epoch_s, dict[int, int]()
    for holding in state.held:
        if wanted.tenant not in state.lineage(holding.gang.tenant) and not _ends_by(state, holding, start, state.now):
            cost = 2 if protection(state, holding) in LASTING else 1
            for row in holding.placement.nodes:
                busy[row] = max(busy.get(row, 0), cost)
    rows = state.scoring.topology.row
    others = (node for node, row in rows.items() if row not in busy and state.foreign.gpus_on(node, in_use=True))
    return busy | {rows[node]: 2 for node in others}


def _ends_by(state: machine_state.MachineState, holding: holdings.Holding, time: float, now: float) -> bool:
    ends = (state.known_run_s(holding.gang), state.limits(holding.gang).limit_s)
    return any(now < holding.started_at + run_s <= time for run_s in ends)


def _reservation(state: machine_state.MachineState, entry: Entry, booking: Booking) -> Reservation:
    owner = gangs.single(entry.wanted.name, requests.PodRequest(), tenant=booking.tenant)
    start, end = booking.start - state.calendar.epoch_s, booking.end - state.calendar.epoch_s
    key, nodes = reserved_capacity.AHEAD_OF_ALL, frozenset(booking.nodes)
    return Reservation(Purpose.CALENDAR, owner, key, nodes, needed_at=start, until=end, drain_s=entry.wanted.drain_s)


def intruders(state: machine_state.MachineState, reserved: Reservation) -> Iterator[holdings.Holding]:
    """Yield the gangs on the nodes of a reservation that is not for them, oldest start first."""
    rows = state.scoring.topology.row
    there = {each for node in reserved.nodes if node in rows for each in state.held.on_node(rows[node])}
    for holding in sorted(there, key=lambda each: (each.decision, each.gang.name)):
        if reserved.owner.tenant not in state.lineage(holding.gang.tenant):
            yield holding


def protection(state: machine_state.MachineState, holding: holdings.Holding) -> str:
    """Return why a gang may not be evicted for a reservation, as a code; "" if it may."""
    if not (holding.gang.preemptible or holding.past_soft_limit):
        return "NotPreemptible"
    if holding.gang.name in state.budgets:
        return "DisruptionBudget"
    if holding.protected:
        return "MinRuntime"
    return "CooldownOrTerminating" if holding.hangs else ""


def staying(state: machine_state.MachineState, reserved: Reservation, now: float) -> Iterator[tuple[str, str]]:
    """Yield the gangs that block a reservation, or will at its start, each with its `protection`."""
    for holding in intruders(state, reserved):
        why = protection(state, holding)
        lasts = why in LASTING and not _ends_by(state, holding, reserved.needed_at, now)
        if why and (lasts or reserved.needed_at <= now):
            yield holding.gang.name, why


def in_use(state: machine_state.MachineState, nodes: Iterable[str]) -> list[str]:
    """Return those of some nodes that have a gang, or whose GPUs are used by pods that terminate or are of no gang."""
    rows = state.scoring.topology.row
    there = (node for node in nodes if node in rows)
    return [node for node in there if state.held.on_node(rows[node]) or state.foreign.gpus_on(node, in_use=True)]


def enforce(state: machine_state.MachineState, now: float) -> bool:
    """Evict the gangs on the nodes of reservations that have started; return whether there were any."""
    booked, evicted = state.reservations.of(Purpose.CALENDAR).values(), False
    for reserved in (each for each in booked if each.needed_at <= now):
        for holding in intruders(state, reserved):
            if not protection(state, holding):
                state.evict(holding, effects.Eviction.RESERVED, now, detail=reserved.owner.name)
                evicted = True
    starts = (each.needed_at for each in booked if each.needed_at > now)
    state.calendar = replace(state.calendar, check_at=min(starts, default=math.inf))
    return evicted


def check_again(state: machine_state.MachineState) -> None:
    """Have the next tick look for gangs to evict, if a reservation has started.

    Not at once: a new leader learns of a gang's disruption budgets only after it has adopted the gang.
    """
    if any(each.needed_at <= state.now for each in state.reservations.of(Purpose.CALENDAR).values()):
        state.calendar = replace(state.calendar, check_at=state.now)
