"""The soft preferences. `placing.place_demand` applies all of them, whichever strategy gives a gang its nodes.

A preference gets a request and its placement, and may place a narrower request instead. It returns that request too,
so that weaker preferences do not undo its choice. To add one, write such a function and list it in `PREFERENCES`.
"""

from collections.abc import Collection
from dataclasses import dataclass, replace

from scheduler.core.gang.constraints import (
    faster_placements,
    one_model,
    plain_gpus,
    soft_constraints,
    spread_placement,
    spread_replacements,
)
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.constraints.soft_constraints import Placed
from scheduler.core.gang.queries import healthy_nodes, refilling, replicas
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements, searches
from scheduler.core.placement.packing import separate_shares
from scheduler.core.snapshot import snapshots


@dataclass(frozen=True, slots=True, eq=False)
class Choice:
    """A demand and the free capacity on which to place it. The `evicted_gangs` count for no rule between pods."""

    state: StateView
    demand: Demand
    free: snapshots.Snapshot
    gone: Collection[str] = ()

    @property
    def search(self) -> searches.Search:
        return self.state.search.on(self.free)

    def fit(self, request: gangs.Gang) -> Answer:
        """Place a variant of the demand's gang under the hard constraints alone, with the best score."""
        fill = refilling.fill_in if request.name in self.state.held else refilling.fill
        return fill(self.state, self.free, request, self.demand.kept, self.demand.chosen, self.gone)

    def is_as_even(self, other: placements.Placement, answer: placements.Placement) -> bool:
        """Return whether `other` spreads the pods of a running gang at least as evenly as `answer`."""
        kept = self.demand.kept
        return not kept or spread_replacements.is_no_worse(self.free.topology, kept, other, answer, self.state.held)


def _healthy_nodes(choice: Choice, request: gangs.Gang, answer: placements.Placement) -> Placed:
    return healthy_nodes.preferred(choice.state, (request, answer), choice.fit, choice.demand.kept)


def _soft_constraints(choice: Choice, request: gangs.Gang, answer: placements.Placement) -> Placed:
    """Meet preferred affinity, soft spread and PreferNoSchedule taints. Of a running gang, only the new pods can."""
    gang, kept, held, fleet = choice.demand.gang, choice.demand.kept, choice.state.held, choice.free.topology
    if gang.name not in held:
        return soft_constraints.preferred(choice.search, request, gang, answer, held)
    others = [holding for holding in held if holding.gang.name != gang.name] if gang.balances else []
    for roles in dict.fromkeys(((), *(rule.for_roles for rule in gang.balances if rule.soft))):
        if roles and all(rank in kept for rank, role, _ in gang.ranks() if role.name in roles):
            continue
        preferring = soft_constraints.beside_own(gang, kept, fleet, roles)
        for narrower in soft_constraints.avoiding(request, preferring, others, fleet):
            other = choice.fit(narrower)
            if isinstance(other, reasons.Rejection) or len(other.grants) != len(answer.grants):
                continue
            if choice.is_as_even(other, answer):
                request, answer = narrower, other
                break
    return request, answer


def _other_replicas(choice: Choice, request: gangs.Gang, answer: placements.Placement) -> Placed:
    """Spread the replicas of a service, go where its weights are cached, and spare idle nodes."""
    if not choice.demand.kept:
        answer = replicas.preferred(choice.state, choice.search, request, answer, choice.fit)
    return spread_placement.bound_to(choice.free.topology, request, answer) if answer.wish else request, answer


def _plain_gpus(choice: Choice, request: gangs.Gang, answer: placements.Placement) -> Placed:
    if plain := plain_gpus.kept_to(choice.free.topology, request, answer, choice.demand.kept):
        other = choice.fit(plain)
        if plain_gpus.is_as_good(other, answer, choice.free.topology) and choice.is_as_even(other, answer):
            return plain, replace(other, gang=answer.gang, wish=answer.wish)
    return request, answer


def _links_to_kept_pods(choice: Choice, request: gangs.Gang, answer: placements.Placement) -> Placed:
    if choice.demand.kept and len(answer.grants) == request.size:
        for fewer_gpus, bound in faster_placements.trials(choice.search, request, choice.demand.kept, answer):
            other = replace(choice, free=fewer_gpus).fit(bound)
            if isinstance(other, placements.Placement) and faster_placements.is_faster(choice.search, other, answer):
                return (bound, other) if other.choices == answer.choices else (request, answer)
    return request, answer


def _separate_shares(choice: Choice, request: gangs.Gang, answer: placements.Placement) -> Placed:
    return request, separate_shares.preferred(choice.fit, request, answer)


def faster_nodes(choice: Choice, request: gangs.Gang, answer: placements.Placement) -> Placed:
    """Avoid crossing network domains, and mixing GPU models.

    `PlacementContext.place_under_hard_constraints` does that by itself, but a search for victims does not.
    """

    def slowness(placement: placements.Placement) -> tuple[int, float]:
        wants_one = one_model.is_wanted(choice.state.config, choice.free.topology, request)
        return len(one_model.mixed(choice.state.scoring, placement)) if wants_one else 0, placement.crossing

    other = choice.fit(request) if any(slowness(answer)) else answer
    if isinstance(other, placements.Placement) and slowness(other) < slowness(answer):
        return spread_placement.bound_to(choice.free.topology, request, other), other
    return request, answer


PREFERENCES = (_healthy_nodes, _soft_constraints, _other_replicas, _plain_gpus, _links_to_kept_pods, _separate_shares)
"""The strongest comes first."""
