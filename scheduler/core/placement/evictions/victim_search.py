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

DOMAINS = 16
"""The maximum number of domains to try at each level."""

EXACT = 8
"""With at most this many candidates in a domain, all (255) subsets are tried. With more, the search is greedy."""

BUDGETS = 1 << 30
"""The weight of one unit of price relative to one violated PodDisruptionBudget.

It is so large that the violations of a thousand victims only break ties.
"""

Fits = Callable[[snapshots.Snapshot], bool]


NO_LIMIT = 1 << 30


class SearchLimit(Exception):
    """The search has used up its budget of fit checks."""


@dataclass(slots=True)
class Budget:
    """The number of fit checks that a search has left, which bounds its running time."""

    left: int = NO_LIMIT

    def counting(self, fits: Fits) -> Fits:
        """Wrap `fits` so that each call uses up one unit of the budget, and raises `SearchLimit` if none is left."""

        def ask(snapshot: snapshots.Snapshot) -> bool:
            if self.left <= 0:
                raise SearchLimit
            self.left -= 1
            return fits(snapshot)

        return ask


@dataclass(frozen=True, slots=True)
class Running:
    """A running gang as a candidate victim.

    Attributes
    ----------
    grants : tuple of Grant
        The allocations that it would lose.
    cost : int
        The cost of evicting it, such as the GPU-seconds since its start. -1 selects the default of `price`.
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
    broken: int = 0
    quota: int = 0
    least_pods: int = 0
    keeps: tuple[int, ...] = ()

    @property
    def weight(self) -> int:
        """The milli-GPUs of its grants, at least 1 for each."""
        return sum(max(1, grant.gpu_milli) for grant in self.grants)

    @property
    def price(self) -> int:
        """Return the eviction cost. It defaults to GPUs times (priority + 1), and then is at least 1, so it is never free."""
        return self.cost if self.cost >= 0 else max(1, self.gang.gpus) * max(1, self.gang.priority + 1)

    @property
    def burden(self) -> int:
        """Return an integer that orders victims by eviction cost, then by the number of violated PodDisruptionBudgets."""
        return self.price * BUDGETS + min(self.broken, BUDGETS // 1000)


@dataclass(frozen=True, slots=True, eq=False)
class Pool:
    """The running gangs that may be evicted, with the node and GPU amount of each of their pods as arrays.

    Attributes
    ----------
    gangs : tuple of Running
        In the order that breaks ties.
    node, weight, owner : ndarray of int64
        For each grant: its node, the milli-GPUs that it frees (at least 1), and its gang's index in `gangs`.
    """

    gangs: tuple[Running, ...]
    node: Ints
    weight: Ints
    owner: Ints


def quota(victims: Iterable[Running]) -> int:
    """Return the milli-GPUs that evicting the victims frees in the preemptor's quota."""
    return sum(victim.quota for victim in victims)


def pool(movable: Sequence[Running]) -> Pool:
    rows = [
        (grant.node, max(1, grant.gpu_milli), turn) for turn, holder in enumerate(movable) for grant in holder.grants
    ]
    node, weight, owner = np.array(rows, dtype=np.int64).reshape(-1, 3).T
    return Pool(tuple(movable), node, weight, owner)


def without(snapshot: snapshots.Snapshot, gone: Sequence[Running]) -> snapshots.Snapshot:
    """Return a copy of the snapshot in which all resources of the `victims` are free."""
    available = snapshot.copy()
    bulk.release_all(available, grants_of(gone))
    return available


def candidates(
    snapshot: snapshots.Snapshot, emptied: snapshots.Snapshot, gang: gangs.Gang, score: scorings.Scoring
) -> list[int]:
    """Return the domains in which evictions could let the gang fit, finest level and smallest shortfall first.

    Parameters
    ----------
    emptied : Snapshot
        `snapshot` without any of the candidate victims.

    Notes
    -----
    Each level up to the required one contributes the `DOMAINS` domains that fit the most pods now, among those that fit
    the role in `emptied`. Of several roles, only the first that has pods is considered.
    """
    fabric_tree = snapshot.topology.tree
    counts = refusals.smallest(gang)
    row = next(row for row, count in enumerate(counts) if count)
    limit = domain_capacity.bounds(fabric_tree, gang.constraint, gang.roles[row])
    wanted = score.demand(gang.roles[row].request)
    able = domain_capacity.capacity(fabric_tree, node_capacity.pods_that_fit(emptied, wanted), limit)
    current = domain_capacity.capacity(fabric_tree, node_capacity.pods_that_fit(snapshot, wanted), limit)
    required = fabric_tree.level_index(gang.constraint.required) if gang.constraint.required else 0
    domains: list[int] = []
    for level in range(len(fabric_tree.levels) - 1, (required or 0) - 1, -1):
        vertices = np.flatnonzero((fabric_tree.level == level) & (able.whole >= counts[row]))
        order = np.lexsort((vertices, -current.whole[vertices]))[:DOMAINS]
        domains += vertices[order].tolist()
    return domains


