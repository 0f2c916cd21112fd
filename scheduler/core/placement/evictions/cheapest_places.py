"""A greedy victim search that repeatedly picks the evictions with the lowest cost per additional pod that fits.

A victim's size is a poor guide to that. Evicting one share may free a GPU where two would be needed on another, and a
gang with few GPUs may hold the missing memory.
"""

from collections.abc import Callable, Iterator, Sequence, Set
from dataclasses import dataclass, field
from fractions import Fraction
from typing import NamedTuple

import numpy as np

from scheduler.core.model import gangs, requests
from scheduler.core.placement import engine, searches
from scheduler.core.placement.evictions import node_headroom, preemption, victim_search
from scheduler.core.placement.feasibility import domain_capacity, node_capacity, refusals
from scheduler.core.snapshot import demands, snapshots

Ints = domain_capacity.Ints

NODES = 32
"""How many nodes are examined besides those of the current plan. A plan with more nodes is not improved."""

OF_NODE = 8
"""If a node has at most this many candidate victims, all their subsets are compared."""

OF_GPU = 7
"""On busier nodes, subsets of up to this many gangs per GPU are compared. A GPU has at most 7 MIG partitions."""


def find(
    search: searches.Search,
    gang: gangs.Gang,
    weaker: Sequence[victim_search.Running],
    plan: preemption.Preemption,
    trials: int,
    useful: Set[int] | None = None,
) -> tuple[victim_search.Running, ...]:
    """Greedily find a minimal set of victims as an alternative to those of `plan`, or return () if none is found.

    Parameters
    ----------
    trials : int
        The maximum number of calls to `engine.fits`.
    useful : set of int, optional
        The only nodes on which a pod can cost less than all of `plan`.
    """
    counts = refusals.smallest(gang)
    roles = [role for role, count in zip(gang.roles, counts, strict=True) if count]
    if len(roles) > 1 or roles[0].request.alternatives or len(plan.placement.nodes) > NODES:
        return ()
    snapshot, pod = search.snapshot, search.score.demand(roles[0].request)
    now = node_capacity.pods_that_fit(snapshot, pod)
    most = node_capacity.pods_that_fit(victim_search.without(snapshot, weaker), pod)
    above = search.tree.ancestor[domain_capacity.bounds(search.tree, gang.constraint, roles[0]).required]
    rows = {*plan.placement.nodes, *_promising(snapshot, pod, weaker, np.flatnonzero(most > now))}
    headrooms = node_headroom.of(snapshot, pod, weaker, rows if useful is None else rows & useful, most)
    prices = np.array([victim.price for victim in weaker], dtype=np.int64)
    sets = []
    for domain in sorted({int(above[headroom.row]) for headroom in headrooms} - {-1}):
        there = [headroom for headroom in headrooms if above[headroom.row] == domain]
        turns = _Steps(there, prices).take(sum(counts) - int(now[above == domain].sum()))
        sets += [[weaker[turn] for turn in turns]] if turns else []
    sets.sort(key=lambda victims: sum(victim.burden for victim in victims))
    budget = victim_search.Budget(trials)
    return _first(
        snapshot, sets, budget.counting(lambda headroom: engine.fits(headroom, gang, search.score, search.tiers))
    )


def _first(
    snapshot: snapshots.Snapshot,
    sets: Sequence[Sequence[victim_search.Running]],
    fits: Callable[[snapshots.Snapshot], bool],
) -> tuple[victim_search.Running, ...]:
    """Return the first victim set with which the gang fits, without its unnecessary victims, or () if there is none.

    The sets must be checked because they come from pod counts, which ignore that some groups of pods must share a
    domain.
    """
    try:
        enough = next((victims for victims in sets if fits(victim_search.without(snapshot, victims))), ())
        return victim_search.prune(snapshot, enough, fits)
    except victim_search.SearchLimit:
        return ()


def _promising(
    snapshot: snapshots.Snapshot, pod: demands.Demand, weaker: Sequence[victim_search.Running], rows: Ints
) -> list[int]:
    """Return up to `NODES` of `rows` with the lowest estimated eviction cost for one more pod.

    The estimate is the missing milli-GPUs times the mean eviction cost of the node's victims.
    """
    if len(rows) <= NODES:
        return list(rows.tolist())
    pool, size = victim_search.pool(weaker), len(snapshot.up)
    price = np.array([victim.price / max(1, len(victim.grants)) for victim in weaker])[pool.owner]
    cheapest = np.full(size, np.inf)
    np.minimum.at(cheapest, pool.node, price)
    mean = np.bincount(pool.node, price, size)[rows] / np.bincount(pool.node, pool.weight, size)[rows]
    lacks = np.zeros(len(rows), dtype=np.int64)
    if pod.kind is requests.RequestKind.SHARE:
        lacks += pod.gpu_milli - (snapshot.gpu_free[rows] % pod.gpu_milli).max(axis=1)
    elif pod.kind is requests.RequestKind.WHOLE:
        lacks += pod.gpus * snapshots.FULL - snapshot.gpu_free[rows].sum(axis=1) % (pod.gpus * snapshots.FULL)
    return list(rows[np.lexsort((rows, lacks, np.maximum(mean * lacks, cheapest[rows])))[:NODES]].tolist())


