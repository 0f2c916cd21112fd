"""The strategies by which a running gang gets devices for new pods, and queries about whether such pods would fit."""

import itertools
from collections.abc import Collection, Iterable
from dataclasses import replace

from scheduler.core.gang import events
from scheduler.core.gang.constraints import faster_placements, followed_gangs, spread_placement
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import demands, exclusions, placing, pod_fitting, preferences, unplanned_victims
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.queries.trials import TrialState
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.strategies import free_capacity, preemptions, victims
from scheduler.core.gang.strategies.proposals import Proposal, Strategy
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import engine, placements
from scheduler.core.snapshot import bulk, snapshots


def propose_on_free_capacity(
    state: StateView, demand: Demand, event: events.GangChanged
) -> Proposal | reasons.Rejection:
    """Propose free devices for a gang's new pods, or return why there are none."""
    if first := exclusions.find_quota_rejection_for_growth(
        state, demand.gang
    ) or _propose_other_devices_for_replacements(state, demand, event):
        return first
    found = free_capacity.propose_placement_or_reject(state, Strategy.REPAIR, demand)
    return found if isinstance(found, Proposal) else _propose_nodes_of_lost_pods(state, demand) or found


def propose_preemption(state: StateView, demand: Demand, may_evict_gangs: bool = True) -> Proposal | None:
    """Propose victims for a running gang's new pods, or return None.

    Without `may_evict_gangs`, or while quota reservations restrict its growth, only unplanned pods (device users
    that Muster has not placed) can be victims.
    """
    if not (state.config.preempt and demand.gang.preempts) or len(demand.kept) == demand.gang.size:
        return None
    if may_evict_gangs and not exclusions.quota_reservations_restricting_growth(state, demand.gang):
        return preemptions.propose_preemption(victims.VictimSearch(state, demand))
    is_possible = unplanned_victims.may_preempt_unplanned_pods(state, demand.gang)
    return preemptions.propose_preempting_unplanned_pods(victims.VictimSearch(state, demand)) if is_possible else None


def _propose_other_devices_for_replacements(
    state: StateView, demand: Demand, event: events.GangChanged
) -> Proposal | None:
    """Propose other devices for replacements while the pods that they replace are still terminating.

    Until the event is `overdue`, the gang waits for its old devices rather than span a larger domain or lose bandwidth.
    """
    before, levels = state.placed_gangs[demand.gang.name].placement, state.scoring.topology.tree.levels
    in_use = {*event.stays, *event.ending}
    idle = [grant for rank, grant in enumerate(before.grants) if rank not in in_use]
    if len(idle) == len(demand.vacated):
        return None
    if (found := free_capacity.propose_placement(state, Strategy.REPAIR, replace(demand, vacated=idle))) is None:
        return None
    if not event.overdue and levels.index(found.placement.level) < levels.index(before.level):
        return None
    if not event.overdue and faster_placements.has_more_link_bandwidth(
        state.placement_search_inputs, before, found.placement
    ):
        later = free_capacity.propose_placement(state, Strategy.REPAIR, demand)
        if later and faster_placements.has_more_link_bandwidth(
            state.placement_search_inputs, later.placement, found.placement
        ):
            return later
    return replace(found, demand=demand)


def _propose_nodes_of_lost_pods(state: StateView, demand: Demand) -> Proposal | None:
    """Propose the nodes of the lost pods for their replacements, since the role-by-role search can miss a tight fit."""
    gang, kept, before = demand.gang, demand.kept, state.placed_gangs[demand.gang.name].placement
    if not kept or len(before.grants) != gang.size or any(role.places or role.followers for role in gang.roles):
        return None
    if {role.request.caps for role in gang.roles} != {role.request.caps for role in before.gang.roles}:
        return None  # Pinning the pods would override the changed caps.
    lost = iter(demand.vacated)
    former = replace(before, grants=tuple(kept[rank] if rank in kept else next(lost) for rank in range(gang.size)))
    bound = spread_placement.pin_pods_to_placement_nodes(
        state.scoring.topology, placing.build_request(state, demand), former
    )
    return free_capacity.propose_placement(state, Strategy.REPAIR, demand, bound)


def do_new_pods_fit(state: StateView, demand: Demand, evicted_gang: gang_allocations.PlacedGang | None = None) -> bool:
    """Return whether a running gang's new pods fit on free capacity, counting that of `evicted_gang` as free."""
    evicted_names, freed = ((evicted_gang.gang.name,), evicted_gang.placement.grants) if evicted_gang else ((), ())
    choice = preferences.PlacementContext(
        state, demand, state.capacity.free_capacity_for(demand.gang, (*demand.vacated, *freed)), evicted_names
    )
    return isinstance(
        choice.place_under_hard_constraints(placing.build_request(state, demand, evicted_names)), placements.Placement
    )


def fits_after_pods_terminate(state: StateView, demand: Demand) -> bool:
    """Return whether a running gang's new pods are within quota, and will fit once the terminating pods are gone."""
    soon = TrialState(state, removed_pods=frozenset(state.foreign.terminating))
    return exclusions.find_quota_rejection_for_growth(state, demand.gang) is None and do_new_pods_fit(
        soon.simulated_state, demand
    )


def should_restart_elsewhere(state: StateView, demand: Demand) -> bool:
    """Return whether a gang with missing pods should be placed again as a whole.

    It must be within quota and fit as a whole. If some of its pods still run, it must also have retries left, not
    prefer to wait in place, and its restart must not be futile.
    """
    gang = demand.gang
    stays = gang.restart_is_futile or gang.waits_in_place or state.placed_gangs[gang.name].lacks_retries
    # A restart takes no less quota, and no fewer of the GPUs that other tenants do not lend.
    return not (
        (demand.kept and stays) or exclusions.find_quota_rejection_for_growth(state, gang)
    ) and does_whole_gang_fit_anew(state, demand)


