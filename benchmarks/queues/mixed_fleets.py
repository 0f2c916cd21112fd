"""Completion times and GPU-hours on clusters with several kinds of machine: a default installation beside its peers.

The rules were chosen on ``demo`` and ``generations``, with seeds from 101 on. A job on slow links holds its GPUs longer,
which raises the utilisation, so that figure has no bound.
"""

import contextlib
import functools
import itertools
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np

from benchmarks import figure
from benchmarks.queues import waits
from scheduler.core.model import fabrics
from scheduler.core.placement.pricing import targets
from scheduler.inputs import policies
from simulator import compiled, defaults, demo, outcomes, scenario, workers
from simulator.collectives import runtimes
from simulator.fleet import fleets
from simulator.report import figures
from simulator.trace import jobs, samples, synthetic

FOLDER = Path(__file__).with_name("fleets")
FLEETS = (demo.FLEET, "generations", "trays", "campus")
PEERS = ("kueue", "kueue-tas-best-fit", "kueue-tas-least-free", "dra-first-fit", "least-allocated")
SEEDS = 16
DEMO_JOBS = 800
"""More than ``muster-sim demo`` replays, whose jobs leave half of the fleet idle."""

type Measures = dict[str, float]


class Draw(NamedTuple):
    """One replay. All policies get the same jobs for a seed."""

    fleet: str
    policy: str
    seed: int


def drawn(name: str, seed: int) -> tuple[fabrics.Fabric, jobs.Trace]:
    """Return a fleet, and jobs for it."""
    if name == demo.FLEET:
        fleet, workload = fleets.preset(demo.FLEET), samples.demo(DEMO_JOBS)
    else:
        fleet, workload = fleets.read(str(FOLDER / f"{name}.yaml")), synthetic.read(FOLDER / f"{name}-jobs.yaml")
    return fleet, synthetic.generate(workload, np.random.default_rng(seed))


def scenario_of(draw: Draw) -> scenario.Scenario:
    """Return a draw with the settings of ``muster-sim --no-preempt``. No peer reads the pod mix.

    The jobs have priorities. If only Muster preempted for them, the comparison would no longer be one of placement.
    """
    (fleet, trace), policy = drawn(draw.fleet, draw.seed), policies.load(draw.policy)
    return scenario.Scenario(
        trace,
        fleet,
        policy,
        targets.TargetWorkload(()),
        defaults.queue(policy, preempt=False),
        runtime=runtimes.by_name(demo.RUNTIME),
        seed=draw.seed,
        learns=draw.policy not in PEERS,
    )


def replayed(draw: Draw, stopped: Callable[[], bool]) -> Measures:
    """Replay a draw."""
    return measures(outcome_of(scenario_of(draw), stopped))


def outcome_of(made: scenario.Scenario, stopped: Callable[[], bool]) -> outcomes.Outcome:
    """Replay a scenario, in compiled code where that is possible."""
    if not scenario.compiled_refusal(made):
        with contextlib.suppress(compiled.NeedsEngineError):
            return scenario.run_compiled(made, stopped=stopped).outcome
    return made.replay().run(stopped=stopped)


def measures(outcome: outcomes.Outcome) -> Measures:
    """Return means in hours and percent, and the number and total wait of each class of jobs."""
    trace, ran = outcome.trace, outcome.jobs
    assert (ran.state == outcomes.State.FINISHED).all(), "a job that never ran would count as one that never waited"
    used, wait = 100 * figures.utilisation(outcome), ran.wait_s / waits.HOUR
    found = {
        "mean wait": wait.mean(),
        "mean completion time": (wait + ran.run_s / waits.HOUR).mean(),
        "utilisation": used,
        "GPU-hours": figures.gpu_hours(outcome),
    }
    for name, rows in waits.classes(trace):
        found |= {f"jobs: {name}": rows.sum(), f"wait: {name}": wait[rows].sum()}
    return {name: float(value) for name, value in found.items()}


@functools.cache
def means(fleet: str, seeds: int) -> dict[str, Counter[str]]:
    """Return each policy's measures, averaged over the seeds."""
    draws = [Draw(fleet, policy, seed) for policy in (policies.DEFAULT, *PEERS) for seed in range(1, seeds + 1)]
    found: dict[str, Counter[str]] = {draw.policy: Counter() for draw in draws}
    for draw, answer in zip(draws, workers.answers(replayed, draws, workers.default()), strict=True):
        found[draw.policy].update({name: value / seeds for name, value in answer.items()})
    return found


def beside(fleet: str, seeds: int, measure: str) -> tuple[float, str]:
    """Return Muster's lead over the best peer in points of utilisation, or its time in percent of that peer's."""
    values = {policy: own[measure] for policy, own in means(fleet, seeds).items()}
    ours, *peers = values.values()
    value = ours - max(peers) if measure.endswith("utilisation") else waits.share(ours, min(peers))
    return value, ", ".join(f"{policy} {each:.2f}" for policy, each in values.items())


def worst_class(fleet: str, seeds: int) -> tuple[float, str]:
    """Return the mean wait of the class that fares worst, in percent of its best peer's, and that of every class."""
    found, shares, notes = means(fleet, seeds), [], []
    for key, count in found[policies.DEFAULT].items():
        if key.startswith("jobs: ") and count * seeds >= waits.FEW:
            name = key.removeprefix("jobs: ")
            ours, *peers = (own[f"wait: {name}"] / count for own in found.values())
            shares.append(waits.share(ours, min(peers)))
            notes.append(f"{name} {ours:.2f} h (peers {min(peers):.2f} h)")
    return max(shares), ", ".join(notes)


def measurements(seeds: int = SEEDS) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures of every fleet."""
    names = ("mean wait", "mean completion time", "GPU-hours", "utilisation")
    for fleet, name in itertools.product(FLEETS, names):
        yield f"{name} on a mixed fleet beside the best peer: {fleet}", functools.partial(beside, fleet, seeds, name)
    yield f"{waits.WORST_CLASS}: demonstration", functools.partial(worst_class, demo.FLEET, seeds)