class LeastBurden:
    """Lower bounds on the `burden` of any set of one or more victims that lets a gang fit, from counts of GPUs."""

    def __init__(self, snapshot: snapshots.Snapshot, movable: Pool, gang: gangs.Gang) -> None:
        self._snapshot, self._movable = snapshot, movable
        self._burdens, self._free = [each.burden for each in movable.gangs], snapshot.gpu_free.sum(axis=1).tolist()
        counts = refusals.smallest(gang)
        pods = [min(pod.total_gpu_milli for pod in (role.request, *role.request.alternatives)) for role in gang.roles]
        if any(grant.partitions for each in movable.gangs for grant in each.grants):
            pods = [0] * len(pods)  # The last partition of a GPU frees all of it.
        self._need = sum(count * milli for count, milli in zip(counts, pods, strict=True))
        on_node = defaultdict[int, dict[int, int]](dict)
        for node, milli, turn in zip(
            movable.node.tolist(), movable.weight.tolist(), movable.owner.tolist(), strict=True
        ):
            on_node[node][turn] = on_node[node].get(turn, 0) + milli
        self._of_first_pod = [0 if free >= pods[0] else math.inf for free in self._free]
        for node, freed in on_node.items():
            if self._free[node] < pods[0]:
                self._of_first_pod[node] = self._to_free(pods[0] - self._free[node], freed)

    def reaches(self, domain: int, ceiling: int) -> bool:
        """Return True only if all victims that let the gang fit in a domain are sure to cost `ceiling` or more."""
        tree = self._snapshot.topology.tree
        rows = slice(tree.first_node[domain], tree.last_node[domain])
        if min(self._of_first_pod[rows]) >= ceiling:
            return True
        return (
            self._to_free(self._need - sum(self._free[rows]), _freed(self._snapshot, self._movable, domain)) >= ceiling
        )

    def nodes_below(self, ceiling: int) -> set[int]:
        """Return the nodes on which victims that cost less than `ceiling` might let a pod of the first role fit."""
        return {node for node, burden in enumerate(self._of_first_pod) if burden < ceiling}

    def _to_free(self, lacking: int, freed: dict[int, int]) -> float:
        """Return a lower bound on the cost of victims that free `lacking` milli-GPUs.

        The most expensive victim costs at least as much as the one with which the cheapest gangs reach that amount. And
        all victims together cost no less than fractions of the gangs with the lowest cost per GPU.
        """
        inside = sorted((self._burdens[turn], milli) for turn, milli in freed.items())
        reached = zip(inside, accumulate(milli for _, milli in inside), strict=True)
        dearest, in_parts = next((burden for (burden, _), milli in reached if milli >= lacking), math.inf), 0
        for burden, milli in sorted(inside, key=lambda each: each[0] * BUDGETS // each[1]):
            in_parts += burden * max(0, min(milli, lacking)) // milli
            lacking -= milli
        return max(dearest, in_parts)


def clear(
    snapshot: snapshots.Snapshot,
    movable: Pool,
    domain: int,
    fits: Fits,
    ceiling: int,
    need: pod_counts.Need | None = None,
) -> tuple[Running, ...] | None:
    """Find a cheap set of victims in a domain whose removal makes `fits` true.

    Parameters
    ----------
    domain : int
        Only gangs with a pod in this domain are considered.
    fits : callable
        Returns whether the preemptor fits a snapshot. Freeing more capacity must never make it false.
    ceiling : int
        The total `burden` of the set must be below this.
    need : Need, optional
        A condition without which `fits` is false. It saves most calls of `fits`, and does not change the result.

    Returns
    -------
    tuple of Running or None
        A minimal set: `fits` is false if any victim stays. None if no set suffices below the ceiling.

    Notes
    -----
    Gangs are sorted by cost per milli-GPU freed in the domain, and bisection finds the shortest prefix that suffices.
    Unnecessary victims are then dropped, most expensive first. With at most `EXACT` candidates, all cheaper sets are
    tried too, cheapest first. Every trial uses a copy of the snapshot, so nothing needs undoing.
    """
    inside = _inside(snapshot, movable, domain)
    if not inside:
        return None
    tree = snapshot.topology.tree
    tally = pod_counts.Tally(need, range(tree.first_node[domain], tree.last_node[domain])) if need else None
    # If the counted set fits, so do the larger ones on the way to it, and the engine would have led to the same set.
    chosen = _by_counts(inside, tally) if tally else ()
    if not (chosen and fits(without(snapshot, chosen))):
        if not fits(without(snapshot, inside)):
            return None
        chosen = prune(snapshot, _shortest(snapshot, inside, fits), fits)
    best = sum(victim.burden for victim in chosen)
    if len(inside) <= EXACT:
        for subset in _cheaper(inside, min(best, ceiling)):
            if (tally is None or tally.would_suffice(grants_of(subset))) and fits(without(snapshot, subset)):
                return prune(snapshot, subset, fits)
    return chosen if best < ceiling else None


def _by_counts(inside: Sequence[Running], tally: pod_counts.Tally) -> tuple[Running, ...]:
    """Return a minimal set of victims going by GPU counts alone, without asking the engine.

    The steps are those of `_shortest_sufficient_prefix` and `drop_unneeded_victims`. `tally` ends as it began.
    """
    chosen = {}
    for victim in inside:
        if tally.lacking <= 0:
            break
        tally.free(victim.grants)
        chosen[id(victim)] = victim
    for spared in sorted(chosen.values(), key=_dearest_first):
        tally.free(spared.grants, -1)
        if tally.lacking > 0:
            tally.free(spared.grants)
        else:
            del chosen[id(spared)]
    tally.free(grants_of(chosen.values()), -1)
    return tuple(chosen.values())


def _dearest_first(victim: Running) -> tuple[int, str]:
    return -victim.burden, victim.gang.name


def grants_of(victims: Iterable[Running]) -> list[snapshots.Grant]:
    return [grant for victim in victims for grant in victim.grants]


def prune(snapshot: snapshots.Snapshot, chosen: Sequence[Running], fits: Fits) -> tuple[Running, ...]:
    """Return `chosen` without the victims that `fits` does not need, sparing the most expensive first."""
    work = without(snapshot, chosen)
    kept = list(chosen)
    for spared in sorted(chosen, key=_dearest_first):
        trial = work.copy()
        # Grants on unschedulable nodes free no usable capacity, and `take_all` would reject them.
        _stay(trial, [grant for grant in spared.grants if trial.up[grant.node]])
        if fits(trial):
            work = trial
            kept = [other for other in kept if other is not spared]
    return tuple(kept)


def spare_by_halves[T, R](
    chosen: Sequence[T],
    groups: Iterable[Sequence[T]],
    answer: R,
    attempt: Callable[[Sequence[T], R], R | None],
    trials: int = NO_LIMIT,
) -> tuple[Sequence[T], R]:
    """Remove unneeded victims from `chosen`, and return the remaining victims with the answer for them.

    Whole `groups` are tried first, the last one first. A group that is needed is split in half, and its halves are
    tried. `attempt` gets the victims that would remain and the latest answer, and returns a new answer if they suffice.
    """
    parts = [*filter(None, groups)]
    while parts and trials:
        spared, trials = {*map(id, part := parts.pop())}, trials - 1
        rest = [each for each in chosen if id(each) not in spared]
        if (other := attempt(rest, answer)) is not None:
            chosen, answer = rest, other
        elif len(part) > 1:
            middle = (len(part) + 1) // 2
            parts += part[:middle], part[middle:]
    return chosen, answer


def _stay(snapshot: snapshots.Snapshot, grants: Sequence[snapshots.Grant]) -> None:
    """Allocate a spared victim's grants again, even if that overcommits the CPU of its nodes."""
    try:
        bulk.take_all(snapshot, grants)
    except snapshots.InvariantError:
        for grant in grants:
            snapshot.hold(grant)


def _shortest(snapshot: snapshots.Snapshot, inside: Sequence[Running], fits: Fits) -> Sequence[Running]:
    """Return the shortest prefix of `inside` whose removal makes `fits` true. Removing the whole list must suffice."""
    low, high = 0, len(inside)
    without_low = snapshot
    while low + 1 < high:
        middle = (low + high) // 2
        trial = without(without_low, inside[low:middle])
        if fits(trial):
            high = middle
        else:
            low, without_low = middle, trial
    return inside[:high]


def _inside(snapshot: snapshots.Snapshot, movable: Pool, domain: int) -> list[Running]:
    """Return the candidate victims with a pod in the domain, sorted by cost per milli-GPU freed there."""
    freed = _freed(snapshot, movable, domain)
    rates = {turn: movable.gangs[turn].price * 1_000_000 // milli for turn, milli in freed.items()}
    return [movable.gangs[turn] for turn in sorted(rates, key=lambda turn: (rates[turn], turn))]


def _freed(snapshot: snapshots.Snapshot, movable: Pool, domain: int) -> dict[int, int]:
    """Return the milli-GPUs that the candidates with a pod in the domain hold there, by their index."""
    low, high = snapshot.topology.tree.first_node[domain], snapshot.topology.tree.last_node[domain]
    rows = (movable.node >= low) & (movable.node < high)
    freed = np.zeros(len(movable.gangs), dtype=np.int64)
    np.add.at(freed, movable.owner[rows], movable.weight[rows])
    return {turn: milli for turn, milli in enumerate(freed.tolist()) if milli}


def _cheaper(inside: Sequence[Running], ceiling: int) -> Iterator[tuple[Running, ...]]:
    """Yield the victim sets with an eviction cost below `ceiling`: cheapest first, then smallest, then in order."""
    inside = [victim for victim in inside if victim.burden < ceiling]
    burdens = [victim.burden for victim in inside]
    sets = [
        (sum(costs), size, chosen)
        for size in range(1, len(inside) + 1)
        for chosen, costs in zip(combinations(inside, size), combinations(burdens, size), strict=True)
    ]
    for cost, _, chosen in sorted(sets, key=lambda entry: entry[:2]):
        if cost >= ceiling:
            return
        yield chosen
