"""`place_demand` is the one function that chooses a demand's nodes and devices. Nothing is allocated.

A *request* is a gang as the engine gets it: trimmed to its quota, and with the nodes excluded that it may not have.
"""

import math
from collections.abc import Collection, Mapping, Set
from dataclasses import replace
from functools import partial

from scheduler.core.gang.constraints import (
    blocking_gangs,
    excluded_domains,
    followed_gangs,
    joining_pods,
    one_gpu_model,
    spread_placement,
)
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.constraints.replacements import RunningGrants
from scheduler.core.gang.constraints.soft_constraints import RequestAndPlacement
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import backfill, exclusions, lending, pod_fitting, preferences, queue_order
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import engine, placements, searches
from scheduler.core.snapshot import snapshots


def place_demand(state: StateView, demand: Demand, narrowed_request: gangs.Gang | None = None) -> Answer:
    """Place a demand on the free capacity of a state or a trial, under all constraints and preferences.

    A caller that has narrowed `build_request` passes the result as `narrowed_request`, and gets its followers in the
    placement too.
    """
    choice = preferences.PlacementContext(state, demand, state.capacity.free_capacity_for(demand.gang, demand.vacated))
    if demand.kept:
        answer = _place_beside_kept_pods(choice, narrowed_request or build_request(state, demand))
    elif narrowed_request is None and demand.entry and state.ledger.tree.by_model:
        answer = _place_on_models_with_quota(choice, build_request(state, demand))
    else:
        answer = _place_all_pods(choice, narrowed_request or build_request(state, demand))
    if narrowed_request is None and demand.entry:
        answer = lending.apply_lending_limits_to_placement(state, demand.gang, answer)
    if isinstance(answer, reasons.Rejection):
        return answer
    return followed_gangs.remove_followers_from_placement(
        narrowed_request or demand.gang, answer, state.scoring, state.tiers
    )


def _place_all_pods(context: preferences.PlacementContext, request: gangs.Gang) -> Answer:
    return one_gpu_model.place_preferring_one_gpu_model(
        context.state, request, partial(_place_with_preferences, context)
    )


def _place_on_models_with_quota(context: preferences.PlacementContext, request: gangs.Gang) -> Answer:
    """Place a gang on the GPU models of its own quota, and on borrowed models only if those are full."""
    state, gang = context.state, context.demand.gang
    answer = _place_all_pods(context, own := state.ledger.restrict_to_models_with_quota(request, prefer_nominal=True))
    if isinstance(answer, reasons.Rejection) and own is not request:
        withheld = lending.find_capacity_withheld_if_borrowing(state, request)
        lent = lending.ledger_with_withheld_quota_used(state, request, withheld).restrict_to_models_with_quota(request)
        answer = _place_all_pods(context, gangs.with_excluded_domains(lent, withheld.nodes))
    if isinstance(answer, placements.Placement) or state.ledger.restrict_to_models_with_quota(gang) is gang:
        return answer
    models = tuple(sorted(state.ledger.gpu_models_with_quota(state.ledger.trimmed_to_quota(gang))))
    return replace(
        answer.with_causes_appended(Cause.from_facts("ModelsWithQuota", tenant=gang.tenant, models=models)),
        permanent=False,
    )


def _place_beside_kept_pods(context: preferences.PlacementContext, request: gangs.Gang) -> Answer:
    """Place the new pods of a running gang together, and again one by one if they prefer to be spread."""
    state, demand = context.state, context.demand

    def rest(free: snapshots.Snapshot, gang: gangs.Gang, kept: RunningGrants, chosen: Mapping[int, int]) -> Answer:
        return _place_with_preferences(
            preferences.PlacementContext(state, replace(demand, kept=kept, chosen=chosen), free), gang
        )

    if isinstance(answer := _place_with_preferences(context, request), reasons.Rejection):
        return answer
    parted = joining_pods.spread_new_pods_one_by_one(rest, context.free, request, demand.kept, demand.chosen, answer)
    others = (placed for placed in state.placed_gangs if placed.gang.name != request.name)
    is_worse = parted is not answer and spread_placement.find_violated_spread_rule(
        state.scoring.topology, demand.gang, parted, others
    )
    return answer if is_worse else parted


