"""Decides which of a tenant's gangs its nominal quota covers. The other gangs are borrowing, and can be reclaimed.

Gangs get the quota in the order of their `Rank`, and then of their starts. A gang that does not fit in the remaining
quota can displace small jobs, which then count as borrowing. Only facts from the cluster's objects count, so every
leader gets the same result.
"""

from collections.abc import Container, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.model import gangs

type Amounts = Mapping[str, int]
"""Milli-GPUs by GPU model, with their total under `ANY`."""

FIXED, PROTECTED, ORDINARY, YIELDING = range(4)
"""Tiers that count before the `Rank`: gangs that cannot borrow or be evicted, those that users protect, most gangs, and
those that terminate or are past a soft or idle time limit."""


class Rank(NamedTuple):
    """Sorts a tenant's gangs by priority, then services before jobs, then first replicas, and then older services."""

    negated_priority: int
    is_job: bool
    is_not_first_replica: bool
    service_created: float


def nominal_quota_order_key(gang: gangs.Gang, is_first: bool = False) -> Rank:
    """Return the key that orders a tenant's gangs for its nominal quota. The lowest key gets that quota first.

    `is_first` is whether the gang is the first replica of its service. It is ignored for a job.
    """
    replica = gang.replica if gang.serves else None
    created = replica.created if replica else 0.0
    return Rank(-gang.priority_for_nominal_quota, not gang.serves, not (is_first and gang.serves), created)


def service_identity(gang: gangs.Gang) -> Hashable:
    """Return a key that is equal for replicas that can do each other's work, or None for a job."""
    if not gang.serves:
        return None
    return (gang.replica.service, gang.replica.pool, gang.replica.stage) if gang.replica else gang.template or gang.name


def outranks_for_nominal_quota(gang: gangs.Gang, running: gangs.Gang, first_replica_names: Container[str]) -> bool:
    """Return whether a waiting gang outranks a `running` gang of its tenant, and so may count on that gang's quota.

    Lowering the waiting gang's priority ends this claim. Otherwise another tenant's borrower would be evicted instead.
    """
    own, theirs = (nominal_quota_order_key(each, each.name in first_replica_names) for each in (gang, running))
    return own._replace(negated_priority=-gang.priority) < theirs


def can_be_turned_into_borrower(gang: gangs.Gang) -> bool:
    """Return whether a gang may be turned into a borrower, so that a much larger gang gets the nominal quota.

    It must be preemptible, survive a reclaim, and be neither a service nor guaranteed.
    """
    return gang.preemptible and gang.survives_eviction and not (gang.serves or gang.guaranteed)


class QuotaDemand(NamedTuple):
    """The nominal quota that some of a gang's pods need. Demands sort in the order in which they are covered.

    A gang has one for its minimum, and one that `is_optional` for each other size at which it works. `start` has the
    time, and the submission number for gangs that have started together. `pod_milli` is for its largest pod. `rank` is
    that of a further replica until `count_pods_within_nominal_quota` has seen all demands.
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


class CoverAssignment(NamedTuple):
    """The demands of a tenant's running gangs, and the number of covered pods of each gang that has any."""

    demands: Sequence[QuotaDemand]
    pods: Mapping[str, int]
    is_provisional: bool


def max_milli_to_turn_into_borrowers(needed_milli: int) -> int:
    """Return how many milli-GPUs of small jobs may become borrowers, so that `needed_milli` fits in the nominal quota.

    The tenant then gains at least twice the nominal quota that those jobs lose. A closer trade does harm: jobs
    that have started within the quota become borrowers, and the borrowed GPUs are scattered over nodes, where
    their lender cannot use them.
    """
    return needed_milli // 3


def might_fit_in_unused_quota(needed_milli: int, unused_milli: int) -> bool:
    """Return whether a gang of at least `needed_milli` might fit in a nominal quota with `unused_milli` left.

    This is a quick check that allows for turning small jobs into borrowers. Only False is certain.
    """
    return needed_milli - max_milli_to_turn_into_borrowers(needed_milli) <= unused_milli


def choose_jobs_to_become_borrowers[T](
    jobs: Sequence[tuple[T, int, bool]], lacking: int, need: int, pod_milli: int
) -> tuple[T, ...]:
    """Choose small jobs to become borrowers, to free the `lacking` part of a gang's `need`; () if none suffice.

    No job of the result is unnecessary. `jobs` has each job with its milli-GPUs and whether it outranks the gang,
    starting with the job that is covered last. A job that outranks the gang would preempt it if it found nothing to
    borrow. So such a job is displaced only if the jobs need less than one of the gang's pods, and can borrow what such
    pods leave over.

    >>> jobs = [("new", 1, False), ("large", 30, False), ("old", 4, True)]
    >>> choose_jobs_to_become_borrowers(jobs, lacking=3, need=48, pod_milli=8)
    ('old',)
    """
    most = max_milli_to_turn_into_borrowers(need)
    equals = _find_subset_with_sum_between(
        ((job, milli) for job, milli, outranks in jobs if not outranks), lacking, most
    )
    return equals or _find_subset_with_sum_between(
        ((job, milli) for job, milli, _ in jobs), lacking, min(most, pod_milli - 1)
    )


