"""A model of Kueue with topology-aware scheduling. It shares no decision with Muster, whose changes it is to measure.

Each Tenant is a ClusterQueue of one cohort, with ``BestEffortFIFO``, ``reclaimWithinCohort: Any`` and
``withinClusterQueue: LowerPriority``. The plain model prefers one rack. The configured one requires it, and orders the
jobs of one priority in three classes by their declared run time. Its classes do not preempt each other. Those of
the preempting model do, as real priority classes would. All models spread the replicas of a service as Muster does.

Nodes and quotas have memory in proportion to their GPUs, and pods request whole multiples of one GPU's memory. So one
number stands for both resources: a pod's `pod_gpus` are the GPUs that it has, or whose memory it has.
"""

import math
from collections import Counter, deque
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from benchmarks.week import clusters, schedulers
from simulator import peers


@dataclass(eq=False)
class Workload:
    """A job, replica or notebook. It has `nodes` and quota from its admission until its last pod has ended."""

    key: str
    tenant: str
    pods: int
    pod_gpus: int
    created_s: float
    priority: int = 0
    expected_s: float = 0
    nodes: tuple[str, ...] = ()
    admitted_s: float = 0
    evicted: bool = False
    preempting: bool = False

    @property
    def gpus(self) -> int:
        return self.pods * self.pod_gpus

    @property
    def service(self) -> str:
        """What the replicas of one revision of a service have in common, or "" for any other workload."""
        return self.key.rpartition("-")[0] if self.tenant == clusters.SERVING else ""


class Decisions(NamedTuple):
    admitted: list[Workload]
    evicted: list[Workload]


@dataclass
class _Usage:
    """The free GPUs of each usable node, and the GPUs that each tenant uses.

    `promised` is the part of `used` that preemptors still wait for. It makes no tenant a borrower, because Kueue chooses
    the victims of a cycle before it sets anything aside.
    """

    free: dict[str, int]
    used: Counter[str]
    promised: Counter[str] = field(default_factory=Counter)

    def add(self, workload: Workload, nodes: Iterable[str], sign: int = 1) -> None:
        self.used[workload.tenant] += sign * workload.gpus
        for node in nodes:
            if node in self.free:
                self.free[node] -= sign * workload.pod_gpus

    def without(self, victims: Iterable[Workload]) -> _Usage:
        rest = _Usage(dict(self.free), self.used.copy(), self.promised)
        for each in victims:
            rest.add(each, each.nodes, -1)
        return rest


