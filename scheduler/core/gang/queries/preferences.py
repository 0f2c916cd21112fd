"""The soft preferences. `placing.place_demand` applies all of them, whichever strategy gives a gang its nodes.

A preference gets a request and its placement, and may place a narrower request instead. It returns that request too,
so that weaker preferences do not undo its choice. To add one, write such a function and list it in `PREFERENCES`.
"""

from collections.abc import Collection
from dataclasses import dataclass, replace

from scheduler.core.gang.constraints import (
    faster_placements,
    non_mig_gpus,
    one_gpu_model,
    soft_constraints,
    spread_placement,
    spread_replacements,
)
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.constraints.soft_constraints import RequestAndPlacement
from scheduler.core.gang.queries import healthy_nodes, pod_fitting, replicas, unit_domains
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements, searches
from scheduler.core.placement.packing import separate_shares
from scheduler.core.snapshot import snapshots


@dataclass(frozen=True, slots=True, eq=False)
class PlacementContext:
    """A demand and the free capacity on which to place it. The `evicted_gangs` count for no rule between pods."""

    state: StateView
    demand: Demand
    free: snapshots.Snapshot
    evicted_gangs: Collection[str] = ()

    @property
    def search_inputs_for_free_capacity(self) -> searches.PlacementSearch:
        return self.state.placement_search_inputs.with_snapshot(self.free)

    def place_under_hard_constraints(self, request: gangs.Gang) -> Answer:
        """Place a variant of the demand's gang under the hard constraints alone, with the best score."""
        fill = (
            pod_fitting.place_missing_pods_with_followers
            if request.name in self.state.placed_gangs
            else pod_fitting.place_missing_pods
        )
        return fill(self.state, self.free, request, self.demand.kept, self.demand.chosen, self.evicted_gangs)

    def is_spread_as_evenly(self, new_placement: placements.Placement, old_placement: placements.Placement) -> bool:
        """Return whether `new_placement` spreads the pods of a running gang at least as evenly as `old_placement`."""
        kept = self.demand.kept
        return not kept or spread_replacements.does_not_newly_violate_spread(
            self.free.topology, kept, new_placement, old_placement, self.state.placed_gangs
        )


def _prefer_healthy_nodes(
    context: PlacementContext, request: gangs.Gang, placement: placements.Placement
) -> RequestAndPlacement:
    return healthy_nodes.place_again_on_healthiest_nodes(
        context.state, (request, placement), context.place_under_hard_constraints, context.demand.kept
    )


def _prefer_meeting_soft_constraints(
    context: PlacementContext, request: gangs.Gang, placement: placements.Placement
) -> RequestAndPlacement:
    """Meet preferred affinity, soft spread and PreferNoSchedule taints. Of a running gang, only the new pods can."""
    gang, kept, placed_gangs, fleet = (
        context.demand.gang,
        context.demand.kept,
        context.state.placed_gangs,
        context.free.topology,
    )
    if gang.name not in placed_gangs:
        return soft_constraints.apply_soft_constraints(
            context.search_inputs_for_free_capacity, request, gang, placement, placed_gangs
        )
    others = [placed for placed in placed_gangs if placed.gang.name != gang.name] if gang.balances else []
    for roles in dict.fromkeys(((), *(rule.for_roles for rule in gang.balances if rule.soft))):
        if roles and all(rank in kept for rank, role, _ in gang.pods_in_rank_order() if role.name in roles):
            continue
        preferring = soft_constraints.build_missing_pods_with_soft_spread(gang, kept, fleet, roles)
        for narrower in soft_constraints.variants_without_non_preferred_nodes(request, preferring, others, fleet):
            other = context.place_under_hard_constraints(narrower)
            if isinstance(other, reasons.Rejection) or len(other.grants) != len(placement.grants):
                continue
            if context.is_spread_as_evenly(other, placement):
                request, placement = narrower, other
                break
    return request, placement


def _apply_replica_preferences(
    context: PlacementContext, request: gangs.Gang, placement: placements.Placement
) -> RequestAndPlacement:
    """Keep a unit of serving together, spread a service, go where its weights are cached, and spare idle nodes."""
    if not context.demand.kept:
        search = context.search_inputs_for_free_capacity
        choice = unit_domains.UnitChoice(request, placement, context.place_under_hard_constraints)
        request, placement, place = unit_domains.prefer_domain_of_unit(context.state, search, context.demand, choice)
        placement = replicas.improve_replica_placement(context.state, search, request, placement, place)
    return spread_placement.pin_pods_to_placement_nodes(
        context.free.topology, request, placement
    ) if placement.wish else request, placement


def _prefer_non_mig_gpus(
    context: PlacementContext, request: gangs.Gang, placement: placements.Placement
) -> RequestAndPlacement:
    """Switch to a placement without MIG-enabled GPUs, if one is at least as good and as evenly spread."""
    if plain := non_mig_gpus.variant_avoiding_mig_gpus(context.free.topology, request, placement, context.demand.kept):
        other = context.place_under_hard_constraints(plain)
        if non_mig_gpus.is_equivalent_or_better_placement(
            other, placement, context.free.topology
        ) and context.is_spread_as_evenly(other, placement):
            return plain, replace(other, gang=placement.gang, wish=placement.wish)
    return request, placement


def _prefer_fast_links_to_kept_pods(
    context: PlacementContext, request: gangs.Gang, placement: placements.Placement
) -> RequestAndPlacement:
    if context.demand.kept and len(placement.grants) == request.size:
        for fewer_gpus, bound in faster_placements.propose_inputs_for_more_bandwidth(
            context.search_inputs_for_free_capacity, request, context.demand.kept, placement
        ):
            other = replace(context, free=fewer_gpus).place_under_hard_constraints(bound)
            if isinstance(other, placements.Placement) and faster_placements.has_more_link_bandwidth(
                context.search_inputs_for_free_capacity, other, placement
            ):
                return (bound, other) if other.choices == placement.choices else (request, placement)
    return request, placement


def _prefer_separate_gpus_for_fractions(
    context: PlacementContext, request: gangs.Gang, placement: placements.Placement
) -> RequestAndPlacement:
    """Put pods that request fractions of a GPU on different GPUs, if the gang prefers that and they fit."""
    return request, separate_shares.retry_on_separate_gpus(context.place_under_hard_constraints, request, placement)


def prefer_one_domain_and_gpu_model(
    context: PlacementContext, request: gangs.Gang, current_placement: placements.Placement
) -> RequestAndPlacement:
    """Avoid crossing network domains, and mixing GPU models.

    `PlacementContext.place_under_hard_constraints` does that by itself, but a search for victims does not.
    """

    def slowness(placement: placements.Placement) -> tuple[int, float]:
        wants_one = one_gpu_model.prefers_one_gpu_model(context.state.config, context.free.topology, request)
        return len(
            one_gpu_model.models_mixed_within_role(context.state.scoring, placement)
        ) if wants_one else 0, placement.crossing

    other = context.place_under_hard_constraints(request) if any(slowness(current_placement)) else current_placement
    if isinstance(other, placements.Placement) and slowness(other) < slowness(current_placement):
        return spread_placement.pin_pods_to_placement_nodes(context.free.topology, request, other), other
    return request, current_placement


PREFERENCES = (
    _prefer_healthy_nodes,
    _prefer_meeting_soft_constraints,
    _apply_replica_preferences,
    _prefer_non_mig_gpus,
    _prefer_fast_links_to_kept_pods,
    _prefer_separate_gpus_for_fractions,
)
"""The strongest comes first."""
