"""What other scoring policies would change: two machines get the same gangs, one with the policies in force and one with others.

Both are driven in the same way, so what this model leaves out is left out of both. A gang runs equally long wherever it is.
"""

import heapq
import math
import statistics
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.gang import deadlines, decision_machine, effects, events
from scheduler.model import gangs, requests
from scheduler.placement import placements, scoring_policies
from scheduler.placement.pricing import targets
from scheduler.placement.score import fragmentation
from scheduler.snapshot import snapshots, topologies

Change = Callable[[scoring_policies.Assignment], scoring_policies.Assignment]
"""Returns the policies to try, given those in force."""

NEWEST = 500
"""Of a live cluster, so many running gangs are placed again, and so many waiting ones; it bounds the time of an answer."""

KINDS_OF_PODS = 16
"""Stranded GPUs are measured against so many of the most frequent requests, as in the metric `muster_fragmented_gpus`."""


@dataclass(frozen=True, slots=True)
class Run:
    """When a gang started and ended. If it starts at another time, its end moves with it.

    Attributes
    ----------
    order : int
        Of its end among the steps of the same time.
    """

    start: float
    end: float
    ending: events.Event
    order: int = 0


@dataclass(frozen=True, slots=True)
class Step:
    """An event from outside; `run` comes with the submission of a gang that ends."""

    now: float
    order: int
    event: events.Event
    run: Run | None = None


@dataclass(frozen=True, slots=True)
class Start:
    """Where and when a gang first starts; the bandwidth is 0 for one GPU, and for unknown links."""

    nodes: tuple[str, ...]
    domain: str
    bandwidth_mb_s: int
    wait_s: float
    policy: str


@dataclass(frozen=True, slots=True)
class Difference:
    """A gang that would get other nodes, another bandwidth or another wait; None where it does not start."""

    gang: str
    gpus: int
    before: Start | None
    after: Start | None

    @property
    def elsewhere(self) -> bool:
        return self.before is not None and self.after is not None and self.before.nodes != self.after.nodes


@dataclass(frozen=True, slots=True)
class Figures:
    """One side of a comparison. Bandwidth and waits are of the gangs that start on both sides."""

    started: int
    mean_bandwidth_mb_s: int
    mean_wait_s: float
    longest_wait_s: float
    stranded_gpus: float


@dataclass(frozen=True, slots=True)
class Comparison:
    """Both sides, and the gangs that differ, the largest first."""

    gangs: int
    elsewhere: int
    before: Figures
    after: Figures
    differences: tuple[Difference, ...]


