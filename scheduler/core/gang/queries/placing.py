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
    one_model,
    spread_placement,
)
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.constraints.replacements import Kept
from scheduler.core.gang.constraints.soft_constraints import Placed
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import backfill, exclusions, lending, preferences, queue_order, refilling
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import engine, placements, searches
from scheduler.core.snapshot import snapshots


def place(state: StateView, demand: Demand, request: gangs.Gang | None = None) -> Answer:
    """Place a demand on the free capacity of a state or a trial, under all constraints and preferences.

    A caller that has narrowed `request_of` passes that `request`, and gets its followers in the placement too.
    """
    choice = preferences.Choice(state, demand, state.capacity.open_to(demand.gang, demand.vacated))
    if demand.kept:
        answer = _beside_kept_pods(choice, request or request_of(state, demand))
    elif request is None and demand.entry and state.ledger.tree.by_model:
        answer = _on_models_with_quota(choice, request_of(state, demand))
    else:
        answer = _all_pods(choice, request or request_of(state, demand))
    if request is None and demand.entry:
        answer = lending.without_unlent(state, demand.gang, answer)
    if isinstance(answer, reasons.Rejection):
        return answer
    return followed_gangs.leaders(request or demand.gang, answer, state.scoring, state.tiers)


def _all_pods(choice: preferences.Choice, request: gangs.Gang) -> Answer:
    return one_model.place(choice.state, request, partial(_as_preferred, choice))


def _on_models_with_quota(choice: preferences.Choice, request: gangs.Gang) -> Answer:
    """Place a gang on the GPU models of its own quota, and on borrowed models only if those are full."""
    state, gang = choice.state, choice.demand.gang
    answer = _all_pods(choice, own := state.ledger.restricted(request, own=True))
    if isinstance(answer, reasons.Rejection) and own is not request:
        withheld = lending.as_borrower(state, request)
        lent = lending.ledger_beside(state, request, withheld).restricted(request)
        answer = _all_pods(choice, gangs.closed_to(lent, withheld.nodes))
    if isinstance(answer, placements.Placement) or state.ledger.restricted(gang) is gang:
        return answer
    models = tuple(sorted(state.ledger.models(state.ledger.trimmed_to_quota(gang))))
    return replace(answer.followed_by(Cause.of("ModelsWithQuota", tenant=gang.tenant, models=models)), permanent=False)


def _beside_kept_pods(choice: preferences.Choice, request: gangs.Gang) -> Answer:
    """Place the new pods of a running gang together, and again one by one if they prefer to be spread."""
    state, demand = choice.state, choice.demand

    def rest(free: snapshots.Snapshot, gang: gangs.Gang, kept: Kept, chosen: Mapping[int, int]) -> Answer:
        return _as_preferred(preferences.Choice(state, replace(demand, kept=kept, chosen=chosen), free), gang)

    if isinstance(answer := _as_preferred(choice, request), reasons.Rejection):
        return answer
    parted = joining_pods.parted(rest, choice.free, request, demand.kept, demand.chosen, answer)
    others = (holding for holding in state.held if holding.gang.name != request.name)
    is_worse = parted is not answer and spread_placement.violated(state.scoring.topology, demand.gang, parted, others)
    return answer if is_worse else parted


def _as_preferred(choice: preferences.Choice, request: gangs.Gang) -> Answer:
    """Place a request, on nodes that are reserved for it if possible, and then apply each soft preference in turn."""
    reserved = None if choice.demand.kept else _on_planned_nodes(choice, request) or _on_booked_nodes(choice, request)
    request, answer = reserved or (request, choice.fit(request))
    if isinstance(answer, placements.Placement) and len(answer.grants) > len(choice.demand.kept):
        for preference in preferences.PREFERENCES:
            request, answer = preference(choice, request, answer)
    return answer


def _on_planned_nodes(choice: preferences.Choice, request: gangs.Gang) -> Placed | None:
    """Try to place followers on the nodes that their leaders reserved, so that the stages after them still fit there."""
    reserved, gang = choice.state.reservations.of(Purpose.FOLLOWERS), choice.demand.gang
    own = next((reserved[name] for name in gang.parents if name in reserved), None)
    if own is None or not (own.nodes and choice.demand.entry):
        return None
    named = {role.name for role in request.roles}
    rest = tuple(role for role in own.owner.later_roles if role.name not in named)
    if rest and gang.minimum == gang.size:
        request = followed_gangs.extended(request, rest)
    return _on_nodes(choice, request, own.nodes)


def _on_booked_nodes(choice: preferences.Choice, request: gangs.Gang) -> Placed | None:
    """Try to place the whole gang on its tenant's active advance reservations."""
    state = choice.state
    active = (each for each in state.reservations.of(Purpose.CALENDAR).values() if each.needed_at <= state.now)
    nodes = {node for each in active if each.owner.tenant in state.lineage(request.tenant) for node in each.nodes}
    return _on_nodes(choice, request, nodes) if nodes else None


