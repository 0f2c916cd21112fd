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
from scheduler.core.gang.queries import healthy_nodes, pod_fitting, replicas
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
    def search_on_free_capacity(self) -> searches.PlacementSearch:
        return self.state.placement_search_inputs.with_snapshot(self.free)

    def place_under_hard_constraints(self, request: gangs.Gang) -> Answer:
        """Place a variant of the demand's gang under the hard constraints alone, with the best score."""
        fill = (
            pod_fitting.place_missing_pods_with_followers
            if request.name in self.state.placed_gangs
            else pod_fitting.place_missing_pods
        )
        return fill(self.state, self.free, request, self.demand.kept, self.demand.chosen, self.evicted_gangs)

    def is_spread_as_evenly(self, other: placements.Placement, answer: placements.Placement) -> bool:
        """Return whether `other` spreads the pods of a running gang at least as evenly as `answer`."""
        kept = self.demand.kept
        return not kept or spread_replacements.does_not_newly_violate_spread(
            self.free.topology, kept, other, answer, self.state.placed_gangs
        )


def _prefer_healthy_nodes(
    choice: PlacementContext, request: gangs.Gang, answer: placements.Placement
) -> RequestAndPlacement:
    return healthy_nodes.place_again_on_healthiest_nodes(
        choice.state, (request, answer), choice.place_under_hard_constraints, choice.demand.kept
    )


def _prefer_meeting_soft_constraints(
    choice: PlacementContext, request: gangs.Gang, answer: placements.Placement
) -> RequestAndPlacement:
    """Meet preferred affinity, soft spread and PreferNoSchedule taints. Of a running gang, only the new pods can."""
    gang, kept, placed_gangs, fleet = (
        choice.demand.gang,
        choice.demand.kept,
        choice.state.placed_gangs,
        choice.free.topology,
    )
    if gang.name not in placed_gangs:
        return soft_constraints.apply_soft_constraints(
            choice.search_on_free_capacity, request, gang, answer, placed_gangs
        )
    others = [placed for placed in placed_gangs if placed.gang.name != gang.name] if gang.balances else []
    for roles in dict.fromkeys(((), *(rule.for_roles for rule in gang.balances if rule.soft))):
        if roles and all(rank in kept for rank, role, _ in gang.pods_in_rank_order() if role.name in roles):
            continue
        preferring = soft_constraints.build_missing_pods_with_soft_spread(gang, kept, fleet, roles)
        for narrower in soft_constraints.variants_without_non_preferred_nodes(request, preferring, others, fleet):
            other = choice.place_under_hard_constraints(narrower)
            if isinstance(other, reasons.Rejection) or len(other.grants) != len(answer.grants):
                continue
            if choice.is_spread_as_evenly(other, answer):
                request, answer = narrower, other
                break
    return request, answer


def _apply_replica_preferences(
    choice: PlacementContext, request: gangs.Gang, answer: placements.Placement
) -> RequestAndPlacement:
    """Spread the replicas of a service, go where its weights are cached, and spare idle nodes."""
    if not choice.demand.kept:
        answer = replicas.improve_replica_placement(
            choice.state, choice.search_on_free_capacity, request, answer, choice.place_under_hard_constraints
        )
    return spread_placement.pin_pods_to_placement_nodes(
        choice.free.topology, request, answer
    ) if answer.wish else request, answer


def _prefer_non_mig_gpus(
    choice: PlacementContext, request: gangs.Gang, answer: placements.Placement
) -> RequestAndPlacement:
    """Switch to a placement without MIG-enabled GPUs, if one is at least as good and as evenly spread."""
    if plain := non_mig_gpus.variant_avoiding_mig_gpus(choice.free.topology, request, answer, choice.demand.kept):
        other = choice.place_under_hard_constraints(plain)
        if non_mig_gpus.is_as_fast_and_compact(other, answer, choice.free.topology) and choice.is_spread_as_evenly(
            other, answer
        ):
            return plain, replace(other, gang=answer.gang, wish=answer.wish)
    return request, answer


def _prefer_fast_links_to_kept_pods(
    choice: PlacementContext, request: gangs.Gang, answer: placements.Placement
) -> RequestAndPlacement:
    if choice.demand.kept and len(answer.grants) == request.size:
        for fewer_gpus, bound in faster_placements.propose_inputs_for_more_bandwidth(
            choice.search_on_free_capacity, request, choice.demand.kept, answer
        ):
            other = replace(choice, free=fewer_gpus).place_under_hard_constraints(bound)
            if isinstance(other, placements.Placement) and faster_placements.has_more_link_bandwidth(
                choice.search_on_free_capacity, other, answer
            ):
                return (bound, other) if other.choices == answer.choices else (request, answer)
    return request, answer


def _prefer_separate_gpus_for_shares(
    choice: PlacementContext, request: gangs.Gang, answer: placements.Placement
) -> RequestAndPlacement:
    """Put pods that request fractions of a GPU on different GPUs, if the gang prefers that and they fit."""
    return request, separate_shares.retry_on_separate_gpus(choice.place_under_hard_constraints, request, answer)


def prefer_one_domain_and_gpu_model(
    choice: PlacementContext, request: gangs.Gang, answer: placements.Placement
) -> RequestAndPlacement:
    """Avoid crossing network domains, and mixing GPU models.

    `PlacementContext.place_under_hard_constraints` does that by itself, but a search for victims does not.
    """

    def slowness(placement: placements.Placement) -> tuple[int, float]:
        wants_one = one_gpu_model.prefers_one_model(choice.state.config, choice.free.topology, request)
        return len(
            one_gpu_model.models_mixed_within_role(choice.state.scoring, placement)
        ) if wants_one else 0, placement.crossing

    other = choice.place_under_hard_constraints(request) if any(slowness(answer)) else answer
    if isinstance(other, placements.Placement) and slowness(other) < slowness(answer):
        return spread_placement.pin_pods_to_placement_nodes(choice.free.topology, request, other), other
    return request, answer


PREFERENCES = (
    _prefer_healthy_nodes,
    _prefer_meeting_soft_constraints,
    _apply_replica_preferences,
    _prefer_non_mig_gpus,
    _prefer_fast_links_to_kept_pods,
    _prefer_separate_gpus_for_shares,
)
"""The strongest comes first."""
