"""The rule that says which gangs a tenant's nominal quota covers. The others borrow.

Gangs get the quota in the order of their `Rank`, and then of their starts. One that does not fit in the rest takes the
cover from small jobs, which borrow instead. Only facts of the cluster's objects count, so every leader finds the same.
"""

from collections.abc import Container, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.model import gangs

Amounts = Mapping[str, int]
"""Milli-GPUs by GPU model, with their total under `ANY`."""

Rank = tuple[int, bool, bool, float]
"""Sorts a tenant's gangs by priority, then services before jobs, then `first_replicas`, and then older services."""

FIXED, PROTECTED, ORDINARY, YIELDING = range(4)
"""Tiers that count before the `Rank`: gangs that cannot borrow or be evicted, those that users protect, most gangs, and
those that terminate or are past a soft or idle time limit."""


def rank(gang: gangs.Gang, is_first: bool = False) -> Rank:
    """Return a gang's rank. `is_first` is whether it belongs to the `first_replicas`, and means nothing for a job."""
    replica = gang.replica if gang.serves else None
    return -gang.cover_priority, not gang.serves, not (is_first and gang.serves), replica.created if replica else 0.0


def service_of(gang: gangs.Gang) -> Hashable:
    """Return what is equal for replicas that can do each other's work, or None for a job."""
    if not gang.serves:
        return None
    return (gang.replica.service, gang.replica.pool, gang.replica.stage) if gang.replica else gang.template or gang.name


def may_claim_from(gang: gangs.Gang, running: gangs.Gang, firsts: Container[str]) -> bool:
    """Return whether a waiting gang may count on the quota that a gang of its tenant uses.

    Lowering the waiting gang ends that claim, or another tenant's borrower would be evicted instead.
    """
    own, theirs = (rank(each, each.name in firsts) for each in (gang, running))
    return (-gang.priority, *own[1:]) < theirs


def can_borrow_instead(gang: gangs.Gang) -> bool:
    """Return whether a gang leaves its cover to a much larger one. A gang that a reclaim would end for good does not."""
    return gang.preemptible and gang.movable and not (gang.serves or gang.guaranteed)


class Demand(NamedTuple):
    """What some of a gang's pods need of the quota. Demands sort in the order in which they are covered.

    A gang has one for its minimum, and one that `is_optional` for each other size at which it works. `start` has the
    time, and the submission number for gangs that have started together. `pod_milli` is for its largest pod. `rank` is
    that of a further replica until `assign` has seen all demands.
    """

    tier: int
    rank: Rank
    is_optional: bool
    start: tuple[float, int]
    name: str
    pods: int
    amounts: Amounts
    can_borrow: bool
    pod_milli: int
    service: Hashable = None
    parents: tuple[str, ...] = ()


class Assignment(NamedTuple):
    """The demands of a tenant's running gangs, and the number of covered pods of each gang that has any."""

    demands: Sequence[Demand]
    pods: Mapping[str, int]
    is_provisional: bool


def most_displaced(need: int) -> int:
    """Return how many milli-GPUs of small jobs may lose their cover to a gang that needs `need`.

    The tenant then gains at least twice the cover that they lose. A closer trade does harm: jobs that have started
    within the quota become borrowers, and the loan is scattered over nodes, where an owner cannot use it.
    """
    return need // 3


def may_cover(need: int, unused: int) -> bool:
    """Return False if no gang of `need` milli-GPUs or more gets cover while `unused` of the quota are left."""
    return need - most_displaced(need) <= unused


def displaced[T](jobs: Sequence[tuple[T, int, bool]], lacking: int, need: int, pod_milli: int) -> tuple[T, ...]:
    """Return small jobs that free the `lacking` part of a gang's `need`, or none. No job of the result can be spared.

    `jobs` has each with its milli-GPUs and whether it outranks the gang, the last in the order of the cover first.
    One that does would preempt the gang if it found nothing to borrow. So it gives way only if the jobs need less than
    one of the gang's pods, and can borrow what such pods leave over.

    >>> displaced([("new", 1, False), ("large", 30, False), ("old", 4, True)], lacking=3, need=48, pod_milli=8)
    ('old',)
    """
    most = most_displaced(need)
    equals = _adding_up(((job, milli) for job, milli, outranks in jobs if not outranks), lacking, most)
    return equals or _adding_up(((job, milli) for job, milli, _ in jobs), lacking, min(most, pod_milli - 1))