def fits_after_evicting_gangs(
    state: StateView, gang: gangs.Gang, previous_ranks: tuple[int, ...], evicted_gangs: Collection[str]
) -> bool:
    """Return whether all pods of `gang` would fit if the `evicted_gangs` freed their devices. Changes nothing.

    `evicted_gangs` names gangs that were created to join its leader pods, or the gang itself, which is then placed from
    scratch. `previous_ranks` has each pod's previous rank, or -1 for a new pod.
    """
    own = state.placed_gangs[gang.name].placement.grants if gang.name in state.placed_gangs else ()
    if (
        own
        and gang.name not in evicted_gangs
        and (demand := demands.build_for_running_gang(state, gang, previous_ranks)).kept
    ):
        return do_new_pods_fit(state, replace(demand, vacated=()))
    others = (
        state.placed_gangs[name].placement.grants
        for name in evicted_gangs
        if name != gang.name and name in state.placed_gangs
    )
    return does_whole_gang_fit_anew(state, Demand(gang, kept=dict(enumerate(itertools.chain(own, *others)))))


def find_nodes_for_replacements(
    state: StateView,
    placed: gang_allocations.PlacedGang,
    replaced_ranks: Collection[int],
    excluded_nodes: Iterable[str],
) -> list[str]:
    """Return the nodes whose free capacity would hold replacements for some running pods, or none if not all fit."""
    gang, grants = placed.gang_with_allocated_pods_only(), placed.placement.grants
    kept, closed = {rank: grant for rank, grant in enumerate(grants) if rank not in replaced_ranks}, set(excluded_nodes)
    evicted_gangs = () if kept else (gang.name,)
    if (
        evicted_gangs
    ):  # The replacements may form a new gang, which has to respect what is reserved for those that wait.
        closed.update(*(each.nodes for each in state.reservations if each.purpose is not Purpose.CALENDAR))
    asked = gangs.with_excluded_domains(
        placing.build_restricted_request(state, gang, evicted_gangs=evicted_gangs), closed
    )
    answer = pod_fitting.place_missing_pods_with_followers(
        state, state.capacity.free_capacity_for(gang).copy(), asked, kept, evicted_gangs=evicted_gangs
    )
    if isinstance(answer, reasons.Rejection) or len(answer.grants) < len(grants):
        return []
    return state.capacity.node_names_of([grant for rank, grant in enumerate(answer.grants) if rank not in kept])


def find_grants_to_repair_or_restart(
    state: StateView,
    placed: gang_allocations.PlacedGang,
    lost_ranks: Collection[int],
    promised_to_others: Iterable[snapshots.Grant],
) -> list[snapshots.Grant]:
    """Return the free devices on which a running gang would work again without the pods in `lost_ranks`, or none.

    The replacements join the other pods, or else the whole gang moves. Other gangs count on the devices in
    `promised_to_others`.
    """
    gang, grants = placed.gang_with_allocated_pods_only(), placed.placement.grants
    free = state.capacity.free_capacity_for(gang).copy()
    for grant in promised_to_others:
        if bulk.can_take_all(free, (grant,)):
            free.take_allowing_overcommit(grant)
    kept = {rank: grant for rank, grant in enumerate(grants) if rank not in lost_ranks}
    closed = exclusions.find_exclusions(state, gang).nodes
    asked = gangs.with_excluded_domains(
        placing.build_restricted_request(state, gang, evicted_gangs=() if kept else (gang.name,)), closed
    )
    answer = pod_fitting.place_missing_pods_with_followers(
        state, free.copy(), asked, kept, evicted_gangs=() if kept else (gang.name,)
    )
    can_restart = placed.gang.movable and not placed.lacks_retries
    stays = gang.waits_in_place or not can_restart or gang.name in state.gang_history.violated_budget_counts
    if isinstance(answer, reasons.Rejection) and kept and not stays:
        bulk.release_all(free, tuple(kept.values()))
        closed = closed.union(*(each.nodes for each in state.reservations if each.purpose is not Purpose.CALENDAR))
        asked, kept = (
            gangs.with_excluded_domains(
                placing.build_restricted_request(state, gang, evicted_gangs=(gang.name,)), closed
            ),
            {},
        )
        answer = pod_fitting.place_missing_pods_with_followers(state, free, asked, kept, evicted_gangs=(gang.name,))
    if isinstance(answer, reasons.Rejection) or len(answer.grants) < len(grants):
        return []
    return [grant for rank, grant in enumerate(answer.grants) if rank not in kept]


def does_whole_gang_fit_anew(state: StateView, demand: Demand) -> bool:
    """Return whether the whole gang could be placed from scratch if it gave up the pods that it keeps."""
    gang = demand.gang
    if engine.find_permanent_rejection(
        gang, state.scoring
    ):  # `engine.minimum_size_fits` raises for a level that the cluster lacks.
        return False
    free, asked = (
        state.capacity.free_capacity_for(gang, demand.vacated).copy(),
        placing.build_restricted_request(state, gang),
    )
    bulk.release_all(free, tuple(demand.kept.values()))
    extend = (
        followed_gangs.add_all_future_followers if asked.later_stage_roles else followed_gangs.add_colocated_followers
    )
    return placing.fits_under_hard_constraints(state, free, extend(asked, state.scoring.topology))
