"""Whose turn it is to borrow.

The share of a node is what it borrows now plus the moving average of what it has borrowed, divided by its weight. Of
siblings the one with the lowest share goes first, on every level from the top. Use within the nominal quota is free.
"""

import heapq
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, TypeVar

from scheduler.gang import queues
from scheduler.gang.tenants import accounts

T = TypeVar("T")

LN_2 = 0.6931471805599453

Rank = tuple[bool, float]
"""Lower goes first: whether a node is no parent with quota to spare, then its share."""


class Past(NamedTuple):
    """The moving average of a node at a time, and what it borrows since; both in weighted GPU milli."""

    average: float = 0.0
    at: float = 0.0
    borrowed: int = 0


@dataclass(frozen=True, slots=True)
class PastUse:
    """The moving average of one node in weighted GPU milli, as one leader hands it to the next."""

    tenant: str
    milli: int


@dataclass(slots=True, eq=False)
class Shares:
    """Past use, brought up to date only for the path on which something changes.

    Attributes
    ----------
    preemptors : set of str
        Gangs that have preempted for a share. Each may once, so no gangs can evict each other for ever.
    """

    past: dict[str, Past] = field(default_factory=dict)
    preemptors: set[str] = field(default_factory=set)

    def copy(self) -> "Shares":
        """Return independent shares."""
        return Shares(dict(self.past), set(self.preemptors))

    def update(self, use: accounts.Accounts, name: str, now: float) -> None:
        """Note what a node borrows from now on."""
        borrowed = use.borrowed(name, weighted=True)
        if borrowed != self.past.get(name, Past()).borrowed:
            self.past[name] = Past(self.average(use, name, now), now, borrowed)

    def update_all(self, use: accounts.Accounts, now: float) -> None:
        """Follow another tree, and forget the nodes of whose use nothing is left."""
        for name in list(self.past):
            self.update(use, name, now)
            if not self.share(use, name, now):
                del self.past[name]

    def average(self, use: accounts.Accounts, name: str, now: float) -> float:
        """Return the moving average of what a node has borrowed; always 0 with a half-life of 0."""
        past = self.past.get(name)
        if past is None or not (half_life_s := use.tree[name].half_life_s):
            return 0.0
        return past.borrowed + (past.average - past.borrowed) * halved(max(0.0, now - past.at) / half_life_s)

    def share(self, use: accounts.Accounts, name: str, now: float) -> float:
        """Return the share of a node, in weighted GPU milli; rounded, because the microseconds between events must not decide."""
        past = self.past.get(name)
        return (past.borrowed + round(self.average(use, name, now))) / use.tree[name].weight if past else 0.0

    def as_if(self, use: accounts.Accounts, name: str, now: float) -> tuple[float, float]:
        """Return the share of a node in trial accounts: without its past use, and with it."""
        borrowed, weight = use.borrowed(name, weighted=True), use.tree[name].weight
        return borrowed / weight, (borrowed + round(self.average(use, name, now))) / weight

    def rank(self, use: accounts.Accounts, name: str, now: float) -> Rank:
        """Return the place of a node among its siblings."""
        node = use.tree[name]
        spare = node.has_children and use.of(name) < node.limit().nominal and not use.borrows(name)
        return not spare, self.share(use, name, now)

    def goes_before(self, use: accounts.Accounts, one: str, other: str, now: float) -> bool:
        """Return whether the borrowers of one tenant go before those of another."""
        left, right = use.tree.sides(one, other)
        return bool(left and right) and self.rank(use, left[-1], now) < self.rank(use, right[-1], now)

    def in_turn(
        self, use: accounts.Accounts, lines: Mapping[str, tuple[queues.Key, Iterator[T]]], now: float, depth: int = 1
    ) -> Iterator[T]:
        """Merge the lines of some tenants, each with the place of its first gang. What starts meanwhile counts."""
        below: dict[str, dict[str, tuple[queues.Key, Iterator[T]]]] = {}
        heap: list[tuple[Rank, queues.Key, int, str, Iterator[T]]] = []
        for tenant, line in lines.items():
            path = use.tree[tenant].path
            if len(path) > depth:
                below.setdefault(path[-depth], {})[tenant] = line
            else:
                heap.append((self.rank(use, tenant, now), line[0], len(heap), tenant, line[1]))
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
        """Return the past use of all nodes that have any."""
        averages = (PastUse(name, round(self.average(use, name, now))) for name in sorted(self.past))
        return tuple(each for each in averages if each.milli)

    def restore(self, known: tuple[PastUse, ...], now: float) -> None:
        """Take over what an earlier leader knew."""
        for each in known:
            self.past[each.tenant] = Past(max(0, each.milli), now, self.past.get(each.tenant, Past()).borrowed)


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
