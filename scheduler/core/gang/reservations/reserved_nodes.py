"""Reserves nodes for starving gangs: those that are past their starvation deadline, lack capacity, and can get it.

Each gets a reservation unless it can use a node that is reserved for one ahead of it. So equal nodes have one
reservation at a time, and node pools do not wait for each other.

Mode ``quick`` reserves the nodes on which the gang can start soonest, and moves it to the front of its priority until it
starts. Gangs may backfill if they finish before the earliest start that was ever predicted, and after that time as
`overdue_starts` allows. `idle_budget` bounds the cost. The other modes have no run times, and choose the nodes with the
fewest GPUs in use.

When a predicted start passes, the nodes are chosen again, and kept for at least as long as the start is overdue by then.
Otherwise the reservation could hop for ever to the nodes whose jobs are too young to have overrun.

A gang that is only past its `priority_deadline`, or waits for a debt to be paid, gets nodes while a lower-priority gang
waits for the same ones. Gangs of equal priority may still use those, and they add no debt.
"""

import heapq
import itertools
import math
from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import replace

from scheduler.core.gang import machine_state, state_views
from scheduler.core.gang.constraints import followed_gangs, one_model
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import AHEAD_OF_ALL, Purpose, Reservation
from scheduler.core.gang.queries import (
    evictable_backfill,
    exclusions,
    gang_times,
    node_pools,
    placing,
    queue_order,
    unplanned_victims,
)
from scheduler.core.gang.reservations import endless_gangs, idle_budget, node_choice, overdue_starts, unlent_nodes
from scheduler.core.model import gangs
from scheduler.core.placement import engine
from scheduler.core.placement.feasibility import node_capacity

REST_S = 60.0
"""Pause before the next search for a gang that would not fit even after all others have ended."""


def update(state: machine_state.MachineState, now: float) -> None:
    """Reserve nodes for the starving gangs whose turn it is, keeping the reservations that are still valid."""
    if state.config.rules.by_deadline and not state.queue.has_late_gangs(now):
        _release(state, state.reservations.starving)
        return
    endless = endless_gangs.EndlessGangs(state, remembers=True)
    for entry in state.queue.at_front():
        if endless.blockers(entry) or _is_outranked(state, entry, endless):
            idle_budget.give_up(state, entry)
    ahead = _uninterruptible(state, now, endless)
    while reserved := _reserve_next(state, now, endless, ahead):
        ahead.append(overdue_starts.extend_backfill(state, reserved))
    _release(state, [each for each in state.reservations.starving if each not in ahead])


def _reserve_next(
    state: machine_state.MachineState, now: float, endless: endless_gangs.EndlessGangs, ahead: Sequence[Reservation]
) -> Reservation | None:
    """Keep or make the reservation that follows those `ahead`, and return it; None if no gang is left to get one."""
    for entry in _starving(state, now, endless, ahead):
        if own := _valid(state, entry, now, endless, ahead):
            if own not in state.reservations.starving:
                _release(state, [each for each in state.reservations.starving if each.is_for(entry.gang)])
                state.reservations.add(own)
            return own
        # Its pods without GPUs, and those that come later, may fit in other pools too.
        gang = gangs.closed_to(_whole(state, entry), {node for each in ahead for node in each.nodes})
        nodes, start = _choose_on_one_model(state, gang, endless.staying(entry.gang), now)
        if nodes:
            nodes, start = unlent_nodes.widened(state, entry.gang, nodes, start, endless.staying(entry.gang))
            _release(state, [each for each in state.reservations.starving if each.is_for(entry.gang)])
            return _reserve(state, entry, nodes, start, endless)
        entry.shape.reserve_after = now + REST_S
    return None


def _is_outranked(
    state: machine_state.MachineState, entry: queues.Waiting, endless: endless_gangs.EndlessGangs
) -> bool:
    """Record it if only jobs that have overtaken a gang run on its reserved nodes; return whether that has recurred."""
    if (reserved := state.reservations.of(Purpose.STARVING).get(entry.gang.name)) is None:
        return False
    row, staying = state.scoring.topology.row, endless.staying(entry.gang)
    there = (each for node in reserved.nodes if node in row for each in state.held.on_node(row[node]))
    staying |= evictable_backfill.backfillers(state, entry.gang.name)
    holders = (each for each in there if each.gang.name not in staying)
    return idle_budget.note_overtakers(state, entry, holders, reserved.predicted_at)


