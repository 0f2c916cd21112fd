"""Chooses the workloads to preempt so that another gets quota, with Kueue's order and its heuristic for the fewest."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

from simulator.planning.kueue import flavor_choices, objects, quota_trees, shares


@dataclass(frozen=True, slots=True, eq=False)
class Need:
    """A workload that needs to preempt others.

    Attributes
    ----------
    contested : frozenset of Pair
        Quotas of which too little is left.
    has_room : callable
        Returns whether the nodes have capacity too, where Kueue chooses them.
    """

    workload: objects.Workload
    queue: quota_trees.Node
    usage: objects.Amounts
    contested: frozenset[objects.Pair]
    has_room: Callable[[], bool] = lambda: True


class Claim(Enum):
    """The rule of Kueue that allows a candidate to be preempted."""

    SAME_QUEUE = 0
    CLOSER_TO_THE_QUOTA = 1
    WITHOUT_BORROWING = 2
    WHILE_BORROWING = 3


@dataclass(frozen=True, slots=True, eq=False)
class Candidate:
    """A possible victim. `common` is the lowest Cohort that it shares with the preemptor, or None in one ClusterQueue."""

    admitted: objects.Admitted
    claim: Claim
    common: quota_trees.Node | None = None


@dataclass(slots=True, eq=False)
class Evictions:
    """Searches for preemption victims. It restores the quota tree before it returns.

    Parameters
    ----------
    nodes : mapping of str to Node
        All ClusterQueues.
    strategies : sequence of str
        When fair sharing evicts (``preemptionStrategies``); () without it.
    usage_of : callable
        What the LocalQueue of a workload has used.
    """

    nodes: Mapping[str, quota_trees.Node]
    strategies: Sequence[str] = ()
    usage_of: shares.UsageOf = lambda _: None

    def for_pair(
        self, workload: objects.Workload, queue: quota_trees.Node, pair: objects.Pair, amount: int
    ) -> tuple[flavor_choices.Fit, int]:
        """Return what evictions would bring for one resource of one flavor, and from how far above it borrows then."""
        leaving = self.targets(Need(workload, queue, {pair: amount}, frozenset({pair})))
        self.remove(leaving)
        borrows, _ = queue.borrows_from(pair, amount)
        self.restore(leaving)
        if not leaving:
            return flavor_choices.Fit.NOBODY_TO_EVICT, borrows
        own = any(admitted.workload.queue == queue.name for admitted in leaving)
        return flavor_choices.Fit.EVICT_OWN if own else flavor_choices.Fit.EVICT_OTHERS, borrows

    def targets(self, need: Need) -> list[objects.Admitted]:
        """Return the workloads to preempt, or [] if no allowed preemption frees enough."""
        return self._fair(need) if self.strategies else self._classical(need)

    def remove(self, leaving: Iterable[objects.Admitted]) -> None:
        """Take workloads' quota away."""
        for admitted in leaving:
            node = self.nodes[admitted.workload.queue]
            del node.holds[admitted.workload.name]
            node.give(admitted.usage)

    def restore(self, leaving: Iterable[objects.Admitted]) -> None:
        """Give it back."""
        for admitted in leaving:
            node = self.nodes[admitted.workload.queue]
            node.holds[admitted.workload.name] = admitted
            node.take(admitted.usage)

    def _classical(self, need: Need) -> list[objects.Admitted]:
        same = self._sorted(_of_queue(need, need.queue, None, False), need)
        closer, others = (self._sorted(several, need) for several in _of_cohorts(need))
        every = [*closer, *others, *same]
        forbidden = not need.queue.spec.preemption.borrows
        below = all(need.queue.quota(pair).nominal > need.queue.usage.get(pair, 0) for pair in need.contested)
        if not (closer or others) or (forbidden and not below):
            attempts: tuple[bool, ...] = (True,)
        elif forbidden and not closer:
            attempts = (False, True)
        else:
            attempts = (True, False)
        return next((leaving for borrows in attempts if (leaving := self._attempt(need, every, borrows))), [])

    def _sorted(self, several: Iterable[Candidate], need: Need) -> list[Candidate]:
        own = {candidate.admitted.workload.name: candidate for candidate in several}
        order = shares.in_order((candidate.admitted for candidate in own.values()), need.queue, self.usage_of)
        return [own[admitted.workload.name] for admitted in order]

    def _attempt(self, need: Need, every: Iterable[Candidate], borrows: bool) -> list[objects.Admitted]:
        """Evict one after the other until the workload fits, then let those stay who need not have left."""
        leaving: list[objects.Admitted] = []
        for candidate in every:
            if not self._is_valid(need, candidate, borrows):
                continue
            self.remove([candidate.admitted])
            leaving.append(candidate.admitted)
            if fits(need, borrows):
                leaving = self._fewer(need, leaving, lambda: fits(need, borrows))
                self.restore(leaving)
                return leaving
        self.restore(leaving)
        return []

    def _is_valid(self, need: Need, candidate: Candidate, borrows: bool) -> bool:
        """Return whether a candidate's ClusterQueue, and the Cohorts up to the common one, still exceed their quotas."""
        if candidate.claim is Claim.SAME_QUEUE:
            return True
        if borrows and candidate.claim is Claim.WITHOUT_BORROWING:
            return False
        node: quota_trees.Node | None = self.nodes[candidate.admitted.workload.queue]
        while node is not None and node is not candidate.common:
            if not node.exceeds_any(need.contested):
                return False
            node = node.parent
        return True

    def _fewer(self, need: Need, leaving: list[objects.Admitted], enough: Callable[[], bool]) -> list[objects.Admitted]:
        """Let those stay without whom it is still enough, the last but one first."""
        for place in range(len(leaving) - 2, -1, -1):
            self.restore([leaving[place]])
            if enough():
                leaving[place] = leaving[-1]
                leaving.pop()
            else:
                self.remove([leaving[place]])
        return leaving

    def _fair(self, need: Need) -> list[objects.Admitted]:
        candidates = shares.in_order(_by_policy(need), need.queue, self.usage_of)
        if not candidates:
            return []
        need.queue.take(need.usage)  # shares are those with the new workload
        leaving, again, enough = self._by_first_strategy(need, candidates)
        if not enough and len(self.strategies) > 1:
            enough = self._by_initial_share(need, again, leaving)
        need.queue.give(need.usage)
        if enough:
            leaving = self._fewer(need, leaving, lambda: fits(need, True))
        self.restore(leaving)
        return leaving if enough else []

    def _by_first_strategy(
        self, need: Need, candidates: list[objects.Admitted]
    ) -> tuple[list[objects.Admitted], list[objects.Admitted], bool]:
        """Evict where the first strategy allows it; return who leaves, who stayed, and whether it is enough."""
        leaving: list[objects.Admitted] = []
        stayed: list[objects.Admitted] = []
        within = not need.queue.exceeds_any(need.contested)
        targets = shares.Targets(need.queue, candidates)
        for node in targets:
            if node is need.queue or within:
                self._evict(targets.pop(node), leaving)
                if self._fits_fairly(need):
                    return leaving, [], True
                continue
            own, before = (shares.share(side) for side in shares.sides(need.queue, node))
            while targets.left.get(node.name):
                admitted = targets.pop(node)
                node.give(admitted.usage)
                left = shares.share(shares.sides(need.queue, node)[1])
                node.take(admitted.usage)
                may_preempt = own < before if self.strategies[0] == "LessThanInitialShare" else own <= left
                if may_preempt:
                    self._evict(admitted, leaving)
                    if self._fits_fairly(need):
                        return leaving, [], True
                    break
                stayed.append(admitted)
        return leaving, stayed, False

    def _by_initial_share(self, need: Need, again: list[objects.Admitted], leaving: list[objects.Admitted]) -> bool:
        """Evict one workload of each ClusterQueue that has a greater share now; return whether it is enough."""
        targets = shares.Targets(need.queue, again)
        for node in targets:
            own, other = (shares.share(side) for side in shares.sides(need.queue, node))
            admitted = targets.pop(node)
            if own < other:
                self._evict(admitted, leaving)
                if self._fits_fairly(need):
                    return True
            targets.dropped.add(node.name)
        return False

    def _evict(self, admitted: objects.Admitted, leaving: list[objects.Admitted]) -> None:
        self.remove([admitted])
        leaving.append(admitted)

    def _fits_fairly(self, need: Need) -> bool:
        need.queue.give(need.usage)
        answer = fits(need, True)
        need.queue.take(need.usage)
        return answer


