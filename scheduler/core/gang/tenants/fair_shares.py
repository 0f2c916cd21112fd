"""Fair sharing, which decides the order in which tenants may borrow idle quota.

A tenant's share is its current borrowing plus the moving average of its past borrowing, divided by its weight. At each
level from the root, the sibling with the lowest share goes first. Usage within nominal quota does not count.
"""

import functools
import heapq
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import accounts

LN_2 = 0.6931471805599453

EVICTION_SHARE_RATIO = 1 / 2
"""The ratio of two shares below which their imbalance is worth an eviction. The queue's order mends the rest."""

MIN_EVICTION_IMBALANCE = 0.1
"""The least such imbalance, as a part of the nominal quota. Evening out less would gain the tenant under 5 %."""

type Position = tuple[float, ...]
"""A gang's position in the queue."""

type Rank = tuple[bool, float]
"""A sort key for sibling tenants: parents with unused nominal quota first, then by ascending share."""


class BorrowingHistory(NamedTuple):
    """A tenant's average borrowing as of time `at`, and its constant borrowing since then, in weighted milli-GPUs.

    `average` has the tenant's half-life, and `recent` that of `FairShares.recent_s`.
    """

    average: float = 0.0
    at: float = 0.0
    borrowed: int = 0
    recent: float = 0.0


@dataclass(frozen=True, slots=True)
class PastUse:
    """A tenant's average past borrowing in weighted milli-GPUs, in the form that is saved for the next leader."""

    tenant: str
    milli: int


