"""Computes Kueue's fair share: the part of a Cohort's lendable quota that each member borrows, divided by its weight."""

import functools
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from simulator.planning.kueue import objects, quota_trees


@functools.total_ordering
@dataclass(frozen=True, slots=True, eq=False)
class Share:
    """A member's dominant resource share, in thousandths of the lendable quota. The lower share is admitted first.

    Attributes
    ----------
    borrowed : frozenset of Pair
        Where it exceeds its quota.
    """

    weight: float = 1.0
    ratio: float = 0.0
    borrowed: frozenset[objects.Pair] = frozenset()

    @property
    def order(self) -> tuple[bool, float]:
        """Return a key: who borrows without any weight comes last."""
        weightless = not self.weight and self.ratio != 0
        return weightless, self.ratio if weightless or not self.ratio else self.ratio / self.weight

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Share) and self.order == other.order

    def __lt__(self, other: Share) -> bool:
        return self.order < other.order

    def __hash__(self) -> int:
        return hash(self.order)


LOWEST = Share(ratio=-1.0)


def share(node: quota_trees.Node) -> Share:
    """Return what a node borrows now."""
    if node.parent is None:
        return Share(node.weight)
    borrowed: dict[str, int] = {}
    pairs = set()
    for pair, quota in node.subtree.items():
        more = node.usage.get(pair, 0) - quota
        if more > 0:
            borrowed[pair[1]] = borrowed.get(pair[1], 0) + more
            pairs.add(pair)
    if not borrowed:
        return Share(node.weight)
    lendable: dict[str, int] = {}
    for pair in node.root.subtree:
        lendable[pair[1]] = lendable.get(pair[1], 0) + node.parent.most(pair)
    ratios = (more * 1000.0 / lendable[name] for name, more in borrowed.items() if lendable.get(name, 0) > 0)
    return Share(node.weight, max((0.0, *ratios)), frozenset(pairs))


@dataclass(slots=True, eq=False)
class Targets:
    """The ClusterQueues to preempt from: in each Cohort the member with the greatest share, as long as it borrows.

    Parameters
    ----------
    queue : Node
        The ClusterQueue of the preempting workload.
    candidates : sequence of Admitted
        Those that may be evicted, the first to go first.
    """

    queue: quota_trees.Node
    candidates: Sequence[objects.Admitted]
    left: dict[str, list[objects.Admitted]] = field(default_factory=dict)
    dropped: set[str] = field(default_factory=set)
    finished: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        for each in self.candidates:
            self.left.setdefault(each.workload.queue, []).append(each)

    def __iter__(self) -> Iterator[quota_trees.Node]:
        if self.queue.parent is None:
            while self.queue.name not in self.dropped and self.left.get(self.queue.name):
                yield self.queue
            return
        root = self.queue.root
        while root.name not in self.finished:
            node = self._next(root)
            if node is not None:
                yield node

    def pop(self, node: quota_trees.Node) -> objects.Admitted:
        """Take out the first candidate of a ClusterQueue."""
        return self.left[node.name].pop(0)

    def _next(self, cohort: quota_trees.Node) -> quota_trees.Node | None:
        above = {id(node) for node in self.queue.above()}
        queue, queue_share = self._queue(cohort)
        highest, highest_share = None, LOWEST
        for child in cohort.cohorts:
            if child.name in self.finished:
                continue
            own = share(child)
            if not own.borrowed and id(child) not in above:
                self.finished.add(child.name)
            elif own >= highest_share:
                highest, highest_share = child, own
        if highest is None and queue is None:
            self.finished.add(cohort.name)
            return None
        if highest is not None and highest_share >= queue_share:
            return self._next(highest)
        return queue

    def _queue(self, cohort: quota_trees.Node) -> tuple[quota_trees.Node | None, Share]:
        """Return the ClusterQueue of a Cohort with the greatest share."""
        highest, highest_share = None, LOWEST
        for node in cohort.queues:
            if node.name in self.dropped:
                continue
            own = share(node)
            if (not own.borrowed and node is not self.queue) or not self.left.get(node.name):
                self.dropped.add(node.name)
            elif own > highest_share or highest is None:
                highest, highest_share = node, own
            elif own == highest_share:
                first = min((node, highest), key=lambda each: going(self.left[each.name][0], self.queue))
                highest = first
        return highest, highest_share


def going(admitted: objects.Admitted, queue: quota_trees.Node) -> tuple[bool, int, float, str]:
    """Return the order in which workloads are evicted for one of `queue`: others first, then low priorities, then new ones."""
    own = admitted.workload
    return own.queue == queue.name, own.priority, -admitted.since_s, own.uid


type UsageOf = Callable[[objects.Admitted], float | None]
"""Says what the LocalQueue of a workload has used; None where that is no matter."""


def in_order(several: Iterable[objects.Admitted], queue: quota_trees.Node, usage_of: UsageOf) -> list[objects.Admitted]:
    """Return the order of `going`; of one ClusterQueue those go first whose LocalQueue has used most."""

    def compare(held: objects.Admitted, other: objects.Admitted) -> int:
        if held.workload.queue == other.workload.queue and held.workload.local != other.workload.local:
            used, its = usage_of(held), usage_of(other)
            if used is not None and its is not None and used != its:
                return -1 if used > its else 1
        first, second = going(held, queue), going(other, queue)
        return (first > second) - (first < second)

    return sorted(several, key=functools.cmp_to_key(compare))


def sides(queue: quota_trees.Node, target: quota_trees.Node) -> tuple[quota_trees.Node, quota_trees.Node]:
    """Return the members of the lowest common Cohort in which two ClusterQueues are."""
    above = list(queue.above())
    common = next(node for node in target.above() if any(node is other for other in above))
    return _below(queue, common), _below(target, common)


def _below(node: quota_trees.Node, common: quota_trees.Node) -> quota_trees.Node:
    while node.parent is not common:
        assert node.parent is not None
        node = node.parent
    return node


def next_of(
    cohort: quota_trees.Node,
    entries: Mapping[str, objects.Workload],
    usages: Mapping[str, objects.Amounts],
) -> str:
    """Return the ClusterQueue whose workload goes next: at each Cohort the member with the smallest share once it has it.

    Parameters
    ----------
    entries, usages : mapping by ClusterQueue
        Workloads that are looked at, and what they would use.
    """
    shares: dict[tuple[str, str], Share] = {}
    for node in cohort.all_queues():
        if node.name in entries:
            node.take(usages[node.name])
            own = share(node)
            for above in node.above():
                shares[above.name, node.name] = own
                own = share(above)
            node.give(usages[node.name])

    def first(parent: quota_trees.Node) -> str:
        names = [name for child in parent.cohorts if (name := first(child))]
        names += [node.name for node in parent.queues if node.name in entries]
        return min(names, key=lambda name: _turn(shares[parent.name, name], usages[name], entries[name]), default="")

    return first(cohort)


def _turn(own: Share, usage: objects.Amounts, workload: objects.Workload) -> tuple[bool, Share, int, float]:
    """Return the order of workloads in the eyes of their Cohort."""
    borrows = any(usage.get(pair, 0) > 0 for pair in own.borrowed)
    return borrows, own, -workload.priority, workload.created_s
