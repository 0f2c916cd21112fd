"""The strategies by which a running gang gets devices for new pods, and queries about whether such pods would fit."""

import itertools
from collections.abc import Collection, Iterable
from dataclasses import replace

from scheduler.core.gang import events
from scheduler.core.gang.constraints import faster_placements, followed_gangs, spread_placement
from scheduler.core.gang.parts import holdings
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import demands, exclusions, placing, preferences, refilling, unplanned_victims
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.queries.trials import Trial
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.ways import free_capacity, preemptions, victims
from scheduler.core.gang.ways.proposals import Proposal, Way
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import engine, placements
from scheduler.core.snapshot import bulk, snapshots


def on_free_capacity(state: StateView, demand: Demand, event: events.GangChanged) -> Proposal | reasons.Rejection:
    """Propose free devices for a gang's new pods, or return why there are none."""
    if first := exclusions.beyond_quota(state, demand.gang) or _beside_terminating(state, demand, event):
        return first
    found = free_capacity.propose_or_refuse(state, Way.REPAIR, demand)
    return found if isinstance(found, Proposal) else _on_former_nodes(state, demand) or found


def by_preemption(state: StateView, demand: Demand, may_evict: bool = True) -> Proposal | None:
    """Propose victims for a running gang's new pods. Without `may_evict`, only unplanned pods can be victims."""
    if not (state.config.preempt and demand.gang.preempts) or len(demand.kept) == demand.gang.size:
        return None
    if may_evict and not exclusions.quota_against_growth(state, demand.gang):
        return preemptions.propose(victims.VictimSearch(state, demand))
    is_possible = unplanned_victims.are_possible(state, demand.gang)
    return preemptions.of_unplanned_pods(victims.VictimSearch(state, demand)) if is_possible else None


def _beside_terminating(state: StateView, demand: Demand, event: events.GangChanged) -> Proposal | None:
    """Propose other devices for replacements while the pods that they replace are still terminating.

    Until the event is `overdue`, the gang waits for its old devices rather than span a larger domain or lose bandwidth.
    """
    before, levels = state.held[demand.gang.name].placement, state.scoring.topology.tree.levels
    in_use = {*event.stays, *event.ending}
    idle = [grant for rank, grant in enumerate(before.grants) if rank not in in_use]
    if len(idle) == len(demand.vacated):
        return None
    if (found := free_capacity.propose(state, Way.REPAIR, replace(demand, vacated=idle))) is None:
        return None
    if not event.overdue and levels.index(found.placement.level) < levels.index(before.level):
        return None
    if not event.overdue and faster_placements.is_faster(state.search, before, found.placement):
        later = free_capacity.propose(state, Way.REPAIR, demand)
        if later and faster_placements.is_faster(state.search, later.placement, found.placement):
            return later
    return replace(found, demand=demand)


def _on_former_nodes(state: StateView, demand: Demand) -> Proposal | None:
    """Propose the nodes of the lost pods for their replacements, since the role-by-role search can miss a tight fit."""
    gang, kept, before = demand.gang, demand.kept, state.held[demand.gang.name].placement
    if not kept or len(before.grants) != gang.size or any(role.places or role.followers for role in gang.roles):
        return None
    if {role.request.caps for role in gang.roles} != {role.request.caps for role in before.gang.roles}:
        return None  # Pinning the pods would override the changed caps.
    lost = iter(demand.vacated)
    former = replace(before, grants=tuple(kept[rank] if rank in kept else next(lost) for rank in range(gang.size)))
    bound = spread_placement.bound_to(state.scoring.topology, placing.request_of(state, demand), former)
    return free_capacity.propose(state, Way.REPAIR, demand, bound)


def fits(state: StateView, demand: Demand, without: holdings.Holding | None = None) -> bool:
    """Return whether a running gang's new pods fit on free capacity, counting that of `evicted_gang` as free."""
    gone, freed = ((without.gang.name,), without.placement.grants) if without else ((), ())
    choice = preferences.Choice(state, demand, state.capacity.open_to(demand.gang, (*demand.vacated, *freed)), gone)
    return isinstance(choice.fit(placing.request_of(state, demand, gone)), placements.Placement)


def is_possible_soon(state: StateView, demand: Demand) -> bool:
    """Return whether a running gang's new pods are within quota, and will fit once the terminating pods are gone."""
    soon = Trial(state, gone_pods=frozenset(state.foreign.ending))
    return exclusions.beyond_quota(state, demand.gang) is None and fits(soon.view, demand)


