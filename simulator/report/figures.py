"""Computes summary statistics and curves from the outcome of a replay."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.common import lazy_imports
from simulator import metrics, outcomes, scenario
from simulator.trace import jobs, summary

with lazy_imports.deferred():  # Workers compute figures, and draw nothing.
    from simulator.report import plots

type Rows = NDArray[np.bool_]

BOUNDED_S = 600.0
"""Shorter run times count as this long in the bounded slowdown, so that trivial jobs do not rule the mean."""

COMPLETION, WEIGHTED = "completion time, mean (s)", "completion time, weighted by GPUs (s)"
GPU_HOURS, SPLIT, UTILISATION = "GPU-hours for the same work", "split work (% of gangs' work)", "utilisation (%)"


@dataclass(frozen=True, slots=True)
class Gangs:
    """Counts the jobs of several pods by their outcome. Each is in exactly one of the first five fields."""

    whole: int
    reduced: int
    refused: int
    waiting: int
    unexplained: int
    total: int

    @property
    def success(self) -> float:
        """Return the share that was placed whole (or with its minimum), or refused or kept waiting with a reason."""
        return 1 - self.unexplained / self.total if self.total else float("nan")


def submitted(outcome: outcomes.Outcome) -> Rows:
    """Return the jobs that arrived and were not refused for good."""
    state = outcome.jobs.state
    there: Rows = (state != outcomes.State.ABSENT) & (state != outcomes.State.REJECTED)
    return there


def sizes(trace: jobs.Trace) -> NDArray[np.int64]:
    """Return the GPUs of each job, rounded up."""
    return np.ceil(np.round(trace.gpus(), 6)).astype(np.int64)


def pods(trace: jobs.Trace) -> NDArray[np.int64]:
    """Return the pods of each job."""
    return np.array([job_shape.gang.size for job_shape in trace.shapes], dtype=np.int64)[trace.shape]


def gangs(outcome: outcomes.Outcome) -> Gangs:
    """Sort the gangs by what became of them."""
    state, size = outcome.jobs.state, pods(outcome.trace)
    several = (size > 1) & (state != outcomes.State.ABSENT)
    started = several & (outcome.jobs.starts > 0)
    refused = several & (state == outcomes.State.REJECTED)
    waiting = several & ~started & ~refused
    explained = np.zeros(len(state), dtype=np.bool_)
    explained[list(outcome.refusals)] = True
    minimum = np.array([job_shape.gang.min_pods_to_start for job_shape in outcome.trace.shapes], dtype=np.int64)[
        outcome.trace.shape
    ]
    whole = started & (outcome.jobs.placed == size)
    reduced = started & ~whole & (outcome.jobs.placed >= minimum)
    fates = [int(rows.sum()) for rows in (whole, reduced, refused & explained, waiting & explained)]
    total = int(several.sum())
    return Gangs(fates[0], fates[1], fates[2], fates[3], total - sum(fates), total)


def measures(outcome: outcomes.Outcome) -> dict[str, float]:
    """Return the figures by which replays are compared; lower is better but for those in `HIGHER`.

    `UTILISATION` has no better side, because jobs that run slowly raise it. An unfinished job counts its time so far.
    Sums that compiled code and the engine form in another order are rounded.
    """
    jobs, there = outcome.jobs, submitted(outcome)
    wait = jobs.wait_s[there] if there.any() else np.zeros(1)
    gpus, finished = outcome.trace.gpus(), jobs.state == outcomes.State.FINISHED
    large = there & (sizes(outcome.trace) >= 8)
    flow = (jobs.wait_s + jobs.run_s)[finished]
    slowdown = np.maximum(1.0, flow / np.maximum(jobs.reference_s[finished], BOUNDED_S))
    ring = jobs.reference_mb_s > 0
    completion = (jobs.wait_s + jobs.run_s)[there]
    return {
        COMPLETION: round(float(completion.mean()), 6) if there.any() else 0.0,
        WEIGHTED: round(float(np.average(completion, weights=gpus[there])), 6) if gpus[there].any() else 0.0,
        GPU_HOURS: gpu_hours(outcome),
        SPLIT: 100 * metrics.split_share(outcome),
        "wait, mean (s)": float(wait.mean()),
        "wait, p50 (s)": summary.percentile(wait, 50),
        "wait, p90 (s)": summary.percentile(wait, 90),
        "wait, p99 (s)": summary.percentile(wait, 99),
        "wait of jobs of 8 GPUs and more, mean (s)": float(jobs.wait_s[large].mean()) if large.any() else 0.0,
        "bounded slowdown, mean": float(slowdown.mean()) if len(slowdown) else 0.0,
        "makespan (s)": outcome.end_s - float(outcome.trace.submit_s[0]) if len(outcome.trace) else 0.0,
        # The engine and compiled code add these up in different orders, which shows in the last digits.
        UTILISATION: round(100 * utilisation(outcome), 9),
        "goodput (%)": round(100 * np.nan_to_num(metrics.goodput(outcome)).item(), 9),
        "effective training time (%)": 100 * np.nan_to_num(metrics.effective_ratio(outcome)).item(),
        "fragmentation (% of GPUs)": round(100 * fragmentation(outcome), 9),
        "bandwidth (% of the best)": 100 * share_of_best(outcome, ring),
        "jobs refused": float((jobs.state == outcomes.State.REJECTED).sum()),
        "jobs not finished": float(len(outcome.trace) - finished.sum() - (jobs.state == outcomes.State.REJECTED).sum()),
        "GPU-hours lost": float((gpus * jobs.lost_s).sum()) / 3600,
    }


HIGHER = frozenset({"goodput (%)", "effective training time (%)", "bandwidth (% of the best)"})


def gpu_hours(outcome: outcomes.Outcome) -> float:
    """Return the GPU-hours that jobs held, lost ones included, scaled from the finished work to that of the whole trace.

    It is rounded, so that the order of a sum makes no difference between policies.
    """
    trace, ran = outcome.trace, outcome.jobs
    gpus = trace.gpus() * (ran.state == outcomes.State.FINISHED)
    held_s = outcome.gpu_time.held_s if outcome.gpu_time else float((gpus * ran.run_s).sum())
    done_s = float((gpus * ran.reference_s * ran.placed / pods(trace)).sum())
    return round(held_s / done_s * float((trace.gpus() * trace.duration_s).sum()) / 3600, 6) if done_s else 0.0


def utilisation(outcome: outcomes.Outcome) -> float:
    """Return GPU time in use over GPU time in service while jobs arrived; the tail after that says little.

    Where all jobs arrive at once, there is only the tail.
    """
    if outcome.gpu_time is not None:
        first, last = outcomes.arrivals(outcome.trace)
        served = outcome.gpu_time.in_service_s(first, min(last, outcome.end_s))
        return outcome.gpu_time.in_use_s / served if served else 0.0
    ended = np.where(np.isnan(outcome.jobs.end_s), outcome.end_s, outcome.jobs.end_s)
    return share_in_use(outcome.trace, outcome.jobs.start_s, ended, outcome.topology.total_gpus)


def share_in_use(trace: jobs.Trace, start_s: jobs.Floats, end_s: jobs.Floats, fleet_gpus: int) -> float:
    """Return GPU time in use over that of a fleet, while jobs arrive; to the last end where all arrive at once.

    Parameters
    ----------
    start_s, end_s : ndarray of float64
        NaN for a job that never started.
    """
    if not len(trace):
        return 0.0
    first, last = float(trace.submit_s[0]), float(trace.submit_s[-1])
    if last == first:
        last = float(np.nan_to_num(end_s, nan=first).max())
    inside = np.minimum(end_s, last) - np.maximum(start_s, first)
    used = float((trace.gpus() * np.maximum(np.nan_to_num(inside), 0)).sum())
    return used / (fleet_gpus * (last - first)) if last > first else 0.0


def fragmentation(outcome: outcomes.Outcome) -> float:
    """Return free GPUs that the pods of the trace cannot use, over GPUs in service, while jobs arrived."""
    return _over_time(outcome, outcome.series.fragmented_gpus, outcome.series.up_gpus)


def _over_time(outcome: outcomes.Outcome, part: Sequence[float], of: Sequence[float]) -> float:
    """Return the ratio of two series' integrals up to the last arrival; to the end where that is also the first."""
    time = np.asarray(outcome.series.time_s)
    if len(time) < 2:
        return 0.0
    first, last = outcome.trace.submit_s[[0, -1]]
    inside = np.diff(np.minimum(time, last) if last > first else time)
    whole = float((inside * np.asarray(of)[:-1]).sum())
    return float((inside * np.asarray(part)[:-1]).sum()) / whole if whole else 0.0