def _place_with_preferences(context: preferences.PlacementContext, request: gangs.Gang) -> Answer:
    """Place a request, on nodes that are reserved for it if possible, and then apply each soft preference in turn."""
    reserved = (
        None
        if context.demand.kept
        else _place_followers_on_reserved_nodes(context, request) or _place_on_booked_nodes(context, request)
    )
    request, answer = reserved or (request, context.place_under_hard_constraints(request))
    if isinstance(answer, placements.Placement) and len(answer.grants) > len(context.demand.kept):
        for preference in preferences.PREFERENCES:
            request, answer = preference(context, request, answer)
    return answer


def _place_followers_on_reserved_nodes(
    context: preferences.PlacementContext, request: gangs.Gang
) -> RequestAndPlacement | None:
    """Try to place followers on the nodes that their leaders reserved, so that the stages after them still fit there."""
    reserved, gang = context.state.reservations.with_purpose(Purpose.FOLLOWERS), context.demand.gang
    own = next((reserved[name] for name in gang.parents if name in reserved), None)
    if own is None or not (own.nodes and context.demand.entry):
        return None
    named = {role.name for role in request.roles}
    rest = tuple(role for role in own.owner.later_stage_roles if role.name not in named)
    if rest and gang.min_pods_to_start == gang.size:
        request = followed_gangs.add_roles_exempt_from_spread(request, rest)
    return _place_only_on_nodes(context, request, own.nodes)


def _place_on_booked_nodes(context: preferences.PlacementContext, request: gangs.Gang) -> RequestAndPlacement | None:
    """Try to place the whole gang on its tenant's active advance reservations."""
    state = context.state
    active = (
        each for each in state.reservations.with_purpose(Purpose.CALENDAR).values() if each.needed_at <= state.now
    )
    nodes = {
        node
        for each in active
        if each.owner.tenant in state.tenant_and_ancestors(request.tenant)
        for node in each.nodes
    }
    return _place_only_on_nodes(context, request, nodes) if nodes else None


def _place_only_on_nodes(
    context: preferences.PlacementContext, request: gangs.Gang, nodes: Set[str]
) -> RequestAndPlacement | None:
    """Return the request confined to `nodes` with a placement for all its pods, or None if they do not fit there."""
    confined = gangs.with_excluded_domains(request, context.free.topology.row.keys() - nodes)
    if gangs.is_simple_single_role_gang(request) and not has_capacity(context.state, context.free, confined):
        return None  # A rejection would take long to explain.
    answer = context.place_under_hard_constraints(confined)
    return (
        (confined, answer) if isinstance(answer, placements.Placement) and len(answer.grants) == request.size else None
    )


def has_capacity(state: StateView, free: snapshots.Snapshot, request: gangs.Gang) -> bool:
    """Return whether `free` has the resources for a request's minimum size. Rules between pods are not checked."""
    return engine.minimum_size_fits(free, request, state.scoring, state.tiers)


def fits_under_hard_constraints(
    state: StateView, free: snapshots.Snapshot, request: gangs.Gang, evicted_gangs: Collection[str] = ()
) -> bool:
    """Return whether all pods of a request fit in `free` under its hard constraints, ignoring the `evicted_gangs`."""
    may_fit = has_capacity(state, free, request)
    if may_fit and (request.has_inter_pod_rules or request.companions):
        return isinstance(
            pod_fitting.place_missing_pods(state, free, request, {}, evicted_gangs=evicted_gangs), placements.Placement
        )
    return may_fit


def build_request(state: StateView, demand: Demand, evicted_gangs: Collection[str] = ()) -> gangs.Gang:
    """Return the gang that the engine should place for a demand, as it is once the `evicted_gangs` are gone."""
    if demand.entry is None:
        return build_restricted_request(state, demand.gang, evicted_gangs=evicted_gangs)
    return build_request_for_waiting_gang(state, demand.entry, evicted_gangs, demand.hosts)


