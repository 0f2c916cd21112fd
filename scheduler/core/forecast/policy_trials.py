"""Compares scoring policies by feeding the same gangs to two machines, with the current and the proposed policies.

On both sides, placements change run times as the proposed policies state, or else as the current ones do.
"""

import heapq
import math
import statistics
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import numpy as np

from scheduler.core.forecast import placed_run_times
from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.gang.parts import deadlines
from scheduler.core.model import gangs, requests
from scheduler.core.placement import placements, scoring_policies
from scheduler.core.placement.pricing import targets
from scheduler.core.placement.score import fragmentation
from scheduler.core.snapshot import snapshots, topologies

type PolicyChange = Callable[[scoring_policies.Assignment], scoring_policies.Assignment]
"""Returns the policies to try, given those in force."""

MAX_REPLAYED_GANGS = 500
"""The maximum number of running gangs, and of waiting gangs, that a live comparison replays. It bounds the latency."""

KINDS_OF_PODS = 16
"""How many of the most frequent requests define stranded GPUs, as in the metric `muster_fragmented_gpus`."""


@dataclass(frozen=True, slots=True)
class Run:
    """A gang's original start and end, and the event that ends it. A replay stretches the duration by its placement.

    `order` positions the end among the steps with the same time.
    """

    start: float
    end: float
    ending: events.Event
    order: int = 0


@dataclass(frozen=True, slots=True)
class Step:
    """One timed input event of a replay. `run` accompanies the submission of a gang that will finish."""

    now: float
    order: int
    event: events.Event
    run: Run | None = None


@dataclass(frozen=True, slots=True)
class Start:
    """The placement and wait of a gang's first start in a replay. Bandwidth is 0 for one GPU or unknown links.

    `completion_s` is the time from its submission to its end, or None if it has no known end.
    """

    nodes: tuple[str, ...]
    domain: str
    bandwidth_mb_s: int
    wait_s: float
    policy: str
    completion_s: float | None = None


@dataclass(frozen=True, slots=True)
class Difference:
    """A gang's start under the current policies (`before`) and the proposed ones (`after`); None if it does not start."""

    gang: str
    gpus: int
    before: Start | None
    after: Start | None

    @property
    def is_on_different_nodes(self) -> bool:
        return self.before is not None and self.after is not None and self.before.nodes != self.after.nodes


@dataclass(frozen=True, slots=True)
class Figures:
    """Summary statistics for one set of policies. Bandwidth and times only cover gangs that have them under both sets."""

    started: int
    mean_bandwidth_mb_s: int
    mean_wait_s: float
    longest_wait_s: float
    stranded_gpus: float
    mean_completion_s: float
    gpu_hours: float


@dataclass(frozen=True, slots=True)
class Comparison:
    """The result of a policy comparison: statistics before and after, and the gangs that differ, largest first."""

    gangs: int
    elsewhere: int
    before: Figures
    after: Figures
    differences: tuple[Difference, ...]


class _Submission(NamedTuple):
    """The latest submission of a gang's name: its index in `PolicySimulation.submitted`, and its run if that will finish."""

    number: int
    run: Run | None


_NOT_SUBMITTED = _Submission(-1, None)


class _ScheduledEnd(NamedTuple):
    """A started gang's end, with `Run.order` and the number of the decision that started it."""

    time: float
    order: int
    decision: int
    name: str