def _on_nodes(choice: preferences.Choice, request: gangs.Gang, nodes: Set[str]) -> Placed | None:
    """Return the request confined to `nodes` with a placement for all its pods, or None if they do not fit there."""
    confined = gangs.closed_to(request, choice.free.topology.row.keys() - nodes)
    if gangs.is_plain(request) and not has_capacity(choice.state, choice.free, confined):
        return None  # A rejection would take long to explain.
    answer = choice.fit(confined)
    return (
        (confined, answer) if isinstance(answer, placements.Placement) and len(answer.grants) == request.size else None
    )


def has_capacity(state: StateView, free: snapshots.Snapshot, request: gangs.Gang) -> bool:
    """Return whether `free` has the resources for all pods of a request. Rules between pods may still keep it out."""
    return engine.fits(free, request, state.scoring, state.tiers)


def fits(state: StateView, free: snapshots.Snapshot, request: gangs.Gang, gone: Collection[str] = ()) -> bool:
    """Return whether all pods of a request fit in `free` under its hard constraints, ignoring the `evicted_gangs`."""
    may_fit = has_capacity(state, free, request)
    if may_fit and (request.has_pod_rules or request.companions):
        return isinstance(refilling.fill(state, free, request, {}, gone=gone), placements.Placement)
    return may_fit


def request_of(state: StateView, demand: Demand, gone: Collection[str] = ()) -> gangs.Gang:
    """Return the gang that the engine should place for a demand, as it is once the `evicted_gangs` are gone."""
    if demand.entry is None:
        return restricted_request(state, demand.gang, gone=gone)
    return request_of_waiting(state, demand.entry, gone, demand.hosts)


def restricted_request(
    state: StateView,
    gang: gangs.Gang,
    key: queues.Key | None = None,
    lasts_s: int | None = None,
    gone: Collection[str] = (),
    hosts: Collection[str] = (),
) -> gangs.Gang:
    """Prepare a gang for the engine by excluding the nodes that anti-affinity, spread or reservations deny it now.

    A waiting gang is also cut down to as many pods as its tenant's quota allows.

    Parameters
    ----------
    key : tuple, optional
        The queue position of a waiting gang. For a running gang, nodes reserved for waiting gangs are excluded only
        when it grows beyond its minimum.
    lasts_s : int, optional
        `Shape.lasts_s`. By default it is looked up in the queue.
    evicted_gangs : collection of str
        Gangs to treat as evicted, so that they exclude nothing.
    hosts : collection of str
        See `exclusions.against`.
    """
    fleet, held = state.scoring.topology, state.held
    staying = [holding for holding in held if holding.gang.name not in gone] if gone else held
    closed = {
        *excluded_domains.occupied(gang, staying, fleet),
        *excluded_domains.overfull(gang, staying, fleet),
    }
    reserved = exclusions.against(state, gang, key, lasts_s, hosts=hosts)
    gang = blocking_gangs.opened(gang, gone) if gone else gang
    if key is None:  # For a waiting gang, the search enforces these rules itself.
        gang = excluded_domains.exclude_by_role(gang, staying, fleet)
        if state.ledger.tree.by_model and gang.name in held:
            gang = state.ledger.restricted_running(gang, held[gang.name].counted())
    else:
        ledger = lending.ledger_beside(state, gang, reserved.withheld)
        gang = ledger.trimmed_to_quota(gang, own=bool(gone) or queue_order.owners_wait(state, gang))
    return gangs.closed_to(gang, closed | reserved.nodes)


def request_of_waiting(
    state: StateView, entry: queues.Waiting, gone: Collection[str] = (), hosts: Collection[str] = ()
) -> gangs.Gang:
    """Prepare a waiting gang for placement: exclude the nodes that it may not use now, and trim it to its quota.

    Unless the gang is elastic, the pods that its controller will create later are added, so that they fit too.
    """
    gang = restricted_request(state, entry.gang, entry.key, gone=gone, hosts=hosts)
    elastic = entry.gang.minimum < entry.gang.size
    return gang if elastic else followed_gangs.with_followers(gang, state.scoring.topology)


def shadow(state: StateView, head: queues.Waiting) -> backfill.Shadow:
    """Estimate from declared run times when the head of the queue starts, on nodes that are not reserved against it then."""
    ends = [(holding.expected_end, holding.placement.grants) for holding in state.held]
    at = state.now
    while True:
        reserved = exclusions.against(state, head.gang, head.key, at=at)
        gang = followed_gangs.with_followers(gangs.closed_to(head.gang, reserved.nodes), state.scoring.topology)
        ahead = backfill.shadow(state.snapshot, gang, ends, state.scoring, state.tiers)
        later = min([ahead.time, *(each.until for each in reserved.reservations)])
        if not at < later < math.inf or exclusions.against(state, head.gang, head.key, at=later) == reserved:
            return ahead
        at, ended = later, tuple(grant for end, grants in ends if end <= later for grant in grants)
        ends = [(at, ended), *(each for each in ends if each[0] > at)]


def search_for(state: StateView, gang: gangs.Gang) -> searches.Search:
    """Return the inputs of a placement search on the free capacity that this gang may use now."""
    return state.search.on(state.capacity.open_to(gang))
