"""Interruptions and waits with and without node health, on InfiniteHBD's faults and ElasticFlow's jobs.

The faults are those of 400 nodes in 348 days. The job traces are far smaller, so each of their GPUs becomes a node, and
their two months are stretched to that period. Jobs of less than an hour are left out, which makes a replay quick.
"""

import functools
import itertools
import tempfile
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import numpy as np
import polars as pl

from benchmarks import figure, inputs
from benchmarks.queues import waits
from scheduler.core.gang import effects
from scheduler.core.placement import scorings
from scheduler.core.snapshot import topologies
from scheduler.inputs import policies
from simulator import defaults, faults, recorded_faults, replay
from simulator.fleet import fleets
from simulator.trace import jobs

NODES, PERIOD_S = 400, 348 * recorded_faults.DAY_S
LOAD = 0.8
"""Jobs are dropped at random from a trace that would request more than this share of the GPU time."""

LARGE = 8
SEEDS = 2

FLEET = """\
apiVersion: muster.dev/v1alpha1
kind: Fleet
metadata: {name: 400x8}
spec:
  levels: [rack]
  domains:
    - {name: rack, level: rack, count: 25, nodes: [{machine: hgx-h100, count: 16}]}
"""


@functools.cache
def scoring() -> scorings.Scoring:
    with tempfile.TemporaryDirectory() as folder:
        (path := Path(folder, "fleet.yaml")).write_text(FLEET)
        return scorings.compile_scoring(policies.load("muster"), topologies.compile_topology(fleets.read(str(path))))


def demand(path: Path, seed: int) -> jobs.Trace:
    rows, submitted = pl.read_csv(path).filter(pl.col("duration") >= waits.HOUR), pl.col("submission_time")
    stretch = PERIOD_S / (submitted.max() - submitted.min())
    times = ((each * stretch).cast(int) for each in (submitted - submitted.min(), pl.col("duration")))
    rows = rows.with_columns(*times, pl.col("num_gpu") * 8)
    load = (rows["duration"] * rows["num_gpu"]).sum() / (8 * NODES * PERIOD_S)
    with tempfile.TemporaryDirectory() as folder:
        rows.filter(np.random.default_rng(seed).random(len(rows)) < LOAD / load).write_csv(Path(folder, path.name))
        return waits.undeclared(waits.recorded(Path(folder, path.name)), seed)


def replayed(folder: Path, name: str, seed: int, independent: bool, health: bool) -> Counter[str]:
    """Return the sums of one replay. `independent` moves each outage to a random node."""
    outages = recorded_faults.read(folder / "infinitehbd" / "fault_trace.json")
    if independent:
        drawn = np.random.default_rng(seed).integers(NODES, size=len(outages))
        outages = tuple(replace(each, node=str(node)) for each, node in zip(outages, drawn, strict=True))
    broken = faults.Faults(checkpoint_s=3600, restart_s=600, recorded=outages, node_health=health)
    trace, sums = demand(folder / "elasticflow" / f"{name}.csv", seed), Counter[str]()

    def count(effect: effects.Effect, _now: float) -> None:
        if isinstance(effect, effects.Evict):
            sums["all interruptions"] += 1
            sums["interruptions of large gangs"] += len(effect.placement.nodes) >= LARGE

    outcome = replay.Replay(trace, scoring(), defaults.INSTALLED, broken=broken, seed=seed, decided=count).run()
    return sums + Counter({"jobs": len(trace), "hours of waiting": round(outcome.jobs.wait_s.sum() / waits.HOUR)})


def measurements(given: Path | None, seeds: int = SEEDS) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield by how many percent node health changes each sum."""

    @functools.cache
    def total(independent: bool, health: bool) -> Counter[str]:
        draws = itertools.product(waits.TRACES, range(seeds))
        return sum((replayed(inputs.traces(given), *draw, independent, health) for draw in draws), Counter())

    def change(independent: bool, measure: str) -> tuple[float, str]:
        off, on = total(independent, False), total(independent, True)
        return 100 * (on[measure] / off[measure] - 1), f"{off[measure]} to {on[measure]}, of {on['jobs']} jobs"

    for kind in ("recorded", "independent"):
        for measure in ("interruptions of large gangs", "all interruptions", "hours of waiting"):
            yield f"{measure}: {kind} faults", functools.partial(change, kind == "independent", measure)