def _find_subset_with_sum_between[T](jobs: Iterable[tuple[T, int]], least: int, most: int) -> tuple[T, ...]:
    """Return the set with the least sum between `least` and `most`, from the shortest possible prefix of `jobs`."""
    by_sum: dict[int, tuple[T, ...]] = {0: ()}
    for job, milli in jobs if least <= most else ():
        by_sum = {total + milli: (*some, job) for total, some in by_sum.items() if total + milli <= most} | by_sum
        if enough := [total for total in by_sum if total >= least]:
            return by_sum[min(enough)]
    return ()


def first_replica_of_each_service(demands: Iterable[QuotaDemand]) -> set[str]:
    """Return the name of the first replica of each service or pool stage, without which it would be down.

    The first replica is the one that gets nominal quota first. A leader's workers are included with it.
    """
    replicas = sorted(each for each in demands if each.service is not None)
    names = {each.name for each in replicas}
    leaders = {each.service: each.name for each in reversed(replicas) if names.isdisjoint(each.parents)}
    firsts = set(leaders.values())
    return firsts.union(each.name for each in replicas if not firsts.isdisjoint(each.parents))


def _ranked_as_first_replica(demand: QuotaDemand) -> QuotaDemand:
    return demand._replace(rank=demand.rank._replace(is_not_first_replica=False))


def count_pods_within_nominal_quota(
    demands: Iterable[QuotaDemand], nominal: Amounts, *, may_displace_any_gang: bool = False
) -> dict[str, int]:
    """Divide a tenant's nominal quota among its gangs, and return how many pods of each gang are within it.

    Gangs with no such pod are left out. `nominal` has the GPU models that a quota limits. With
    `may_displace_any_gang`, services and protected gangs are turned into borrowers like jobs of a higher priority.
    """
    cover = _CoverAllocator(dict(nominal), may_displace_any_gang)
    every = list(demands)
    firsts = first_replica_of_each_service(every)
    for demand in sorted(
        _ranked_as_first_replica(each) if each.name in firsts and not each.is_optional else each for each in every
    ):
        cover.give_nominal_quota_if_possible(demand)
    return {name: demand.pods for name, demand in cover.covered.items()}


def demote_gangs_started_as_borrowers(
    demands: Sequence[QuotaDemand], gangs_to_check: Container[str], nominal: Amounts
) -> list[QuotaDemand]:
    """Return `demands` with those of `gangs_to_check` that started as borrowers no longer first for nominal quota.

    They move from tier `FIXED` to `ORDINARY`. A gang started as a borrower if it does not fit in the quota together
    with the gangs that started earlier. It must not take nominal quota from any other gang.
    """
    in_turn = _CoverAllocator(dict(nominal), may_displace_any_gang=False)
    for demand in sorted((each for each in demands if not each.is_optional), key=lambda each: each.start):
        in_turn.give_nominal_quota_if_possible(demand._replace(can_borrow=False))

    def is_unearned(demand: QuotaDemand) -> bool:
        return demand.tier == FIXED and demand.name in gangs_to_check and demand.name not in in_turn.covered

    return [each._replace(tier=ORDINARY) if is_unearned(each) else each for each in demands]


@dataclass(slots=True)
class _CoverAllocator:
    """Hands out a tenant's nominal quota to one demand after another. `left` has the remaining milli-GPUs by model."""

    left: dict[str, int]
    may_displace_any_gang: bool
    covered: dict[str, QuotaDemand] = field(default_factory=dict)

    def give_nominal_quota_if_possible(self, demand: QuotaDemand) -> None:
        """Give a demand nominal quota if enough remains, or if small jobs can become borrowers instead.

        It replaces a smaller demand of the same gang that already has nominal quota.
        """
        had = self.covered.get(demand.name)
        if had is not None and had.pods >= demand.pods:
            return
        lacking = {
            model: more - left
            for model, left in self.left.items()
            if (more := demand.amounts.get(model, 0) - (had.amounts.get(model, 0) if had else 0)) > max(0, left)
        }
        small = self._find_jobs_to_become_borrowers(demand, lacking) if lacking else ()
        if lacking and not small:
            return
        for each in (had,) if had else small:
            self._charge_remaining_quota(self.covered.pop(each.name), -1)
        self._charge_remaining_quota(demand, +1)
        self.covered[demand.name] = demand

    def _find_jobs_to_become_borrowers(self, demand: QuotaDemand, lacking: Amounts) -> tuple[QuotaDemand, ...]:
        """Return the small jobs within nominal quota that would become borrowers to free `lacking` for `demand`, or ()."""
        need, milli = demand.amounts[ANY], max(lacking.values())
        if demand.is_optional or demand.tier == YIELDING or milli > max_milli_to_turn_into_borrowers(need):
            return ()
        jobs = [
            (each, each.amounts[ANY], each.rank < demand.rank or not each.can_borrow)
            for each in reversed(self.covered.values())
            if (each.can_borrow or self.may_displace_any_gang)
            and all(each.amounts.get(model) == each.amounts[ANY] for model in lacking)
        ]
        return choose_jobs_to_become_borrowers(jobs, milli, need, demand.pod_milli)

    def _charge_remaining_quota(self, demand: QuotaDemand, sign: int) -> None:
        for model in self.left:
            self.left[model] -= sign * demand.amounts.get(model, 0)