class _NodeEviction(NamedTuple):
    """The cheapest victims, by their indices, that let `gained_pods` more pods fit on one node."""

    gained_pods: int
    cost: int
    victims: list[int]


@dataclass(slots=True, eq=False)
class _Steps:
    """The state of the greedy victim search in one domain.

    Attributes
    ----------
    _options : dict of int to list
        For each node and each number of additional pods, the lowest price and the victims that achieve it.
    """

    headrooms: Sequence[node_headroom.NodeHeadroom]
    prices: Ints
    _gone: set[int] = field(default_factory=set)
    _options: dict[int, list[_NodeEviction]] = field(default_factory=dict)

    def take(self, lacking: int) -> list[int]:
        """Return the indices of victims whose eviction lets `lacking` more pods fit, or [] if that is impossible."""
        pods = {headroom.row: self._pods(headroom) for headroom in self.headrooms}
        while lacking > 0:
            steps = [
                (Fraction(price, min(gain, lacking)), len(turns), turns)
                for headroom in self.headrooms
                for gain, price, turns in self._of(headroom, pods[headroom.row])
            ]
            if not steps:
                return []
            *_, cheapest = min(steps)
            leaving = set(cheapest)
            self._gone |= leaving
            for headroom in (
                headroom for headroom in self.headrooms if not leaving.isdisjoint(headroom.turns.tolist())
            ):
                del self._options[headroom.row]
                before, pods[headroom.row] = pods[headroom.row], self._pods(headroom)
                lacking -= pods[headroom.row] - before
        return sorted(self._gone)

    def _left(self, headroom: node_headroom.NodeHeadroom) -> Ints:
        """Return a 0/1 vector that marks which of the node's gangs are already chosen as victims."""
        return np.array([turn in self._gone for turn in headroom.turns.tolist()], dtype=np.int64)

    def _pods(self, headroom: node_headroom.NodeHeadroom) -> int:
        """Return an upper bound on the pods that fit on a node without the victims that are chosen so far."""
        return int(headroom.pods(self._left(headroom)[None])[0])

    def _of(self, headroom: node_headroom.NodeHeadroom, pods: int) -> list[_NodeEviction]:
        """Return the cheapest further victims on a node for each number of pods gained beyond `pods`."""
        if headroom.row not in self._options:
            left, prices = self._left(headroom), self.prices[headroom.turns]
            sets = np.concatenate(list(_sets(headroom, left, prices))) | left
            if len(left) - left.sum() > OF_NODE:
                sets = _completed(headroom, sets[headroom.by_gpus(sets) > pods], prices, pods + 1)
            gain, price = headroom.pods(sets) - pods, (sets - left) @ prices
            order = np.lexsort((sets.sum(axis=1), price))
            gains, first = np.unique(gain[order], return_index=True)
            self._options[headroom.row] = [
                _NodeEviction(int(gain[best]), int(price[best]), headroom.turns[sets[best] > left].tolist())
                for best in order[first[gains > 0]]
            ]
        return self._options[headroom.row]


def _sets(headroom: node_headroom.NodeHeadroom, left: Ints, prices: Ints) -> Iterator[Ints]:
    """Yield the victim sets to compare on a node, as 0/1 matrices.

    With few gangs, these are all subsets. Otherwise they are the subsets on each GPU, and the sets that empty the
    cheapest GPUs.
    """
    staying = np.flatnonzero(left == 0)
    staying = staying[np.argsort(prices[staying], kind="stable")]
    alone = np.eye(len(left), dtype=np.int64)
    if len(staying) <= OF_NODE:
        yield node_headroom.every_set(len(staying)) @ alone[staying]
        return
    on_gpu = ((headroom.milli > 0) | (headroom.slices > 0)).T.astype(np.int64) * (1 - left)
    for there in on_gpu:
        some = staying[there[staying] > 0][:OF_GPU]
        yield node_headroom.every_set(len(some)) @ alone[some]
    yield np.maximum.accumulate(on_gpu[np.argsort(on_gpu @ prices, kind="stable")])


def _completed(headroom: node_headroom.NodeHeadroom, sets: Ints, prices: Ints, pods: int) -> Ints:
    """Extend each victim set with the cheapest further gangs until it frees enough non-GPU resources for `pods` pods."""
    for amounts, needed in zip(headroom.amounts.T, headroom.each * pods - headroom.free, strict=True):
        lacks = needed - sets @ amounts
        while (lacks > 0).any():
            gives = np.minimum(amounts * (1 - sets), np.maximum(lacks, 0)[:, None])
            short = np.flatnonzero(gives.any(axis=1))
            if not len(short):
                break
            rates = np.where(gives[short] > 0, prices / np.maximum(gives[short], 1), np.inf)
            sets[short, rates.argmin(axis=1)] = 1
            lacks = needed - sets @ amounts
    return sets
