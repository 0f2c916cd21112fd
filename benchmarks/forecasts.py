"""Forecasts of starts: how many fall into the interval that was first said of the gang.

    python -m benchmarks.forecasts

Run times come from jobs that have ended before; the traces name neither owners nor templates.
"""

import functools
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import click
import numpy as np

from benchmarks import figure, inputs
from benchmarks.queues import waits
from scheduler.inputs import policies
from simulator import scenario
from simulator.collectives import runtimes
from simulator.fleet import fleets
from simulator.planning import start_forecasts

EVERY_S = 3 * 3600.0
FUTURES = 12
GOAL = 80.0
ALLOWED = 5.0
"""Percentage points by which the share of starts inside the interval may miss the goal."""


@functools.cache
def judged(path: Path, most: int = 0) -> tuple[start_forecasts.Judged, ...]:
    """Return the first forecasts of all gangs that waited, with their starts."""
    trace = waits.demand(path, most=most)
    trace = replace(trace, expected_s=np.zeros(len(trace)))
    made = scenario.Scenario(
        trace,
        fleets.read("80x8"),
        policies.load("muster"),
        scenario.target_of(trace),
        runtime=runtimes.by_name("none"),
    )
    return tuple(start_forecasts.Forecasts(made.replay(), EVERY_S, FUTURES).run())


def inside(path: Path, most: int = 0) -> tuple[float, str]:
    """Return the share of starts inside the interval."""
    starts = judged(path, most)
    if not starts:
        raise figure.Missing("no gang waited for long enough to have a forecast")
    early = sum(start.started_s < start.expected.earliest for start in starts) / len(starts)
    note = f"{len(starts)} gangs; {early:.0%} start before it"
    return 100 * sum(start.is_inside for start in starts) / len(starts), note


def measurements(given: Path | None, most: int = 0) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures of each trace, for as many of its jobs; 0 for all."""

    def share(name: str) -> tuple[float, str]:
        return inside(inputs.traces(given) / "elasticflow" / f"{name}.csv", most)

    for name in waits.TRACES:
        yield f"starts inside the 80 % interval: {name}", functools.partial(share, name)
        yield f"distance from 80 %: {name}", lambda name=name: abs(share(name)[0] - GOAL)


@click.command()
@click.option("--traces", type=click.Path(path_type=Path), help="Folder with elasticflow/.")
def command(traces: Path | None) -> None:
    """Say of each trace how many starts fall inside the 80 % interval; exit with 1 where that is not 75 to 85 %."""
    missed = False
    for name in waits.TRACES:
        try:
            share, note = inside(inputs.traces(traces) / "elasticflow" / f"{name}.csv")
        except figure.Missing as problem:
            raise click.ClickException(str(problem)) from problem
        missed |= abs(share - GOAL) > ALLOWED
        click.echo(f"{name}: {share:.1f} % inside the interval ({note})")
    raise SystemExit(int(missed))


if __name__ == "__main__":
    command()