@dataclass(slots=True, eq=False)
class PolicySimulation:
    """One of the two simulations that compare scoring policies: a copy of the scheduler, and the gangs that it started.

    `submitted` lists each gang with its submission time, and may repeat a name. `starts` and `gpu_s`, the GPU time of
    a gang's last run, are keyed by index into it. `run_time_costs` returns the model of how a placement slows a
    gang down. `before_event` may raise an exception to abandon the simulation.
    """

    machine: decision_machine.Machine
    change: PolicyChange = lambda same: same
    submitted: list[tuple[gangs.Gang, float]] = field(default_factory=list)
    starts: dict[int, Start] = field(default_factory=dict)
    gpu_s: dict[int, float] = field(default_factory=dict)
    run_time_costs: Callable[[gangs.Gang], scoring_policies.RunTime] = lambda _: scoring_policies.RunTime()
    before_event: Callable[[], None] = field(default=lambda: None, kw_only=True)
    _run_times: placed_run_times.PlacedRunTimes = field(default_factory=placed_run_times.PlacedRunTimes)
    _latest: dict[str, _Submission] = field(default_factory=dict)
    _ends: list[_ScheduledEnd] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.replay_step(Step(self.machine.now, 0, events.PoliciesChanged(self.machine.scoring.assignment)))

    def replay_step(self, step: Step) -> None:
        """Advance the simulation to a recorded event's time, then apply the event, adapted to the simulated state."""
        self.simulate_until(step.now, step.order)
        event = step.event
        match event:
            case events.GangSubmitted(gang):
                # An earlier gang of this name started late here, and would have been replaced by now.
                if self.machine.is_tracking_gang(gang.name):
                    self._simulate_event(events.GangCancelled(gang.name), step.now)
                self._latest[gang.name] = _Submission(len(self.submitted), step.run)
                self.submitted.append((gang, step.now - event.waited_s))
            case events.GangChanged(gang) if gang.name in self.machine.placed_gangs:
                event = _adapt_change_to_pod_count(event, len(self.machine.placed_gangs[gang.name].placement.grants))
            case events.PoliciesChanged(assignment):
                event = events.PoliciesChanged(self.change(assignment))
            case events.TopologyChanged(scoring, cordoned):
                event = events.TopologyChanged(scoring.copy_with_empty_caches(), cordoned)
        self._simulate_event(event, step.now)

    def simulate_until(self, now: float, tie_break_order: int = 0) -> None:
        """Process the gang completions and scheduler timers that come before `now`.

        A completion exactly at `now` is included if its position in the recording is below `tie_break_order`.
        """
        ticked = -math.inf
        while True:
            tick = self.machine.next_timer_at()
            end_time, end_order = (self._ends[0].time, self._ends[0].order) if self._ends else (math.inf, 0)
            if ticked < tick < min(now, end_time):
                ticked = tick
                self._simulate_event(events.Tick(), tick)
            elif (end_time, end_order) < (now, tie_break_order):
                self._finish_next_gang()
            else:
                return

    def run_until_queue_is_empty(self) -> None:
        """Run the simulation until the queue is empty or no running gang is left to finish."""
        while self._ends and self.machine.queue.waiting:
            self.simulate_until(self._ends[0].time, self._ends[0].order + 1)

    def _finish_next_gang(self) -> None:
        time, _, decision, name = heapq.heappop(self._ends)
        run = self._latest[name].run
        # Skip gangs that were evicted meanwhile.
        if run and name in self.machine.placed_gangs and self.machine.placed_gangs[name].decision == decision:
            self._simulate_event(run.ending, time)

    def _simulate_event(self, event: events.Event, now: float) -> None:
        self.before_event()
        now = max(now, self.machine.now)
        for effect in self.machine.handle(event, now):
            if isinstance(effect, effects.Start):
                self._record_start_and_schedule_end(effect, now)
                self._simulate_event(events.Bound(effect.gang.name), now)
            elif isinstance(effect, effects.Evict):
                self._set_completion_time(effect.gang.name, None)
                if not effect.reason.rule.requeues:
                    self._simulate_event(events.GangCancelled(effect.gang.name), now)

    def _record_start_and_schedule_end(self, start: effects.Start, now: float) -> None:
        number, run = self._latest.get(start.gang.name, _NOT_SUBMITTED)
        if number >= 0 and number not in self.starts:
            _, submitted_at = self.submitted[number]
            self.starts[number] = _summarize_start(start.placement, self.machine.snapshot, now - submitted_at)
        if run is not None:
            stretch = self._run_times.slowdown_versus_best_placement(
                self.machine, self.run_time_costs(start.gang), start.placement
            )
            end = run.end + (now - run.start) + (stretch - 1) * (run.end - run.start)
            heapq.heappush(self._ends, _ScheduledEnd(end, run.order, start.decision, start.gang.name))
            self.gpu_s[number] = start.gang.gpus * (end - now)
            self._set_completion_time(start.gang.name, end)

    def _set_completion_time(self, name: str, end: float | None) -> None:
        """Set the time from submission to `end` in the record of a gang's first start. None means it was evicted."""
        if (number := self._latest.get(name, _NOT_SUBMITTED).number) in self.starts:
            _, submitted_at = self.submitted[number]
            completion_s = None if end is None else round(end - submitted_at, 1)
            self.starts[number] = replace(self.starts[number], completion_s=completion_s)