def after_loss(state: machine_state.MachineState) -> None:
    """After devices were lost, release each starving gang's reservation whose nodes can no longer hold the gang."""
    state.queue.forget_prospects()
    for reserved in state.reservations.starving:
        if entry := state.queue.waiting.get(reserved.owner.name):
            there = gangs.closed_to(_whole(state, entry), state.scoring.topology.row.keys() - reserved.nodes)
            if not _choose(state, there, endless_gangs.EndlessGangs(state).staying(entry.gang), state.now).nodes:
                _release(state, [reserved])


def _reserve(
    state: machine_state.MachineState,
    entry: queues.Waiting,
    nodes: frozenset[str],
    start: float,
    endless: endless_gangs.EndlessGangs,
) -> Reservation:
    """Reserve nodes on which a gang is expected to start at the time `start`."""
    gang, now = entry.gang, state.now
    until = start if gang_times.allows_backfill(state, gang) else now
    against_equals = idle_budget.excludes_equals(state, entry, now)
    if against_equals:
        entry.reserved_since = min(entry.reserved_since, now)
    if against_equals and idle_budget.applies_to(state, gang):
        state.queue.move(entry, at_front=True, is_large=entry.is_large)
        limit = idle_budget.drain_nodes(state, entry, nodes, until)
    else:
        limit = entry.backfill_until = min(entry.backfill_until, until)
    key = queue_order.standing(state, gang, entry.key) if against_equals else entry.behind_equals
    review_at = min(max(start, now + (now - limit)) if start >= now else math.inf, endless.next_at)
    beside = _staying_on(state, nodes, endless.staying(gang))
    reserved = Reservation(
        Purpose.STARVING, gang, key, nodes, needed_at=limit, review_at=review_at, beside=beside, predicted_at=limit
    )
    state.reservations.add(reserved)
    if entry.shape.count > 1:
        entry.shape.blocked = False  # The rejection may have been that of an identical gang, with fewer rights.
    return reserved


def release_ended(state: machine_state.MachineState) -> bool:
    """Release the reservations of starving gangs that no longer wait, or whose nodes or quota endless gangs have taken.

    Returns whether there were any.
    """
    endless = endless_gangs.EndlessGangs(state)

    def has_ended(reserved: Reservation) -> bool:
        if (entry := state.queue.waiting.get(reserved.owner.name)) is None:
            return True
        lacks_quota = not state.ledger.allows(entry.gang) and bool(endless.blockers(entry))
        return lacks_quota or _is_taken_for_good(state, reserved, endless)

    ended = list(filter(has_ended, state.reservations.starving))
    _release(state, ended)
    return bool(ended)


def _release(state: machine_state.MachineState, ended: Iterable[Reservation]) -> None:
    for each in ended:
        state.reservations.remove(Purpose.STARVING, each.owner.name)
        state.queue.unblock(state.snapshot.free_gpus)  # Gangs may have been rejected only because of it.


def is_current(state: state_views.StateView, now: float) -> bool:
    """Return whether the right starving gangs have node reservations, and all of those are still valid."""
    endless = endless_gangs.EndlessGangs(state)
    ahead = _uninterruptible(state, now, endless)
    while entry := next(_starving(state, now, endless, ahead), None):
        own = _valid(state, entry, now, endless, ahead)
        if own is None or own not in state.reservations.starving:
            return False
        if own.needed_at != overdue_starts.backfill_limit(state, own):
            return False
        ahead.append(own)
    return len(ahead) == len(state.reservations.starving)


def _uninterruptible(
    state: state_views.StateView, now: float, endless: endless_gangs.EndlessGangs
) -> list[Reservation]:
    """Return the existing reservations that stay ahead of all new ones: valid ones that no higher priority competes for.

    In mode ``quick`` there are none.
    """
    owners = () if state.config.rules.by_deadline else state.reservations.of(Purpose.STARVING)
    entries = filter(None, map(state.queue.waiting.get, owners))
    kept = (entry for entry in entries if not _yields(state, entry, now, endless))
    return [own for entry in kept if (own := _valid(state, entry, now, endless))]


def _yields(
    state: state_views.StateView, entry: queues.Waiting, now: float, endless: endless_gangs.EndlessGangs
) -> bool:
    """Return whether a starving gang of higher priority competes for the nodes of a gang that has a reservation.

    Higher priorities may overtake the reservation for ever, so none of them can wait for its end.
    """
    starving = _starving(state, now, endless, ())
    higher = itertools.takewhile(lambda each: each.gang.priority > entry.gang.priority, starving)
    return any(node_pools.compete(state, each, entry) for each in higher)


