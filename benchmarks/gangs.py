"""Gangs with departures on public traces: waits and predicted bandwidth under our policy and two that others use."""

import contextlib
import functools
from collections.abc import Iterator
from pathlib import Path

from benchmarks import figure, inputs
from scheduler.core.placement.pricing import targets
from scheduler.inputs import policies
from simulator import defaults, scenario
from simulator.collectives import runtimes
from simulator.compiled import NeedsEngineError
from simulator.fleet import fleets
from simulator.report import figures
from simulator.trace import pods, traces

TRACES = ("cluster04", "cluster07")
POLICIES = ("muster", "kueue-tas-best-fit", "dra-first-fit")
MEASURES = {
    "mean wait": ("wait, mean (s)", 3600.0),
    "wait p90": ("wait, p90 (s)", 3600.0),
    "wait p99": ("wait, p99 (s)", 3600.0),
    "bandwidth of the best": ("bandwidth (% of the best)", 1.0),
}
"""Figures, with the name of each in reports and what it is divided by."""


@functools.cache
def measured(path: Path, policy: str, compiled: bool = False) -> dict[str, float]:
    """Replay a trace as `muster-sim replay` does, on 80 nodes with 8 GPUs each."""
    trace = traces.read(path, traces.Options(pod_size=pods.PodSize(8)))
    made = scenario.Scenario(
        trace,
        fleets.read("80x8"),
        policies.load(policy),
        targets.TargetWorkload(()),
        defaults.queue(policies.load(policy)),
        learns=True,
        runtime=runtimes.by_name("collectives"),
    )
    if compiled:
        with contextlib.suppress(NeedsEngineError):
            return figures.measures(scenario.run_compiled(made).outcome)
    return figures.measures(scenario.run(made).outcome)


def measurements(given: Path | None) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures of each trace and policy."""

    def take(name: str, policy: str, measure: str) -> float:
        key, divisor = MEASURES[measure]
        return measured(inputs.traces(given) / "elasticflow" / f"{name}.csv", policy)[key] / divisor

    for name in TRACES:
        for policy in POLICIES:
            for measure in MEASURES:
                yield f"{measure}: {name}, {policy}", functools.partial(take, name, policy, measure)