def _summarize_start(placement: placements.Placement, snapshot: snapshots.Snapshot, wait_s: float) -> Start:
    """Return a gang's start as a policy comparison reports it: nodes, domain, bandwidth, wait and policy."""
    nodes = tuple(sorted(snapshot.topology.nodes[row].name for row in placement.nodes))
    return Start(nodes, placement.domain, placement.bandwidth_mb_s, round(wait_s, 1), placement.policy)


def _adapt_change_to_pod_count(event: events.GangChanged, pods: int) -> events.GangChanged:
    """Adapt a recorded `GangChanged` to a replay in which the gang has `pods` pods, treating higher ranks as new."""
    stays = event.stays or range(event.gang.size)
    ending = tuple(rank for rank in event.ending if rank < pods)
    return replace(event, stays=tuple(rank if rank < pods else -1 for rank in stays), ending=ending)


@dataclass(slots=True, eq=False)
class _StrandedGpuMeter:
    """Measures the free GPUs that the average pod of a workload can't use."""

    target: targets.TargetWorkload
    _topology: topologies.Topology | None = None
    _measure: fragmentation.FragmentationMeasure | None = None

    def count_stranded_gpus(self, snapshot: snapshots.Snapshot) -> float:
        """Return how many free GPUs a typical pod can't use because of fragmentation, averaged over the request mix."""
        if self._measure is None or self._topology is not snapshot.topology:
            self._measure = fragmentation.compile_fragmentation_measure(snapshot.topology, self.target)
            self._topology = snapshot.topology
        measure, nodes = self._measure, np.flatnonzero(snapshot.up)
        if not measure.total or not len(nodes):
            return 0.0
        unusable = measure.unusable_gpu_capacity(
            snapshot.gpu_free[nodes].astype(np.int64), snapshot.cpu_free[nodes], nodes
        )
        return float(unusable.sum()) / measure.total / snapshots.FULL


@dataclass(slots=True, eq=False)
class PolicyTrial:
    """Runs the current and the proposed policies in lockstep, so that a long log never has to be held in memory."""

    before: PolicySimulation
    after: PolicySimulation
    _stranded: _StrandedGpuMeter
    _samples: list[tuple[float, float]] = field(default_factory=list)

    @classmethod
    def from_machine_copies(
        cls,
        machine: decision_machine.Machine,
        change: PolicyChange,
        pod_counts_by_request: Counter[requests.PodRequest],
    ) -> PolicyTrial:
        """Start a comparison of scoring policies on two copies of the scheduler, one of them with `change` applied.

        `pod_counts_by_request` is the request mix for measuring stranded GPUs, the free GPUs that such pods cannot use.
        """
        frequent = Counter({request: count for request, count in pod_counts_by_request.items() if request.gpus})
        target = targets.build_workload_from_requests(frequent.most_common(KINDS_OF_PODS))
        made = cls(
            PolicySimulation(machine.copy()), PolicySimulation(machine.copy(), change), _StrandedGpuMeter(target)
        )
        made.before.run_time_costs = made.after.run_time_costs = made._run_time_costs_for_gang
        return made

    def _run_time_costs_for_gang(self, gang: gangs.Gang) -> scoring_policies.RunTime:
        """Return how placements slow a gang down: the proposed policy's, completed from the current one."""
        tried, in_force = (
            side.machine.scoring.with_policy_of_gang(gang).policy.spec.run_time for side in (self.after, self.before)
        )
        return tried.with_defaults_from(in_force)

    def replay_step_on_both_sides(self, step: Step) -> None:
        """Replay a recorded event in both simulations: under the current scoring policies, and under the proposed ones."""
        self.before.replay_step(step)
        self.after.replay_step(step)

    def advance_and_sample_stranded_gpus(self, now: float, tie_break_order: int = 0) -> None:
        """Advance both simulations to `now`, and sample the free GPUs that typical pods cannot use. The mean is reported."""
        self.before.simulate_until(now, tie_break_order)
        self.after.simulate_until(now, tie_break_order)
        before, after = self.before.machine.snapshot, self.after.machine.snapshot
        self._samples.append((self._stranded.count_stranded_gpus(before), self._stranded.count_stranded_gpus(after)))

    def build_comparison(self) -> Comparison:
        """Summarize the results so far: statistics for both sets of policies, and the gangs whose start differs."""
        before, after = self.before.starts, self.after.starts
        pairs = (
            Difference(gang.name, gang.gpus, before.get(number), after.get(number))
            for number, (gang, _) in enumerate(self.before.submitted)
        )
        differences = sorted(filter(_has_noticeable_difference, pairs), key=lambda each: -each.gpus)
        both = sorted(before.keys() & after.keys())
        timed = [number for number in both if before[number].bandwidth_mb_s and after[number].bandwidth_mb_s]
        ended = [number for number in both if None not in (before[number].completion_s, after[number].completion_s)]
        gpu_s = self.before.gpu_s, self.after.gpu_s
        first, second = (
            Figures(
                len(starts),
                round(_mean_or_zero([starts[number].bandwidth_mb_s for number in timed])),
                round(_mean_or_zero([starts[number].wait_s for number in both]), 1),
                max((starts[number].wait_s for number in both), default=0.0),
                round(_mean_or_zero([sample[side] for sample in self._samples]), 2),
                round(_mean_or_zero([starts[number].completion_s or 0.0 for number in ended]), 1),
                round(sum(gpu_s[side][number] for number in ended) / 3600, 2),
            )
            for side, starts in enumerate((before, after))
        )
        elsewhere = sum(each.is_on_different_nodes for each in differences)
        return Comparison(len(self.before.submitted), elsewhere, first, second, tuple(differences))


