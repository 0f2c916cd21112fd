"""Simulates Kueue's scheduling cycles. Each evaluates the head of every ClusterQueue, and admits those that fit."""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol

from simulator.planning.kueue import evictions, flavor_choices, local_usages, objects, quota_trees, shares

MOST_EVICTIONS = 100
"""A workload that is evicted more often has policies that turn in circles."""


class Places(Protocol):
    """Checks node capacity for the flavors whose nodes Kueue chooses itself."""

    def has_room(self, wanted: objects.Admitted, staying: Container[str]) -> bool:
        """Return whether all pods would find a place if only some workloads stayed where they are."""
        ...

    def could_hold(self, wanted: objects.Admitted) -> bool:
        """Return whether all pods would find a place if nobody else had one."""
        ...

    def place(self, admitted: objects.Admitted) -> object:
        """Give a workload its place, if there is one."""
        ...

    def reserve(self, wanted: objects.Admitted, staying: Container[str] | None) -> None:
        """Keep a place for a workload that others leave for, or, without `staying`, where it would be if it were alone."""
        ...

    def free_reserved(self) -> None:
        """Keep places for nobody any more."""
        ...


@dataclass(slots=True, eq=False)
class PendingQueue:
    """The pending workloads of one ClusterQueue.

    Attributes
    ----------
    parked : dict
        Those that do not fit; they are looked at again when quota comes back.
    hopeless : set
        The priorities and pod sets of workloads that do not fit.
    first : str
        The workload that goes first since others are leaving for it.
    last : dict
        What came out for a workload the last time, if there are flavors left to try.
    used : callable
        What the LocalQueue of a workload has used, if that decides who goes first.
    """

    node: quota_trees.Node
    used: Callable[[objects.Workload], float] = lambda _: 0.0
    waiting: dict[str, objects.Workload] = field(default_factory=dict)
    parked: dict[str, objects.Workload] = field(default_factory=dict)
    hopeless: set[tuple[object, ...]] = field(default_factory=set)
    first: str = ""
    last: dict[str, flavor_choices.Assignment] = field(default_factory=dict)

    def add(self, workload: objects.Workload) -> None:
        """Queue a workload."""
        is_hopeless = not self.node.spec.strict and _request_key(workload) in self.hopeless
        (self.parked if is_hopeless else self.waiting)[workload.name] = workload

    def pop(self) -> objects.Workload | None:
        """Take out the workload that goes first."""
        if not self.waiting:
            return None
        head = min(self.waiting.values(), key=lambda each: (self.used(each), each.name != self.first, each.place))
        return self.waiting.pop(head.name)

    def park(self, workload: objects.Workload) -> None:
        """Put a workload aside, with all that are like it."""
        request_key = _request_key(workload)
        self.hopeless.add(request_key)
        alike = [each for each in self.waiting.values() if _request_key(each) == request_key]
        for each in (workload, *alike):
            self.waiting.pop(each.name, None)
            self.parked[each.name] = each

    def retry(self) -> None:
        """Look at all workloads again."""
        self.waiting |= self.parked
        self.parked.clear()
        self.hopeless.clear()


def _may_use(workload: objects.Workload, queue: objects.ClusterQueue) -> bool:
    """Return whether the labels of a workload's namespace are those that a ClusterQueue wants."""
    labels = dict(workload.labels)
    return queue.namespaces is not None and all(each.matches_value(labels.get(each.key)) for each in queue.namespaces)


def _request_key(workload: objects.Workload) -> tuple[object, ...]:
    return workload.priority, workload.pod_sets


@dataclass(slots=True, eq=False)
class Entry:
    """A workload that a cycle evaluates, with its flavor assignment and the workloads that it would preempt.

    Attributes
    ----------
    replaced : Admitted or None
        The smaller workload that it continues, which ends when this one is admitted.
    is_first : bool
        It was not looked at before. Its status is written then, which has Kueue forget the flavors that it has tried.
    """

    workload: objects.Workload
    pending_queue: PendingQueue
    assignment: flavor_choices.Assignment
    leaving: list[objects.Admitted]
    replaced: objects.Admitted | None = None
    is_admitted: bool = False
    is_first: bool = False

    @property
    def usage(self) -> objects.Amounts:
        """Return what it would count against quotas, beyond what the workload that it continues counts already."""
        own = dict(self.assignment.usage)
        for pair, amount in (self.replaced.usage if self.replaced else {}).items():
            own[pair] = own.get(pair, 0) - amount
        return own

    @property
    def turn(self) -> tuple[int, int, float, str]:
        """Return its order in the cycle: who does not borrow goes first."""
        own = self.workload
        return self.assignment.borrows, -own.priority, own.created_s, own.uid


