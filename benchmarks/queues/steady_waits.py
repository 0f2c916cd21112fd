"""Waits under the default queue, as multiples of those under a peer that starts whatever fits, oldest first.

A replay stops at the last arrival. If the cluster could empty, every starved gang would start then at no cost to others.
"""

import functools
import itertools
import statistics
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np

from benchmarks import figure, inputs
from benchmarks.queues import behind_kueue, steady_arrivals, waits
from benchmarks.queues.steady_arrivals import Cell
from scheduler.core.placement import scorings
from scheduler.inputs import policies
from simulator import compiled, defaults, outcomes, peers, workers
from simulator.trace import jobs

SEED = 1
GROUPS = {"10 %": (10,), "25 and 50 %": (25, 50), "80 and 100 %": (80, 100)}
"""Cells are summarised by the share of the cluster that their largest gang needs."""

PEER_POLICY = "kueue-tas-best-fit"
PEER, UNDECLARED, DECLARED, BEHIND_KUEUE = "peer", "undeclared", "declared", "behind Kueue"
ONE_NAME, ONE_NAME_DECLARED = "one name", "one name, declared"
CONFIGURED = "configured Kueue"
"""The peer with priority classes by the declared run times. These clusters have one flavor and one rack."""

PUBLIC = tuple(each for each in steady_arrivals.WORKLOADS if each[0] != steady_arrivals.GENERATED)
COMPLETIONS = {
    ONE_NAME: (PUBLIC, ONE_NAME),
    DECLARED: (PUBLIC, DECLARED),
    "teams": ((steady_arrivals.TEAMS,), UNDECLARED),
}
"""The workloads and the rule of each figure of completion times."""

KUEUE_CELLS = tuple(Cell("gavel-philly/2869ce.csv", 32, percent, 0.85) for percent in (50, 100))
"""A replay behind Kueue needs the engine, which is slow, so it gets only two cells with few jobs."""

COUNTED = (0.1, 0.75)
"""Jobs count if they arrive in this part of the time: the cluster has filled, and they have time to start."""

SLACK_H = 0.1
"""Added to both sides of a ratio, so that cells in which hardly anybody waits decide nothing."""

MEAN, WEIGHTED, P99, LARGE = "mean wait", "wait weighted by GPU-hours", "p99 of waits", "mean wait of large gangs"
COMPLETION = "mean completion time"
WORST, STUCK, IDLE = "mean wait in the worst cell", "large gangs that never start", "GPU time idle on reserved nodes"

type Measures = dict[str, float]
"""Waits in hours, and `STUCK` and `IDLE` in percent. Those of large gangs are absent if none counts."""

type Results = dict[Cell, dict[str, Measures]]


def measures(outcome: outcomes.Outcome, largest: int) -> Measures:
    """Summarise a replay that stopped at the last arrival. A gang is large if it exceeds half of `largest` GPUs."""
    trace, wait_h = outcome.trace, (outcome.jobs.wait_s + outcome.jobs.lost_s) / waits.HOUR
    assert (outcome.jobs.state != outcomes.State.REJECTED).all(), "a rejected job would count as one that never waited"
    first_s, last_s = (share * trace.submit_s[-1] for share in COUNTED)
    counts = (trace.submit_s >= first_s) & (trace.submit_s <= last_s)
    found = {
        MEAN: wait_h[counts].mean(),
        COMPLETION: (wait_h + trace.duration_s / waits.HOUR)[counts].mean(),
        WEIGHTED: np.average(wait_h, weights=counts * trace.gpus() * trace.duration_s),
        P99: np.percentile(wait_h[counts], 99),
    }
    if (large := counts & (trace.gpus() > largest / 2)).any():
        found |= {LARGE: wait_h[large].mean(), STUCK: 100 * np.isnan(outcome.jobs.start_s[large]).mean()}
    return {name: float(value) for name, value in found.items()}


@functools.cache
def scoring(policy: str, gpus: int) -> scorings.Scoring:
    """Return a policy on a cell's cluster, without knowledge of the jobs."""
    return scorings.compile_scoring(policies.load(policy), steady_arrivals.fleet(gpus))


def replayed(trace: jobs.Trace, cell: Cell, policy: str = policies.DEFAULT) -> Measures:
    """Replay jobs until the last one arrives, under a policy with its default queue but without preemption."""
    scored = scoring(policy, cell.gpus)
    queue = defaults.queue(scored.policy, preempt=False)  # Compiled code does not lend the nodes of a starving gang.
    run = compiled.CompiledReplay(trace, scored, queue).set_pod_mix_learning(policy == policies.DEFAULT)
    while coming := len(trace) - run.submitted_job_count:
        run.advance(min(coming, compiled.EVENTS_PER_CHUNK))
    return measures(run.build_outcome(), cell.largest) | {
        IDLE: 100 * run.reserved_idle_gpu_s / (cell.gpus * run.virtual_time_s)
    }


