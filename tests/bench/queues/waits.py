"""Decisions in time: waits and completion times by Muster's queue and those of its peers, on public traces.

Every draw takes weeks of a trace at random, so that one lucky week decides nothing. Muster and its peers see the same draws.
Every job declares a run time that is wrong by up to ten times either way: the traces name no owners from whom better ones could
be learned. Nor do they name tenants or GPU models, so these classes of jobs are compared on the workload of the demonstration.
"""

import functools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np

from scheduler import policies
from scheduler.gang import queue_config
from scheduler.placement import scorings
from scheduler.snapshot import topologies
from simulator import compiled, demo, outcomes, scenario, workers
from simulator.collectives import runtimes
from simulator.fleet import fleets
from simulator.planning import demands
from simulator.report import figures
from simulator.trace import jobs, pods, traces
from tests.bench import figure, inputs
from tests.bench.queues import least_waits

TRACES = ("cluster04", "cluster07")
"""Traces on which forecasts of starts are judged."""

FOLDERS = ("elasticflow", "gavel-philly")
DEMONSTRATION = "demonstration"
LEAST_JOBS = 100
"""Shorter traces say nothing of a queue."""

LOADS = (0.7, 0.85, 0.95)
"""Shares of the fleet's GPU-seconds that the jobs ask for until the last one comes."""

SEEDS = 30
LOAD = 0.85
WRONG = 10.0
"""Predictions are up to so many times too long or too short, each factor as likely as its inverse."""

GPUS = 640
HOUR = 3600.0
MINUTE = 1 / 60
"""In hours; shorter means are alike."""

CLASSES = ((1, 7), (8, 8), (9, 10_000))
"""Jobs by GPUs: those that share a machine, fill one, and need several."""

FEW = 50
"""A class of fewer jobs says nothing."""


@dataclass(frozen=True, slots=True)
class Rule:
    """A scheduler as the simulator replays it: where gangs go, and who goes first."""

    name: str
    policy: str
    queue: queue_config.QueueConfig = queue_config.QueueConfig()


MUSTER = Rule("Muster", "muster", queue_config.QueueConfig("quick", least_bandwidth=60))
SKIP = Rule("Muster with skip", "muster")
PEERS = (
    Rule("Kueue best fit", "kueue-tas-best-fit"),
    Rule("Kueue least free", "kueue-tas-least-free"),
    Rule("DRA first fit", "dra-first-fit"),
    Rule("kube-scheduler", "least-allocated"),
)
RULES = (MUSTER, SKIP, *PEERS)


@dataclass(frozen=True, slots=True)
class Draw:
    """Jobs that every rule replays: some weeks of a trace at a load, or without a trace those of the demonstration."""

    path: Path | None
    load: float
    seed: int
    most: int = 0


Sums = Counter[str]
"""Over one or several replays: `jobs`, their hours (`wait`, `completion`, `least`), `replays` and their `utilisation`; and for
each class of jobs `jobs: CLASS` and `wait: CLASS`.
"""


@functools.lru_cache(maxsize=2)
def recorded(path: Path) -> jobs.Trace:
    """Read a trace."""
    return traces.read(path, traces.Options(pod_size=pods.PodSize(8)))


def demand(path: Path, load: float = LOAD, seed: int = 0, most: int = 0) -> jobs.Trace:
    """Return weeks of a trace drawn by a seed, at a load and with predictions; the trace as recorded for seed 0."""
    trace = demands.resampled(recorded(path), seed)
    trace = trace.head(most) if most else trace
    asked = float((trace.duration_s * trace.gpus()).sum()) / float(trace.submit_s[-1] - trace.submit_s[0])
    factors = WRONG ** np.random.default_rng(seed + 1).uniform(-1, 1, len(trace))
    return replace(trace.scale_load(load * GPUS / asked), expected_s=trace.duration_s * factors)


def replayed(draw: Draw, stopped: Callable[[], bool]) -> dict[str, Sums]:
    """Replay a draw under every rule: a trace on 80 nodes with 8 GPUs each, the demonstration on its own fleet."""
    if draw.path is None:
        made = (
            replace(demo.build().scenario(policies.load(rule.policy), draw.seed), queue=rule.queue) for rule in RULES
        )
        ended = [each.replay().run(stopped=stopped) for each in made]
    else:
        trace = demand(draw.path, draw.load, draw.seed, draw.most)
        target, times = scenario.target_of(trace), runtimes.by_name("collectives")
        scored = ((scorings.compile_scoring(policies.load(rule.policy), fleet(), target), rule.queue) for rule in RULES)
        ended = [compiled.Compiled(trace, scoring, queue, times=times).finish() for scoring, queue in scored]
    return {rule.name: summed(outcome) for rule, outcome in zip(RULES, ended, strict=True)}


@functools.cache
def fleet() -> topologies.Topology:
    """Return the fleet of the traces."""
    return topologies.compile_topology(fleets.read("80x8"))


def summed(outcome: outcomes.Outcome) -> Sums:
    """Return what a replay comes to."""
    trace, wait = outcome.trace, outcome.jobs.wait_s / HOUR
    assert (outcome.jobs.state == outcomes.State.FINISHED).all(), (
        "a job that never ran would count as one that never waited"
    )
    sums = {
        "jobs": len(wait),
        "wait": wait.sum(),
        "completion": wait.sum() + outcome.jobs.run_s.sum() / HOUR,
        "least": (least_waits.total_s(trace, outcome.topology.total_gpus) + trace.duration_s.sum()) / HOUR,
        "replays": 1,
        "utilisation": 100 * figures.utilisation(outcome),
    }
    for name, rows in classes(trace):
        sums |= {f"jobs: {name}": rows.sum(), f"wait: {name}": wait[rows].sum()}
    return Counter({name: float(value) for name, value in sums.items()})


