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

MAX_NODES = 32
"""How many nodes are examined besides those of the current plan. A plan with more nodes is not improved."""

MAX_EXHAUSTIVE_PER_NODE = 8
"""If a node has at most this many candidate victims, all their subsets are compared."""

MAX_EXHAUSTIVE_PER_GPU = 7
"""On busier nodes, subsets of up to this many gangs per GPU are compared. A GPU has at most 7 MIG partitions."""


def find_victims_greedily(
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    candidates: Sequence[victim_search.CandidateVictim],
    plan_to_beat: preemption.PreemptionPlan,
    max_fit_checks: int,
    nodes_worth_trying: Set[int] | None = None,
) -> tuple[victim_search.CandidateVictim, ...]:
    """Greedily find a minimal set of victims as an alternative to those of `plan_to_beat`, or return () if none is found.

    Parameters
    ----------
    max_fit_checks : int
        The maximum number of calls to `engine.minimum_size_fits`.
    nodes_worth_trying : set of int, optional
        The only nodes on which a pod can cost less than all of `plan_to_beat`.
    """
    counts = refusals.minimum_pod_counts_by_role(gang)
    roles = [role for role, count in zip(gang.roles, counts, strict=True) if count]
    if len(roles) > 1 or roles[0].request.alternatives or len(plan_to_beat.placement.nodes) > MAX_NODES:
        return ()
    snapshot, pod = search.snapshot, search.score.compile_request(roles[0].request)
    now = node_capacity.count_fitting_pods_by_node(snapshot, pod)
    most = node_capacity.count_fitting_pods_by_node(victim_search.snapshot_without_victims(snapshot, candidates), pod)
    above = search.topology_tree.ancestor[
        domain_capacity.resolve_role_constraints(search.topology_tree, gang.constraint, roles[0]).required
    ]
    rows = {
        *plan_to_beat.placement.nodes,
        *_nodes_with_cheapest_evictions(snapshot, pod, candidates, np.flatnonzero(most > now)),
    }
    headrooms = node_headroom.build_node_headrooms(
        snapshot, pod, candidates, rows if nodes_worth_trying is None else rows & nodes_worth_trying, most
    )
    prices = np.array([victim.eviction_cost for victim in candidates], dtype=np.int64)
    sets = []
    for domain in sorted({int(above[headroom.row]) for headroom in headrooms} - {-1}):
        there = [headroom for headroom in headrooms if above[headroom.row] == domain]
        turns = _GreedySearch(there, prices).choose_victims(sum(counts) - int(now[above == domain].sum()))
        sets += [[candidates[turn] for turn in turns]] if turns else []
    sets.sort(key=lambda victims: sum(victim.cost_with_pdb_tie_break for victim in victims))
    budget = victim_search.FitCheckBudget(max_fit_checks)
    return _first_sufficient_victim_set(
        snapshot,
        sets,
        budget.with_call_limit(lambda headroom: engine.minimum_size_fits(headroom, gang, search.score, search.tiers)),
    )


def _first_sufficient_victim_set(
    snapshot: snapshots.Snapshot,
    sets: Sequence[Sequence[victim_search.CandidateVictim]],
    fits: Callable[[snapshots.Snapshot], bool],
) -> tuple[victim_search.CandidateVictim, ...]:
    """Return the first victim set with which the gang fits, without its unnecessary victims, or () if there is none.

    The sets must be checked because they come from pod counts, which ignore that some groups of pods must share a
    domain.
    """
    try:
        enough = next(
            (victims for victims in sets if fits(victim_search.snapshot_without_victims(snapshot, victims))), ()
        )
        return victim_search.drop_unneeded_victims(snapshot, enough, fits)
    except victim_search.SearchLimitReached:
        return ()


def _nodes_with_cheapest_evictions(
    snapshot: snapshots.Snapshot,
    pod: demands.CompiledRequest,
    candidates: Sequence[victim_search.CandidateVictim],
    node_indices: Ints,
) -> list[int]:
    """Return up to `MAX_NODES` of `node_indices` with the lowest estimated eviction cost for one more pod.

    The estimate is the missing milli-GPUs times the mean eviction cost of the node's victims.
    """
    if len(node_indices) <= MAX_NODES:
        return list(node_indices.tolist())
    pool, size = victim_search.build_victim_table(candidates), len(snapshot.up)
    price = np.array([victim.eviction_cost / max(1, len(victim.grants)) for victim in candidates])[pool.owner]
    cheapest = np.full(size, np.inf)
    np.minimum.at(cheapest, pool.node, price)
    mean = np.bincount(pool.node, price, size)[node_indices] / np.bincount(pool.node, pool.weight, size)[node_indices]
    lacks = np.zeros(len(node_indices), dtype=np.int64)
    if pod.kind is requests.RequestKind.SHARE:
        lacks += pod.gpu_milli - (snapshot.gpu_free[node_indices] % pod.gpu_milli).max(axis=1)
    elif pod.kind is requests.RequestKind.WHOLE:
        lacks += pod.gpus * snapshots.FULL - snapshot.gpu_free[node_indices].sum(axis=1) % (pod.gpus * snapshots.FULL)
    return list(
        node_indices[
            np.lexsort((node_indices, lacks, np.maximum(mean * lacks, cheapest[node_indices])))[:MAX_NODES]
        ].tolist()
    )