@dataclass(frozen=True, slots=True)
class Decision:
    """A workload got quota (`admitted`), lost it for another (`for_whom`), or is continued by a larger one (`is_replaced`)."""

    admitted: objects.Admitted
    for_whom: str = ""
    is_replaced: bool = False


@dataclass(slots=True, eq=False)
class Scheduler:
    """The simulated Kueue scheduler, with its queues and their quota usage.

    Parameters
    ----------
    setup : Setup
    is_fair : bool
        Whether ``fairSharing`` is on although the setup has no Configuration that says so.
    places : Places, optional

    Attributes
    ----------
    why : dict
        Why each waiting workload did not get quota the last time.
    """

    setup: objects.Setup
    is_fair: bool = False
    places: Places | None = None
    now: float = 0.0
    pending_queues: dict[str, PendingQueue] = field(default_factory=dict)
    why: dict[str, str] = field(default_factory=dict)
    _evicting: evictions.Evictions = field(init=False)
    _usages: local_usages.LocalUsages | None = None
    _placed: set[str] = field(default_factory=set)
    _is_reserving: bool = False
    _leaving: dict[str, objects.Admitted] = field(default_factory=dict)
    _due: set[str] = field(default_factory=set)
    _evicted: dict[str, int] = field(default_factory=dict)

    def __post_init__(self) -> None:
        configuration = self.setup.configuration
        self.is_fair = self.is_fair or configuration.is_fair
        if configuration.usage_sharing is not None:
            self._usages = local_usages.LocalUsages(configuration.usage_sharing, self.setup.used)
        nodes = quota_trees.build(self.setup)
        self.pending_queues = {node.name: PendingQueue(node, self._used_of(node)) for node in nodes}
        strategies = configuration.strategies if self.is_fair else ()
        self._evicting = evictions.Evictions({node.name: node for node in nodes}, strategies, self._usage_of)
        self._evicting.restore(self.setup.admitted)
        if self._usages is not None:
            for admitted in self.setup.admitted:
                self._usages.start(admitted, self.now, is_new=False)
        quota_trees.detach(node for node in nodes if node.closed)

    def _used_of(self, node: quota_trees.Node) -> Callable[[objects.Workload], float]:
        usages = self._usages
        if usages is None or not node.spec.by_usage:
            return lambda _: 0.0
        return lambda workload: usages.usage(workload.local, self.now)

    def _usage_of(self, admitted: objects.Admitted) -> float | None:
        by_usage = self._usages and self.pending_queues[admitted.workload.queue].node.spec.by_usage
        return self._usages.usage(admitted.workload.local, self.now) if self._usages and by_usage else None

    def add(self, workload: objects.Workload) -> None:
        """Queue a workload; one that Kueue does not look at waits for ever."""
        pending_queue = self.pending_queues.get(workload.queue)
        if workload.barred:
            self.why[workload.name] = workload.barred
        elif pending_queue is None:
            self.why[workload.name] = f"LocalQueue or ClusterQueue {workload.queue} doesn't exist"
        elif pending_queue.node.closed:
            self.why[workload.name] = f"ClusterQueue {workload.queue} is inactive: {pending_queue.node.closed}"
        elif not _may_use(workload, pending_queue.node.spec):
            self.why[workload.name] = "Workload namespace doesn't match ClusterQueue selector"
        else:
            pending_queue.add(workload)

    def waiting(self) -> dict[str, str]:
        """Return who has no quota, and why: the same for all that are alike, of whom Kueue looks at one only."""
        waiting = dict(self.why)
        for pending_queue in self.pending_queues.values():
            several = [*pending_queue.waiting.values(), *pending_queue.parked.values()]
            whys = {_request_key(each): self.why[each.name] for each in several if each.name in self.why}
            for each in several:
                waiting.setdefault(
                    each.name,
                    whys.get(_request_key(each), f"others of ClusterQueue {pending_queue.node.name} go first"),
                )
        return waiting

    def finish(self, admitted: objects.Admitted) -> None:
        """Take back the quota of a workload that has ended."""
        self._release([admitted])

    def settle(self) -> Iterator[Decision]:
        """Run cycles until nothing changes any more; yield what is decided, in order."""
        patience = 2 + max((len(group.flavors) for each in self.setup.queues for group in each.groups), default=0)
        idle = 0
        while True:
            parked = sum(len(pending_queue.parked) for pending_queue in self.pending_queues.values())
            decisions = self.cycle()
            yield from decisions
            changed = decisions or parked != sum(
                len(pending_queue.parked) for pending_queue in self.pending_queues.values()
            )
            idle = 0 if changed else idle + 1
            if idle > patience or not any(pending_queue.waiting for pending_queue in self.pending_queues.values()):
                if not self._due:
                    self._free_reserved()
                    return
                for name in sorted(self._due):  # Kueue looks again a second after quota came back
                    self.pending_queues[name].retry()
                self._due.clear()
                idle = 0

    def cycle(self) -> list[Decision]:
        """Look at the first workload of each ClusterQueue; return what is decided, in order."""
        self._free_reserved()
        heads = [
            (head, pending_queue)
            for pending_queue in self.pending_queues.values()
            if (head := pending_queue.pop()) is not None
        ]
        entries = [self._entry(head, pending_queue) for head, pending_queue in heads]
        before = [(node, dict(node.usage)) for root in self._roots(entries) for node in root.everybody()]
        self._leaving = {}
        admitted: list[objects.Admitted] = []
        decisions: list[Decision] = []
        self._placed.clear()
        for entry in self._ordered(entries):
            self._look_again(entry)
            self._process(entry)
            if entry.is_admitted:
                newly_admitted = self._admitted(entry)
                if self._usages:
                    self._usages.start(newly_admitted, self.now)
                admitted.append(newly_admitted)
                decisions += [Decision(entry.replaced, is_replaced=True)] if entry.replaced else []
                decisions.append(Decision(newly_admitted))
            elif entry.leaving:
                decisions += [Decision(newly_admitted, entry.workload.name) for newly_admitted in entry.leaving]
        for node, usage in before:
            node.usage = usage
        self._evicting.remove(entry.replaced for entry in entries if entry.is_admitted and entry.replaced)
        self._evicting.restore(admitted)
        self._release(self._leaving.values())
        for newly_admitted in self._leaving.values():
            self._again(newly_admitted.workload)
        return decisions

    def _free_reserved(self) -> None:
        if self.places is not None and self._is_reserving:
            self.places.free_reserved()
        self._is_reserving = False

    def _reserve(self, entry: Entry, staying: Container[str] | None) -> None:
        """Keep nodes for a workload that has to wait, so that others of the cycle do not take them."""
        if (places := self._places_for(entry)) is not None:
            places.reserve(self._admitted(entry), staying)
            self._is_reserving = True

    def _entry(self, workload: objects.Workload, pending_queue: PendingQueue) -> Entry:
        """Return what a workload would get now, in place of a smaller one that it continues."""
        replaced = pending_queue.node.holds.get(workload.replaces)
        several = [replaced] if replaced else []
        self._evicting.remove(several)
        entry = self._nominated(workload, pending_queue, replaced.flavors if replaced else ())
        self._evicting.restore(several)
        entry.replaced = replaced
        return entry

    def _nominated(
        self, workload: objects.Workload, pending_queue: PendingQueue, given: Sequence[Mapping[str, str]]
    ) -> Entry:
        """Return the best assignment with all pods, or one with fewer if that is enough."""
        rules = pending_queue.node.spec.preemption
        while_borrowing = rules.borrows or (self.is_fair and rules.reclaim != "Never")
        last = pending_queue.last.pop(workload.name, None)
        ignores = self.setup.configuration.ignores_undeclared
        assigner = flavor_choices.Assigner(
            *(
                workload,
                pending_queue.node,
                self.setup.flavors,
                self._evicting.for_pair,
                while_borrowing,
                last,
                ignores,
                given,
            )
        )
        whole = assigner.assign()
        entry = self._judged(workload, pending_queue, whole)
        if entry.assignment.fit is flavor_choices.Fit.YES or entry.leaving:
            return entry
        judged: dict[tuple[int, ...], Entry] = {}

        def accepted(counts: Iterable[int]) -> bool:
            fewer = judged[tuple(counts)] = self._judged(workload, pending_queue, assigner.assign(tuple(counts)))
            return fewer.assignment.fit is flavor_choices.Fit.YES or bool(fewer.leaving)

        counts = flavor_choices.fewest(workload, accepted)
        return judged[counts] if counts else entry

    def _judged(
        self, workload: objects.Workload, pending_queue: PendingQueue, assignment: flavor_choices.Assignment
    ) -> Entry:
        """Return an assignment with those who would leave for it."""
        entry = Entry(workload, pending_queue, assignment, [])
        places = self._places_for(entry)
        if places is not None and assignment.fit is not flavor_choices.Fit.NO:
            wanted = self._admitted(entry)
            if assignment.fit is flavor_choices.Fit.YES and not places.has_room(wanted, self._staying()):
                assignment.contest("topology doesn't allow to fit all pods")
            if assignment.fit < flavor_choices.Fit.YES and not places.could_hold(wanted):
                assignment.failed = True
        if not flavor_choices.Fit.NO < assignment.fit < flavor_choices.Fit.YES:
            return entry
        usage = {pair: amount for pair, amount in assignment.usage.items() if amount}
        need = evictions.Need(workload, pending_queue.node, usage, assignment.contested)
        if places is not None:
            need = replace(need, has_room=lambda: places.has_room(wanted, self._staying()))
        entry.leaving = self._evicting.targets(need)
        return entry

    def _places_for(self, entry: Entry) -> Places | None:
        """Return where the pods go if Kueue chooses their nodes itself, together with the quota."""
        names = {flavor for own in entry.assignment.flavors() for flavor in own.values()}
        chooses = any(self.setup.flavors[name].topology for name in names)
        return self.places if chooses and not entry.pending_queue.node.spec.late_nodes else None

    def _staying(self) -> set[str]:
        """Return the workloads that have quota and keep it."""
        with_quota = {name for pending_queue in self.pending_queues.values() for name in pending_queue.node.holds}
        return (with_quota | self._placed) - self._leaving.keys()

    def _look_again(self, entry: Entry) -> None:
        """Reassign flavors if other workloads of this cycle have taken the nodes."""
        if not (self._placed or self._is_reserving):
            return
        if entry.assignment.fit is not flavor_choices.Fit.YES and not entry.leaving:
            return
        several = [entry.replaced] if entry.replaced else []
        self._evicting.remove(several)
        entry.leaving = self._judged(entry.workload, entry.pending_queue, entry.assignment).leaving
        self._evicting.restore(several)

    def _ordered(self, entries: list[Entry]) -> Iterator[Entry]:
        """Yield the entries of a cycle in their order."""
        if not self.is_fair:
            yield from sorted(entries, key=lambda entry: entry.turn)
            return
        left = {entry.pending_queue.node.name: entry for entry in entries}
        while left:
            node = next(iter(left.values())).pending_queue.node
            name = node.name
            if node.parent is not None:
                workloads = {name: entry.workload for name, entry in left.items()}
                name = shares.next_of(node.root, workloads, {name: entry.usage for name, entry in left.items()})
            yield left.pop(name)

    def _process(self, entry: Entry) -> None:
        """Admit a workload, let others leave for it, or queue it again."""
        assignment, node, name = entry.assignment, entry.pending_queue.node, entry.workload.name
        entry.is_first = name not in self.why
        self.why[name] = "; ".join(sorted(set(assignment.reasons)))
        if assignment.fit is flavor_choices.Fit.NO:
            self._wait(entry)
            return
        if assignment.fit < flavor_choices.Fit.YES and not entry.leaving:
            if node.spec.preemption.reclaim != "Any":  # else it could take back its quota at any time
                node.take(_reserved(entry))
                self._reserve(entry, None)
            self._wait(entry)
            return
        overlaps = any(admitted.workload.name in self._leaving for admitted in entry.leaving)
        evicted = [*self._leaving.values(), *entry.leaving]
        if overlaps or not self._fits_without(evicted, node, entry.usage):
            self.why[name] = "Workload no longer fits after processing another workload"
            entry.leaving = []
            entry.pending_queue.waiting[name] = entry.workload
            return
        self._leaving |= {admitted.workload.name: admitted for admitted in entry.leaving}
        node.take(entry.usage)
        if assignment.fit < flavor_choices.Fit.YES:
            self._reserve(entry, self._staying())
            entry.pending_queue.waiting[name] = entry.workload
            entry.pending_queue.first = "" if node.spec.strict else name
            return
        entry.is_admitted = True
        if (places := self._places_for(entry)) is not None:
            places.place(self._admitted(entry))
            self._placed.add(name)
        entry.pending_queue.first = "" if entry.pending_queue.first == name else entry.pending_queue.first
        self.why.pop(name, None)

    def _fits_without(
        self, evicted: Iterable[objects.Admitted], node: quota_trees.Node, usage: objects.Amounts
    ) -> bool:
        """Return whether there is quota once some workloads have left."""
        several = list({admitted.workload.name: admitted for admitted in evicted}.values())
        self._evicting.remove(several)
        answer = all(max(0, node.available(pair)) >= amount for pair, amount in usage.items())
        self._evicting.restore(several)
        return answer

    def _wait(self, entry: Entry) -> None:
        """Queue a workload that does not fit: at the head if it bars the others, or has flavors left to try."""
        pending_queue, name = entry.pending_queue, entry.workload.name
        if entry.assignment.unfinished and not entry.is_first:
            pending_queue.last[name] = entry.assignment
        if pending_queue.node.spec.strict or entry.assignment.unfinished:
            pending_queue.waiting[name] = entry.workload
        else:
            pending_queue.park(entry.workload)

    def _admitted(self, entry: Entry) -> objects.Admitted:
        made = entry.assignment
        return objects.Admitted(entry.workload, made.flavors(), dict(made.usage), made.counts, self.now)

    def _release(self, several: Iterable[objects.Admitted]) -> None:
        """Take quota back, and have those look again who could use it."""
        several = list(several)
        self._evicting.remove(several)
        for admitted in several:
            pending_queue = self.pending_queues[admitted.workload.queue]
            pending_queue.last.clear()
            if self._usages:
                self._usages.stop(admitted, self.now)
            self._due |= {node.name for node in pending_queue.node.root.all_queues()}

    def _again(self, workload: objects.Workload) -> None:
        """Requeue an evicted workload."""
        larger = next((each.name for each in self.setup.workloads if each.replaces == workload.name), "")
        if larger:
            self.why[workload.name] = f"{larger} continues its job"
            return
        times = self._evicted[workload.name] = self._evicted.get(workload.name, 0) + 1
        if times > MOST_EVICTIONS:
            self.why[workload.name] = f"evicted {times} times: the preemption policies turn in circles"
        else:
            self.add(workload)

    def _roots(self, entries: Iterable[Entry]) -> list[quota_trees.Node]:
        """Return the trees that a cycle touches."""
        return list({id(entry.pending_queue.node.root): entry.pending_queue.node.root for entry in entries}.values())


def _reserved(entry: Entry) -> dict[objects.Pair, int]:
    """Return the quota to reserve for a workload that cannot preempt, so that others in this cycle do not take it."""
    kept, node = {}, entry.pending_queue.node
    for pair, amount in entry.usage.items():
        quota, used = node.quota(pair), node.usage.get(pair, 0)
        if entry.assignment.borrows:
            most = amount if quota.borrowing is None else quota.nominal + quota.borrowing - used
            kept[pair] = min(amount, most)
        else:
            kept[pair] = max(0, min(amount, quota.nominal - used))
    return kept