def fits(need: Need, borrows: bool) -> bool:
    """Return whether a workload has quota and node capacity now. Borrowed quota counts if `borrows` is true."""
    queue = need.queue
    return (
        all(
            (borrows or not queue.exceeds(pair, amount)) and amount <= max(0, queue.available(pair))
            for pair, amount in need.usage.items()
        )
        and need.has_room()
    )


def _uses(admitted: objects.Admitted, pairs: frozenset[objects.Pair]) -> bool:
    return any((flavor, resource) in pairs for flavors in admitted.flavors for resource, flavor in flavors.items())


def _allows(policy: str, workload: objects.Workload, other: objects.Workload) -> bool:
    """Return whether a policy of the API lets one workload evict another."""
    if policy == "Any":
        return True
    if policy == "LowerOrNewerEqualPriority" and workload.priority == other.priority:
        return workload.created_s < other.created_s
    return policy != "Never" and workload.priority > other.priority


def _of_queue(
    need: Need, node: quota_trees.Node, common: quota_trees.Node | None, is_closer: bool
) -> Iterator[Candidate]:
    """Yield the workloads of a ClusterQueue that may be evicted."""
    rules = need.queue.spec.preemption
    policy = rules.within if node is need.queue else rules.reclaim
    for admitted in node.holds.values():
        if _uses(admitted, need.contested) and _allows(policy, need.workload, admitted.workload):
            yield Candidate(admitted, _claim(need, node, admitted, is_closer), common)


