"""Quotas of ClusterQueues and Cohorts as a tree: what each uses, may still use, and borrows from those above it."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from simulator.planning.kueue import objects


@dataclass(slots=True, eq=False)
class Node:
    """A Cohort, or a ClusterQueue, which has `queue` and no children.

    Attributes
    ----------
    subtree : dict
        Its own quotas and what its children lend.
    usage : dict
        Of a Cohort: what its children use beyond the quota that they keep for themselves.
    holds : dict
        Workloads with quota, by name.
    closed : str
        Why a ClusterQueue admits nobody; "" if it does.
    """

    name: str
    quotas: dict[objects.Pair, objects.Quota]
    weight: float = 1.0
    queue: objects.ClusterQueue | None = None
    parent: Node | None = None
    cohorts: list[Node] = field(default_factory=list)
    queues: list[Node] = field(default_factory=list)
    subtree: dict[objects.Pair, int] = field(default_factory=dict)
    usage: dict[objects.Pair, int] = field(default_factory=dict)
    holds: dict[str, objects.Admitted] = field(default_factory=dict)
    closed: str = ""

    @property
    def spec(self) -> objects.ClusterQueue:
        """Return the ClusterQueue that it is."""
        assert self.queue is not None
        return self.queue

    def above(self) -> Iterator[Node]:
        """Yield the Cohorts from its parent to the root."""
        node = self.parent
        while node is not None:
            yield node
            node = node.parent

    @property
    def root(self) -> Node:
        """Return the Cohort at the top, or itself."""
        return list(self.above())[-1] if self.parent else self

    def all_queues(self) -> Iterator[Node]:
        """Yield the ClusterQueues of its subtree."""
        if self.queue is not None:
            yield self
        yield from self.queues
        for cohort in self.cohorts:
            yield from cohort.all_queues()

    def everybody(self) -> Iterator[Node]:
        """Yield itself and all nodes below."""
        yield self
        yield from self.queues
        for cohort in self.cohorts:
            yield from cohort.everybody()

    def quota(self, pair: objects.Pair) -> objects.Quota:
        """Return its own quota."""
        return self.quotas.get(pair, objects.NO_QUOTA)

    def own_usage(self, pair: objects.Pair) -> int:
        """Return what a ClusterQueue uses; of a Cohort what is used of its own quota: what all quotas below do not cover."""
        if self.queue is not None:
            return self.usage.get(pair, 0)
        used = sum(queue.usage.get(pair, 0) for queue in self.all_queues())
        below = sum(node.quota(pair).nominal for node in self.everybody() if node is not self)
        return min(self.quota(pair).nominal, max(0, used - below))

    def kept(self, pair: objects.Pair) -> int:
        """Return the quota that it never lends."""
        lending = self.quota(pair).lending
        return 0 if lending is None else max(0, self.subtree.get(pair, 0) - lending)

    def kept_free(self, pair: objects.Pair) -> int:
        """Return what is free of that."""
        return max(0, self.kept(pair) - self.usage.get(pair, 0))

    def available(self, pair: objects.Pair) -> int:
        """Return what it can still use without an eviction; negative where it uses more than it may."""
        if self.parent is None:
            return self.subtree.get(pair, 0) - self.usage.get(pair, 0)
        from_parent = self.parent.available(pair)
        borrowing = self.quota(pair).borrowing
        if borrowing is not None:
            kept = self.kept(pair)
            lent = self.subtree.get(pair, 0) - kept
            taken = max(0, self.usage.get(pair, 0) - kept)
            from_parent = min(lent - taken + borrowing, from_parent)
        return self.kept_free(pair) + from_parent

    def most(self, pair: objects.Pair) -> int:
        """Return what it could use if nobody used anything."""
        if self.parent is None:
            return self.subtree.get(pair, 0)
        most = self.kept(pair) + self.parent.most(pair)
        borrowing = self.quota(pair).borrowing
        return most if borrowing is None else min(self.subtree.get(pair, 0) + borrowing, most)

    def exceeds(self, pair: objects.Pair, more: int = 0) -> bool:
        """Return whether it uses more than its quota, or would with `more`."""
        return self.subtree.get(pair, 0) < self.usage.get(pair, 0) + more

    def exceeds_any(self, pairs: Iterable[objects.Pair]) -> bool:
        """Return whether it exceeds its quota in one of some pairs."""
        return any(self.exceeds(pair) for pair in pairs)

    def take(self, usage: objects.Amounts) -> None:
        """Count usage, here and above as far as it is borrowed or lent."""
        for pair, amount in usage.items():
            self._take(pair, amount)

    def _take(self, pair: objects.Pair, amount: int) -> None:
        free = self.kept_free(pair)
        self.usage[pair] = self.usage.get(pair, 0) + amount
        if self.parent is not None and amount > free:
            self.parent._take(pair, amount - free)

    def give(self, usage: objects.Amounts) -> None:
        """Take usage off again."""
        for pair, amount in usage.items():
            self._give(pair, amount)

    def _give(self, pair: objects.Pair, amount: int) -> None:
        above = self.usage.get(pair, 0) - self.kept(pair)
        self.usage[pair] = self.usage.get(pair, 0) - amount
        if above > 0 and self.parent is not None:
            self.parent._give(pair, min(amount, above))

    def height(self) -> int:
        """Return the distance to the furthest node below."""
        return max([min(len(self.cohorts) + len(self.queues), 1), *(cohort.height() + 1 for cohort in self.cohorts)])

    def borrows_from(self, pair: objects.Pair, amount: int) -> tuple[int, bool]:
        """Return the height of the lowest Cohort with quota for an amount, 0 for its own, and whether there is more above."""
        if self.parent is None or not self.exceeds(pair, amount):
            return 0, self.parent is not None
        amount -= self.kept_free(pair)
        for cohort in self.above():
            if not cohort.exceeds(pair, amount):
                return cohort.height(), cohort.parent is not None
            amount -= cohort.kept_free(pair)
        return self.root.height(), False

    def has_quota_for(self, usage: objects.Amounts) -> tuple[bool, dict[objects.Pair, int]]:
        """Return whether usage stays within the quota, and what it takes from those above."""
        fits = not any(self.exceeds(pair, amount) for pair, amount in usage.items())
        return fits, {pair: max(0, amount - self.kept_free(pair)) for pair, amount in usage.items()}


def build(setup: objects.Setup) -> list[Node]:
    """Return the ClusterQueues, joined by their Cohorts; a Cohort that is only named has no quota of its own."""
    cohorts = {each.name: Node(each.name, dict(each.quotas or {}), each.weight) for each in setup.cohorts}
    queues = [Node(each.name, dict(each.quotas), each.weight, each) for each in setup.queues]
    parents = {each.name: each.parent for each in setup.cohorts}
    for name in [*parents.values(), *(each.cohort for each in setup.queues)]:
        if name:
            cohorts.setdefault(name, Node(name, {}))
    for name, parent in parents.items():
        if parent and not _is_own_ancestor(name, parents):
            cohorts[name].parent = cohorts[parent]
            cohorts[parent].cohorts.append(cohorts[name])
    for node in queues:
        node.closed = _why_closed(node.spec, setup.flavors)
        if node.spec.cohort:
            node.parent = cohorts[node.spec.cohort]
            node.parent.queues.append(node)
            if any(_is_own_ancestor(above.name, parents) for above in node.above()):
                node.closed = f"Cohort {node.parent.root.name} is its own ancestor"
    for root in (*(cohort for cohort in cohorts.values() if cohort.parent is None), *queues):
        if root.parent is None:
            _sum_up(root)
    return queues


def detach(queues: Iterable[Node]) -> None:
    """Take ClusterQueues off the lists of their Cohorts: what they lend and use still counts, but nobody takes it back."""
    for node in queues:
        if node.parent is not None:
            node.parent.queues.remove(node)


def _is_own_ancestor(name: str, parents: Mapping[str, str]) -> bool:
    seen, above = {name}, parents.get(name, "")
    while above and above not in seen:
        seen.add(above)
        above = parents.get(above, "")
    return above == name


def _why_closed(queue: objects.ClusterQueue, flavors: Mapping[str, objects.Flavor]) -> str:
    """Return why a ClusterQueue admits nobody, in Kueue's words; "" if it does."""
    own = list(dict.fromkeys(flavor for flavor, _ in queue.quotas))
    missing = ",".join(flavor for flavor in own if flavor not in flavors)
    reasons = [queue.closed] if queue.closed else []
    reasons += [f"references missing ResourceFlavor(s): {missing}"] if missing else []
    reasons += [
        f'there is no Topology "{flavors[name].topology}" for TAS flavor "{name}"'
        for name in own
        if name in flavors and flavors[name].topology and flavors[name].levels == ()
    ]
    return ", ".join(reasons)


def _sum_up(node: Node) -> None:
    """Add what the children lend to the quotas of a Cohort."""
    node.subtree = {pair: quota.nominal for pair, quota in node.quotas.items()}
    for child in (*node.cohorts, *node.queues):
        _sum_up(child)
        for pair, amount in child.subtree.items():
            node.subtree[pair] = node.subtree.get(pair, 0) + amount - child.kept(pair)
