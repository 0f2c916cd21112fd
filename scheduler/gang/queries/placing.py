"""Prepares a gang for the engine, and computes the placement of a waiting gang. Nothing is allocated."""

import math
from collections.abc import Callable, Collection
from dataclasses import replace

from scheduler.gang import state_views
from scheduler.gang.constraints import (
    blocking_gangs,
    excluded_domains,
    followed_gangs,
    label_values,
    one_model,
    plain_gpus,
    separate_roles,
    soft_constraints,
)
from scheduler.gang.parts import queues
from scheduler.gang.parts.reserved_capacity import Purpose
from scheduler.gang.queries import backfill, exclusions, healthy_nodes, lending, queue_order, replicas
from scheduler.model import gangs, reasons
from scheduler.model.causes import Cause
from scheduler.placement import engine, placements, searches
from scheduler.placement.packing import separate_shares


def restricted_request(
    state: state_views.StateView,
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
    gone : collection of str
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
        gang = ledger.startable(gang, own=bool(gone) or queue_order.owners_wait(state, gang))
    return gangs.closed_to(gang, closed | reserved.nodes)


def asked_whole(
    state: state_views.StateView, entry: queues.Waiting, gone: Collection[str] = (), hosts: Collection[str] = ()
) -> gangs.Gang:
    """Prepare a waiting gang for placement: exclude the nodes that it may not use now, and trim it to its quota.

    Unless the gang is elastic, the pods that its controller will create later are added, so that they fit too.
    """
    gang = restricted_request(state, entry.gang, entry.key, gone=gone, hosts=hosts)
    elastic = entry.gang.minimum < entry.gang.size
    return gang if elastic else followed_gangs.with_followers(gang, state.scoring.topology)


def shadow(state: state_views.StateView, head: queues.Waiting) -> backfill.Shadow:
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


def search_for(state: state_views.StateView, gang: gangs.Gang) -> searches.Search:
    """Return the inputs of a placement search on the free capacity that this gang may use now."""
    return state.search.on(state.capacity.open_to(gang))


def place(
    state: state_views.StateView, entry: queues.Waiting, gone: Collection[str] = (), hosts: Collection[str] = ()
) -> placements.Placement | reasons.Rejection:
    """Compute a placement for a waiting gang without allocating it. `gone` names the gangs that were evicted for it."""
    gang = asked_whole(state, entry, gone, hosts)
    if not state.ledger.tree.by_model:
        return _place(state, entry, gang)
    own = state.ledger.restricted(gang, own=True)
    answer = _place(state, entry, own)
    # Borrow another GPU model only if the models in its own quota are full.
    if isinstance(answer, reasons.Rejection) and own is not gang:
        withheld = lending.as_borrower(state, gang)
        lent = lending.ledger_beside(state, gang, withheld).restricted(gang)
        answer = _place(state, entry, gangs.closed_to(lent, withheld.nodes))
    if isinstance(answer, placements.Placement) or state.ledger.restricted(entry.gang) is entry.gang:
        return answer
    models = tuple(sorted(state.ledger.models(state.ledger.startable(entry.gang))))
    cause = Cause.of("ModelsWithQuota", tenant=gang.tenant, models=models)
    return replace(answer.followed_by(cause), permanent=False)


def _place(
    state: state_views.StateView, entry: queues.Waiting, gang: gangs.Gang
) -> placements.Placement | reasons.Rejection:
    return on_one_model(state, gang, lambda way: _with_preferences(state, entry, way))


def on_one_model(
    state: state_views.StateView, gang: gangs.Gang, place: Callable[[gangs.Gang], label_values.Answer]
) -> label_values.Answer:
    """Place a gang, and place it again if that mixes GPU models although one model has capacity."""
    answer = place(gang)
    if isinstance(answer, reasons.Rejection) or not unwanted_models(state, answer):
        return answer
    others = map(place, one_model.ways(state.scoring, gang))
    return next((each for each in others if isinstance(each, placements.Placement)), answer)


def unwanted_models(state: state_views.StateView, placement: placements.Placement) -> tuple[str, ...]:
    """Return the GPU models that a placement mixes, if its gang should have one."""
    is_required = one_model.is_required(state.config, state.scoring.topology, placement.gang)
    return one_model.mixed(state.scoring, placement) if is_required else ()


def _with_preferences(
    state: state_views.StateView, entry: queues.Waiting, gang: gangs.Gang
) -> placements.Placement | reasons.Rejection:
    search = search_for(state, entry.gang)
    reserved = _on_planned_nodes(state, search, gang, entry.gang) or _on_booked_nodes(state, search, gang)
    gang, answer = reserved or (gang, separate_roles.place(search, gang, state.held))
    if isinstance(answer, placements.Placement):
        gang, answer = healthy_nodes.preferred(
            state, (gang, answer), lambda own: separate_roles.place(search, own, state.held)
        )
        gang, answer = soft_constraints.preferred(search, gang, entry.gang, answer, state.held)
        answer = replicas.preferred(
            state, search, gang, answer, lambda own: separate_roles.place(search, own, state.held)
        )
        answer = plain_gpus.preferred(search, gang, answer, state.held)
        answer = separate_shares.preferred(lambda own: separate_roles.place(search, own, state.held), gang, answer)
    if isinstance(answer, reasons.Rejection):
        return answer
    return followed_gangs.leaders(entry.gang, answer, state.scoring, state.tiers)


def _on_planned_nodes(
    state: state_views.StateView, search: searches.Search, gang: gangs.Gang, submitted: gangs.Gang
) -> tuple[gangs.Gang, placements.Placement | reasons.Rejection] | None:
    """Try to place followers on the nodes that their leaders reserved, so that the stages after them still fit there."""
    reserved = state.reservations.of(Purpose.FOLLOWERS)
    own = next((reserved[name] for name in gang.parents if name in reserved), None)
    if own is None or not own.nodes:
        return None
    named = {role.name for role in gang.roles}
    rest = tuple(role for role in own.owner.later_roles if role.name not in named)
    if rest and submitted.minimum == submitted.size:
        gang = followed_gangs.extended(gang, rest)
    return _on_nodes(state, search, gang, own.nodes)


def _on_booked_nodes(
    state: state_views.StateView, search: searches.Search, gang: gangs.Gang
) -> tuple[gangs.Gang, placements.Placement | reasons.Rejection] | None:
    """Try to place the whole gang on its tenant's active advance reservations.

    Returns the gang restricted to those nodes and its placement, or None.
    """
    booked = state.reservations.of(Purpose.CALENDAR).values()
    own = [each for each in booked if each.needed_at <= state.now and each.owner.tenant in state.lineage(gang.tenant)]
    if not own:
        return None
    return _on_nodes(state, search, gang, {node for each in own for node in each.nodes})


def _on_nodes(
    state: state_views.StateView, search: searches.Search, gang: gangs.Gang, nodes: Collection[str]
) -> tuple[gangs.Gang, placements.Placement | reasons.Rejection] | None:
    confined = gangs.closed_to(gang, set(state.scoring.topology.row).difference(nodes))
    if gangs.is_plain(gang) and not engine.fits(search.snapshot, confined, search.score, search.tiers):
        return None  # A rejection would take long to explain.
    answer = separate_roles.place(search, confined, state.held)
    whole = isinstance(answer, placements.Placement) and len(answer.grants) == gang.size
    return (confined, answer) if whole else None