def _has_noticeable_difference(pair: Difference) -> bool:
    """Return whether a gang starts only under one policy, or differs in nodes, bandwidth, or by a second in timing."""
    before, after = pair.before, pair.after
    if before is None or after is None:
        return before is not after
    gaps = before.wait_s - after.wait_s, (before.completion_s or 0.0) - (after.completion_s or 0.0)
    return pair.is_on_different_nodes or before.bandwidth_mb_s != after.bandwidth_mb_s or max(map(abs, gaps)) >= 1


def _mean_or_zero(values: Sequence[float]) -> float:
    return statistics.fmean(values) if values else 0.0


def count_pods_by_request(counted_gangs: Iterable[gangs.Gang]) -> Counter[requests.PodRequest]:
    """Count the pods of some gangs by request."""
    pods: Counter[requests.PodRequest] = Counter()
    for role in (role for gang in counted_gangs for role in gang.roles):
        pods[role.request] += role.count
    return pods


def compare_policies_on_current_workload(
    machine: decision_machine.Machine, change: PolicyChange, before_event: Callable[[], None] = lambda: None
) -> Comparison:
    """Compare policies on the current workload by placing the running gangs again in start order, then the waiting ones.

    `machine` is modified, so pass a copy. Gangs finish when expected, so waits are forecasts from now. Stranded GPUs
    are measured before the first gang finishes. `before_event` may raise an exception to abandon the comparison.
    """
    now, placed_gangs = (
        machine.now,
        sorted(machine.placed_gangs, key=lambda placed: (-placed.elapsed_run_time_s(machine.now), placed.decision)),
    )
    waiting = [entry.submitted_gang for entry in (*machine.queue.entries_in_order(), *machine.queue.held_entries())]
    asking = [(placed.gang, placed.elapsed_run_time_s(now)) for placed in placed_gangs[-MAX_REPLAYED_GANGS:]]
    asking += [(gang, 0.0) for gang in waiting[:MAX_REPLAYED_GANGS]]
    for name in list(machine.queue.waiting):
        machine.queue.remove(name)
    for placed in placed_gangs:
        machine.placed_gangs.confirm_allocation(placed.gang.name)
    for gang, _ in asking:
        before_event()
        machine.handle(events.GangCancelled(gang.name), now)
    trial = PolicyTrial.from_machine_copies(machine, change, count_pods_by_request(gang for gang, _ in asking))
    trial.before.before_event = trial.after.before_event = before_event
    for gang, ran_s in asking:
        left_s = deadlines.expected_remaining_s(machine.run_time_history.estimate_total_run_time_s(gang, ran_s), ran_s)
        run = Run(now, now + left_s, events.GangCancelled(gang.name)) if left_s < math.inf else None
        trial.replay_step_on_both_sides(Step(now, 0, events.GangSubmitted(gang), run))
    trial.advance_and_sample_stranded_gpus(now)
    trial.before.run_until_queue_is_empty()
    trial.after.run_until_queue_is_empty()
    return trial.build_comparison()