def _valid(
    state: state_views.StateView,
    entry: queues.Waiting,
    now: float,
    endless: endless_gangs.EndlessGangs,
    ahead: Sequence[Reservation] = (),
) -> Reservation | None:
    """Return a gang's reservation, or None if it has none or its nodes have to be chosen again.

    A gang that begins or ceases to borrow keeps its nodes, under a new key. In a tenant that is at its quota, any job
    that ends or starts can change that, and a new choice would give up the GPUs that are free by then.
    """
    own = state.reservations.of(Purpose.STARVING).get(entry.gang.name)
    if own is None or now >= own.review_at or any(own.nodes & each.nodes for each in ahead):
        return None
    if is_in_vain(state, own) or _is_taken_for_good(state, own, endless):
        return None
    against_equals = idle_budget.excludes_equals(state, entry, now)
    key = queue_order.standing(state, entry.gang, entry.key) if against_equals else entry.behind_equals
    if own.key == key or not state.config.rules.by_deadline:
        return own
    return (
        replace(own, key=key)
        if against_equals and own.key in (entry.key, queue_order.after_owners(entry.key))
        else None
    )


def _is_taken_for_good(
    state: state_views.StateView, reserved: Reservation, endless: endless_gangs.EndlessGangs
) -> bool:
    """Return whether an endless gang has started on the reserved nodes, or they are withheld indefinitely."""
    staying = _staying_on(state, reserved.nodes, endless.staying(reserved.owner))
    return not (staying <= reserved.beside and reserved.nodes.isdisjoint(_never_lent(state, reserved.owner)))


def _staying_on(state: state_views.StateView, nodes: frozenset[str], staying: frozenset[str]) -> frozenset[str]:
    row = state.scoring.topology.row
    rows = [row[node] for node in nodes if node in row] if staying else []
    return staying.intersection(each.gang.name for node in rows for each in state.held.on_node(node))


def _never_lent(state: state_views.StateView, gang: gangs.Gang) -> set[str]:
    """Return the nodes that a service may not use, because they are reserved for gangs within a nominal quota.

    Only the reservations of gangs that may wait for ever count. The result is empty if `gang` is not a service.
    """
    against = exclusions.against(state, gang, AHEAD_OF_ALL) if gang.serves else exclusions.NOTHING
    return {node for each in against.reservations if each.services_only for node in each.nodes}


def _starving(
    state: state_views.StateView, now: float, endless: endless_gangs.EndlessGangs, ahead: Sequence[Reservation]
) -> Iterator[queues.Waiting]:
    """Yield the starving gangs that may reserve nodes in addition to the reservations `ahead`, in order.

    Only the first of identical gangs is yielded. A reservation that has begun gives way to higher priorities and to
    other tenants' gangs within nominal quota, but not to a change of fair shares.
    """
    shapes = node_pools.shapes_outside(state, ahead)
    if not shapes:
        return
    lowest, seen = dict[int, float](), set[tuple[queues.Shape, int]]()

    def has_lower_rival(entry: queues.Waiting) -> bool:
        if (nodes := node_pools.usable(state, entry.shape)) not in lowest:
            lowest[nodes] = node_pools.lowest_priority(state, nodes)
        return entry.gang.priority > lowest[nodes]

    def is_able(entry: queues.Waiting) -> bool:
        gang, same = entry.gang, (entry.shape, entry.negated_priority)
        if same in seen or endless_gangs.was_idle(state, gang):
            return False
        seen.add(same)
        applies = has_lower_rival(entry) or idle_budget.excludes_equals(state, entry, now)
        return applies and _would_gain(state, entry, now, endless)

    def standing(entry: queues.Waiting) -> queues.Key:
        return queue_order.standing(state, entry.gang, (entry.negated_priority, 0, 0))

    front = (each for each in state.queue.at_front() if each.shape in shapes)
    begun = list(filter(is_able, sorted(front, key=lambda each: (standing(each), state.drains.turn(each.number)))))
    for entry in heapq.merge(begun, _in_turn(state, now, shapes), key=standing):
        rivals = (each for each in begun if now >= each.shape.reserve_after and node_pools.compete(state, each, entry))
        own = next(
            (
                each
                for each in rivals
                if (each.gang.tenant, each.negated_priority) == (entry.gang.tenant, entry.negated_priority)
            ),
            None,
        )
        if own is entry or (own is None and is_able(entry) and not _overtakes_again(state, entry, now, endless, ahead)):
            yield entry


