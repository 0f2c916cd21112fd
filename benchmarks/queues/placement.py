"""What placement is worth: completion time and work per GPU-hour beside peers that are set up as their users would.

How much longer jobs really run is a parameter of each setting. Muster knows only what its policy states.
"""

import functools
import itertools
import statistics
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from pathlib import Path
from typing import NamedTuple

import numpy as np

from benchmarks import figure, inputs
from benchmarks.queues import behind_kueue, mixed_fleets, steady_arrivals, steady_waits, waits
from scheduler.core.gang import queue_config
from scheduler.core.model import fabrics
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scoring_policies
from scheduler.core.placement.pricing import targets
from scheduler.inputs import policies
from simulator import defaults, metrics, outcomes, peers, scenario, workers
from simulator.collectives import runtimes, speeds
from simulator.fleet import build
from simulator.report import sheet
from simulator.trace import jobs, pods

SEEDS = (1, 2, 3)
"""Rules are chosen on seeds from 101 on."""

SOURCES = dict(steady_arrivals.WORKLOADS[:4])
CLUSTERS = {
    "switch": ("hgx-h100", 1, 32),
    "leaves": ("hgx-h100", 8, 16),
    "nvl72": ("gb200-nvl72", 4, 18),
    "pcie": ("h100-pcie-pairs", 1, 32),
}
"""Equal machines: their model, the racks, and the nodes of a rack."""

BY_LINKS = {
    "pcie": runtimes.by_name("collectives", CLUSTERS["pcie"][0]),
    "generations": runtimes.by_name("collectives"),
}
"""Where links inside the nodes differ, run times follow the model of collectives."""

SPEEDS = {"A100": 0.85, "H100": 1.7}
TRUE_SPEEDS = speeds.Speeds({"dgx-a100": SPEEDS["A100"], "hgx-h100": SPEEDS["H100"]})

MEAN, WEIGHTED, WORK, WAIT, SPLIT = "mean completion", "weighted completion", "work per GPU-hour", "mean wait", "split"
type Measures = dict[str, float]


class Setting(NamedTuple):
    """A cluster, and how many percent longer its gangs really run across racks. A mixed fleet has its own jobs.

    `first_jobs` cuts each trace short.
    """

    cluster: str
    split_percent: int = 0
    load: float = 0.75
    declared: bool = False
    first_jobs: int = 0

    @property
    def sources(self) -> Sequence[str]:
        return tuple(SOURCES) if self.cluster in CLUSTERS else ("",)

    def __str__(self) -> str:
        racks = self.cluster in CLUSTERS and CLUSTERS[self.cluster][1] > 1
        short = f", first {self.first_jobs} jobs" * bool(self.first_jobs)
        return self.cluster + f", split {self.split_percent} %" * racks + ", declared" * self.declared + short


class Scheduler(NamedTuple):
    """A policy and its queue. `stated` is "true", "wrong", or "" for the defaults.

    With a `quota_share`, Kueue is in front of it, with a quota of so many times the capacity.
    """

    name: str
    policy: str = policies.DEFAULT
    stated: str = ""
    queue: queue_config.Mode | None = None
    one_name: bool = False
    quota_share: int = 0


MUSTER = Scheduler("Muster", stated="true")
ALONE = Scheduler("placement alone", stated="true", queue=defaults.PEER_MODE)
DEFAULTS = Scheduler("defaults")
ONE_NAME = Scheduler("defaults, one name", one_name=True)
WRONG = Scheduler("wrong cost", stated="wrong")
KUEUE = Scheduler("Kueue", peers.KUEUE)
CONFIGURED = Scheduler("configured Kueue", peers.CONFIGURED)
EXACT_QUOTA = Scheduler("behind Kueue, exact quota", quota_share=1)
DOUBLE_QUOTA = Scheduler("behind Kueue, double quota", quota_share=2)
MOST_ALLOCATED = Scheduler("MostAllocated", "most-allocated")

EQUAL = Setting("switch"), Setting("leaves", 10), Setting("nvl72", 10), Setting("pcie")
COSTLY, DECLARED, FREE = Setting("nvl72", 50, 0.7), Setting("nvl72", 50, 0.7, True), Setting("nvl72", 0, 0.7)
BEHIND_KUEUE = COSTLY._replace(first_jobs=5000)
"""A replay behind Kueue needs the engine, which would take minutes for each whole trace."""
GENERATIONS, TWO_SPEEDS = Setting("generations"), Setting("two-models")

_ALWAYS = (KUEUE, MUSTER, ONE_NAME, ALONE, MOST_ALLOCATED)
_WITH_COSTS = (*_ALWAYS, DEFAULTS, WRONG, CONFIGURED)
TABLE = {
    **{each: _WITH_COSTS if each.split_percent else _ALWAYS for each in (*EQUAL, COSTLY)},
    BEHIND_KUEUE: (KUEUE, DEFAULTS, EXACT_QUOTA, DOUBLE_QUOTA, CONFIGURED, MOST_ALLOCATED),
    DECLARED: (KUEUE, MUSTER, ONE_NAME, DEFAULTS, WRONG, CONFIGURED),
    FREE: (KUEUE, MUSTER, ONE_NAME, DEFAULTS, WRONG),
    GENERATIONS: (*_ALWAYS, DEFAULTS, CONFIGURED),
    TWO_SPEEDS: _WITH_COSTS,
}
"""Kueue has nothing to configure where splits are free, GPUs are equal and no run time is declared."""