def share_of_best(outcome: outcomes.Outcome, rows: Rows) -> float:
    """Return predicted bandwidth over that of the best placement of the empty fleet, mean over started jobs."""
    jobs = outcome.jobs
    known = rows & (jobs.starts > 0) & (jobs.reference_mb_s > 0) & (jobs.bandwidth_mb_s > 0)
    if not known.any():
        return 0.0
    return float((jobs.bandwidth_mb_s[known] / jobs.reference_mb_s[known]).mean())


def bins(size: NDArray[np.int64]) -> list[tuple[int, int]]:
    """Return sizes as bins: 0, 1, 2, 3-4, 5-8, ... of which each holds a job."""
    top = int(size.max(initial=0))
    edges = [(0, 0), (1, 1)] + [(high // 2 + 1, high) for high in (2**i for i in range(1, 32)) if high // 2 < top]
    return [(low, high) for low, high in edges if ((size >= low) & (size <= high)).any()]


def curves(runs: Sequence[scenario.Run], part: str, percent: bool = True) -> list[plots.Curve]:
    """Return one series of every run over time, of all GPUs in per cent where asked."""
    made = []
    for run in runs:
        series = run.outcome.series
        scale = 100 / max(1, run.outcome.topology.total_gpus) if percent else 1.0
        y = np.asarray(getattr(series, part), dtype=np.float64) * scale
        made.append(plots.Curve(run.outcome.policy, np.asarray(series.time_s, dtype=np.float64), y))
    return made


def wait_curves(runs: Sequence[scenario.Run]) -> list[plots.Curve]:
    """Return the distribution of waits of every run."""
    made = []
    for run in runs:
        wait = np.sort(run.outcome.jobs.wait_s[submitted(run.outcome)])
        share = np.arange(1, len(wait) + 1) / max(1, len(wait))
        made.append(plots.Curve(run.outcome.policy, np.concatenate(([0.0], wait)), np.concatenate(([0.0], share))))
    return made
