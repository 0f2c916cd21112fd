"""The set of gangs whose leaving loses least, among those that come into question: all sets are compared by counts first."""

import itertools
from collections.abc import Callable, Iterator, Sequence
from functools import partial

import numpy as np
from numpy.typing import NDArray

from scheduler.model import gangs
from scheduler.placement import engine, placements, searches
from scheduler.placement.evictions import cheapest_places, node_headroom, preemption, victim_search
from scheduler.placement.feasibility import domain_capacity, node_capacity, refusals

Ints = domain_capacity.Ints

MOST = 14
"""Gangs of which every set is compared: 16,383 sets."""

CELLS = 1 << 22
"""Sets times nodes that are counted at once; of more nodes fewer gangs are compared."""

TRIALS = 100
"""Sets for which the engine is asked."""


def least(
    search: searches.Search,
    gang: gangs.Gang,
    weaker: Sequence[victim_search.Running],
    plan: preemption.Preemption,
    trials: int = TRIALS,
    quota: int = 0,
) -> preemption.Preemption:
    """Return the plan whose victims lose least, whatever the gang lacks: GPUs, shares, partitions, CPU or memory.

    For a gang of one role it is the best of all plans if at most `MOST` gangs may leave.

    Parameters
    ----------
    weaker : sequence of Running
        Gangs that may leave, the victims of `plan` among them. If there are more than `MOST`, the victims are compared with
        those that lose least for what they hold.
    trials : int
        The engine is asked so many times at most.
    quota : int
        As in `preemption.with_quota`.
    """
    if len(weaker) > MOST and (victims := cheapest_places.find(search, gang, weaker, plan, trials)):
        other = preemption.with_quota(search, gang, weaker, _first(search, gang, iter([victims]), plan), quota)
        if isinstance(other, preemption.Preemption) and _burden(other) < _burden(plan):
            plan = other
    movable = _considered(weaker, plan)
    sets = _cheaper(movable, _burden(plan), quota, partial(_roles_could_fit, search, gang, movable))
    return _first(search, gang, itertools.islice(sets, trials), plan)


def _burden(plan: preemption.Preemption) -> int:
    return sum(victim.burden for victim in plan.victims)


def _first(
    search: searches.Search,
    gang: gangs.Gang,
    sets: Iterator[tuple[victim_search.Running, ...]],
    plan: preemption.Preemption,
) -> preemption.Preemption:
    """Return the plan of the first set that makes room, else the given one."""
    for subset in sets:
        if engine.fits(victim_search.without(search.snapshot, subset), gang, search.score, search.tiers):
            placement = engine.place(victim_search.without(search.snapshot, subset), gang, search.score, search.tiers)
            if isinstance(placement, placements.Placement):
                return preemption.Preemption(subset, placement, sum(victim.price for victim in subset))
    return plan


def _considered(
    weaker: Sequence[victim_search.Running], plan: preemption.Preemption
) -> tuple[victim_search.Running, ...]:
    """Return the victims of a plan and those that lose least for what they hold, as many as can be compared."""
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
    """Yield the sets that lose less than the ceiling and could make room, those first that lose least."""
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
    """Return for which sets each role by itself may have room; true where counts say nothing."""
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
        for room in node_headroom.of(snapshot, pod, movable, gaining, most):
            table, domain = room.pods(node_headroom.every_set(len(room.turns))) - now[room.row], int(above[room.row])
            gains[domain] = gains.get(domain, 0) + table[sets[:, room.turns] @ (1 << np.arange(len(room.turns)))]
        able &= np.any([held[domain] + gain >= count for domain, gain in gains.items()], axis=0)
    return able
