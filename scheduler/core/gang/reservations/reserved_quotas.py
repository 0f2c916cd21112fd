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

type ExpectedEndsByTenant = Callable[[str], list[tuple[float, gangs.Gang]]]
"""Returns the running gangs below a node of the tree of tenants, in the order of their expected ends."""


def refresh_quota_reservations(state: machine_state.MachineState) -> None:
    """Replace the reservations of quota with those that are needed now."""
    before = state.reservations.with_purpose(Purpose.QUOTA)
    if not (state.ledger.quotas or before):
        return
    state.reservations.replace_all_with_purpose(Purpose.QUOTA, compute_needed_reservations(state, caches_results=True))
    for entry in filter(None, map(state.queue.waiting.get, before)):
        is_over = not (
            entry.is_at_front_of_priority or entry.gang.name in state.reservations.with_purpose(Purpose.QUOTA)
        )
        if is_over and endless_gangs.EndlessGangs(state).find_endless_blockers(entry):
            idle_budget.abandon_started_reservations(state, entry)
    for name, each in state.reservations.with_purpose(Purpose.QUOTA).items():
        entry = state.queue.waiting[name]
        if each.key == entry.key:
            entry.reserved_since = min(entry.reserved_since, state.now)
            begun = state.reservation_debts.has_active_reservation(entry.submission_number, entry.gang.tenant)
            begins = (
                not begun
                and idle_budget.does_idle_time_count_against_budget(state, entry.gang)
                and not _is_within_quota(state, entry)
            )
            if begins or (begun and name not in before):
                idle_budget.track_idle_time_of_reserved_quota(state, entry)
        if each.needed_at > -math.inf:
            entry.quota_backfill_until = min(entry.quota_backfill_until, each.needed_at)


def abandon_repeatedly_overtaken_reservations(state: machine_state.MachineState) -> None:
    """End each quota reservation whose quota is taken by one higher-priority job of the same tenant after another."""
    for name, reserved in state.reservations.with_purpose(Purpose.QUOTA).items():
        entry, tenant = state.queue.waiting.get(name), reserved.owner.tenant
        if (
            entry
            and state.reservation_debts.has_active_reservation(entry.submission_number, tenant)
            and not _is_within_quota(state, entry)
        ):
            own = (each for each in state.placed_gangs if each.gang.tenant == tenant)
            recent = (
                each
                for each in own
                if each.elapsed_run_time_s(state.now) < gang_times.run_time_considered_endless_s(each.gang)
            )
            if idle_budget.record_overtaking_and_check_repeat(state, entry, recent, reserved.needed_at):
                idle_budget.abandon_started_reservations(state, entry)


def compute_needed_reservations(state: state_views.StateView, caches_results: bool = False) -> dict[str, Reservation]:
    """Compute the quota reservations for gangs past their starvation deadline, by gang name.

    Each tenant gets at most two: for its first quota-blocked gang, and for the first earlier one that lacks capacity.
    """
    tree, fifo = state.ledger.tree, state.config.mode_rules.forbids_overtaking
    has_tasks = any(
        tenant_queue.guaranteed
        for tenant_queues in state.queue.tenant_queues.values()
        for tenant_queue in tenant_queues.values()
    )
    if not state.ledger.quotas or not (tree.limited or fifo or has_tasks):
        return {}
    late: dict[str, list[queues.QueueEntry]] = {}
    limited = {tenant for tenant in state.queue.of_tenant if fifo or tree.has_usage_ceiling(tenant)}
    for group in state.queue.request_groups.values():
        if (
            (group.tenant in limited or (has_tasks and _is_over_quota_and_cannot_borrow(state, group)))
            and (entry := endless_gangs.first_entry_not_evicted_as_idle(state, group))
            and is_past_starvation_deadline(state, entry)
        ):
            late.setdefault(group.tenant, []).append(entry)
    endless, lowest = endless_gangs.EndlessGangs(state, caches_results), state.queue.lowest_priority()

    def filter_gangs_that_can_start(entries: list[queues.QueueEntry]) -> Iterator[queues.QueueEntry]:
        for each in sorted(entries, key=lambda each: each.key):
            applies = each.gang.priority > lowest or idle_budget.reserves_against_equal_priority(state, each, state.now)
            if fifo or (
                applies
                and _would_fit_in_idle_cluster(state, each, caches_results)
                and not endless.find_endless_blockers(each)
            ):
                yield each

    chosen = (
        entry
        for entries in late.values()
        for entry in _choose_gangs_to_reserve_for(state, filter_gangs_that_can_start(entries))
    )
    ends = functools.cache(functools.partial(_expected_gang_ends_under_tenant, state))
    return {
        entry.gang.name: _build_quota_reservation(state, entry, ends, endless.next_time_gang_becomes_endless)
        for entry in chosen
    }


def _is_over_quota_and_cannot_borrow(state: state_views.StateView, group: queues.RequestGroup) -> bool:
    """Return whether the gangs of a request group exceed their quota, and avoid borrowing because they cannot restart."""
    entry = group.first_entry()
    return entry is not None and entry.gang.avoids_borrowing and not state.ledger.is_within_tenant_limits(entry.gang)