def should_move(state: StateView, demand: Demand) -> bool:
    """Return whether a gang with missing pods fits elsewhere as a whole, and allows a restart or has no pods to lose."""
    gang = demand.gang
    stays = gang.restart_is_futile or gang.waits_in_place or state.held[gang.name].lacks_retries
    # A restart takes no less quota, and no fewer of the GPUs that other tenants do not lend.
    return not ((demand.kept and stays) or exclusions.beyond_quota(state, gang)) and fits_elsewhere(state, demand)


def fits_without(state: StateView, gang: gangs.Gang, stays: tuple[int, ...], gone: Collection[str]) -> bool:
    """Return whether all pods of `gang` would fit if the `evicted_gangs` freed their devices. Changes nothing.

    `evicted_gangs` names gangs that were created to join its leader pods, or the gang itself, which is then placed from
    scratch. `previous_ranks` has each pod's previous rank, or -1 for a new pod.
    """
    own = state.held[gang.name].placement.grants if gang.name in state.held else ()
    if own and gang.name not in gone and (demand := demands.of_running(state, gang, stays)).kept:
        return fits(state, replace(demand, vacated=()))
    others = (state.held[name].placement.grants for name in gone if name != gang.name and name in state.held)
    return fits_elsewhere(state, Demand(gang, kept=dict(enumerate(itertools.chain(own, *others)))))


def nodes_for_replacements(
    state: StateView, holding: holdings.Holding, ranks: Collection[int], but: Iterable[str]
) -> list[str]:
    """Return the nodes whose free capacity would hold replacements for some running pods, or none if not all fit."""
    gang, grants = holding.counted(), holding.placement.grants
    kept, closed = {rank: grant for rank, grant in enumerate(grants) if rank not in ranks}, set(but)
    gone = () if kept else (gang.name,)
    if gone:  # The replacements may form a new gang, which has to respect what is reserved for those that wait.
        closed.update(*(each.nodes for each in state.reservations if each.purpose is not Purpose.CALENDAR))
    asked = gangs.closed_to(placing.restricted_request(state, gang, gone=gone), closed)
    answer = refilling.fill_in(state, state.capacity.open_to(gang).copy(), asked, kept, gone=gone)
    if isinstance(answer, reasons.Rejection) or len(answer.grants) < len(grants):
        return []
    return state.capacity.nodes_of([grant for rank, grant in enumerate(answer.grants) if rank not in kept])


def grants_after_loss(
    state: StateView, holding: holdings.Holding, ranks: Collection[int], promised: Iterable[snapshots.Grant]
) -> list[snapshots.Grant]:
    """Return the free devices on which a running gang would work again without the pods `ranks`, or none.

    The replacements join the other pods, or else the whole gang moves. Other gangs count on the `promised` devices.
    """
    gang, grants = holding.counted(), holding.placement.grants
    free = state.capacity.open_to(gang).copy()
    for grant in promised:
        if bulk.are_free(free, (grant,)):
            free.hold(grant)
    kept = {rank: grant for rank, grant in enumerate(grants) if rank not in ranks}
    closed = exclusions.against(state, gang).nodes
    asked = gangs.closed_to(placing.restricted_request(state, gang, gone=() if kept else (gang.name,)), closed)
    answer = refilling.fill_in(state, free.copy(), asked, kept, gone=() if kept else (gang.name,))
    stays = gang.waits_in_place or not holding.restarts or gang.name in state.records.broken_budgets
    if isinstance(answer, reasons.Rejection) and kept and not stays:
        bulk.release_all(free, tuple(kept.values()))
        closed = closed.union(*(each.nodes for each in state.reservations if each.purpose is not Purpose.CALENDAR))
        asked, kept = gangs.closed_to(placing.restricted_request(state, gang, gone=(gang.name,)), closed), {}
        answer = refilling.fill_in(state, free, asked, kept, gone=(gang.name,))
    if isinstance(answer, reasons.Rejection) or len(answer.grants) < len(grants):
        return []
    return [grant for rank, grant in enumerate(answer.grants) if rank not in kept]


def fits_elsewhere(state: StateView, demand: Demand) -> bool:
    """Return whether the whole gang could be placed from scratch if it gave up the pods that it keeps."""
    gang = demand.gang
    if engine.permanent_rejection(gang, state.scoring):  # `engine.fits` raises for a level that the cluster lacks.
        return False
    free, asked = state.capacity.open_to(gang, demand.vacated).copy(), placing.restricted_request(state, gang)
    bulk.release_all(free, tuple(demand.kept.values()))
    extend = followed_gangs.with_followers if asked.later_roles else followed_gangs.beside_leaders
    return placing.fits(state, free, extend(asked, state.scoring.topology))
