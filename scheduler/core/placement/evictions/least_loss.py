"""Improves a preemption plan by comparing all subsets of the candidate victims, filtered first by capacity counts."""

import itertools
from collections.abc import Callable, Iterator, Sequence
from functools import partial

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import gangs
from scheduler.core.placement import engine, placements, searches
from scheduler.core.placement.evictions import greedy_victims, node_headroom, preemption, victim_search
from scheduler.core.placement.feasibility import domain_capacity, node_capacity, refusals

Ints = domain_capacity.Ints

MAX_CANDIDATES = 14
"""The maximum number of candidate victims whose subsets are all compared (16,383 subsets)."""

MAX_TABLE_CELLS = 1 << 22
"""The limit on subsets times nodes evaluated at once. Candidates are dropped to stay within it."""

MAX_FIT_CHECKS = 100
"""The maximum number of victim sets that are checked with the engine."""


def find_cheapest_plan(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    candidates: Sequence[victim_search.CandidateVictim],
    plan_to_beat: preemption.PreemptionPlan,
    max_fit_checks: int = MAX_FIT_CHECKS,
    quota_milli_to_free: int = 0,
) -> preemption.PreemptionPlan:
    """Return the cheapest preemption plan found, or `plan_to_beat` if none is cheaper.

    It considers GPUs, shares, partitions, CPU and memory. For a single role and at most `MAX_CANDIDATES` candidates,
    the result is optimal.

    Parameters
    ----------
    candidates : sequence of CandidateVictim
        The candidate victims, including those of `plan_to_beat`. Of more than `MAX_CANDIDATES`, only the plan's victims
        and the gangs with the lowest cost per milli-GPU are compared.
    max_fit_checks : int
        The maximum number of fit checks.
    quota_milli_to_free : int
        As in `preemption.add_victims_to_free_quota`.
    """
    bounds = victim_search.VictimCostBounds(search.snapshot, victim_search.build_victim_table(candidates), gang)
    if bounds.must_cost_at_least(searches.ROOT, _total_victim_cost(plan_to_beat)):
        return plan_to_beat
    useful = bounds.nodes_that_may_cost_less(_total_victim_cost(plan_to_beat))
    if len(candidates) > MAX_CANDIDATES and (
        victims := greedy_victims.find_victims_greedily(search, gang, candidates, plan_to_beat, max_fit_checks, useful)
    ):
        other = preemption.add_victims_to_free_quota(
            search,
            gang,
            candidates,
            _plan_for_first_sufficient_set(search, gang, iter([victims]), plan_to_beat),
            quota_milli_to_free,
        )
        if isinstance(other, preemption.PreemptionPlan) and _total_victim_cost(other) < _total_victim_cost(
            plan_to_beat
        ):
            plan_to_beat = other
    movable = [
        each
        for each in _shortlist_victims(candidates, plan_to_beat)
        if each.cost_with_pdb_tie_break < _total_victim_cost(plan_to_beat)
    ]
    sets = _list_cheaper_victim_sets(
        movable,
        _total_victim_cost(plan_to_beat),
        quota_milli_to_free,
        partial(_mask_of_promising_victim_sets, search, gang, movable),
    )
    return _plan_for_first_sufficient_set(search, gang, itertools.islice(sets, max_fit_checks), plan_to_beat)


def _total_victim_cost(plan: preemption.PreemptionPlan) -> int:
    """Return the eviction cost of a plan's victims, with violated PodDisruptionBudgets as a tie-break."""
    return sum(victim.cost_with_pdb_tie_break for victim in plan.victims)


def _plan_for_first_sufficient_set(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    sets: Iterator[tuple[victim_search.CandidateVictim, ...]],
    fallback_plan: preemption.PreemptionPlan,
) -> preemption.PreemptionPlan:
    """Return a plan for the first victim set whose eviction lets the gang fit, or `fallback_plan` if there is none."""
    for subset in sets:
        if engine.minimum_size_fits(
            victim_search.snapshot_without_victims(search.snapshot, subset), gang, search.score, search.tiers
        ):
            placement = engine.place(
                victim_search.snapshot_without_victims(search.snapshot, subset), gang, search.score, search.tiers
            )
            if isinstance(placement, placements.Placement):
                return preemption.PreemptionPlan(subset, placement, sum(victim.eviction_cost for victim in subset))
    return fallback_plan


