"""Searches for running gangs to remove so that another gang fits. Preemption and defragmentation both use it."""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate, combinations

import numpy as np

from scheduler.core.model import gangs
from scheduler.core.placement import scorings
from scheduler.core.placement.evictions import pod_counts
from scheduler.core.placement.feasibility import domain_capacity, node_capacity, refusals
from scheduler.core.snapshot import bulk, snapshots

Ints = domain_capacity.Ints

MAX_DOMAINS_PER_LEVEL = 16
"""The maximum number of domains to try at each level."""

MAX_EXHAUSTIVE_CANDIDATES = 8
"""With at most this many candidates in a domain, all (255) subsets are tried. With more, the search is greedy."""

COST_SCALE = 1 << 30
"""The weight of one unit of price relative to one violated PodDisruptionBudget.

It is so large that the violations of a thousand victims only break ties.
"""

type Fits = Callable[[snapshots.Snapshot], bool]


NO_LIMIT = 1 << 30


class SearchLimitReached(Exception):
    """The search has used up its budget of fit checks."""


@dataclass(slots=True)
class FitCheckBudget:
    """The number of fit checks that a search has left, which bounds its running time."""

    left: int = NO_LIMIT

    def with_call_limit(self, fits: Fits) -> Fits:
        """Wrap `fits` so that each call uses up one unit of the budget, and raises `SearchLimitReached` if none is left."""

        def ask(snapshot: snapshots.Snapshot) -> bool:
            if self.left <= 0:
                raise SearchLimitReached
            self.left -= 1
            return fits(snapshot)

        return ask