class _NodeEviction(NamedTuple):
    """The cheapest victims, by their indices, that let `gained_pods` more pods fit on one node."""

    gained_pods: int
    cost: int
    victims: list[int]


@dataclass(slots=True, eq=False)
class _GreedySearch:
    """The state of the greedy victim search in one domain.

    Attributes
    ----------
    _options : dict of int to list
        For each node and each number of additional pods, the lowest price and the victims that achieve it.
    """

    headrooms: Sequence[node_headroom.NodeHeadroom]
    prices: Ints
    _chosen_victims: set[int] = field(default_factory=set)
    _options: dict[int, list[_NodeEviction]] = field(default_factory=dict)

    def choose_victims(self, lacking: int) -> list[int]:
        """Return the indices of victims whose eviction lets `lacking` more pods fit, or [] if that is impossible."""
        pods = {headroom.row: self._max_pods_after_chosen_evictions(headroom) for headroom in self.headrooms}
        while lacking > 0:
            steps = [
                (Fraction(price, min(gain, lacking)), len(turns), turns)
                for headroom in self.headrooms
                for gain, price, turns in self._cheapest_evictions_on_node(headroom, pods[headroom.row])
            ]
            if not steps:
                return []
            *_, cheapest = min(steps)
            leaving = set(cheapest)
            self._chosen_victims |= leaving
            for headroom in (
                headroom for headroom in self.headrooms if not leaving.isdisjoint(headroom.victim_indices.tolist())
            ):
                del self._options[headroom.row]
                before, pods[headroom.row] = pods[headroom.row], self._max_pods_after_chosen_evictions(headroom)
                lacking -= pods[headroom.row] - before
        return sorted(self._chosen_victims)

    def _chosen_victim_flags(self, headroom: node_headroom.NodeHeadroom) -> Ints:
        """Return a 0/1 vector that marks which of the node's gangs are already chosen as victims."""
        return np.array([turn in self._chosen_victims for turn in headroom.victim_indices.tolist()], dtype=np.int64)

    def _max_pods_after_chosen_evictions(self, headroom: node_headroom.NodeHeadroom) -> int:
        """Return an upper bound on the pods that fit on a node without the victims that are chosen so far."""
        return int(headroom.max_pods_after_evictions(self._chosen_victim_flags(headroom)[None])[0])

    def _cheapest_evictions_on_node(
        self, headroom: node_headroom.NodeHeadroom, pods_fitting_now: int
    ) -> list[_NodeEviction]:
        """Return the cheapest further victims on a node for each number of pods gained beyond `pods_fitting_now`."""
        if headroom.row not in self._options:
            left, prices = self._chosen_victim_flags(headroom), self.prices[headroom.victim_indices]
            sets = np.concatenate(list(_list_victim_sets_to_compare(headroom, left, prices))) | left
            if len(left) - left.sum() > MAX_EXHAUSTIVE_PER_NODE:
                sets = _add_victims_for_other_resources(
                    headroom,
                    sets[headroom.pods_fitting_gpus_after_evictions(sets) > pods_fitting_now],
                    prices,
                    pods_fitting_now + 1,
                )
            gain, price = headroom.max_pods_after_evictions(sets) - pods_fitting_now, (sets - left) @ prices
            order = np.lexsort((sets.sum(axis=1), price))
            gains, first = np.unique(gain[order], return_index=True)
            self._options[headroom.row] = [
                _NodeEviction(int(gain[best]), int(price[best]), headroom.victim_indices[sets[best] > left].tolist())
                for best in order[first[gains > 0]]
            ]
        return self._options[headroom.row]


def _list_victim_sets_to_compare(
    headroom: node_headroom.NodeHeadroom, already_chosen: Ints, prices: Ints
) -> Iterator[Ints]:
    """Yield the victim sets to compare on a node, as 0/1 matrices.

    With few gangs, these are all subsets. Otherwise they are the subsets on each GPU, and the sets that empty the
    cheapest GPUs.
    """
    staying = np.flatnonzero(already_chosen == 0)
    staying = staying[np.argsort(prices[staying], kind="stable")]
    alone = np.eye(len(already_chosen), dtype=np.int64)
    if len(staying) <= MAX_EXHAUSTIVE_PER_NODE:
        yield node_headroom.all_subsets_matrix(len(staying)) @ alone[staying]
        return
    on_gpu = ((headroom.milli > 0) | (headroom.slices > 0)).T.astype(np.int64) * (1 - already_chosen)
    for there in on_gpu:
        some = staying[there[staying] > 0][:MAX_EXHAUSTIVE_PER_GPU]
        yield node_headroom.all_subsets_matrix(len(some)) @ alone[some]
    yield np.maximum.accumulate(on_gpu[np.argsort(on_gpu @ prices, kind="stable")])


def _add_victims_for_other_resources(headroom: node_headroom.NodeHeadroom, sets: Ints, prices: Ints, pods: int) -> Ints:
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
