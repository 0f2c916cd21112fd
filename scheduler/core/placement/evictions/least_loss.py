"""Improves a preemption plan by comparing all subsets of the candidate victims, filtered first by capacity counts."""

import itertools
from collections.abc import Callable, Iterator, Sequence
from functools import partial

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import gangs
from scheduler.core.placement import engine, placements, searches
from scheduler.core.placement.evictions import cheapest_places, node_headroom, preemption, victim_search
from scheduler.core.placement.feasibility import domain_capacity, node_capacity, refusals

Ints = domain_capacity.Ints

MOST = 14
"""The maximum number of candidate victims whose subsets are all compared (16,383 subsets)."""

CELLS = 1 << 22
"""The limit on subsets times nodes evaluated at once. Candidates are dropped to stay within it."""

TRIALS = 100
"""The maximum number of victim sets that are checked with the engine."""


def least(
    search: searches.Search,
    gang: gangs.Gang,
    weaker: Sequence[victim_search.Running],
    plan: preemption.Preemption,
    trials: int = TRIALS,
    quota: int = 0,
) -> preemption.Preemption:
    """Return the cheapest preemption plan found, or `plan` if none is cheaper.

    It considers GPUs, shares, partitions, CPU and memory. For a single role and at most `MOST` candidates, the result
    is optimal.

    Parameters
    ----------
    candidates : sequence of Running
        The candidate victims, including those of `plan`. Of more than `MOST`, only the plan's victims and the gangs
        with the lowest cost per milli-GPU are compared.
    trials : int
        The maximum number of fit checks.
    quota : int
        As in `preemption.with_quota`.
    """
    bounds = victim_search.LeastBurden(search.snapshot, victim_search.pool(weaker), gang)
    if bounds.reaches(searches.ROOT, _burden(plan)):
        return plan
    useful = bounds.nodes_below(_burden(plan))
    if len(weaker) > MOST and (victims := cheapest_places.find(search, gang, weaker, plan, trials, useful)):
        other = preemption.with_quota(search, gang, weaker, _first(search, gang, iter([victims]), plan), quota)
        if isinstance(other, preemption.Preemption) and _burden(other) < _burden(plan):
            plan = other
    movable = [each for each in _considered(weaker, plan) if each.burden < _burden(plan)]
    sets = _cheaper(movable, _burden(plan), quota, partial(_roles_could_fit, search, gang, movable))
    return _first(search, gang, itertools.islice(sets, trials), plan)


def _burden(plan: preemption.Preemption) -> int:
    """Return the eviction cost of a plan's victims, with violated PodDisruptionBudgets as a tie-break."""
    return sum(victim.burden for victim in plan.victims)


def _first(
    search: searches.Search,
    gang: gangs.Gang,
    sets: Iterator[tuple[victim_search.Running, ...]],
    plan: preemption.Preemption,
) -> preemption.Preemption:
    """Return a plan for the first victim set whose eviction lets the gang fit, or `plan` if there is none."""
    for subset in sets:
        if engine.fits(victim_search.without(search.snapshot, subset), gang, search.score, search.tiers):
            placement = engine.place(victim_search.without(search.snapshot, subset), gang, search.score, search.tiers)
            if isinstance(placement, placements.Placement):
                return preemption.Preemption(subset, placement, sum(victim.price for victim in subset))
    return plan


def _considered(
    weaker: Sequence[victim_search.Running], plan: preemption.Preemption
) -> tuple[victim_search.Running, ...]:
    """Return at most `MOST` candidate victims: those of `plan`, then the gangs with the lowest cost per milli-GPU."""
    victims = {victim.gang.name for victim in plan.victims}

    def order(candidate: victim_search.Running) -> tuple[bool, float, str]:
        held = sum(max(1, grant.gpu_milli) for grant in candidate.grants)
        return candidate.gang.name not in victims, candidate.price / held, candidate.gang.name

    movable = sorted((candidate for candidate in weaker if candidate.gang.preemptible), key=order)[:MOST]
    while len(movable) > 1 and len({grant.node for other in movable for grant in other.grants}) << len(movable) > CELLS:
        movable.pop()
    return tuple(movable)


def _cheaper(
    movable: Sequence[victim_search.Running],
    ceiling: int,
    quota: int,
    could_fit: Callable[[Ints], NDArray[np.bool_]],
) -> Iterator[tuple[victim_search.Running, ...]]:
    """Yield, cheapest first, the victim sets that cost less than `ceiling`, free `quota` and pass `could_fit`."""
    sets = node_headroom.every_set(len(movable))[1:]
    price = sets @ np.array([victim.price for victim in movable], dtype=np.int64)
    broken = sets @ np.array([min(victim.broken, victim_search.BUDGETS // 1000) for victim in movable], dtype=np.int64)
    most = ceiling // victim_search.BUDGETS
    cheap = np.flatnonzero((price < most) | ((price == most) & (broken < ceiling % victim_search.BUDGETS)))
    if quota:
        cheap = cheap[sets[cheap] @ np.array([victim.quota for victim in movable], dtype=np.int64) >= quota]
    if len(cheap):
        cheap = cheap[could_fit(sets[cheap])]
    for row in cheap[np.lexsort((cheap, sets[cheap].sum(axis=1), broken[cheap], price[cheap]))]:
        yield tuple(movable[turn] for turn in np.flatnonzero(sets[row]).tolist())


def _roles_could_fit(
    search: searches.Search, gang: gangs.Gang, movable: Sequence[victim_search.Running], sets: Ints
) -> NDArray[np.bool_]:
    """Return for each victim set whether each role, on its own, might fit. It is True unless counts rule that out."""
    snapshot, emptied = search.snapshot, victim_search.without(search.snapshot, movable)
    rows = {grant.node for victim in movable for grant in victim.grants}
    able = np.ones(len(sets), dtype=np.bool_)
    for role, count in zip(gang.roles, refusals.smallest(gang), strict=True):
        if not count or role.request.alternatives:
            continue
        pod = search.score.demand(role.request)
        now, most = node_capacity.pods_that_fit(snapshot, pod), node_capacity.pods_that_fit(emptied, pod)
        above = search.tree.ancestor[domain_capacity.bounds(search.tree, gang.constraint, role).required]
        held = np.bincount(above[above >= 0], now[above >= 0]).astype(np.int64)
        if held.max(initial=0) >= count:
            continue
        gains: dict[int, Ints] = {}
        gaining = [row for row in rows if most[row] > now[row] and above[row] >= 0]
        for headroom in node_headroom.of(snapshot, pod, movable, gaining, most):
            table, domain = (
                headroom.pods(node_headroom.every_set(len(headroom.turns))) - now[headroom.row],
                int(above[headroom.row]),
            )
            gains[domain] = (
                gains.get(domain, 0) + table[sets[:, headroom.turns] @ (1 << np.arange(len(headroom.turns)))]
            )
        able &= np.any([held[domain] + gain >= count for domain, gain in gains.items()], axis=0)
    return able