@dataclass(frozen=True, slots=True)
class CandidateVictim:
    """A running gang as a candidate victim.

    Attributes
    ----------
    grants : tuple of Grant
        The allocations that it would lose.
    cost : int
        The cost of evicting it, such as the GPU-seconds since its start. -1 selects the default of `eviction_cost`.
    violated_budgets : int
        The number of PodDisruptionBudgets that its eviction would violate. This breaks ties between equal costs.
    quota : int
        The milli-GPUs that its eviction frees in the preemptor's quota.
    protected_pod_count : int
        How many of the gang's pods the preemptor has no right to take.
    kept_ranks : tuple of int
        The ranks of the pods that would keep running, ascending.
    """

    gang: gangs.Gang
    grants: tuple[snapshots.Grant, ...]
    cost: int = -1
    violated_budgets: int = 0
    quota: int = 0
    protected_pod_count: int = 0
    kept_ranks: tuple[int, ...] = ()

    @property
    def freed_gpu_milli(self) -> int:
        """The milli-GPUs that evicting this victim frees. A pod without GPUs counts as 1."""
        return sum(max(1, grant.gpu_milli) for grant in self.grants)

    @property
    def eviction_cost(self) -> int:
        """Return the eviction cost. It defaults to GPUs times (priority + 1), and then is at least 1, so it is never free."""
        return self.cost if self.cost >= 0 else max(1, self.gang.gpus) * max(1, self.gang.priority + 1)

    @property
    def cost_with_pdb_tie_break(self) -> int:
        """Return an integer that orders victims by eviction cost, then by the number of violated PodDisruptionBudgets."""
        return self.eviction_cost * COST_SCALE + min(self.violated_budgets, COST_SCALE // 1000)


@dataclass(frozen=True, slots=True, eq=False)
class VictimTable:
    """The running gangs that may be evicted, with the node and GPU amount of each of their pods as arrays.

    Attributes
    ----------
    gangs : tuple of CandidateVictim
        In the order that breaks ties.
    node, weight, owner : ndarray of int64
        For each grant: its node, the milli-GPUs that it frees (at least 1), and its gang's index in `gangs`.
    """

    gangs: tuple[CandidateVictim, ...]
    node: Ints
    weight: Ints
    owner: Ints


def total_freed_quota(victims: Iterable[CandidateVictim]) -> int:
    """Return the milli-GPUs that evicting the victims frees in the preemptor's quota."""
    return sum(victim.quota for victim in victims)


def build_victim_table(candidates: Sequence[CandidateVictim]) -> VictimTable:
    """Return arrays with one row per grant of the candidate victims: its node, milli-GPUs (at least 1) and victim."""
    rows = [
        (grant.node, max(1, grant.gpu_milli), turn) for turn, holder in enumerate(candidates) for grant in holder.grants
    ]
    node, weight, owner = np.array(rows, dtype=np.int64).reshape(-1, 3).T
    return VictimTable(tuple(candidates), node, weight, owner)


def snapshot_without_victims(snapshot: snapshots.Snapshot, victims: Sequence[CandidateVictim]) -> snapshots.Snapshot:
    """Return a copy of the snapshot in which all resources of the `victims` are free."""
    available = snapshot.copy()
    bulk.release_all(available, grants_of_victims(victims))
    return available


def domains_where_eviction_may_help(
    snapshot: snapshots.Snapshot, without_all_candidates: snapshots.Snapshot, gang: gangs.Gang, score: scorings.Scoring
) -> list[int]:
    """Return the domains in which evictions could let the gang fit, finest level and smallest shortfall first.

    Parameters
    ----------
    without_all_candidates : Snapshot
        `snapshot` without any of the candidate victims.

    Notes
    -----
    Each level up to the required one contributes the `MAX_DOMAINS_PER_LEVEL` domains that fit the most pods now, among
    those that fit the role in `without_all_candidates`. Of several roles, only the first that has pods is considered.
    """
    fabric_tree = snapshot.topology.tree
    counts = refusals.minimum_pod_counts_by_role(gang)
    row = next(row for row, count in enumerate(counts) if count)
    limit = domain_capacity.resolve_role_constraints(fabric_tree, gang.constraint, gang.roles[row])
    wanted = score.compile_request(gang.roles[row].request)
    able = domain_capacity.count_fitting_pods_by_domain(
        fabric_tree, node_capacity.count_fitting_pods_by_node(without_all_candidates, wanted), limit
    )
    current = domain_capacity.count_fitting_pods_by_domain(
        fabric_tree, node_capacity.count_fitting_pods_by_node(snapshot, wanted), limit
    )
    required = fabric_tree.level_index(gang.constraint.required) if gang.constraint.required else 0
    domains: list[int] = []
    for level in range(len(fabric_tree.levels) - 1, (required or 0) - 1, -1):
        vertices = np.flatnonzero((fabric_tree.level == level) & (able.in_whole_segments >= counts[row]))
        order = np.lexsort((vertices, -current.in_whole_segments[vertices]))[:MAX_DOMAINS_PER_LEVEL]
        domains += vertices[order].tolist()
    return domains


class VictimCostBounds:
    """Lower bounds on the `cost_with_pdb_tie_break` of any nonempty victim set that lets a gang fit, from GPU counts."""

    def __init__(self, snapshot: snapshots.Snapshot, movable: VictimTable, gang: gangs.Gang) -> None:
        self._snapshot, self._movable = snapshot, movable
        self._victim_costs, self._free = (
            [each.cost_with_pdb_tie_break for each in movable.gangs],
            snapshot.gpu_free.sum(axis=1).tolist(),
        )
        counts = refusals.minimum_pod_counts_by_role(gang)
        pods = [min(pod.total_gpu_milli for pod in (role.request, *role.request.alternatives)) for role in gang.roles]
        if any(grant.partitions for each in movable.gangs for grant in each.grants):
            pods = [0] * len(pods)  # The last partition of a GPU frees all of it.
        self._need = sum(count * milli for count, milli in zip(counts, pods, strict=True))
        on_node = defaultdict[int, dict[int, int]](dict)
        for node, milli, turn in zip(
            movable.node.tolist(), movable.weight.tolist(), movable.owner.tolist(), strict=True
        ):
            on_node[node][turn] = on_node[node].get(turn, 0) + milli
        self._min_cost_by_node = [0 if free >= pods[0] else math.inf for free in self._free]
        for node, freed in on_node.items():
            if self._free[node] < pods[0]:
                self._min_cost_by_node[node] = self._cost_lower_bound_for_freeing(pods[0] - self._free[node], freed)

    def must_cost_at_least(self, domain: int, ceiling: int) -> bool:
        """Return True only if all victims that let the gang fit in a domain are sure to cost `ceiling` or more."""
        tree = self._snapshot.topology.tree
        rows = slice(tree.first_node[domain], tree.last_node[domain])
        if min(self._min_cost_by_node[rows]) >= ceiling:
            return True
        return (
            self._cost_lower_bound_for_freeing(
                self._need - sum(self._free[rows]),
                _gpu_milli_by_victim_in_domain(self._snapshot, self._movable, domain),
            )
            >= ceiling
        )

    def nodes_that_may_cost_less(self, ceiling: int) -> set[int]:
        """Return the nodes on which victims that cost less than `ceiling` might let a pod of the first role fit."""
        return {node for node, burden in enumerate(self._min_cost_by_node) if burden < ceiling}

    def _cost_lower_bound_for_freeing(self, missing_gpu_milli: int, gpu_milli_by_victim: dict[int, int]) -> float:
        """Return a lower bound on the cost of victims that free `missing_gpu_milli` milli-GPUs.

        The most expensive victim costs at least as much as the one with which the cheapest gangs reach that amount. And
        all victims together cost no less than fractions of the gangs with the lowest cost per GPU.
        """
        inside = sorted((self._victim_costs[turn], milli) for turn, milli in gpu_milli_by_victim.items())
        reached = zip(inside, accumulate(milli for _, milli in inside), strict=True)
        dearest, in_parts = next((burden for (burden, _), milli in reached if milli >= missing_gpu_milli), math.inf), 0
        for burden, milli in sorted(inside, key=lambda each: each[0] * COST_SCALE // each[1]):
            in_parts += burden * max(0, min(milli, missing_gpu_milli)) // milli
            missing_gpu_milli -= milli
        return max(dearest, in_parts)


def find_victims_in_domain(
    snapshot: snapshots.Snapshot,
    victim_table: VictimTable,
    domain: int,
    fits: Fits,
    cost_ceiling: int,
    need: pod_counts.MinimumGpuNeed | None = None,
) -> tuple[CandidateVictim, ...] | None:
    """Find a cheap set of victims in a domain whose removal makes `fits` true.

    Parameters
    ----------
    domain : int
        Only gangs with a pod in this domain are considered.
    fits : callable
        Returns whether the preemptor fits a snapshot. Freeing more capacity must never make it false.
    cost_ceiling : int
        The total `cost_with_pdb_tie_break` of the set must be below this.
    need : MinimumGpuNeed, optional
        A condition without which `fits` is false. It saves most calls of `fits`, and does not change the result.

    Returns
    -------
    tuple of CandidateVictim or None
        A minimal set: `fits` is false if any victim stays. None if no set suffices below the ceiling.

    Notes
    -----
    Gangs are sorted by cost per milli-GPU freed in the domain, and bisection finds the shortest prefix that suffices.
    Unnecessary victims are then dropped, most expensive first. With at most `MAX_EXHAUSTIVE_CANDIDATES` candidates, all
    cheaper sets are tried too, cheapest first. Every trial uses a copy of the snapshot, so nothing needs undoing.
    """
    inside = _sorted_victims_in_domain(snapshot, victim_table, domain)
    if not inside:
        return None
    tree = snapshot.topology.tree
    tally = pod_counts.MissingPodCounter(need, range(tree.first_node[domain], tree.last_node[domain])) if need else None
    # If the counted set fits, so do the larger ones on the way to it, and the engine would have led to the same set.
    chosen = _choose_victims_by_gpu_counts(inside, tally) if tally else ()
    if not (chosen and fits(snapshot_without_victims(snapshot, chosen))):
        if not fits(snapshot_without_victims(snapshot, inside)):
            return None
        chosen = drop_unneeded_victims(snapshot, _shortest_sufficient_prefix(snapshot, inside, fits), fits)
    best = sum(victim.cost_with_pdb_tie_break for victim in chosen)
    if len(inside) <= MAX_EXHAUSTIVE_CANDIDATES:
        for subset in _list_cheaper_victim_sets(inside, min(best, cost_ceiling)):
            if (tally is None or tally.would_fit_after_freeing(grants_of_victims(subset))) and fits(
                snapshot_without_victims(snapshot, subset)
            ):
                return drop_unneeded_victims(snapshot, subset, fits)
    return chosen if best < cost_ceiling else None


def _choose_victims_by_gpu_counts(
    candidates: Sequence[CandidateVictim], tally: pod_counts.MissingPodCounter
) -> tuple[CandidateVictim, ...]:
    """Return a minimal set of victims going by GPU counts alone, without asking the engine.

    The steps are those of `_shortest_sufficient_prefix` and `drop_unneeded_victims`. `tally` ends as it began.
    """
    chosen = {}
    for victim in candidates:
        if tally.missing_pods <= 0:
            break
        tally.record_grants_as_freed(victim.grants)
        chosen[id(victim)] = victim
    for spared in sorted(chosen.values(), key=_most_expensive_first_key):
        tally.record_grants_as_freed(spared.grants, -1)
        if tally.missing_pods > 0:
            tally.record_grants_as_freed(spared.grants)
        else:
            del chosen[id(spared)]
    tally.record_grants_as_freed(grants_of_victims(chosen.values()), -1)
    return tuple(chosen.values())


def _most_expensive_first_key(victim: CandidateVictim) -> tuple[int, str]:
    return -victim.cost_with_pdb_tie_break, victim.gang.name


def grants_of_victims(victims: Iterable[CandidateVictim]) -> list[snapshots.Grant]:
    return [grant for victim in victims for grant in victim.grants]


def drop_unneeded_victims(
    snapshot: snapshots.Snapshot, chosen: Sequence[CandidateVictim], fits: Fits
) -> tuple[CandidateVictim, ...]:
    """Return `chosen` without the victims that `fits` does not need, sparing the most expensive first."""
    work = snapshot_without_victims(snapshot, chosen)
    kept = list(chosen)
    for spared in sorted(chosen, key=_most_expensive_first_key):
        trial = work.copy()
        # Grants on unschedulable nodes free no usable capacity, and `take_all` would reject them.
        _restore_victim_grants(trial, [grant for grant in spared.grants if trial.up[grant.node]])
        if fits(trial):
            work = trial
            kept = [other for other in kept if other is not spared]
    return tuple(kept)


def drop_victims_by_bisection[T, R](
    chosen: Sequence[T],
    groups: Iterable[Sequence[T]],
    initial_result: R,
    try_with_victims: Callable[[Sequence[T], R], R | None],
    max_attempts: int = NO_LIMIT,
) -> tuple[Sequence[T], R]:
    """Remove unneeded victims from `chosen`, and return the remaining victims with the result for them.

    Whole `groups` are tried first, the last one first. A group that is needed is split in half, and its halves are
    tried. `try_with_victims` gets the victims that would remain and the latest result, and returns a new result if they
    suffice.
    """
    parts = [*filter(None, groups)]
    while parts and max_attempts:
        spared, max_attempts = {*map(id, part := parts.pop())}, max_attempts - 1
        rest = [each for each in chosen if id(each) not in spared]
        if (other := try_with_victims(rest, initial_result)) is not None:
            chosen, initial_result = rest, other
        elif len(part) > 1:
            middle = (len(part) + 1) // 2
            parts += part[:middle], part[middle:]
    return chosen, initial_result


def _restore_victim_grants(snapshot: snapshots.Snapshot, grants: Sequence[snapshots.Grant]) -> None:
    """Allocate a spared victim's grants again, even if that overcommits the CPU of its nodes."""
    try:
        bulk.take_all(snapshot, grants)
    except snapshots.InvariantError:
        for grant in grants:
            snapshot.take_allowing_overcommit(grant)


def _shortest_sufficient_prefix(
    snapshot: snapshots.Snapshot, candidates: Sequence[CandidateVictim], fits: Fits
) -> Sequence[CandidateVictim]:
    """Return the shortest prefix of `candidates` whose removal makes `fits` true. Removing the whole list must suffice."""
    low, high = 0, len(candidates)
    without_low = snapshot
    while low + 1 < high:
        middle = (low + high) // 2
        trial = snapshot_without_victims(without_low, candidates[low:middle])
        if fits(trial):
            high = middle
        else:
            low, without_low = middle, trial
    return candidates[:high]


def _sorted_victims_in_domain(
    snapshot: snapshots.Snapshot, victim_table: VictimTable, domain: int
) -> list[CandidateVictim]:
    """Return the candidate victims with a pod in the domain, sorted by cost per milli-GPU freed there."""
    freed = _gpu_milli_by_victim_in_domain(snapshot, victim_table, domain)
    rates = {turn: victim_table.gangs[turn].eviction_cost * 1_000_000 // milli for turn, milli in freed.items()}
    return [victim_table.gangs[turn] for turn in sorted(rates, key=lambda turn: (rates[turn], turn))]


def _gpu_milli_by_victim_in_domain(
    snapshot: snapshots.Snapshot, victim_table: VictimTable, domain: int
) -> dict[int, int]:
    """Return the milli-GPUs that the candidates with a pod in the domain hold there, by their index."""
    low, high = snapshot.topology.tree.first_node[domain], snapshot.topology.tree.last_node[domain]
    rows = (victim_table.node >= low) & (victim_table.node < high)
    freed = np.zeros(len(victim_table.gangs), dtype=np.int64)
    np.add.at(freed, victim_table.owner[rows], victim_table.weight[rows])
    return {turn: milli for turn, milli in enumerate(freed.tolist()) if milli}


def _list_cheaper_victim_sets(
    candidates: Sequence[CandidateVictim], ceiling: int
) -> Iterator[tuple[CandidateVictim, ...]]:
    """Yield the victim sets with an eviction cost below `ceiling`: cheapest first, then smallest, then in order."""
    candidates = [victim for victim in candidates if victim.cost_with_pdb_tie_break < ceiling]
    burdens = [victim.cost_with_pdb_tie_break for victim in candidates]
    sets = [
        (sum(costs), size, chosen)
        for size in range(1, len(candidates) + 1)
        for chosen, costs in zip(combinations(candidates, size), combinations(burdens, size), strict=True)
    ]
    for cost, _, chosen in sorted(sets, key=lambda entry: entry[:2]):
        if cost >= ceiling:
            return
        yield chosen
