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

FAR_BEHIND = 1 / 2
"""The ratio of two shares below which their imbalance is worth an eviction. The queue's order mends the rest."""

NOTICEABLE = 0.1
"""The least such imbalance, as a part of the nominal quota. Evening out less would gain the tenant under 5 %."""

Position = tuple[float, ...]
"""A gang's position in the queue."""

Rank = tuple[bool, float]
"""A sort key for sibling tenants: parents with unused nominal quota first, then by ascending share."""


class Past(NamedTuple):
    """A tenant's average borrowing as of time `at`, and its constant borrowing since then, in weighted milli-GPUs.

    `average` has the tenant's half-life, and `recent` that of `Shares.recent_s`.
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
class Shares:
    """The tenants' borrowing history for fair sharing. An entry is updated only when the tenant's borrowing changes.

    `recent_s` is the half-life of the average that shows whether an imbalance has lasted. With 0, none has to.
    """

    past: dict[str, Past] = field(default_factory=dict)
    recent_s: float = 0.0

    def copy(self) -> Shares:
        return Shares(dict(self.past), self.recent_s)

    def update(self, use: accounts.Accounts, name: str, now: float) -> None:
        """Record a change in a tenant's borrowing, folding the previous period into its moving average."""
        borrowed = use.borrowed(name, weighted=True)
        if borrowed != self.past.get(name, Past()).borrowed:
            self.past[name] = Past(self.average(use, name, now), now, borrowed, self._recent(name, now))

    def update_all(self, use: accounts.Accounts, now: float) -> None:
        """Refresh all entries after the tenant tree has changed, and drop tenants whose share has decayed to zero."""
        for name in list(self.past):
            self.update(use, name, now)
            if not self.share(use, name, now):
                del self.past[name]

    def average(self, use: accounts.Accounts, name: str, now: float) -> float:
        """Return the exponential moving average of a tenant's borrowing. It is always 0 with a half-life of 0."""
        past = self.past.get(name)
        if past is None or not (half_life_s := use.tree[name].half_life_s):
            return 0.0
        return _decayed(past, past.average, half_life_s, now)

    def _recent(self, name: str, now: float) -> float:
        past = self.past.get(name)
        if past is None or not self.recent_s:
            return 0.0
        return _decayed(past, past.recent, self.recent_s, now)

    def is_far_behind(self, use: accounts.Accounts, name: str, other: str, now: float) -> bool:
        """Return whether a tenant has recently borrowed far less for its weight than a sibling.

        Only averages count, so that starting a gang cannot tip the balance against that very gang.
        """
        if not self.recent_s:
            return True
        node, own = use.tree[name], round(self._recent(name, now))
        theirs = round(self._recent(other, now)) * node.weight / use.tree[other].weight
        if own >= FAR_BEHIND * theirs:
            return False
        gpu_weight = use.borrowed(other, weighted=True) / max(1, use.borrowed(other))
        return theirs - own >= NOTICEABLE * node.limit().nominal * gpu_weight

    def share(self, use: accounts.Accounts, name: str, now: float) -> float:
        """Return a tenant's share: current plus average borrowing in weighted milli-GPUs, divided by its weight.

        The average is rounded, so that the microseconds between events do not affect decisions.
        """
        past = self.past.get(name)
        return (past.borrowed + round(self.average(use, name, now))) / use.tree[name].weight if past else 0.0

    def as_if(
        self, use: accounts.Accounts, name: str, now: float, model: str = ANY, milli: int = 0
    ) -> tuple[float, float]:
        """Return the share that a tenant would have with `milli` more milli-GPUs of `model` than it uses in `use`.

        A share is the tenant's borrowing divided by its weight. The first result leaves out past borrowing, and the
        second includes it.
        """
        borrowed, weight = use.borrowed_with(name, model, milli), use.tree[name].weight
        return borrowed / weight, (borrowed + round(self.average(use, name, now))) / weight

    def rank(self, use: accounts.Accounts, name: str, now: float) -> Rank:
        """Return the key that orders a tenant among its siblings for borrowing, lowest first."""
        node = use.tree[name]
        spare = node.has_children and use.of(name) < node.limit().nominal and not use.borrows(name)
        return not spare, self.share(use, name, now)

    def goes_before(self, use: accounts.Accounts, one: str, other: str, now: float) -> bool:
        """Return whether fair sharing lets tenant `one` borrow before tenant `other`."""
        left, right = use.tree.sides(one, other)
        return bool(left and right) and self.rank(use, left[-1], now) < self.rank(use, right[-1], now)

    def in_turn[T](
        self, use: accounts.Accounts, lines: Mapping[str, tuple[Position, Iterator[T]]], now: float, depth: int = 1
    ) -> Iterator[T]:
        """Merge per-tenant iterators of waiting gangs in fair-share order, re-ranking a tenant whenever a gang of it starts.

        Each value of `gangs_by_tenant` also has the queue key of the tenant's first gang, which breaks ties.
        """
        below: dict[str, dict[str, tuple[Position, Iterator[T]]]] = {}
        heap: list[tuple[Rank, Position, int, str, Iterator[T]]] = []
        for tenant, (position, waiting) in lines.items():
            path = use.tree[tenant].path
            if len(path) > depth:
                below.setdefault(path[-depth], {})[tenant] = position, waiting
            else:
                heap.append((self.rank(use, tenant, now), position, len(heap), tenant, waiting))
        for name, own in below.items():
            first = min(key for key, _ in own.values())
            heap.append((self.rank(use, name, now), first, len(heap), name, self.in_turn(use, own, now, depth + 1)))
        heapq.heapify(heap)
        while heap:
            rank, key, number, name, rest = heap[0]
            item = next(rest, None)
            if item is None:
                heapq.heappop(heap)
                continue
            before = use.of(name)
            yield item
            if use.of(name) != before:
                rank = self.rank(use, name, now)
                heapq.heapreplace(heap, (rank, key, number, name, rest))

    def known(self, use: accounts.Accounts, now: float) -> tuple[PastUse, ...]:
        """Export each tenant's non-zero average borrowing, for the next leader to `restore`."""
        averages = (PastUse(name, round(self.average(use, name, now))) for name in sorted(self.past))
        return tuple(each for each in averages if each.milli)

    def restore(self, known: tuple[PastUse, ...], now: float) -> None:
        """Import the tenants' average borrowing as saved by an earlier leader."""
        for each in known:
            borrowed = self.past.get(each.tenant, Past()).borrowed
            self.past[each.tenant] = Past(max(0, each.milli), now, borrowed, self._recent(each.tenant, now))


@functools.lru_cache(maxsize=4096)
def halved(times: float) -> float:
    """Return 0.5 to the power of a number, by a series: the last bit of `math.pow` differs between platforms.

    >>> halved(2), round(halved(0.5), 9)
    (0.25, 0.707106781)
    """
    whole, part = divmod(min(times, 64.0), 1.0)
    total = 1.0
    for term in range(12, 0, -1):
        total = 1.0 - total * part * LN_2 / term
    return math.ldexp(total, -int(whole))


def _decayed(past: Past, average: float, half_life_s: float, now: float) -> float:
    """Return a moving average of `past` at time `now`, as it approaches the tenant's current borrowing."""
    return past.borrowed + (average - past.borrowed) * halved(max(0.0, now - past.at) / half_life_s)
