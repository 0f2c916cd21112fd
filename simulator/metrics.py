"""Computes from a replay's outcome how much GPU time was useful work, and how often gangs were split.

Useful run time is what neither a failure undid nor a restart took: ``run_s - lost_s``.

References
----------
Effective training time ratio: Kokolis et al., "Revisiting Reliability in Large-Scale Machine Learning Research Clusters"
(HPCA 2025); productive time over the time that passed, here weighted by GPUs.
"""

import numpy as np
from numpy.typing import NDArray

from simulator import outcomes
from simulator.collectives import crossings
from simulator.trace import jobs

type Rows = NDArray[np.bool_]
type Floats = NDArray[np.float64]


def useful_s(outcome: outcomes.Outcome) -> Floats:
    """Return the useful run time of every job."""
    useful: Floats = outcome.jobs.run_s - outcome.jobs.lost_s
    return useful


def effective_ratio(outcome: outcomes.Outcome, rows: Rows | None = None) -> float:
    """Return the effective training time ratio of the jobs that started: useful time over time since the first start.

    Time in the queue between two runs counts as lost, the wait before the first start does not.

    Parameters
    ----------
    rows : ndarray of bool, optional
        Only these jobs.
    """
    jobs = outcome.jobs
    started = jobs.starts > 0 if rows is None else rows & (jobs.starts > 0)
    weight = outcome.trace.gpus()[started]
    ended = np.where(np.isnan(jobs.end_s), outcome.end_s, jobs.end_s)
    passed = float((weight * (ended - jobs.start_s)[started]).sum())
    return float((weight * useful_s(outcome)[started]).sum()) / passed if passed else float("nan")


def goodput(outcome: outcomes.Outcome) -> float:
    """Return useful GPU time over GPU time in service, from the first submission to the end.

    Work that a worse placement slowed down counts as what it would have taken on the best one.
    """
    served = served_gpu_s(outcome)
    work = useful_s(outcome) / _stretch(outcome)
    return float((outcome.trace.gpus() * work).sum()) / served if served else float("nan")


def served_gpu_s(outcome: outcomes.Outcome) -> float:
    """Return the GPU time in service from the first submission to the end; without a record of it, by the samples."""
    if outcome.gpu_time is not None:
        return outcome.gpu_time.in_service_s(outcomes.arrivals(outcome.trace)[0], outcome.end_s)
    time, up = np.asarray(outcome.series.time_s), np.asarray(outcome.series.up_gpus)
    if not len(time):
        return 0.0
    return float((np.diff(np.append(time, max(outcome.end_s, time[-1]))) * up).sum())


def _stretch(outcome: outcomes.Outcome) -> Floats:
    """Return how many times as long finished jobs took as on the best placement; 1 for the others."""
    jobs = outcome.jobs
    known = (jobs.state == outcomes.State.FINISHED) & (jobs.reference_s > 0)
    return np.where(known, useful_s(outcome) / np.where(known, jobs.reference_s, 1.0), 1.0)


def split(outcome: outcomes.Outcome) -> Rows:
    """Return the communicating gangs whose last placement spanned several domains of a level of which one can hold them."""
    trace, level = outcome.trace, outcome.jobs.level
    wide = _communicating(trace) & (level >= 0) & (level < len(outcome.topology.tree.levels) - 2)
    least = np.zeros(len(trace.shapes), dtype=np.int64)
    for number in np.unique(trace.shape[wide]):
        least[number] = crossings.unsplit_level(outcome.topology, trace.shapes[number].gang)
    return wide & (level < least[trace.shape])


def split_share(outcome: outcomes.Outcome) -> float:
    """Return the share of the communicating gangs' work that ran `split`, in recorded GPU time."""
    work = outcome.trace.gpus() * outcome.jobs.reference_s * (_communicating(outcome.trace) & (outcome.jobs.starts > 0))
    return float(work[split(outcome)].sum() / work.sum()) if work.any() else 0.0


def _communicating(trace: jobs.Trace) -> Rows:
    return np.array([each.gang.size > 1 and each.gang.communicates for each in trace.shapes], dtype=np.bool_)[
        trace.shape
    ]


def gpu_types(trace: jobs.Trace) -> list[str]:
    """Return, per shape, the GPU types that its jobs ask for: ``any``, ``none``, or names joined by a bar."""
    types = []
    for job_shape in trace.shapes:
        wanted = [role.request for role in job_shape.gang.roles if role.request.gpus]
        named = sorted({model for pod in wanted for model in pod.gpu_models})
        types.append("none" if not wanted else "|".join(named) or "any")
    return types


def by_type(trace: jobs.Trace) -> dict[str, Rows]:
    """Return the jobs that ask for each GPU type, most jobs first."""
    labels = gpu_types(trace)
    rows = {name: np.array([label == name for label in labels], dtype=np.bool_)[trace.shape] for name in labels}
    return dict(sorted(rows.items(), key=lambda item: (-int(item[1].sum()), item[0])))
