"""Reserves quota for gangs that are past their starvation deadline, and that a ceiling or their nominal quota limits.

In mode ``fifo`` that is every gang, so no gang of a tenant goes before an earlier one of the same tenant.
"""

import functools
import math
from collections.abc import Callable, Iterable, Iterator

from scheduler.core.gang import machine_state, state_views
from scheduler.core.gang.constraints import followed_gangs
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.gang.queries import exclusions, gang_times
from scheduler.core.gang.reservations import endless_gangs, idle_budget
from scheduler.core.gang.tenants import tenant_trees
from scheduler.core.model import gangs
from scheduler.core.placement import engine
from scheduler.core.placement.feasibility import node_capacity

Ends = Callable[[str], list[tuple[float, gangs.Gang]]]
"""Returns the running gangs below a node of the tree of tenants, in the order of their expected ends."""


def update(state: machine_state.MachineState) -> None:
    """Replace the reservations of quota with those that are needed now."""
    before = state.reservations.of(Purpose.QUOTA)
    if not (state.ledger.quotas or before):
        return
    state.reservations.reset(Purpose.QUOTA, needed(state, remembers=True))
    for entry in filter(None, map(state.queue.waiting.get, before)):
        is_over = not (entry.at_front or entry.gang.name in state.reservations.of(Purpose.QUOTA))
        if is_over and endless_gangs.EndlessGangs(state).blockers(entry):
            idle_budget.give_up(state, entry)
    for name, each in state.reservations.of(Purpose.QUOTA).items():
        entry = state.queue.waiting[name]
        if each.key == entry.key:
            entry.reserved_since = min(entry.reserved_since, state.now)
            begun = state.drains.has_begun(entry.number, entry.gang.tenant)
            begins = not begun and idle_budget.applies_to(state, entry.gang) and not _is_within_quota(state, entry)
            if begins or (begun and name not in before):
                idle_budget.drain_quota(state, entry)
        if each.needed_at > -math.inf:
            entry.quota_backfill_until = min(entry.quota_backfill_until, each.needed_at)


def give_up_overtaken(state: machine_state.MachineState) -> None:
    """End each quota reservation whose quota is taken by one higher-priority job of the same tenant after another."""
    for name, reserved in state.reservations.of(Purpose.QUOTA).items():
        entry, tenant = state.queue.waiting.get(name), reserved.owner.tenant
        if entry and state.drains.has_begun(entry.number, tenant) and not _is_within_quota(state, entry):
            own = (each for each in state.held if each.gang.tenant == tenant)
            recent = (each for each in own if each.ran_s(state.now) < gang_times.endless_after_s(each.gang))
            if idle_budget.note_overtakers(state, entry, recent, reserved.needed_at):
                idle_budget.give_up(state, entry)


def needed(state: state_views.StateView, remembers: bool = False) -> dict[str, Reservation]:
    """Compute the quota reservations for gangs past their starvation deadline, by gang name.

    Each tenant gets at most two: for its first quota-blocked gang, and for the first earlier one that lacks capacity.
    """
    tree, fifo = state.ledger.tree, state.config.rules.is_strict
    has_tasks = any(line.guaranteed for lines in state.queue.lines.values() for line in lines.values())
    if not state.ledger.quotas or not (tree.limited or fifo or has_tasks):
        return {}
    late: dict[str, list[queues.Waiting]] = {}
    limited = {tenant for tenant in state.queue.of_tenant if fifo or tree.has_ceiling(tenant)}
    for shape in state.queue.shapes.values():
        if (
            (shape.tenant in limited or (has_tasks and _lacks_cover(state, shape)))
            and (entry := endless_gangs.first_active(state, shape))
            and is_past_deadline(state, entry)
        ):
            late.setdefault(shape.tenant, []).append(entry)
    endless, lowest = endless_gangs.EndlessGangs(state, remembers), state.queue.lowest_priority()

    def with_prospect(entries: list[queues.Waiting]) -> Iterator[queues.Waiting]:
        for each in sorted(entries, key=lambda each: each.key):
            applies = each.gang.priority > lowest or idle_budget.excludes_equals(state, each, state.now)
            if fifo or (applies and _fits_alone(state, each, remembers) and not endless.blockers(each)):
                yield each

    chosen = (entry for entries in late.values() for entry in _first(state, with_prospect(entries)))
    ends = functools.cache(functools.partial(_ends, state))
    return {entry.gang.name: _reservation(state, entry, ends, endless.next_at) for entry in chosen}


def _lacks_cover(state: state_views.StateView, shape: queues.Shape) -> bool:
    """Return whether the gangs of a request group exceed their quota, and avoid borrowing because they cannot restart."""
    entry = shape.head()
    return entry is not None and entry.gang.avoids_borrowing and not state.ledger.is_within_limits(entry.gang)