FIGURES = {
    **{f"weighted completion under one queue: {each}": (each, ALONE, WEIGHTED, KUEUE) for each in EQUAL},
    "weighted completion at a costly split, to a preferred rack": (COSTLY, MUSTER, WEIGHTED, KUEUE),
    "weighted completion at a costly split, to a required rack": (COSTLY, MUSTER, WEIGHTED, CONFIGURED),
    "work per GPU-hour at a costly split, with declared run times": (DECLARED, MUSTER, WORK, KUEUE),
    "mean wait on generations": (GENERATIONS, MUSTER, WAIT, KUEUE),
    "mean wait on generations, to the configured Kueue": (GENERATIONS, MUSTER, WAIT, CONFIGURED),
    "mean completion at a costly split with one name, to the configured Kueue": (COSTLY, ONE_NAME, MEAN, CONFIGURED),
    "mean completion behind Kueue, with an exact quota": (BEHIND_KUEUE, EXACT_QUOTA, MEAN, KUEUE),
    "mean completion behind Kueue, with twice the capacity as quota": (BEHIND_KUEUE, DOUBLE_QUOTA, MEAN, KUEUE),
    "mean completion with two speeds of GPU": (TWO_SPEEDS, MUSTER, MEAN, KUEUE),
}


class Cell(NamedTuple):
    """One replay. All schedulers get the same jobs."""

    setting: Setting
    scheduler: Scheduler
    source: str
    seed: int


@functools.cache
def fleet_of(cluster: str) -> fabrics.Fabric:
    """Return equal machines whose names say nothing about their racks, as in a cloud."""
    machine, racks, size = CLUSTERS[cluster]
    numbers = np.random.default_rng(0).permutation(racks * size)
    paths = {f"n{number:03}": (f"r{index // size}",) for index, number in enumerate(numbers)}
    nodes = {name: catalog.build_node_of_model(machine, name) for name in paths}
    if cluster == "nvl72":
        nodes = {name: build.in_nvlink_domain(node, *paths[name]) for name, node in nodes.items()}
    return fabrics.build_from_domain_paths(nodes, paths, ("rack",))


@functools.lru_cache(maxsize=4)
def jobs_of(folder: Path, cluster: str, load: float, source: str, seed: int) -> jobs.Trace:
    """Draw the jobs of a public trace for a cluster of equal machines."""
    nodes, largest = list(fleet_of(cluster).nodes()), SOURCES[source]
    percent = Fraction(100 * largest, sum(len(node.gpus) for node in nodes))
    cell = steady_arrivals.Cell(source, largest, percent, load)
    trace, size = steady_arrivals.draw(steady_arrivals.source(folder, source), cell, seed), pods.of_fleet(nodes)
    return replace(trace, shapes=tuple(pods.training(round(jobs.gpus_of(each.gang)), size) for each in trace.shapes))


def run_time_of(setting: Setting, stated: str) -> scoring_policies.RunTime:
    """Return what a policy states. A wrong one takes a cheap split for costly or the reverse, or all GPUs for equal."""
    if stated and setting == TWO_SPEEDS:
        return scoring_policies.RunTime(gpuSpeeds=SPEEDS if stated == "true" else dict.fromkeys(SPEEDS, 1))
    if stated == "true" and setting == GENERATIONS:
        return scoring_policies.RunTime(gpuSpeeds=dict.fromkeys(("H100", "A100", "L40S"), 1))
    if stated and setting.cluster in CLUSTERS:
        wrong = 10 if setting.split_percent >= 50 else 50
        return scoring_policies.RunTime(crossingPercent={"rack": setting.split_percent if stated == "true" else wrong})
    return scoring_policies.RunTime()


def scenario_of(cell: Cell, folder: Path | None = None) -> scenario.Scenario:
    """Return everything that a cell's replay needs."""
    setting, scheduler, source, seed = cell
    policy = scoring_policies.with_run_time_settings(
        policies.load(scheduler.policy), run_time_of(setting, scheduler.stated)
    )
    if setting.cluster in CLUSTERS:
        fleet = fleet_of(setting.cluster)
        trace = jobs_of(inputs.traces(folder), setting.cluster, setting.load, source, seed)
    else:
        fleet, trace = mixed_fleets.drawn(setting.cluster, seed)
    trace = trace.head(setting.first_jobs) if setting.first_jobs else trace
    trace = waits.with_one_name(trace) if scheduler.one_name else waits.named(trace)
    return scenario.Scenario(
        waits.declared(trace, seed) if setting.declared else trace,
        fleet,
        policy,
        targets.TargetWorkload(()),
        # Compiled code cannot evict a job after a backfill, and the engine would need many hours for these traces.
        defaults.queue(policy, scheduler.queue, preempt=False),
        runtime=BY_LINKS.get(setting.cluster, runtimes.RecordedRuntimes()),
        seed=seed,
        speeds=TRUE_SPEEDS if setting == TWO_SPEEDS else speeds.EQUAL,
        learns=scheduler.policy == policies.DEFAULT,
        crossing_costs=run_time_of(setting, "true").crossing_costs_by_level,
    )


