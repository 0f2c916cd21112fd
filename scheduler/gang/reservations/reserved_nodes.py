"""Reserves nodes for the first gang that is past its starvation deadline and lacks capacity.

Mode ``quick`` reserves the nodes on which the gang can start soonest, and gangs that finish before then may backfill.
The other modes have no run times, and choose the nodes with the fewest GPUs in use. A gang that is only past its
`priority_deadline` gets nodes while a lower-priority gang waits, and gangs of equal priority may still use them.
"""

import bisect
import heapq
import itertools
import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from scheduler.gang import backfill, machine_state, queues, state_views
from scheduler.gang.constraints import label_values, separate_roles
from scheduler.gang.queries import exclusions, gang_times, placing, queue_order
from scheduler.gang.reservations import followed_gangs
from scheduler.gang.reservations.reserved_capacity import Purpose, Reservation
from scheduler.model import gangs, reasons
from scheduler.placement import engine, placements, searches
from scheduler.placement.evictions import preemption, victim_search
from scheduler.placement.feasibility import node_capacity
from scheduler.snapshot import bulk, snapshots

End = tuple[float, Sequence[snapshots.Grant]]
"""A running gang's expected end time and its grants."""

REST_S = 60.0
"""Pause before the next search for a gang that would not fit even after all others have ended."""

TRIALS = 200
"""The maximum number of fit checks in one search for nodes."""


def update(state: machine_state.MachineState, now: float) -> None:
    """Reserve nodes for the first starving gang, unless the existing reservation is still valid."""
    if is_current(state, now):
        return
    release(state)
    for entry in _starving(state, now):
        nodes, needed_at = _choose(state, _whole(state, entry), now)
        if nodes or state.config.rules.by_deadline:
            key = (
                entry.behind_equals
                if entry.is_between_deadlines(now)
                else queue_order.standing(state, entry.gang, entry.key)
            )
            state.reservations.add(Reservation(Purpose.STARVING, entry.gang, key, nodes, needed_at=needed_at))
            return


def release(state: machine_state.MachineState) -> None:
    """Cancel the starving gang's node reservation, if there is one, and let blocked gangs retry."""
    if state.reservations.starving is not None:
        state.reservations.reset(Purpose.STARVING)
        state.queue.unblock(state.snapshot.free_gpus)  # Gangs may have been rejected only because of it.


def is_current(state: state_views.StateView, now: float) -> bool:
    """Return whether the starving gang's node reservation, or the absence of one, is still correct."""
    reserved = state.reservations.starving
    if reserved is None:
        return next(_starving(state, now), None) is None
    if not state.config.rules.by_deadline:
        return reserved.owner.name in state.queue.waiting and not in_vain(state)
    first = next(_starving(state, now), None)
    if first is None or first.gang.name != reserved.owner.name:
        return False
    same = (reserved.key == first.behind_equals) == first.is_between_deadlines(now)
    return same and now < reserved.needed_at and not in_vain(state)


def _starving(state: state_views.StateView, now: float) -> Iterator[queues.Waiting]:
    """Yield the gangs that are past their starvation deadline and lack capacity, in scheduling order."""
    quick, patience_s = state.config.rules.by_deadline, state.config.patience_s
    booked_out: dict[queues.Shape, bool] = {}
    for entry in _in_turn(state, now) if quick or patience_s else ():
        if (quick or now - entry.since >= patience_s) and lacks_capacity(state, entry):
            if entry.shape not in booked_out:
                booked_out[entry.shape] = _waits_for_calendar(state, entry.gang)
            if not booked_out[entry.shape]:
                yield entry


def _in_turn(state: state_views.StateView, now: float) -> Iterator[queues.Waiting]:
    """Return the waiting gangs in scheduling order; in mode ``quick`` only those that may no longer be overtaken.

    Within a priority, the gangs that are protected only against lower priorities come last.
    """
    queue, lowest = state.queue, state.queue.lowest_priority()
    if not state.config.rules.by_deadline:
        return queue_order.in_turn(state, queue.in_order())
    if not state.ledger.tree.fair:
        both = queue.past_deadline(now), queue.past_priority_deadline(now, lowest)
        return queue_order.in_turn(state, heapq.merge(*both, key=lambda entry: entry.key[0]))

    def position(entry: queues.Waiting) -> tuple[float, ...]:
        return (1, *entry.priority_key, entry.turn) if entry.is_between_deadlines(now) else (0, *entry.key, entry.turn)

    def late(line: queues.Line) -> Iterator[queues.Waiting]:
        yield from itertools.takewhile(lambda entry: entry.key[1] <= now, (entry for _, _, entry in line.order))
        if line.priority > lowest:
            yield from sorted((entry for _, _, entry in line.order if entry.is_between_deadlines(now)), key=position)

    return queue_order.lines_in_turn(state, late, position)