def _claim(need: Need, node: quota_trees.Node, admitted: objects.Admitted, is_closer: bool) -> Claim:
    rules, priority = need.queue.spec.preemption, admitted.workload.priority
    if node is need.queue:
        return Claim.SAME_QUEUE
    if is_closer:
        return Claim.CLOSER_TO_THE_QUOTA
    above = priority >= need.workload.priority or (rules.threshold is not None and priority > rules.threshold)
    return Claim.WITHOUT_BORROWING if above or not rules.borrows else Claim.WHILE_BORROWING


def _of_cohorts(need: Need) -> tuple[list[Candidate], list[Candidate]]:
    """Return the candidates of other ClusterQueues: those that are further from the quota that they use, and the others."""
    closer: list[Candidate] = []
    others: list[Candidate] = []
    if need.queue.spec.preemption.reclaim == "Never":
        return closer, others
    is_closer, left = need.queue.has_quota_for(need.usage)
    below: quota_trees.Node | None = None
    for cohort in need.queue.above():
        (closer if is_closer else others).extend(_of_subtree(need, cohort, (cohort, below), is_closer))
        enough, left = cohort.has_quota_for(left)
        is_closer = is_closer or enough
        below = cohort
    return closer, others


def _of_subtree(
    need: Need,
    cohort: quota_trees.Node,
    bounds: tuple[quota_trees.Node, quota_trees.Node | None],
    is_closer: bool,
) -> Iterator[Candidate]:
    """Yield the candidates below a Cohort; `bounds` are the common Cohort, and the one that was looked at before."""
    common, done = bounds
    for child in cohort.cohorts:
        if child is not done and child.exceeds_any(need.contested):
            yield from _of_subtree(need, child, bounds, is_closer)
    for node in cohort.queues:
        if node is not need.queue and node.exceeds_any(need.contested):
            yield from _of_queue(need, node, common, is_closer)


def _by_policy(need: Need) -> Iterator[objects.Admitted]:
    """Yield everybody whom the policies of a ClusterQueue let its workload evict."""
    rules = need.queue.spec.preemption
    for node in need.queue.root.all_queues():
        if node is not need.queue and not node.exceeds_any(need.contested):
            continue
        policy = rules.within if node is need.queue else rules.reclaim
        for admitted in node.holds.values():
            if _uses(admitted, need.contested) and _allows(policy, need.workload, admitted.workload):
                yield admitted