def _would_fit_in_idle_cluster(state: state_views.StateView, entry: queues.QueueEntry, caches_results: bool) -> bool:
    """Return whether a waiting gang would fit on the healthy, unbooked nodes if no other gang ran.

    With `caches_results`, the answer is stored in the request group for `endless_gangs.CACHE_TTL_S`.
    """
    fits, until = entry.request_group.fits_alone
    if until <= state.now:
        fleet, booked = state.scoring.topology, exclusions.find_exclusions(state, entry.gang).nodes
        idle = state.capacity.empty_cluster_with_outages(entry.gang) or node_capacity.empty_cluster_snapshot(fleet)
        gang = followed_gangs.add_all_future_followers(gangs.with_excluded_domains(entry.gang, booked), fleet)
        fits = engine.minimum_size_fits(idle, gang, state.scoring, state.tiers)
        if caches_results:
            entry.request_group.fits_alone = fits, state.now + endless_gangs.CACHE_TTL_S
    return fits


def is_past_starvation_deadline(state: state_views.StateView, entry: queues.QueueEntry) -> bool:
    """Return whether a gang may no longer be overtaken, at least not by a waiting gang of lower priority."""
    return state.config.mode_rules.forbids_overtaking or state.queue.effective_starvation_deadline(entry) <= state.now


def _choose_gangs_to_reserve_for(
    state: state_views.StateView, entries: Iterable[queues.QueueEntry]
) -> Iterator[queues.QueueEntry]:
    """Yield the gangs of one tenant that get quota reserved.

    These are the first quota-blocked gang and the first earlier one that only lacks capacity. In ``fifo`` it is the
    first gang whose quota can ever suffice.
    """
    ledger, lacks_capacity = state.ledger, False
    for entry in entries:
        gang, group = entry.gang, entry.request_group
        if state.config.mode_rules.forbids_overtaking:
            refused = ledger.find_quota_rejection(gang)
            if refused is None or not refused.permanent:
                yield entry
                return
        elif ledger.guaranteed_milli_over_nominal(gang, group.least_milli):
            continue  # Quota that other gangs free would not help it.
        elif not _is_within_quota(state, entry):
            if ledger.could_fit_after_reclaim(
                gang
            ):  # Otherwise other tenants need that quota within their nominal quotas.
                yield entry
                return
        elif not lacks_capacity and group.least_milli:
            # Reserved quota is only useful if the gang has nodes reserved, or was not rejected since capacity was
            # freed.
            lacks_capacity = (
                not group.is_still_refused(state.snapshot.free_gpu_count)
                or _find_node_reservation(state, entry) is not None
            )
            if lacks_capacity:
                yield entry


def _is_within_quota(state: state_views.StateView, entry: queues.QueueEntry) -> bool:
    """Return whether quota allows a waiting gang's minimum size, using its cached cost where that suffices."""
    if state.ledger.tree.by_model or state.ledger.tree.withheld_models or entry.gang.avoids_borrowing:
        return state.ledger.is_within_tenant_limits(entry.gang)
    return state.ledger.has_quota_for_more_milli(entry.gang.tenant, entry.request_group.least_milli)


def _find_node_reservation(state: state_views.StateView, entry: queues.QueueEntry) -> Reservation | None:
    own = state.reservations.with_purpose(Purpose.STARVING).get(entry.gang.name)
    return own if own is not None and own.nodes else None


def _build_quota_reservation(
    state: state_views.StateView, entry: queues.QueueEntry, ends: ExpectedEndsByTenant, review_at: float
) -> Reservation:
    """Build the reservation of the quota that a starving gang's minimum size needs, with its backfill deadline."""
    gang, before = entry.gang, entry.quota_backfill_until
    if not state.config.mode_rules.by_deadline:
        needed_at = -math.inf
    elif not gang_times.allows_backfill_on_its_reservation(state, gang):
        needed_at = min(before, state.now)
    elif state.ledger.is_within_tenant_limits(gang):
        needed_at = own.needed_at if (own := _find_node_reservation(state, entry)) else -math.inf
    else:
        needed_at = before if before < math.inf else _estimate_when_quota_suffices(state, entry, ends)
    quota, borrows = entry.request_group.least_milli, state.ledger.is_larger_than_nominal_quota(gang)
    against_equals = state.config.mode_rules.forbids_overtaking or idle_budget.reserves_against_equal_priority(
        state, entry, state.now
    )
    key = entry.key if against_equals else entry.key_at_end_of_priority
    return Reservation(Purpose.QUOTA, gang, key, quota=quota, borrows=borrows, needed_at=needed_at, review_at=review_at)


def _expected_gang_ends_under_tenant(state: state_views.StateView, tenant: str) -> list[tuple[float, gangs.Gang]]:
    """Return the expected end of each placed gang of `tenant` and of its descendants, earliest first."""
    tenants = {
        each for each in state.placed_gangs.tenants() if tenant in (*state.ledger.tree[each].path, tenant_trees.ROOT)
    }
    ends = [
        (gang_times.estimate_end_time(state, each), each) for each in state.placed_gangs if each.gang.tenant in tenants
    ]
    return [
        (end, each.gang_with_allocated_pods_only())
        for end, each in sorted(ends, key=lambda each: (each[0], each[1].decision))
    ]


def _estimate_when_quota_suffices(
    state: state_views.StateView, entry: queues.QueueEntry, ends: ExpectedEndsByTenant
) -> float:
    """Estimate when enough running gangs will have finished for the quota to allow a waiting gang, or return -inf.

    This counts the gangs of its tenant, and of borrowing tenants under the same limit.
    """
    gang, ledger, trial = entry.gang, state.ledger, state.ledger.what_if_copy()
    for end, own in ends(ledger.use.highest_ancestor_over_limit(gang.tenant, ledger.minimum_cost_milli(gang))):
        if own.tenant == gang.tenant or ledger.is_borrowing(own.tenant):
            trial.adjust_usage_by_gang(own, -1)
            if trial.is_within_tenant_limits(gang):
                return end if end < math.inf else -math.inf
    return -math.inf
