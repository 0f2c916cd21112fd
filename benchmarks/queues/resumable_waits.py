"""The waits of `steady_waits` when a share of the jobs is resumable. Only the engine evicts, so it gets few cells."""

import functools
import itertools
import statistics
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import numpy as np

from benchmarks import figure, inputs
from benchmarks.queues import steady_arrivals, steady_waits, waits
from benchmarks.queues.steady_arrivals import Cell
from benchmarks.queues.steady_waits import DECLARED, GROUPS, LARGE, MEAN, PEER, UNDECLARED, WEIGHTED, WORST
from scheduler.inputs import policies
from simulator import defaults, replay, resumable_jobs
from simulator.trace import jobs

PERCENTS = (60, 30, 0)

LOAD, JOBS = 0.85, 45_000
"""Each group gets its cells with the fewest jobs at this load, up to this sum. Change it for time, never for results."""

LOST, EVICTIONS = "GPU time lost to evictions", "most evictions of one job"


def chosen(counts: dict[Cell, int]) -> list[Cell]:
    """Return the cells to replay, given the number of jobs in each: at least one."""
    ordered = sorted(counts, key=counts.__getitem__)
    return ordered[: max(1, sum(total <= JOBS for total in itertools.accumulate(sorted(counts.values()))))]


def replayed(trace: jobs.Trace, cell: Cell, percent: int) -> steady_waits.Measures:
    """Replay jobs without preemption until the last one arrives. `LOST` is in percent of the used GPU time."""
    if not percent:
        return steady_waits.replayed(trace, cell)
    outcome = replay.Replay(
        resumable_jobs.with_share(trace, percent),
        steady_waits.scoring(policies.DEFAULT, cell.gpus),
        replace(defaults.INSTALLED, preempt=False),
        broken=resumable_jobs.COSTS,
        until_s=float(trace.submit_s[-1]),
        learns=True,
    ).run()
    lost = 100 * np.dot(trace.gpus(), outcome.jobs.lost_s) / np.dot(trace.gpus(), outcome.jobs.run_s)
    costs = {LOST: float(lost), EVICTIONS: float(outcome.jobs.starts.max() - 1)}
    return steady_waits.measures(outcome, cell.largest) | costs


@dataclass(slots=True, eq=False)
class Bench:
    """The replays, each made when the first figure needs it."""

    given: Path | None = None
    seed: int = steady_waits.SEED
    results: steady_waits.Results = field(default_factory=dict)
    _cells: dict[str, list[Cell]] = field(default_factory=dict)

    def take(self, group: str, percent: int, rule: str, measure: str) -> tuple[float, str]:
        """Return a figure over the chosen cells of a group, and a note."""
        if group not in self._cells:
            cells = steady_arrivals.cells(GROUPS[group])
            self._cells[group] = chosen({cell: len(self._draw(cell)) for cell in cells if cell.load == LOAD})
        results = {cell: self._compared(cell, percent, rule) for cell in self._cells[group]}
        if measure == LOST:
            most = max(found[rule][EVICTIONS] for found in results.values())
            return statistics.fmean(found[rule][LOST] for found in results.values()), f"{EVICTIONS}: {most:.0f}"
        return steady_waits.summary(results, rule, measure)

    def _draw(self, cell: Cell) -> jobs.Trace:
        return steady_arrivals.draw(steady_arrivals.source(inputs.traces(self.given), cell.source), cell, self.seed)

    def _compared(self, cell: Cell, percent: int, rule: str) -> dict[str, steady_waits.Measures]:
        """Return the measures of a cell under the peer and under `rule`."""
        if cell not in self.results:
            self.results[cell] = {PEER: steady_waits.replayed(self._draw(cell), cell, steady_waits.PEER_POLICY)}
        found, name = self.results[cell], f"{percent} % resumable, {rule}"
        if name not in found:
            trace, began = self._draw(cell), time.process_time()
            found[name] = replayed(waits.declared(trace, self.seed) if rule == DECLARED else trace, cell, percent)
            values = {
                each: steady_waits.ratio(found, name, each) for each in (MEAN, WEIGHTED, LARGE) if each in found[name]
            }
            values |= {each: found[name][each] for each in (LOST, EVICTIONS) if percent}
            shown = ", ".join(f"{each} {value:.3g}" for each, value in values.items())
            took = f"{len(trace)} jobs in {time.process_time() - began:.0f} s"
            print(f"{cell}, {name} ({took}): {shown}", file=sys.stderr, flush=True)
        return {PEER: found[PEER], rule: found[name]}

    def as_json(self) -> dict[str, dict[str, steady_waits.Measures]]:
        """Return the measures of each cell that was replayed."""
        return {str(cell): found for cell, found in self.results.items()}


def measurements(made: Bench) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures of each share and group. Those without resumable jobs show how these few cells differ from all."""
    measures, rules = (MEAN, WORST, WEIGHTED, LARGE, LOST), (UNDECLARED, DECLARED)
    for percent, group, measure, rule in itertools.product(PERCENTS, GROUPS, measures, rules):
        take = functools.partial(made.take, group, percent, rule, measure)
        if measure == LOST:
            if percent:
                yield f"{percent} % resumable, {LOST}: largest gang {group}, {rule}", take
        elif percent == PERCENTS[0]:
            yield f"{percent} % resumable, {measure}, largest gang {group}: {rule}", take
        else:  # These have no bounds, so they share an entry.
            yield f"{percent} % resumable: {measure}, largest gang {group}, {rule}", take