def _adding_up[T](jobs: Iterable[tuple[T, int]], least: int, most: int) -> tuple[T, ...]:
    """Return the smallest set whose sum is between two bounds, from the shortest prefix of `jobs` that has one."""
    by_sum: dict[int, tuple[T, ...]] = {0: ()}
    for job, milli in jobs if least <= most else ():
        by_sum = {total + milli: (*some, job) for total, some in by_sum.items() if total + milli <= most} | by_sum
        if enough := [total for total in by_sum if total >= least]:
            return by_sum[min(enough)]
    return ()


def first_replicas(demands: Iterable[Demand]) -> set[str]:
    """Return the gangs without which a service, or a stage of a pool, would be down.

    Of each, that is the replica which is covered first. A leader's workers go with it.
    """
    replicas = sorted(each for each in demands if each.service is not None)
    names = {each.name for each in replicas}
    leaders = {each.service: each.name for each in reversed(replicas) if names.isdisjoint(each.parents)}
    firsts = set(leaders.values())
    return firsts.union(each.name for each in replicas if not firsts.isdisjoint(each.parents))


def _as_first(demand: Demand) -> Demand:
    priority, is_job, _, created = demand.rank
    return demand._replace(rank=(priority, is_job, False, created))


def assign(demands: Iterable[Demand], nominal: Amounts, *, any_gives_way: bool = False) -> dict[str, int]:
    """Return the number of covered pods of each gang that has any. `nominal` has the GPU models that a quota limits.

    With `any_gives_way`, services and protected gangs are displaced like jobs of a higher priority.
    """
    cover = _Cover(dict(nominal), any_gives_way)
    every = list(demands)
    firsts = first_replicas(every)
    for demand in sorted(_as_first(each) if each.name in firsts and not each.is_optional else each for each in every):
        cover.offer(demand)
    return {name: demand.pods for name, demand in cover.covered.items()}


def without_unearned_cover(demands: Sequence[Demand], unchecked: Container[str], nominal: Amounts) -> list[Demand]:
    """Make ordinary demands of those `unchecked` gangs that do not fit in the quota beside the gangs that started earlier.

    They were borrowers when they started. So they cost no other gang its cover, and the others keep theirs.
    """
    in_turn = _Cover(dict(nominal), any_gives_way=False)
    for demand in sorted((each for each in demands if not each.is_optional), key=lambda each: each.start):
        in_turn.offer(demand._replace(can_borrow=False))

    def is_unearned(demand: Demand) -> bool:
        return demand.tier == FIXED and demand.name in unchecked and demand.name not in in_turn.covered

    return [each._replace(tier=ORDINARY) if is_unearned(each) else each for each in demands]


@dataclass(slots=True)
class _Cover:
    left: dict[str, int]
    any_gives_way: bool
    covered: dict[str, Demand] = field(default_factory=dict)

    def offer(self, demand: Demand) -> None:
        """Cover a demand if the rule allows it, in place of a smaller one of the same gang."""
        had = self.covered.get(demand.name)
        if had is not None and had.pods >= demand.pods:
            return
        lacking = {
            model: more - left
            for model, left in self.left.items()
            if (more := demand.amounts.get(model, 0) - (had.amounts.get(model, 0) if had else 0)) > max(0, left)
        }
        small = self._displaced_by(demand, lacking) if lacking else ()
        if lacking and not small:
            return
        for each in (had,) if had else small:
            self._charge(self.covered.pop(each.name), -1)
        self._charge(demand, +1)
        self.covered[demand.name] = demand

    def _displaced_by(self, demand: Demand, lacking: Amounts) -> tuple[Demand, ...]:
        need, milli = demand.amounts[ANY], max(lacking.values())
        if demand.is_optional or demand.tier == YIELDING or milli > most_displaced(need):
            return ()
        jobs = [
            (each, each.amounts[ANY], each.rank < demand.rank or not each.can_borrow)
            for each in reversed(self.covered.values())
            if (each.can_borrow or self.any_gives_way)
            and all(each.amounts.get(model) == each.amounts[ANY] for model in lacking)
        ]
        return displaced(jobs, milli, need, demand.pod_milli)

    def _charge(self, demand: Demand, sign: int) -> None:
        for model in self.left:
            self.left[model] -= sign * demand.amounts.get(model, 0)
