"""What the benchmarks of waits share: public traces, a fleet for them, and classes of jobs."""

import functools
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import numpy as np

from scheduler.core.snapshot import topologies
from simulator.fleet import fleets
from simulator.planning import demands
from simulator.report import figures
from simulator.trace import jobs, pods, traces

TRACES = ("cluster04", "cluster07")
"""Traces on which forecasts of starts are judged."""

LOAD = 0.85
WRONG = 10.0
"""Predictions are up to so many times too long or too short, each factor as likely as its inverse."""

GPUS = 640
HOUR = 3600.0
MINUTE = 1 / 60
"""In hours; shorter means are alike."""

CLASSES = ((1, 7), (8, 8), (9, 10_000))
"""Jobs by GPUs: those that share a machine, fill one, and need several."""

LARGE = "64 GPUs or more"

WORST_CLASS = "mean wait of the worst class beside the best peer"

FEW = 50
"""A class of fewer jobs says nothing."""

BURST_GAP_S = 120


def named(trace: jobs.Trace) -> jobs.Trace:
    """Give each burst a name of its own: jobs of one shape, of which each arrives within `BURST_GAP_S` of the last.

    The public traces have no names. These depend on no run time, so they tell the queue nothing that was made up.
    """
    order = np.argsort(trace.shape, kind="stable")
    begins = (np.diff(trace.shape[order]) != 0) | (np.diff(trace.submit_s[order]) > BURST_GAP_S)
    burst = np.zeros(len(trace), dtype=int)
    burst[order[1:]] = np.cumsum(begins)
    return replace(trace, templates=np.strings.add("Job/burst-", burst.astype(jobs.TEXT)))


def with_one_name(trace: jobs.Trace) -> jobs.Trace:
    """Return the jobs as if they were called train-1, train-2 and so on."""
    return replace(trace, templates=np.full(len(trace), "Job/train", dtype=jobs.TEXT))


def undeclared(trace: jobs.Trace, seed: int) -> jobs.Trace:
    """Return the jobs without declared run times."""
    return replace(trace, expected_s=np.zeros(len(trace)))


def declared(trace: jobs.Trace, seed: int) -> jobs.Trace:
    """Return the jobs with declared run times that are up to `WRONG` times too long or too short."""
    factors = WRONG ** np.random.default_rng(seed + 1).uniform(-1, 1, len(trace))
    return replace(trace, expected_s=trace.duration_s * factors)


@functools.lru_cache(maxsize=2)
def recorded(path: Path) -> jobs.Trace:
    """Read a trace."""
    return traces.read(path, traces.Options(pod_size=pods.PodSize(8)))


def demand(path: Path, load: float = LOAD, seed: int = 0, most: int = 0) -> jobs.Trace:
    """Return weeks of a trace drawn by a seed, at a load and with predictions; the trace as recorded for seed 0."""
    trace = demands.resampled(recorded(path), seed)
    trace = trace.head(most) if most else trace
    asked = float((trace.duration_s * trace.gpus()).sum()) / float(trace.submit_s[-1] - trace.submit_s[0])
    return declared(trace.scale_load(load * GPUS / asked), seed)


@functools.cache
def fleet() -> topologies.Topology:
    """Return the fleet of the traces."""
    return topologies.compile_topology(fleets.read("80x8"))


def classes(trace: jobs.Trace) -> Iterator[tuple[str, np.ndarray]]:
    """Yield which jobs are of each size, of each tenant, and insist on each GPU model."""
    size = figures.sizes(trace)
    for least, most in CLASSES:
        yield f"{least} to {most} GPUs", (size >= least) & (size <= most)
    yield LARGE, size >= 64
    for number, tenant in enumerate(trace.tenants if len(trace.tenants) > 1 else ()):
        yield f"tenant {tenant}", trace.tenant == number
    models = np.array([" or ".join(shape.gang.roles[0].request.gpu_models) for shape in trace.shapes])[trace.shape]
    for model in sorted(set(models.tolist()) - {""}):
        yield model, models == model


def share(mean: float, other: float) -> float:
    """Return a mean as a share of another one, in percent."""
    return 100 * max(MINUTE, mean) / max(MINUTE, other)