def _would_gain(
    state: state_views.StateView, entry: queues.Waiting, now: float, endless: endless_gangs.EndlessGangs
) -> bool:
    """Return whether reserved nodes would let a waiting gang start."""
    if now < entry.shape.reserve_after or not lacks_capacity(state, entry):
        return False
    return not (_waits_for_calendar(state, entry.gang) or endless.blockers(entry))


def _overtakes_again(
    state: state_views.StateView,
    entry: queues.Waiting,
    now: float,
    endless: endless_gangs.EndlessGangs,
    ahead: Sequence[Reservation],
) -> bool:
    """Return whether a new reservation would block an earlier starving gang that later gangs have already overtaken.

    Otherwise two node pools might never be unreserved at the same time, and a gang that needs both would never get a
    reservation.
    """
    if not ahead or entry.gang.name in state.reservations.of(Purpose.STARVING):
        return False

    def position(each: queues.Waiting) -> queues.Key:
        return queue_order.standing(state, each.gang, (each.negated_priority, each.deadline, each.number))

    def was_overtaken(other: queues.Waiting) -> bool:
        found = (each for each in node_pools.reservations_in(state, other) if each in ahead)
        owners = [position(state.queue.waiting[each.owner.name]) for each in found]
        return bool(owners) and position(other) < min(position(entry), *owners)

    heads = filter(None, (endless_gangs.first_active(state, shape) for shape in state.queue.shapes.values()))
    late = (each for each in heads if each.deadline <= now and node_pools.compete(state, each, entry))
    return any(was_overtaken(each) and _would_gain(state, each, now, endless) for each in late)


def _in_turn(state: state_views.StateView, now: float, shapes: Container[queues.Shape]) -> Iterator[queues.Waiting]:
    """Return the gangs of some request groups that may no longer be overtaken, in their order for reservations.

    Within a priority, the gangs that are protected only against lower priorities come last.
    """
    queue, lowest = state.queue, state.queue.lowest_priority()

    def wanted(entries: Iterable[queues.Waiting]) -> Iterator[queues.Waiting]:
        return (entry for entry in entries if entry.shape in shapes)

    if not state.config.rules.by_deadline:
        every = queue.in_order() if state.config.patience_s else ()
        return queue_order.in_turn(state, (entry for entry in wanted(every) if entry.deadline <= now))
    if not state.ledger.tree.has_tenant_objects:
        both = queue.past_deadline(now), queue.past_priority_deadline(now, lowest)
        return queue_order.in_turn(state, wanted(heapq.merge(*both, key=lambda entry: entry.negated_priority)))

    def position(entry: queues.Waiting) -> tuple[float, ...]:
        return (1, *entry.priority_key, entry.turn) if entry.is_between_deadlines(now) else (0, *entry.key, entry.turn)

    def late(line: queues.Line) -> Iterator[queues.Waiting]:
        yield from line.past_deadline(now)
        if line.priority > lowest:
            yield from sorted((entry for _, _, entry in line.order if entry.is_between_deadlines(now)), key=position)

    return queue_order.lines_in_turn(state, lambda line: wanted(late(line)), position)