def _waits_for_calendar(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether advance reservations leave too few nodes for a gang, even in an otherwise empty cluster.

    Such a gang gets no nodes reserved, so that others do not starve behind it.
    """
    nodes = exclusions.against(state, gang).nodes
    own = state.reservations.starving
    if not nodes or (own is not None and own.owner is gang and own.nodes and own.nodes.isdisjoint(nodes)):
        return False
    idle = node_capacity.empty_fleet(state.scoring.topology)
    return not engine.fits(idle, gangs.closed_to(gang, nodes), state.scoring, state.tiers)


def lacks_capacity(state: state_views.StateView, entry: queues.Waiting) -> bool:
    """Return whether a waiting gang is within quota but failed its last placement attempt."""
    return entry.shape.refusal is not None and exclusions.quota_allows(state, entry)


def in_vain(state: state_views.StateView) -> bool:
    """Return whether the starving gang's reserved nodes can no longer let it start.

    Either one of them is down or in an advance reservation, or no gang runs on them and it still does not fit, because
    of a failed device or pods outside Muster's gangs.
    """
    reserved, fleet = state.reservations.starving, state.scoring.topology
    if reserved is None or not reserved.nodes:
        return False
    rows = [fleet.row.get(name, -1) for name in reserved.nodes]
    if any(row < 0 or not state.snapshot.up[row] for row in rows):
        return True
    if not reserved.nodes.isdisjoint(exclusions.against(state, reserved.owner).nodes):
        return True
    entry = state.queue.waiting.get(reserved.owner.name)
    if entry is None or not entry.shape.blocked or any(map(state.held.on_node, rows)):
        return False
    if any(grant.node in rows for grant in state.foreign.awaited_by(reserved.owner)):
        return False
    return not any(grant.node in rows for _, grants in hidden_grants(state) for grant in grants)


def hidden_grants(state: state_views.StateView) -> Iterator[tuple[gangs.Gang, tuple[snapshots.Grant, ...]]]:
    """Yield each running gang whose devices cannot be tracked yet, with the resources that its end will free, if any."""
    counted: set[str] = set()
    for gang, holders, _ in state.records.hidden.values():
        taken = [state.foreign.taken(holder) for holder in holders if holder not in counted]
        counted.update(holders)
        if grants := tuple(grant for grant in taken if grant is not None):
            yield gang, grants


def _whole(state: state_views.StateView, entry: queues.Waiting) -> gangs.Gang:
    """Return the gang to reserve nodes for: trimmed to its quota, plus the pods that its controller will create later."""
    asked = placing.asked(state, state.ledger.startable(entry.gang))
    whole = entry.gang.minimum == entry.gang.size
    return followed_gangs.with_followers(asked, state.scoring.topology) if whole else asked


def _choose(state: state_views.StateView, gang: gangs.Gang, now: float) -> tuple[frozenset[str], float]:
    """Choose the nodes to reserve for a starving gang; return them with its expected start, or -inf outside ``quick``."""
    if state.config.rules.by_deadline:
        ends = list(zip(gang_times.expected_ends(state), (each.placement.grants for each in state.held), strict=True))
        of_gangs = list(ends)
        for other, grants in hidden_grants(state):
            ends.append(
                (now + gang_times.left_s(state, other, now - state.records.hidden[other.name].started_at), grants)
            )
        nodes, needed_at = earliest(state.search, gang, ends, now)
        if not nodes and (awaited := state.foreign.awaited_by(gang)):
            last = max([now, *(end for end, _ in of_gangs if end < math.inf)]) + REST_S
            nodes, _ = earliest(state.search, gang, [*of_gangs, (last, awaited)], now)
        return nodes, needed_at
    # Nodes with terminating pods become free first, and would go to later gangs. Holders that represent a hidden gang
    # only go when that gang does.
    hidden = {holder for each in state.records.hidden.values() for holder in each.holders}
    search = state.search.on(state.capacity.open_soon(gang, but=hidden)) if state.foreign.ending else state.search
    running = [(holding.gang, holding.placement.grants) for holding in state.held]
    return least_used(search, gang, [*running, *hidden_grants(state)]), -math.inf


def earliest(
    search: searches.Search, gang: gangs.Gang, ends: Sequence[End], now: float
) -> tuple[frozenset[str], float]:
    """Return the nodes on which a gang can start soonest, and that time; or no nodes and the time to search again."""

    def place(time: float) -> label_values.Answer:
        free = search.snapshot.copy()
        bulk.release_all(free, [grant for end, grants in ends if end <= time for grant in grants])
        return separate_roles.place_later(search.on(free), gang)

    if gang.label_rules or gang.roles_apart:  # The engine ignores the rules among a gang's pods.
        times = [*sorted({end for end, _ in ends if end < math.inf}), math.inf]
        first = bisect.bisect(times[:-1], False, key=lambda time: isinstance(place(time), placements.Placement))
        time = times[first]
        answer = place(time) if time < math.inf else None
    else:
        ahead = backfill.shadow(search.snapshot, gang, ends, search.score, search.tiers)
        time = ahead.time
        answer = engine.place(ahead.at_start, gang, search.score, search.tiers) if time < math.inf else None
    return (_names(search, answer), time) if isinstance(answer, placements.Placement) else (frozenset(), now + REST_S)


def least_used(
    search: searches.Search, gang: gangs.Gang, running: Iterable[tuple[gangs.Gang, tuple[snapshots.Grant, ...]]]
) -> frozenset[str]:
    """Return the nodes on which a gang would fit after the fewest running GPUs are freed.

    The result is empty if the gang would not fit even without any running gang.
    """
    lower = gang.priority - 1  # This makes every running gang a possible victim.
    victims = [
        victim_search.Running(replace(other, priority=lower, preemptible=True), grants, max(1, other.gpus))
        for other, grants in running
    ]
    plan = preemption.preempt(search.snapshot, gang, search.score, victims, search.tiers, TRIALS)
    if isinstance(plan, reasons.Rejection):
        return frozenset()
    answer: label_values.Answer = plan.placement
    if label_values.is_broken(search.snapshot.topology, gang, plan.placement):
        answer = label_values.place(search.on(victim_search.without(search.snapshot, victims)), gang)
    if gang.roles_apart and isinstance(answer, placements.Placement):
        answer = separate_roles.parted(search.on(victim_search.without(search.snapshot, victims)), gang, answer)
    return _names(search, answer) if isinstance(answer, placements.Placement) else frozenset()


def _names(search: searches.Search, placement: placements.Placement) -> frozenset[str]:
    return frozenset(search.snapshot.topology.nodes[node].name for node in placement.nodes)
