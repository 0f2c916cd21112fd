"""The result of a replay: one row for each job, time series of the cluster, and the inputs that produced them."""

import math
from dataclasses import dataclass, field, fields, replace
from enum import IntEnum
from itertools import groupby, pairwise
from operator import itemgetter

import numpy as np
from numpy.typing import NDArray

from scheduler.core.accounting import accounts
from scheduler.core.model import reasons
from scheduler.core.placement import placements
from scheduler.core.snapshot import topologies
from simulator.trace.jobs import Trace, gpus_of, gpus_of_role

type Floats = NDArray[np.float64]
type Ints = NDArray[np.int64]


class State(IntEnum):
    """The state of a job in a replay. Every job is in exactly one at all times."""

    ABSENT = 0  # not submitted yet
    PENDING = 1
    RUNNING = 2
    FINISHED = 3
    REJECTED = 4


@dataclass(frozen=True, slots=True, eq=False)
class Jobs:
    """One row per job of the trace, in its order.

    Attributes
    ----------
    state : ndarray of int8
        `State` by number.
    start_s, end_s : ndarray of float64
        First start and final end; NaN where there is none.
    wait_s : ndarray of float64
        Time in the queue over all its stays, up to the end of the replay for jobs that still wait.
    run_s : ndarray of float64
        Time on devices over all its runs, so far.
    reference_s : ndarray of float64
        Run time that the job would have on the best placement of the empty fleet.
    lost_s : ndarray of float64
        Run time that brought nothing: undone by failures and evictions, or spent on restarting.
    starts, nodes, level, bandwidth_mb_s, reference_mb_s : ndarray of int64
        Number of starts; nodes, level of the tightest common domain and predicted bandwidth of the last placement
        (-1, 0 before any); bandwidth of the best placement of the empty fleet.
    placed : ndarray of int64
        Pods of the last placement.
    """

    state: NDArray[np.int8]
    start_s: Floats
    end_s: Floats
    wait_s: Floats
    run_s: Floats
    reference_s: Floats
    lost_s: Floats
    starts: Ints
    nodes: Ints
    level: Ints
    bandwidth_mb_s: Ints
    reference_mb_s: Ints
    placed: Ints

    def copy(self) -> Jobs:
        """Return rows of their own."""
        return Jobs(**{column.name: getattr(self, column.name).copy() for column in fields(self)})


def new_jobs(count: int) -> Jobs:
    """Return the rows of jobs of which nothing has happened."""
    return Jobs(
        state=np.zeros(count, dtype=np.int8),
        start_s=np.full(count, np.nan),
        end_s=np.full(count, np.nan),
        wait_s=np.zeros(count),
        run_s=np.zeros(count),
        reference_s=np.zeros(count),
        lost_s=np.zeros(count),
        starts=np.zeros(count, dtype=np.int64),
        nodes=np.zeros(count, dtype=np.int64),
        level=np.full(count, -1, dtype=np.int64),
        bandwidth_mb_s=np.zeros(count, dtype=np.int64),
        reference_mb_s=np.zeros(count, dtype=np.int64),
        placed=np.zeros(count, dtype=np.int64),
    )


@dataclass(slots=True, eq=False)
class Series:
    """The fleet over time: one row per sample.

    Attributes
    ----------
    allocated_gpus, up_gpus, fragmented_gpus : list of float
        GPUs in use (shares as fractions, partitioned GPUs as whole), GPUs in service, and free GPUs that the target
        workload could not use.
    waiting : list of int
        Gangs in the queue.
    """

    time_s: list[float] = field(default_factory=list)
    allocated_gpus: list[float] = field(default_factory=list)
    up_gpus: list[float] = field(default_factory=list)
    fragmented_gpus: list[float] = field(default_factory=list)
    waiting: list[int] = field(default_factory=list)

    def copy(self) -> Series:
        """Return rows of their own."""
        return Series(**{column.name: list(getattr(self, column.name)) for column in fields(self)})


@dataclass(frozen=True, slots=True)
class GpuTime:
    """The GPU time that was in use, in service and lost. It is summed at each event, not sampled.

    Attributes
    ----------
    in_use_s : float
        GPU-seconds that jobs held during `arrivals`.
    in_service : tuple of (float, int)
        Moments from which on so many GPUs were in service, the first before everything.
    lost_s : float
        Of `in_use_s`, what was undone or spent on restarting.
    held_s : float
        GPU-seconds of all runs that have stopped, also after the last arrival.
    """

    in_use_s: float
    in_service: tuple[tuple[float, int], ...]
    lost_s: float = 0.0
    held_s: float = 0.0

    def in_service_s(self, first: float, last: float) -> float:
        """Return the GPU-seconds in service between two moments."""
        steps = pairwise((*self.in_service, (math.inf, 0)))
        return sum(gpus * max(0.0, min(end, last) - max(start, first)) for (start, gpus), (end, _) in steps)