class Kueue:
    """The caller keeps `workloads` and `unusable` up to date, and calls `requeue` when an evicted workload has stopped."""

    def __init__(self, cluster: clusters.Cluster, model: str) -> None:
        self._cluster, self._configured = cluster, model != schedulers.PLAIN
        self._classes_preempt = model == schedulers.PREEMPTING
        self._quotas = {each["metadata"]["name"]: each["spec"]["quotas"][0] for each in cluster.tenants()}
        self.workloads: dict[str, Workload] = {}
        self.unusable: set[str] = set()

    def schedule(self, now: float, inactive: Collection[str] = ()) -> Decisions:
        """Try each pending workload once, except for those whose keys are `inactive`."""
        made, usage, refused, blocked = Decisions([], []), self._usage(), set(), set()
        pending = [each for each in self.workloads.values() if not each.nodes and each.key not in inactive]
        for workload in self._heads(pending, usage):
            shape = workload.tenant, self._priority(workload), workload.pods, workload.pod_gpus
            workload.preempting = False
            if workload.tenant in blocked or shape in refused:
                continue
            if nodes := self._assign(workload, usage):
                workload.nodes, workload.admitted_s = nodes, now
                usage.add(workload, nodes)
                made.admitted.append(workload)
            elif victims := self._victims(workload, usage, made.admitted):
                # It stays the head of its queue until its victims are gone, and others leave it what it needs.
                workload.preempting = True
                blocked.add(workload.tenant)
                usage.add(workload, self._assign(workload, usage.without(victims)))
                usage.promised[workload.tenant] += workload.gpus
                made.evicted.extend(each for each in victims if not each.evicted)
                for each in victims:
                    each.evicted = True
            else:
                refused.add(shape)
        return made

    def requeue(self, workload: Workload) -> None:
        workload.nodes, workload.evicted = (), False

    def replace_nodes(self, workload: Workload) -> bool:
        """Give an admitted workload other nodes for its unusable ones, and return whether there were any."""
        racks, kept = self._cluster.rack_of, tuple(node for node in workload.nodes if node not in self.unusable)
        free, own = self._usage().free, {racks[node] for node in kept}
        near = {node: gpus for node, gpus in free.items() if racks[node] in own}
        for among in (near,) if kept and self._configured else (near, free):
            if nodes := self._place(workload.pods - len(kept), workload.pod_gpus, among):
                workload.nodes = kept + nodes
                return True
        return False

    def _usage(self) -> _Usage:
        usable = (node for node in self._cluster.rack_of if node not in self.unusable)
        usage = _Usage(dict.fromkeys(usable, self._cluster.node_gpus), Counter())
        for each in self.workloads.values():
            if each.nodes:
                usage.add(each, each.nodes)
        return usage

    def _heads(self, pending: list[Workload], usage: _Usage) -> Iterator[Workload]:
        """Yield the head of one queue after the other: first those that need not borrow, as `usage` is by then."""
        queues: dict[str, deque[Workload]] = {}
        ranks = {each: self._rank(each) for each in pending}
        for each in sorted(pending, key=ranks.__getitem__):
            queues.setdefault(each.tenant, deque()).append(each)
        while heads := [queue[0] for queue in queues.values() if queue]:
            first = min(heads, key=lambda each: (self._borrows(each, usage), ranks[each]))
            yield queues[first.tenant].popleft()

    def _rank(self, workload: Workload) -> tuple[bool, int, int, float]:
        brevity = peers.priority_class(workload.expected_s) if self._configured else 0
        return not workload.preempting, -workload.priority, -brevity, workload.created_s

    def _priority(self, workload: Workload) -> tuple[int, int]:
        """Return the priority that decides about preemption."""
        return workload.priority, peers.priority_class(workload.expected_s) if self._classes_preempt else 0

    def _borrows(self, workload: Workload, usage: _Usage) -> bool:
        return usage.used[workload.tenant] + workload.gpus > self._quotas[workload.tenant]["nominal"]

    def _assign(self, workload: Workload, usage: _Usage, may_borrow: bool = True) -> tuple[str, ...]:
        """Return a node for each pod, or none if quota or capacity is lacking."""
        own, used = self._quotas[workload.tenant], usage.used + Counter({workload.tenant: workload.gpus})
        if used[workload.tenant] > own["nominal"] + (own.get("borrowingLimit", math.inf) if may_borrow else 0):
            return ()
        lendable = sum(
            min(quota["nominal"] - used[tenant], quota.get("lendingLimit", math.inf))
            for tenant, quota in self._quotas.items()
        )
        if lendable < 0:
            return ()
        free = self._spread(workload, usage.free) if workload.service else usage.free
        return self._place(workload.pods, workload.pod_gpus, free)

    def _spread(self, replica: Workload, free: dict[str, int]) -> dict[str, int]:
        """Return the nodes that a replica prefers, of those that can hold it.

        No rack or node should have all replicas of a service. Nor should it have more than a third of them, but that is
        no reason to take an idle node.
        """
        racks = self._cluster.rack_of
        others = [node for each in self.workloads.values() if each.service == replica.service for node in each.nodes]
        share = math.ceil((len(others) + 1) / 3)

        def preference(node: str) -> tuple[int, ...]:
            beside = sum(racks[other] == racks[node] for other in others), others.count(node)
            redundant = sum(count < len(others) for count in beside)
            return redundant, free[node] < self._cluster.node_gpus, *(count < share for count in beside)

        fitting = {node: preference(node) for node, gpus in free.items() if gpus >= replica.pod_gpus}
        best = max(fitting.values(), default=())
        return {node: free[node] for node in fitting if fitting[node] == best}

    def _place(self, pods: int, gpus: int, free: dict[str, int]) -> tuple[str, ...]:
        """Take the tightest nodes of the tightest rack, or of as few racks as possible."""
        by_rack: dict[str, list[str]] = {}
        for node in sorted(free, key=free.__getitem__):
            by_rack.setdefault(self._cluster.rack_of[node], []).extend([node] * (free[node] // gpus))
        racks, nodes = sorted(filter(None, by_rack.values()), key=len), ()
        if pods == 1:  # A single pod needs no rack, and fills the fullest node.
            racks.sort(key=lambda slots: free[slots[0]])
        while racks:
            if enough := next((slots for slots in racks if len(slots) >= pods - len(nodes)), None):
                return (*nodes, *enough)[:pods]
            if self._configured:
                break
            nodes += tuple(racks.pop())
        return ()

    def _victims(self, workload: Workload, usage: _Usage, spared: list[Workload]) -> list[Workload]:
        """Reclaim from borrowers if the workload then fits its own quota, or else preempt only in its own queue."""
        running = [each for each in self.workloads.values() if each.nodes and each not in spared]
        running.sort(
            key=lambda each: (not each.evicted, each.tenant == workload.tenant, self._priority(each), -each.admitted_s)
        )
        priority = self._priority(workload)
        every = [each for each in running if each.tenant != workload.tenant or self._priority(each) < priority]
        own = [each for each in every if each.tenant == workload.tenant]
        below = usage.used[workload.tenant] < self._quotas[workload.tenant]["nominal"]
        reclaimed = self._fewest(workload, usage, every, may_borrow=False) if below else []
        return reclaimed or self._fewest(workload, usage, own, may_borrow=True)

    def _fewest(
        self, workload: Workload, usage: _Usage, candidates: list[Workload], may_borrow: bool
    ) -> list[Workload]:
        """Take candidates until the workload fits, and then spare those that it does not need."""
        victims, rest = [], usage.without(())
        for each in candidates:
            borrows = rest.used[each.tenant] - rest.promised[each.tenant] > self._quotas[each.tenant]["nominal"]
            if each.tenant == workload.tenant or borrows:
                victims.append(each)
                rest.add(each, each.nodes, -1)
                if self._assign(workload, rest, may_borrow):
                    break
        else:
            return []
        for each in victims[-2::-1]:
            if self._assign(workload, usage.without(other for other in victims if other is not each), may_borrow):
                victims.remove(each)
        return victims