@dataclass(slots=True, eq=False)
class FairShares:
    """The tenants' borrowing history for fair sharing. An entry is updated only when the tenant's borrowing changes.

    `recent_s` is the half-life of the average that shows whether an imbalance has lasted. With 0, none has to.
    """

    past: dict[str, BorrowingHistory] = field(default_factory=dict)
    recent_s: float = 0.0

    def copy(self) -> FairShares:
        return FairShares(dict(self.past), self.recent_s)

    def record_borrowing_change(self, usage: accounts.Accounts, tenant: str, now: float) -> None:
        """Record a change in a tenant's borrowing, folding the previous period into its moving average."""
        borrowed = usage.borrowed_milli(tenant, weighted=True)
        if borrowed != self.past.get(tenant, BorrowingHistory()).borrowed:
            self.past[tenant] = BorrowingHistory(
                self.average_past_borrowing(usage, tenant, now),
                now,
                borrowed,
                self._recent_average_borrowing(tenant, now),
            )

    def refresh_all_tenants(self, usage: accounts.Accounts, now: float) -> None:
        """Refresh all entries after the tenant tree has changed, and drop tenants whose share has decayed to zero."""
        for name in list(self.past):
            self.record_borrowing_change(usage, name, now)
            if not self.borrowing_per_weight(usage, name, now):
                del self.past[name]

    def average_past_borrowing(self, usage: accounts.Accounts, tenant: str, now: float) -> float:
        """Return the exponential moving average of a tenant's borrowing. It is always 0 with a half-life of 0."""
        past = self.past.get(tenant)
        if past is None or not (half_life_s := usage.tree[tenant].half_life_s):
            return 0.0
        return _advance_moving_average(past, past.average, half_life_s, now)

    def _recent_average_borrowing(self, tenant: str, now: float) -> float:
        past = self.past.get(tenant)
        if past is None or not self.recent_s:
            return 0.0
        return _advance_moving_average(past, past.recent, self.recent_s, now)

    def has_borrowed_far_less_than(self, usage: accounts.Accounts, tenant: str, sibling: str, now: float) -> bool:
        """Return whether a tenant has recently borrowed far less for its weight than a sibling.

        Both the ratio and the difference must be large. Always True if recent borrowing is not tracked. Only averages
        count, so that starting a gang cannot tip the balance against that very gang.
        """
        if not self.recent_s:
            return True
        node, own = usage.tree[tenant], round(self._recent_average_borrowing(tenant, now))
        theirs = round(self._recent_average_borrowing(sibling, now)) * node.weight / usage.tree[sibling].weight
        if own >= EVICTION_SHARE_RATIO * theirs:
            return False
        gpu_weight = usage.borrowed_milli(sibling, weighted=True) / max(1, usage.borrowed_milli(sibling))
        return theirs - own >= MIN_EVICTION_IMBALANCE * node.quota_limit().nominal * gpu_weight

    def borrowing_per_weight(self, usage: accounts.Accounts, tenant: str, now: float) -> float:
        """Return a tenant's share: current plus average borrowing in weighted milli-GPUs, divided by its weight.

        The average is rounded, so that the microseconds between events do not affect decisions.
        """
        past = self.past.get(tenant)
        return (
            (past.borrowed + round(self.average_past_borrowing(usage, tenant, now))) / usage.tree[tenant].weight
            if past
            else 0.0
        )

    def shares_without_and_with_history(
        self, usage: accounts.Accounts, tenant: str, now: float, model: str = ANY, milli: int = 0
    ) -> tuple[float, float]:
        """Return the share that a tenant would have with `milli` more milli-GPUs of `model` than it uses in `usage`.

        A share is the tenant's borrowing divided by its weight. The first result leaves out past borrowing, and the
        second includes it.
        """
        borrowed, weight = usage.weighted_borrowing_after_adding(tenant, model, milli), usage.tree[tenant].weight
        return borrowed / weight, (borrowed + round(self.average_past_borrowing(usage, tenant, now))) / weight

    def borrowing_order_key(self, usage: accounts.Accounts, tenant: str, now: float) -> Rank:
        """Return the key that orders a tenant among its siblings for borrowing, lowest first."""
        node = usage.tree[tenant]
        spare = (
            node.has_children
            and usage.used_milli(tenant) < node.quota_limit().nominal
            and not usage.is_borrowing(tenant)
        )
        return not spare, self.borrowing_per_weight(usage, tenant, now)

    def may_borrow_before(self, usage: accounts.Accounts, one: str, other: str, now: float) -> bool:
        """Return whether fair sharing lets tenant `one` borrow before tenant `other`."""
        left, right = usage.tree.paths_below_common_ancestor(one, other)
        return bool(left and right) and self.borrowing_order_key(usage, left[-1], now) < self.borrowing_order_key(
            usage, right[-1], now
        )

    def merge_in_fair_share_order[T](
        self,
        usage: accounts.Accounts,
        gangs_by_tenant: Mapping[str, tuple[Position, Iterator[T]]],
        now: float,
        depth: int = 1,
    ) -> Iterator[T]:
        """Merge per-tenant iterators of waiting gangs in fair-share order, re-ranking a tenant whenever a gang of it starts.

        Each value of `gangs_by_tenant` also has the queue key of the tenant's first gang, which breaks ties.
        """
        below: dict[str, dict[str, tuple[Position, Iterator[T]]]] = {}
        heap: list[tuple[Rank, Position, int, str, Iterator[T]]] = []
        for tenant, (position, waiting) in gangs_by_tenant.items():
            path = usage.tree[tenant].path
            if len(path) > depth:
                below.setdefault(path[-depth], {})[tenant] = position, waiting
            else:
                heap.append((self.borrowing_order_key(usage, tenant, now), position, len(heap), tenant, waiting))
        for name, own in below.items():
            first = min(key for key, _ in own.values())
            heap.append(
                (
                    self.borrowing_order_key(usage, name, now),
                    first,
                    len(heap),
                    name,
                    self.merge_in_fair_share_order(usage, own, now, depth + 1),
                )
            )
        heapq.heapify(heap)
        while heap:
            rank, key, number, name, rest = heap[0]
            item = next(rest, None)
            if item is None:
                heapq.heappop(heap)
                continue
            before = usage.used_milli(name)
            yield item
            if usage.used_milli(name) != before:
                rank = self.borrowing_order_key(usage, name, now)
                heapq.heapreplace(heap, (rank, key, number, name, rest))

    def export_average_borrowing(self, usage: accounts.Accounts, now: float) -> tuple[PastUse, ...]:
        """Export each tenant's non-zero average borrowing, for the next leader to `restore_average_borrowing`."""
        averages = (PastUse(name, round(self.average_past_borrowing(usage, name, now))) for name in sorted(self.past))
        return tuple(each for each in averages if each.milli)

    def restore_average_borrowing(self, saved: tuple[PastUse, ...], now: float) -> None:
        """Import the tenants' average borrowing as saved by an earlier leader."""
        for each in saved:
            borrowed = self.past.get(each.tenant, BorrowingHistory()).borrowed
            self.past[each.tenant] = BorrowingHistory(
                max(0, each.milli), now, borrowed, self._recent_average_borrowing(each.tenant, now)
            )


@functools.lru_cache(maxsize=4096)
def decay_factor(half_lives: float) -> float:
    """Return 0.5 to the power of a number, by a series: the last bit of `math.pow` differs between platforms.

    >>> decay_factor(2), round(decay_factor(0.5), 9)
    (0.25, 0.707106781)
    """
    whole, part = divmod(min(half_lives, 64.0), 1.0)
    total = 1.0
    for term in range(12, 0, -1):
        total = 1.0 - total * part * LN_2 / term
    return math.ldexp(total, -int(whole))


def _advance_moving_average(past: BorrowingHistory, previous_average: float, half_life_s: float, now: float) -> float:
    """Return a moving average of `past` at time `now`, as it approaches the tenant's current borrowing."""
    return past.borrowed + (previous_average - past.borrowed) * decay_factor(max(0.0, now - past.at) / half_life_s)