def _shortlist_victims(
    candidates: Sequence[victim_search.CandidateVictim], plan: preemption.PreemptionPlan
) -> tuple[victim_search.CandidateVictim, ...]:
    """Return at most `MAX_CANDIDATES` candidate victims: those of `plan`, then the gangs with the lowest cost per milli-GPU."""
    victims = {victim.gang.name for victim in plan.victims}

    def order(candidate: victim_search.CandidateVictim) -> tuple[bool, float, str]:
        gpu_milli = sum(max(1, grant.gpu_milli) for grant in candidate.grants)
        return candidate.gang.name not in victims, candidate.eviction_cost / gpu_milli, candidate.gang.name

    movable = sorted((candidate for candidate in candidates if candidate.gang.preemptible), key=order)[:MAX_CANDIDATES]
    while (
        len(movable) > 1
        and len({grant.node for other in movable for grant in other.grants}) << len(movable) > MAX_TABLE_CELLS
    ):
        movable.pop()
    return tuple(movable)


def _list_cheaper_victim_sets(
    candidates: Sequence[victim_search.CandidateVictim],
    ceiling: int,
    quota_milli_to_free: int,
    could_fit: Callable[[Ints], NDArray[np.bool_]],
) -> Iterator[tuple[victim_search.CandidateVictim, ...]]:
    """Yield, cheapest first, the victim sets that cost less than `ceiling`, free `quota_milli_to_free` and pass `could_fit`."""
    sets = node_headroom.all_subsets_matrix(len(candidates))[1:]
    price = sets @ np.array([victim.eviction_cost for victim in candidates], dtype=np.int64)
    broken = sets @ np.array(
        [min(victim.violated_budgets, victim_search.COST_SCALE // 1000) for victim in candidates], dtype=np.int64
    )
    most = ceiling // victim_search.COST_SCALE
    cheap = np.flatnonzero((price < most) | ((price == most) & (broken < ceiling % victim_search.COST_SCALE)))
    if quota_milli_to_free:
        cheap = cheap[
            sets[cheap] @ np.array([victim.quota for victim in candidates], dtype=np.int64) >= quota_milli_to_free
        ]
    if len(cheap):
        cheap = cheap[could_fit(sets[cheap])]
    for row in cheap[np.lexsort((cheap, sets[cheap].sum(axis=1), broken[cheap], price[cheap]))]:
        yield tuple(candidates[turn] for turn in np.flatnonzero(sets[row]).tolist())


def _mask_of_promising_victim_sets(
    search: searches.PlacementSearch, gang: gangs.Gang, candidates: Sequence[victim_search.CandidateVictim], sets: Ints
) -> NDArray[np.bool_]:
    """Return for each victim set whether each role, on its own, might fit. It is True unless counts rule that out."""
    snapshot, emptied = search.snapshot, victim_search.snapshot_without_victims(search.snapshot, candidates)
    rows = {grant.node for victim in candidates for grant in victim.grants}
    able = np.ones(len(sets), dtype=np.bool_)
    for role, count in zip(gang.roles, refusals.minimum_pod_counts_by_role(gang), strict=True):
        if not count or role.request.alternatives:
            continue
        pod = search.score.compile_request(role.request)
        now, most = (
            node_capacity.count_fitting_pods_by_node(snapshot, pod),
            node_capacity.count_fitting_pods_by_node(emptied, pod),
        )
        above = search.topology_tree.ancestor[
            domain_capacity.resolve_role_constraints(search.topology_tree, gang.constraint, role).required
        ]
        pods_by_domain = np.bincount(above[above >= 0], now[above >= 0]).astype(np.int64)
        if pods_by_domain.max(initial=0) >= count:
            continue
        gains: dict[int, Ints] = {}
        gaining = [row for row in rows if most[row] > now[row] and above[row] >= 0]
        for headroom in node_headroom.build_node_headrooms(snapshot, pod, candidates, gaining, most):
            table, domain = (
                headroom.max_pods_after_evictions(node_headroom.all_subsets_matrix(len(headroom.victim_indices)))
                - now[headroom.row],
                int(above[headroom.row]),
            )
            gains[domain] = (
                gains.get(domain, 0)
                + table[sets[:, headroom.victim_indices] @ (1 << np.arange(len(headroom.victim_indices)))]
            )
        able &= np.any([pods_by_domain[domain] + gain >= count for domain, gain in gains.items()], axis=0)
    return able