def build_restricted_request(
    state: StateView,
    gang: gangs.Gang,
    queue_key: queues.Key | None = None,
    lasts_s: int | None = None,
    evicted_gangs: Collection[str] = (),
    hosts: Collection[str] = (),
) -> gangs.Gang:
    """Prepare a gang for the engine by excluding the nodes that anti-affinity, spread or reservations deny it now.

    A waiting gang is also cut down to as many pods as its tenant's quota allows.

    Parameters
    ----------
    queue_key : tuple, optional
        The queue position of a waiting gang. For a running gang, nodes reserved for waiting gangs are excluded only
        when it grows beyond its minimum.
    lasts_s : int, optional
        `RequestGroup.lasts_s`. By default it is looked up in the queue.
    evicted_gangs : collection of str
        Gangs to treat as evicted, so that they exclude nothing.
    hosts : collection of str
        See `exclusions.find_exclusions`.
    """
    fleet, placed_gangs = state.scoring.topology, state.placed_gangs
    staying = (
        [placed for placed in placed_gangs if placed.gang.name not in evicted_gangs] if evicted_gangs else placed_gangs
    )
    closed = {
        *excluded_domains.domains_with_anti_affine_gangs(gang, staying, fleet),
        *excluded_domains.domains_at_spread_limit(gang, staying, fleet),
    }
    reserved = exclusions.find_exclusions(state, gang, queue_key, lasts_s, hosts=hosts)
    gang = blocking_gangs.drop_exclusions_caused_by(gang, evicted_gangs) if evicted_gangs else gang
    if queue_key is None:  # For a waiting gang, the search enforces these rules itself.
        gang = excluded_domains.exclude_domains_at_role_spread_limit(gang, staying, fleet)
        if state.ledger.tree.by_model and gang.name in placed_gangs:
            gang = state.ledger.restrict_growth_to_models_with_quota(
                gang, placed_gangs[gang.name].gang_with_allocated_pods_only()
            )
    else:
        ledger = lending.ledger_with_withheld_quota_used(state, gang, reserved.withheld)
        gang = ledger.trimmed_to_quota(
            gang, within_nominal=bool(evicted_gangs) or queue_order.should_optional_pods_avoid_borrowing(state, gang)
        )
    return gangs.with_excluded_domains(gang, closed | reserved.nodes)


def build_request_for_waiting_gang(
    state: StateView,
    entry: queues.QueueEntry,
    evicted_gangs: Collection[str] = (),
    backfilled_owners: Collection[str] = (),
) -> gangs.Gang:
    """Prepare a waiting gang for placement: exclude the nodes that it may not use now, and trim it to its quota.

    Unless the gang is elastic, the pods that its controller will create later are added, so that they fit too.
    """
    gang = build_restricted_request(state, entry.gang, entry.key, evicted_gangs=evicted_gangs, hosts=backfilled_owners)
    elastic = entry.gang.min_pods_to_start < entry.gang.size
    return gang if elastic else followed_gangs.add_all_future_followers(gang, state.scoring.topology)


def estimate_head_reservation(state: StateView, head: queues.QueueEntry) -> backfill.HeadReservation:
    """Estimate from declared run times when the head of the queue starts, on nodes that are not reserved against it then."""
    ends = [(placed.declared_end_time, placed.placement.grants) for placed in state.placed_gangs]
    at = state.now
    while True:
        reserved = exclusions.find_exclusions(state, head.gang, head.key, at=at)
        gang = followed_gangs.add_all_future_followers(
            gangs.with_excluded_domains(head.gang, reserved.nodes), state.scoring.topology
        )
        ahead = backfill.compute_head_reservation(state.snapshot, gang, ends, state.scoring, state.tiers)
        later = min([ahead.time, *(each.until for each in reserved.reservations)])
        if not at < later < math.inf or exclusions.find_exclusions(state, head.gang, head.key, at=later) == reserved:
            return ahead
        at, ended = later, tuple(grant for end, grants in ends if end <= later for grant in grants)
        ends = [(at, ended), *(each for each in ends if each[0] > at)]


def build_search_on_free_capacity(state: StateView, gang: gangs.Gang) -> searches.PlacementSearch:
    """Return the inputs of a placement search on the free capacity that this gang may use now."""
    return state.placement_search_inputs.with_snapshot(state.capacity.free_capacity_for(gang))