def _fits_alone(state: state_views.StateView, entry: queues.Waiting, remembers: bool) -> bool:
    """Return whether a waiting gang would fit on the healthy, unbooked nodes if no other gang ran.

    With `caches_results`, the answer is stored in the request group for `endless_gangs.CACHE_TTL_S`.
    """
    fits, until = entry.shape.fits_alone
    if until <= state.now:
        fleet, booked = state.scoring.topology, exclusions.against(state, entry.gang).nodes
        idle = state.capacity.idle_for(entry.gang) or node_capacity.empty_fleet(fleet)
        gang = followed_gangs.with_followers(gangs.closed_to(entry.gang, booked), fleet)
        fits = engine.fits(idle, gang, state.scoring, state.tiers)
        if remembers:
            entry.shape.fits_alone = fits, state.now + endless_gangs.FRESH_S
    return fits


def is_past_deadline(state: state_views.StateView, entry: queues.Waiting) -> bool:
    """Return whether a gang may no longer be overtaken, at least not by a waiting gang of lower priority."""
    return state.config.rules.is_strict or state.queue.deadline_of(entry) <= state.now


def _first(state: state_views.StateView, entries: Iterable[queues.Waiting]) -> Iterator[queues.Waiting]:
    """Yield the gangs of one tenant that get quota reserved.

    These are the first quota-blocked gang and the first earlier one that only lacks capacity. In ``fifo`` it is the
    first gang whose quota can ever suffice.
    """
    ledger, lacks_capacity = state.ledger, False
    for entry in entries:
        gang, shape = entry.gang, entry.shape
        if state.config.rules.is_strict:
            refused = ledger.refusal(gang)
            if refused is None or not refused.permanent:
                yield entry
                return
        elif ledger.beyond_guarantee(gang, shape.least_milli):
            continue  # Quota that other gangs free would not help it.
        elif not _is_within_quota(state, entry):
            if ledger.reaches(gang):  # Otherwise other tenants need that quota within their nominal quotas.
                yield entry
                return
        elif not lacks_capacity and shape.least_milli:
            # Reserved quota is only useful if the gang has nodes reserved, or was not rejected since capacity was
            # freed.
            lacks_capacity = (
                not shape.is_still_refused(state.snapshot.free_gpus) or _own_nodes(state, entry) is not None
            )
            if lacks_capacity:
                yield entry


def _is_within_quota(state: state_views.StateView, entry: queues.Waiting) -> bool:
    """Return whether quota allows a waiting gang's minimum size, using its cached cost where that suffices."""
    if state.ledger.tree.by_model or state.ledger.tree.withheld_models or entry.gang.avoids_borrowing:
        return state.ledger.is_within_limits(entry.gang)
    return state.ledger.allows_more(entry.gang.tenant, entry.shape.least_milli)


def _own_nodes(state: state_views.StateView, entry: queues.Waiting) -> Reservation | None:
    own = state.reservations.of(Purpose.STARVING).get(entry.gang.name)
    return own if own is not None and own.nodes else None


def _reservation(state: state_views.StateView, entry: queues.Waiting, ends: Ends, review_at: float) -> Reservation:
    gang, before = entry.gang, entry.quota_backfill_until
    if not state.config.rules.by_deadline:
        needed_at = -math.inf
    elif not gang_times.allows_backfill(state, gang):
        needed_at = min(before, state.now)
    elif state.ledger.is_within_limits(gang):
        needed_at = own.needed_at if (own := _own_nodes(state, entry)) else -math.inf
    else:
        needed_at = before if before < math.inf else _free_at(state, entry, ends)
    quota, borrows = entry.shape.least_milli, state.ledger.exceeds_own(gang)
    against_equals = state.config.rules.is_strict or idle_budget.excludes_equals(state, entry, state.now)
    key = entry.key if against_equals else entry.behind_equals
    return Reservation(Purpose.QUOTA, gang, key, quota=quota, borrows=borrows, needed_at=needed_at, review_at=review_at)


def _ends(state: state_views.StateView, node: str) -> list[tuple[float, gangs.Gang]]:
    """Return the expected end of each placed gang of the tenant `node` and of its descendants, earliest first."""
    tenants = {each for each in state.held.tenants() if node in (*state.ledger.tree[each].path, tenant_trees.ROOT)}
    ends = [(gang_times.expected_end(state, each), each) for each in state.held if each.gang.tenant in tenants]
    return [(end, each.counted()) for end, each in sorted(ends, key=lambda each: (each[0], each[1].decision))]


def _free_at(state: state_views.StateView, entry: queues.Waiting, ends: Ends) -> float:
    """Estimate when enough running gangs will have finished for the quota to allow a waiting gang, or return -inf.

    This counts the gangs of its tenant, and of borrowing tenants under the same limit.
    """
    gang, ledger, trial = entry.gang, state.ledger, state.ledger.trial()
    for end, own in ends(ledger.use.highest_near(gang.tenant, ledger.least(gang))):
        if own.tenant == gang.tenant or ledger.borrows(own.tenant):
            trial.charge(own, -1)
            if trial.is_within_limits(gang):
                return end if end < math.inf else -math.inf
    return -math.inf