def compared(folder: Path, seed: int, cell: Cell, stopped: Callable[[], bool]) -> dict[str, Measures]:
    """Replay one draw of a cell under the peers and under Muster."""
    trace = steady_arrivals.draw(steady_arrivals.source(folder, cell.source), cell, seed)
    if cell.source == steady_arrivals.TEAMS[0]:
        return {PEER: replayed(trace, cell, PEER_POLICY), UNDECLARED: replayed(trace, cell)}
    trace = waits.named(trace)
    declared = waits.declared(trace, seed)
    found = {
        PEER: replayed(trace, cell, PEER_POLICY),
        UNDECLARED: replayed(trace, cell),
        DECLARED: replayed(declared, cell),
        ONE_NAME: replayed(waits.with_one_name(trace), cell),
        ONE_NAME_DECLARED: replayed(waits.with_one_name(declared), cell),
        CONFIGURED: replayed(peers.with_classes(declared), cell, PEER_POLICY),
    }
    if cell in KUEUE_CELLS:
        scored, until_s = scoring(policies.DEFAULT, cell.gpus), float(trace.submit_s[-1])
        run = behind_kueue.BehindKueue(trace, scored, defaults.INSTALLED, until_s=until_s, learns=True)
        found[BEHIND_KUEUE] = measures(run.run(), cell.largest)
    return found


def ratio(found: dict[str, Measures], rule: str, measure: str) -> float:
    """Return a time in one cell as a multiple of the peer's."""
    slack_h = 0 if measure == COMPLETION else SLACK_H
    return (found[rule][measure] + slack_h) / (found[PEER][measure] + slack_h)


def summary(results: Results, rule: str, measure: str) -> tuple[float, str]:
    """Return a figure over some cells, and a note. Ratios have a geometric mean, and percentages an arithmetic one."""
    if measure == WORST:
        return max((ratio(found, rule, MEAN), str(cell)) for cell, found in results.items())
    results = {cell: found for cell, found in results.items() if measure in found[rule]}
    if measure in (STUCK, IDLE):
        own, peer = ([found[each][measure] for found in results.values()] for each in (rule, PEER))
        return statistics.fmean(own), f"worst cell {max(own):.1f}; peer's mean {statistics.fmean(peer):.1f}"
    ratios = {cell: ratio(found, rule, measure) for cell, found in results.items()}
    public = statistics.geometric_mean(ratios[cell] for cell in ratios if cell.source != steady_arrivals.GENERATED)
    return statistics.geometric_mean(ratios.values()), f"{len(ratios)} cells; public traces alone {public:.2f}"


@dataclass(slots=True, eq=False)
class Bench:
    """The replays of all cells, made when the first figure needs them."""

    given: Path | None = None
    seed: int = SEED
    results: Results = field(default_factory=dict)

    def take(self, cells: tuple[Cell, ...], rule: str, measure: str) -> tuple[float, str]:
        """Return the `summary` of some cells."""
        if not self.results:
            self._replay()
        return summary({cell: self.results[cell] for cell in cells}, rule, measure)

    def _replay(self) -> None:
        workloads = (*steady_arrivals.WORKLOADS, steady_arrivals.TEAMS)
        cells = list(steady_arrivals.cells(list(itertools.chain(*GROUPS.values())), workloads))
        work = functools.partial(compared, inputs.traces(self.given), self.seed)
        for cell, found in zip(cells, workers.answers(work, cells, workers.default()), strict=True):
            self.results[cell] = found
            means = ", ".join(f"{rule} {own[MEAN]:.2f} h" for rule, own in found.items())
            print(f"{len(self.results)}/{len(cells)} {cell}: {means}", file=sys.stderr, flush=True)

    def as_json(self) -> dict[str, dict[str, Measures]]:
        """Return the measures of each cell that was replayed."""
        return {str(cell): found for cell, found in self.results.items()}


def measurements(made: Bench) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures of each group of cells."""
    for group, percents in GROUPS.items():
        cells = tuple(steady_arrivals.cells(percents))
        for measure, rule in itertools.product(
            (MEAN, WORST, WEIGHTED, P99, LARGE, STUCK, IDLE), (UNDECLARED, DECLARED)
        ):
            yield f"{measure}, largest gang {group}: {rule}", functools.partial(made.take, cells, rule, measure)
        for rule in (ONE_NAME, ONE_NAME_DECLARED, CONFIGURED):  # These have no bounds, so they share entries.
            take = functools.partial(made.take, cells, rule)
            for measure in (MEAN, WORST, WEIGHTED, P99, LARGE):
                yield f"{rule}: {measure}, largest gang {group}", functools.partial(take, measure)
            yield f"{STUCK}: {rule}, largest gang {group}", functools.partial(take, STUCK)
        for name, (workloads, rule) in COMPLETIONS.items():
            take = functools.partial(made.take, tuple(steady_arrivals.cells(percents, workloads)), rule)
            yield f"{COMPLETION}, largest gang {group}: {name}", functools.partial(take, COMPLETION)
            yield f"{STUCK}: public traces, {name}, largest gang {group}", functools.partial(take, STUCK)
    for measure in (MEAN, LARGE):
        yield f"{BEHIND_KUEUE}: {measure}", functools.partial(made.take, KUEUE_CELLS, BEHIND_KUEUE, measure)