def _waits_for_calendar(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether advance reservations leave too few nodes for a gang, even in an otherwise empty cluster.

    Such a gang gets no nodes reserved, so that others do not starve behind it.
    """
    nodes = exclusions.against(state, gang).nodes
    own = state.reservations.of(Purpose.STARVING).get(gang.name)
    if not nodes or (own is not None and own.owner is gang and own.nodes and own.nodes.isdisjoint(nodes)):
        return False
    idle = node_capacity.empty_fleet(state.scoring.topology)
    return not engine.fits(idle, gangs.closed_to(gang, nodes), state.scoring, state.tiers)


def lacks_capacity(state: state_views.StateView, entry: queues.Waiting) -> bool:
    """Return whether a waiting gang is within quota but failed its last placement attempt."""
    # A change of the cluster clears all rejections, but must not end a reservation.
    is_reserved = entry.at_front or entry.gang.name in state.reservations.of(Purpose.STARVING)
    return (is_reserved or entry.shape.refusal is not None) and exclusions.quota_allows(state, entry)


def is_in_vain(state: state_views.StateView, reserved: Reservation) -> bool:
    """Return whether a starving gang's reserved nodes can no longer let it start.

    Either one of them is down or in an advance reservation, or no job runs on them and it still does not fit, because
    of a failed device or pods outside Muster's gangs.
    """
    fleet = state.scoring.topology
    if not reserved.nodes:
        return False
    rows = [fleet.row.get(name, -1) for name in reserved.nodes]
    if any(row < 0 or not state.snapshot.up[row] for row in rows):
        return True
    if not reserved.nodes.isdisjoint(exclusions.against(state, reserved.owner).nodes):
        return True
    entry = state.queue.waiting.get(reserved.owner.name)
    awaited = (each for row in rows for each in state.held.on_node(row) if each.gang.name not in reserved.beside)
    if entry is None or not entry.shape.blocked or any(awaited):
        return False
    if any(grant.node in rows for grant in state.foreign.awaited_by(reserved.owner)):
        return False
    return not any(grant.node in rows for _, grants in node_choice.hidden_grants(state) for grant in grants)


def _whole(state: state_views.StateView, entry: queues.Waiting) -> gangs.Gang:
    """Return the gang to reserve nodes for: trimmed to its quota, plus the pods that its controller will create later."""
    asked = gangs.closed_to(
        placing.restricted_request(state, state.ledger.trimmed_to_quota(entry.gang)), _never_lent(state, entry.gang)
    )
    whole = entry.gang.minimum == entry.gang.size
    return followed_gangs.with_followers(asked, state.scoring.topology) if whole else asked


def _choose_on_one_model(
    state: state_views.StateView, gang: gangs.Gang, staying: frozenset[str], now: float
) -> node_choice.NodesAndStart:
    """Choose the nodes to reserve for a gang, and return them with its expected start.

    If the gang would decline the mix of GPU models on those nodes, use the one model on which it can start soonest.
    """
    first = _choose(state, gang, staying, now)
    rows = (state.scoring.topology.row[node] for node in first.nodes)
    ways = one_model.instead_of(state.config, state.scoring, gang, rows)
    staying = endless_gangs.outlasting(state, state.queue.waiting[gang.name]) if ways else staying
    others = (_choose(state, way, staying, now) for way in ways)
    return min((each for each in others if each.nodes), key=lambda each: each.start, default=first)


def _choose(
    state: state_views.StateView, gang: gangs.Gang, staying: frozenset[str], now: float
) -> node_choice.NodesAndStart:
    """Choose the nodes to reserve for a gang, and return them with its expected start, or -inf if that is unknown.

    The `staying` gangs are assumed never to end. The GPUs of the gang's backfillers, and of the unmanaged pods that it
    can preempt, count as free. No nodes are returned if the gang would never fit.
    """
    backfillers = evictable_backfill.backfillers(state, gang.name)
    lent = [grant for name in sorted(backfillers) for grant in state.held[name].placement.grants]
    staying |= backfillers
    victims = unplanned_victims.unmanaged(state, gang)
    if not state.config.rules.by_deadline:
        # Nodes with terminating pods become free first, and would go to later gangs.
        search = (
            state.search.on(node_choice.free_later(state, gang, lent, victims))
            if state.foreign.ending or lent or victims
            else state.search
        )
        ending = ((other, grants) for other, grants in node_choice.running(state) if other.name not in staying)
        if (nodes := node_choice.least_used(search, gang, ending)) or not state.config.rules.by_deadline:
            return node_choice.NodesAndStart(nodes, -math.inf)
    # A gang that neither has an end nor stays is terminating, or can be preempted.
    of_gangs = [
        (next(time for time in (end, each.check_at, now + REST_S) if time < math.inf), each.placement.grants)
        for end, each in zip(gang_times.expected_ends(state), state.held, strict=True)
        if each.gang.name not in staying
    ]
    lent += state.foreign.taken_by(sorted(victims))
    of_gangs += [(now, tuple(lent))] if lent else []
    of_hidden = [
        (now + gang_times.left_s(state, other, now - state.records.hidden[other.name].started_at), grants)
        for other, grants in node_choice.hidden_grants(state)
    ]
    nodes, start = node_choice.earliest(state.search, gang, [*of_gangs, *of_hidden], now)
    if not nodes and (awaited := state.foreign.awaited_by(gang, but=victims)):
        last = max([now, *(end for end, _ in of_gangs)]) + REST_S
        later = node_choice.earliest(state.search, gang, [*of_gangs, (last, awaited)], now)
        return node_choice.NodesAndStart(later.nodes, now + REST_S)
    return node_choice.NodesAndStart(nodes, start)