def measures(outcome: outcomes.Outcome, counted: tuple[float, float] = steady_waits.COUNTED) -> Measures:
    """Summarise the jobs that arrive in a part of the time. Times are in hours, and split work is in percent."""
    trace, ran = outcome.trace, outcome.jobs
    assert (ran.state == outcomes.State.FINISHED).all(), "a job that never ran would count as one that took no time"
    first_s, last_s = (share * trace.submit_s[-1] for share in counted)
    rows = (trace.submit_s >= first_s) & (trace.submit_s <= last_s)
    gpus, completion_h = trace.gpus() * rows, (ran.end_s - trace.submit_s) / waits.HOUR
    return {
        MEAN: float(completion_h[rows].mean()),
        WEIGHTED: float(np.average(completion_h, weights=gpus)),
        WORK: float((gpus * trace.duration_s).sum() / (gpus * ran.run_s).sum()),
        WAIT: float(ran.wait_s[rows].mean() / waits.HOUR),
        SPLIT: 100 * metrics.split_share(outcome),
    }


def replayed(cell: Cell, stopped: workers.Stopped = workers.never, folder: Path | None = None) -> Measures:
    """Replay one cell."""
    made = scenario_of(cell, folder)
    if cell.scheduler.quota_share:
        outcome = behind_kueue.BehindKueue.before(made.replay(), cell.scheduler.quota_share).run(stopped=stopped)
    else:
        outcome = mixed_fleets.outcome_of(made, stopped)
    return measures(outcome) if cell.source else measures(outcome, (0, 1))


@dataclass(slots=True, eq=False)
class Bench:
    """The results of the cells, each replayed when it is first needed."""

    folder: Path | None = None
    seeds: Sequence[int] = SEEDS
    processes: int = 1
    results: dict[Cell, Measures] = field(default_factory=dict)

    def cells(self, setting: Setting, schedulers: Sequence[Scheduler]) -> list[Cell]:
        """Return the cells of some schedulers, those with the same jobs side by side."""
        draws = itertools.product(setting.sources, self.seeds)
        return [Cell(setting, scheduler, *draw) for draw in draws for scheduler in schedulers]

    def replay(self, cells: Sequence[Cell]) -> list[Measures]:
        """Return the results of some cells."""
        new, work = (
            [each for each in cells if each not in self.results],
            functools.partial(replayed, folder=self.folder),
        )
        for done, (cell, found) in enumerate(zip(new, workers.answers(work, new, self.processes), strict=True), 1):
            self.results[cell] = found
            if done % 50 == 0:
                print(f"{done}/{len(new)} {cell.setting}", file=sys.stderr, flush=True)
        return [self.results[cell] for cell in cells]

    def ratio(self, setting: Setting, own: Scheduler, measure: str, peer: Scheduler = KUEUE) -> tuple[float, str]:
        """Return the geometric mean over the traces of the ratio of the means over the seeds, and that of each seed."""
        values = [found[measure] for found in self.replay(self.cells(setting, (own, peer)))]
        ours, theirs = np.reshape(values, (-1, len(self.seeds), 2)).T
        seeds = ", ".join(f"{statistics.geometric_mean(each):.2f}" for each in ours / theirs)
        return statistics.geometric_mean(ours.mean(axis=0) / theirs.mean(axis=0)), f"by seed {seeds}"

    def table(self, settings: Sequence[Setting]) -> sheet.Sheet:
        """Return every scheduler of some settings beside Kueue."""
        self.replay([cell for setting in settings for cell in self.cells(setting, TABLE[setting])])
        rows = []
        for setting, scheduler in ((own, each) for own in settings for each in TABLE[own]):
            found = self.replay(self.cells(setting, [scheduler]))
            ratios = (self.ratio(setting, scheduler, name)[0] for name in (MEAN, WEIGHTED, WORK))
            wait, split = (statistics.fmean(each[name] for each in found) for name in (WAIT, SPLIT))
            rows.append((str(setting), scheduler.name, *map("{:.2f}".format, (*ratios, wait)), f"{split:.0f}"))
        head = f"<setting|<scheduler|{MEAN}|{WEIGHTED}|{WORK}|{WAIT}, h|split work, %"
        return sheet.sheet("Completion and work, in multiples of Kueue's", head, rows)

    def measurements(self, settings: Sequence[Setting]) -> Iterator[tuple[str, figure.Measurement]]:
        """Yield the figures of some settings that have a bound or a goal."""
        return ((name, functools.partial(self.ratio, *row)) for name, row in FIGURES.items() if row[0] in settings)

    def as_json(self) -> list[dict[str, object]]:
        """Return the measures of each cell that was replayed."""
        return [
            cell._asdict() | {"setting": str(cell.setting), "scheduler": cell.scheduler.name} | found
            for cell, found in self.results.items()
        ]