def classes(trace: jobs.Trace) -> Iterator[tuple[str, np.ndarray]]:
    """Yield which jobs are of each size, of each tenant, and insist on each GPU model."""
    size = figures.sizes(trace)
    for least, most in CLASSES:
        yield f"{least} to {most} GPUs", (size >= least) & (size <= most)
    for number, tenant in enumerate(trace.tenants if len(trace.tenants) > 1 else ()):
        yield f"tenant {tenant}", trace.tenant == number
    models = np.array([" or ".join(shape.gang.roles[0].request.gpu_models) for shape in trace.shapes])[trace.shape]
    for model in sorted(set(models.tolist()) - {""}):
        yield model, models == model


@dataclass(slots=True, eq=False)
class Bench:
    """All replays, made when the first figure is asked for.

    Attributes
    ----------
    seeds : int
        Draws of each trace and load.
    most : int
        Jobs of each draw, 0 for as many as the trace has.
    """

    given: Path | None = None
    seeds: int = SEEDS
    most: int = 0

    def paths(self) -> list[Path]:
        """Return the traces that are long enough."""
        folder = inputs.traces(self.given)
        files = (path for name in FOLDERS for path in sorted((folder / name).glob("*.csv")))
        return [path for path in files if path.read_bytes().count(b"\n") > LEAST_JOBS]

    @functools.cache  # noqa: B019
    def sums(self, trace: str = "") -> dict[str, Sums]:
        """Return what every rule comes to on a trace at all loads together, on all traces, or in the `DEMONSTRATION`."""
        seeds = range(1, self.seeds + 1)
        if trace == DEMONSTRATION:
            draws = [Draw(None, LOAD, seed) for seed in seeds]
        elif trace:
            [path] = [path for path in self.paths() if path.stem == trace]
            draws = [Draw(path, load, seed, self.most) for load in LOADS for seed in seeds]
        else:
            return together(self.sums(path.stem) for path in self.paths())
        return together(workers.answers(replayed, draws, workers.default()))

    def beside(self, field: str, trace: str) -> tuple[float, str]:
        """Return Muster's mean as a share of the best peer's, in percent, and the means of all."""
        means = {name: sums[field] / sums["jobs"] for name, sums in self.sums(trace).items()}
        note = ", ".join(f"{name} {hours:.2f} h" for name, hours in means.items())
        return share(means[MUSTER.name], min(means[peer.name] for peer in PEERS)), note

    def least_completion(self) -> tuple[float, str]:
        """Return the mean completion time that no scheduler can stay below, as a share of the best peer's."""
        sums = self.sums()
        hours = sums[MUSTER.name]["least"] / sums[MUSTER.name]["jobs"]
        return share(
            hours, min(sums[peer.name]["completion"] / sums[peer.name]["jobs"] for peer in PEERS)
        ), f"{hours:.2f} h"

    def worst_class(self, trace: str) -> tuple[float, str]:
        """Return the mean wait of the class that fares worst beside the best peer, and that of every class."""
        sums = self.sums(trace)
        shares, notes = [], []
        for key, count in sums[MUSTER.name].items():
            if key.startswith("jobs: ") and count >= FEW:
                name = key.removeprefix("jobs: ")
                ours, *peers = (sums[rule.name][f"wait: {name}"] / count for rule in (MUSTER, *PEERS))
                shares.append(share(ours, min(peers)))
                notes.append(f"{name} {ours:.2f} h (peers {min(peers):.2f} h)")
        return max(shares), ", ".join(notes)

    def wait_beside_skip(self) -> float:
        """Return the mean wait as a share of that with the queue ``skip``, which keeps nodes for nobody."""
        return 100 * self.sums()[MUSTER.name]["wait"] / self.sums()[SKIP.name]["wait"]

    def utilisation_below_skip(self) -> tuple[float, str]:
        """Return the most points of utilisation that a trace loses against the queue ``skip``."""
        lost = {}
        for path in self.paths():
            ours, skip = (self.sums(path.stem)[rule.name] for rule in (MUSTER, SKIP))
            lost[path.stem] = (skip["utilisation"] - ours["utilisation"]) / ours["replays"]
        return max(lost.values()), ", ".join(f"{name} {points:.2f}" for name, points in lost.items())


def together(answers: Iterable[dict[str, Sums] | None]) -> dict[str, Sums]:
    """Add up the sums of each rule."""
    totals: dict[str, Sums] = {rule.name: Counter() for rule in RULES}
    for answer in answers:
        assert answer is not None
        for name, sums in answer.items():
            totals[name].update(sums)
    return totals


def share(hours: float, other: float) -> float:
    """Return a mean as a share of another one, in percent."""
    return 100 * max(MINUTE, hours) / max(MINUTE, other)


def measurements(made: Bench) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield Muster's figures beside the best peer's."""
    try:
        names: Sequence[str] = [path.stem for path in made.paths()]
    except figure.Missing:
        names = []
    for field, words in (("wait", "mean wait beside the best peer"), ("completion", "mean completion time beside it")):
        for name in names:
            yield f"{words}: {name}", functools.partial(made.beside, field, name)
        yield f"{words}, all traces", functools.partial(made.beside, field, "")
    yield "least completion time of any scheduler beside it", made.least_completion
    for name, trace in (("all traces", ""), (DEMONSTRATION, DEMONSTRATION)):
        yield f"mean wait of the worst class beside the best peer: {name}", functools.partial(made.worst_class, trace)
    yield "mean wait beside the queue skip", made.wait_beside_skip
    yield "utilisation below that of the queue skip", made.utilisation_below_skip
