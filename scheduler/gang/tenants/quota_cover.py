"""The rule that says which gangs a tenant's nominal quota covers. The others borrow.

Gangs get the quota in the order of their `Rank`, and then of their starts. One that does not fit in the rest takes the
cover from small jobs, which borrow instead. Only facts of the cluster's objects count, so every leader finds the same.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, TypeVar

from scheduler.gang.tenant_specs import ANY
from scheduler.model import gangs

T = TypeVar("T")

Amounts = Mapping[str, int]
"""Milli-GPUs by GPU model, with their total under `ANY`."""

Rank = tuple[int, bool, float]
"""Sorts a tenant's gangs by priority, then services before jobs, and the replicas of an older service first."""

FIXED, PROTECTED, ORDINARY, YIELDING = range(4)
"""Tiers that count before the `Rank`: gangs that cannot borrow or be evicted, those that users protect, most gangs, and
those that terminate or are past a soft or idle time limit."""


def rank(gang: gangs.Gang) -> Rank:
    return -gang.priority, not gang.serves, gang.replica.created if gang.serves and gang.replica else 0.0


def can_borrow_instead(gang: gangs.Gang) -> bool:
    """Return whether a gang leaves its cover to a much larger one."""
    return gang.preemptible and not (gang.serves or gang.guaranteed)


class Demand(NamedTuple):
    """What some of a gang's pods need of the quota. Demands sort in the order in which they are covered.

    A gang has one for its minimum, and one that `is_optional` for each larger size. `start` has the time, and the
    submission number for gangs that have started together.
    """

    tier: int
    rank: Rank
    is_optional: bool
    start: tuple[float, int]
    name: str
    pods: int
    amounts: Amounts
    can_borrow: bool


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


def displaced(jobs: Iterable[tuple[T, int]], lacking: int, need: int) -> tuple[T, ...]:
    """Return jobs that free the `lacking` part of a gang's `need`, or none if they would exceed `most_displaced`.

    `jobs` has their milli-GPUs, the last in the order of the cover first. None of the result can be spared.

    >>> displaced([("new", 1), ("large", 30), ("old", 4)], lacking=3, need=48)
    ('old',)
    """
    most, by_sum = most_displaced(need), dict[int, tuple[T, ...]]({0: ()})
    for job, milli in jobs if lacking <= most else ():
        by_sum = {total + milli: (*some, job) for total, some in by_sum.items() if total + milli <= most} | by_sum
        if enough := [total for total in by_sum if total >= lacking]:
            return by_sum[min(enough)]
    return ()


def assign(demands: Iterable[Demand], nominal: Amounts) -> dict[str, int]:
    """Return the number of covered pods of each gang that has any. `nominal` has the GPU models that a quota limits."""
    cover = _Cover(dict(nominal))
    for demand in sorted(demands):
        cover.offer(demand)
    return {name: demand.pods for name, demand in cover.covered.items()}


@dataclass(slots=True)
class _Cover:
    left: dict[str, int]
    covered: dict[str, Demand] = field(default_factory=dict)

    def offer(self, demand: Demand) -> None:
        """Cover a demand if the rule allows it, in place of a smaller one of the same gang."""
        had = self.covered.get(demand.name)
        if demand.is_optional and had is None:
            return
        lacking = {
            model: more - left
            for model, left in self.left.items()
            if (more := demand.amounts.get(model, 0) - (had.amounts.get(model, 0) if had else 0)) > max(0, left)
        }
        small: tuple[Demand, ...] = ()
        if lacking:
            if not (demand.is_optional or demand.tier == YIELDING):
                small = displaced(self._jobs_on(lacking), max(lacking.values()), demand.amounts[ANY])
            if not small:
                return
        for each in (had,) if had else small:
            self._charge(self.covered.pop(each.name), -1)
        self._charge(demand, +1)
        self.covered[demand.name] = demand

    def _jobs_on(self, models: Amounts) -> Iterator[tuple[Demand, int]]:
        for each in reversed(self.covered.values()):
            if each.can_borrow and all(each.amounts.get(model) == each.amounts[ANY] for model in models):
                yield each, each.amounts[ANY]

    def _charge(self, demand: Demand, sign: int) -> None:
        for model in self.left:
            self.left[model] -= sign * demand.amounts.get(model, 0)