def arrivals(trace: Trace) -> tuple[float, float]:
    """Return the first and the last arrival; infinite for the last where all arrive at once, as there is only what follows."""
    if not len(trace):
        return 0.0, 0.0
    first, last = float(trace.submit_s[0]), float(trace.submit_s[-1])
    return first, last if last > first else math.inf


@dataclass(slots=True, eq=False)
class GpuMeter:
    """Adds up GPU time during a replay: a job counts when it stops, a node when it comes or goes.

    Attributes
    ----------
    in_use_s : float
        GPU-seconds of runs that have stopped, between the first and the last arrival.
    lost_s : float
        Of these, what was undone or spent on restarting.
    gpus : int
        In service now.
    """

    trace: Trace
    fleet: topologies.Topology
    in_use_s: float = 0.0
    lost_s: float = 0.0
    gpus: int = field(init=False)
    _placed_s: float = field(default=0.0, init=False)
    _of_node: list[int] = field(init=False)
    _changes: list[tuple[float, int]] = field(init=False)

    def __post_init__(self) -> None:
        self._of_node = self.fleet.gpus.tolist()
        self.gpus = sum(self._of_node)
        self._changes = [(-math.inf, self.gpus)]

    def serve(self, node: int, gpus: int, now: float) -> None:
        """Note how many GPUs of a node are in service from now on."""
        if gpus == self._of_node[node]:
            return
        self.gpus += gpus - self._of_node[node]
        self._of_node[node] = gpus
        if self._changes[-1][0] == now:
            self._changes.pop()
        self._changes.append((now, self.gpus))

    def use(self, placement: placements.Placement, start_s: float, end_s: float) -> None:
        """Count a run that has stopped."""
        self._placed_s += placed_gpus(placement) * (end_s - start_s)
        self.in_use_s += self._used_s(placement, start_s, end_s)

    def lose(self, placement: placements.Placement, start_s: float, end_s: float) -> None:
        """Count a part of a run that brought nothing."""
        if end_s > start_s:
            self.lost_s += self._used_s(placement, start_s, end_s)

    def read(self, running: list[tuple[placements.Placement, float]], now: float) -> GpuTime:
        """Return what has been counted, with the runs that go on since their start."""
        rest = sum(self._used_s(placement, start_s, now) for placement, start_s in running)
        return GpuTime(self.in_use_s + rest, tuple(self._changes), self.lost_s, self._placed_s)

    def _used_s(self, placement: placements.Placement, start_s: float, end_s: float) -> float:
        first, last = arrivals(self.trace)
        return placed_gpus(placement) * max(0.0, min(end_s, last) - max(start_s, first))


def placed_gpus(placement: placements.Placement) -> float:
    """Return the GPUs of the pods that were placed, as `Trace.gpus` counts them."""
    if len(placement.grants) == placement.gang.size:
        return gpus_of(placement.gang)
    roles = groupby(placement.members(), key=itemgetter(1))
    return sum(gpus_of_role(replace(role, count=len(list(pods)))) for role, pods in roles)


@dataclass(frozen=True, slots=True, eq=False)
class Outcome:
    """The result of a replay.

    Attributes
    ----------
    refusals : dict of int to Rejection
        For each job that was rejected or still waits: the constraint that blocked it, in the engine's words.
    waited_for : dict of str to int
        How many jobs had to wait at least once, by the reason first given.
    end_s : float
        Virtual time at the end.
    events : int
        Events that the machine handled.
    partial : str
        "" for a whole result; otherwise why it is not, and such a result must never be shown as a whole one.
    gpu_time : GpuTime, optional
        Missing where nothing can fail or stop: there the jobs say it.
    account : Account, optional
        The account of GPU-hours, if the replay kept one.
    """

    trace: Trace
    topology: topologies.Topology
    policy: str
    jobs: Jobs
    series: Series
    refusals: dict[int, reasons.Rejection]
    waited_for: dict[str, int]
    end_s: float
    events: int
    evictions: dict[str, int] = field(default_factory=dict)
    partial: str = ""
    gpu_time: GpuTime | None = None
    account: accounts.Account | None = None

    @property
    def has_waits(self) -> bool:
        """Return whether any job has waited. Only then are there wait reasons and reserved GPUs."""
        return bool(self.jobs.wait_s.any() or (self.jobs.state == State.PENDING).any())