@dataclass(slots=True, eq=False)
class Side:
    """One machine, with the ends of the gangs that it has started.

    Attributes
    ----------
    submitted : list of (Gang, float)
        Each with the time since which it waits. A name may come again.
    starts : dict of int to Start
        By the place in `submitted`.
    """

    machine: decision_machine.Machine
    change: Change = lambda same: same
    submitted: list[tuple[gangs.Gang, float]] = field(default_factory=list)
    starts: dict[int, Start] = field(default_factory=dict)
    _latest: dict[str, tuple[int, Run | None]] = field(default_factory=dict)
    _ends: list[tuple[float, int, int, str]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.take(Step(self.machine.now, 0, events.PoliciesChanged(self.machine.scoring.assignment)))

    def take(self, step: Step) -> None:
        """Decide all that comes before a step, and then the step."""
        self.advance(step.now, step.order)
        event = step.event
        match event:
            case events.GangSubmitted(gang):
                if self.machine.knows(gang.name):  # its namesake has started late, and would have been replaced by now
                    self._decide(events.GangCancelled(gang.name), step.now)
                self._latest[gang.name] = len(self.submitted), step.run
                self.submitted.append((gang, step.now - event.waited_s))
            case events.GangChanged(gang) if gang.name in self.machine.held:
                event = _for_pods_held(event, len(self.machine.held[gang.name].placement.grants))
            case events.PoliciesChanged(assignment):
                event = events.PoliciesChanged(self.change(assignment))
            case events.TopologyChanged(scoring):
                event = events.TopologyChanged(scoring.fresh())
        self._decide(event, step.now)

    def advance(self, now: float, order: int = 0) -> None:
        """Decide the ends of gangs, and the machine's own timers, up to a time."""
        ticked = -math.inf
        while True:
            tick, end = self.machine.next_tick(), self._ends[0][:2] if self._ends else (math.inf, 0)
            if ticked < tick < min(now, end[0]):
                ticked = tick
                self._decide(events.Tick(), tick)
            elif end < (now, order):
                self._end_next()
            else:
                return

    def drain(self) -> None:
        """Go on until no gang waits, or none ends any more."""
        while self._ends and self.machine.queue.waiting:
            self.advance(self._ends[0][0], self._ends[0][1] + 1)

    def _end_next(self) -> None:
        time, _, decision, name = heapq.heappop(self._ends)
        run = self._latest[name][1]
        if run and name in self.machine.held and self.machine.held[name].decision == decision:  # else it was evicted
            self._decide(run.ending, time)

    def _decide(self, event: events.Event, now: float) -> None:
        now = max(now, self.machine.now)
        for effect in self.machine.handle(event, now):
            if isinstance(effect, effects.Start):
                self._started(effect, now)
                self._decide(events.Bound(effect.gang.name), now)
            elif isinstance(effect, effects.Evict) and effect.reason is effects.Eviction.TIME_LIMIT:
                self._decide(events.GangCancelled(effect.gang.name), now)

    def _started(self, start: effects.Start, now: float) -> None:
        number, run = self._latest.get(start.gang.name, (-1, None))
        if run is not None:
            heapq.heappush(self._ends, (run.end + (now - run.start), run.order, start.decision, start.gang.name))
        if number >= 0 and number not in self.starts:
            self.starts[number] = _start(start.placement, self.machine.snapshot, now - self.submitted[number][1])


def _start(placement: placements.Placement, snapshot: snapshots.Snapshot, wait_s: float) -> Start:
    nodes = tuple(sorted(snapshot.topology.nodes[row].name for row in placement.nodes))
    return Start(nodes, placement.domain, placement.bandwidth_mb_s, round(wait_s, 1), placement.policy)


def _for_pods_held(event: events.GangChanged, pods: int) -> events.GangChanged:
    """Return the change of a gang that has devices for so many pods here, and may have had fewer or more, or have waited."""
    stays = event.stays or range(event.gang.size)
    ending = tuple(rank for rank in event.ending if rank < pods)
    return replace(event, stays=tuple(rank if rank < pods else -1 for rank in stays), ending=ending)


@dataclass(slots=True, eq=False)
class _Stranded:
    """Measures the free GPUs that the average pod of a workload can't use."""

    target: targets.TargetWorkload
    _measure: tuple[topologies.Topology, fragmentation.Fragmentation] | None = None

    def of(self, snapshot: snapshots.Snapshot) -> float:
        if self._measure is None or self._measure[0] is not snapshot.topology:
            self._measure = snapshot.topology, fragmentation.compile_fragmentation(snapshot.topology, self.target)
        measure, nodes = self._measure[1], np.flatnonzero(snapshot.up)
        if not measure.total or not len(nodes):
            return 0.0
        unusable = measure.of(snapshot.gpu_free[nodes].astype(np.int64), snapshot.cpu_free[nodes], nodes)
        return float(unusable.sum()) / measure.total / snapshots.FULL


@dataclass(slots=True, eq=False)
class Trial:
    """Both sides, which take each step together, so that a long log is never in memory."""

    before: Side
    after: Side
    _stranded: _Stranded
    _samples: list[tuple[float, float]] = field(default_factory=list)

    @classmethod
    def of(cls, machine: decision_machine.Machine, change: Change, pods: Counter[requests.PodRequest]) -> "Trial":
        """Begin with copies of a machine; `pods` are those against which stranded GPUs are measured."""
        frequent = Counter({request: count for request, count in pods.items() if request.gpus})
        target = targets.from_requests(frequent.most_common(KINDS_OF_PODS))
        return cls(Side(machine.copy()), Side(machine.copy(), change), _Stranded(target))

    def take(self, step: Step) -> None:
        self.before.take(step)
        self.after.take(step)

    def sample(self, now: float, order: int = 0) -> None:
        """Measure the stranded GPUs at a time; the comparison has the mean of all samples."""
        self.before.advance(now, order)
        self.after.advance(now, order)
        before, after = self.before.machine.snapshot, self.after.machine.snapshot
        self._samples.append((self._stranded.of(before), self._stranded.of(after)))

    def comparison(self) -> Comparison:
        """Return what differs so far."""
        before, after = self.before.starts, self.after.starts
        pairs = (
            Difference(gang.name, gang.gpus, before.get(number), after.get(number))
            for number, (gang, _) in enumerate(self.before.submitted)
        )
        differences = sorted(filter(_differs, pairs), key=lambda each: -each.gpus)
        both = sorted(before.keys() & after.keys())
        timed = [number for number in both if before[number].bandwidth_mb_s and after[number].bandwidth_mb_s]
        first, second = (
            Figures(
                len(starts),
                round(_mean([starts[number].bandwidth_mb_s for number in timed])),
                round(_mean([starts[number].wait_s for number in both]), 1),
                max((starts[number].wait_s for number in both), default=0.0),
                round(_mean([sample[side] for sample in self._samples]), 2),
            )
            for side, starts in enumerate((before, after))
        )
        elsewhere = sum(each.elsewhere for each in differences)
        return Comparison(len(self.before.submitted), elsewhere, first, second, tuple(differences))


def _differs(pair: Difference) -> bool:
    before, after = pair.before, pair.after
    if before is None or after is None:
        return before is not after
    return pair.elsewhere or before.bandwidth_mb_s != after.bandwidth_mb_s or abs(before.wait_s - after.wait_s) >= 1


def _mean(values: Sequence[float]) -> float:
    return statistics.fmean(values) if values else 0.0


def pods_of(asking: Iterable[gangs.Gang]) -> Counter[requests.PodRequest]:
    """Count the pods of some gangs by request."""
    pods: Counter[requests.PodRequest] = Counter()
    for role in (role for gang in asking for role in gang.roles):
        pods[role.request] += role.count
    return pods


def of_present(machine: decision_machine.Machine, change: Change) -> Comparison:
    """Place the gangs that run now again in the order of their starts, then those that wait; `machine` is a copy.

    Running gangs end when they are expected to, so waits are forecasts from now. Stranded GPUs are those before the first end.
    """
    now, held = machine.now, sorted(machine.held, key=lambda holding: (-holding.ran_s(machine.now), holding.decision))
    waiting = [entry.gang for entry in machine.queue.in_order()]
    asking = [(holding.gang, holding.ran_s(now)) for holding in held[-NEWEST:]]
    asking += [(gang, 0.0) for gang in waiting[:NEWEST]]
    for gang in waiting:
        machine.queue.remove(gang.name)
    for holding in held:
        machine.held.confirm(holding.gang.name)
    for gang, _ in asking:
        machine.handle(events.GangCancelled(gang.name), now)
    trial = Trial.of(machine, change, pods_of(gang for gang, _ in asking))
    for gang, ran_s in asking:
        left_s = deadlines.left_s(machine.runs.expected_s(gang, ran_s), ran_s)
        run = Run(now, now + left_s, events.GangCancelled(gang.name)) if left_s < math.inf else None
        trial.take(Step(now, 0, events.GangSubmitted(gang), run))
    trial.sample(now)
    trial.before.drain()
    trial.after.drain()
    return trial.comparison()
