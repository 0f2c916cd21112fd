"""Assumes that a share of a trace's jobs resume from checkpoints, to show what a team would gain by that."""

import hashlib
from dataclasses import replace

import numpy as np

from simulator import faults
from simulator.trace import jobs

COSTS = faults.Faults(save_s=120.0, resume_s=300.0)
"""What each move or eviction is assumed to cost such a job."""


def with_share(trace: jobs.Trace, percent: int, notice_s: float = COSTS.save_s) -> jobs.Trace:
    """Make random jobs resumable, with at least this notice, until `percent` of all but the services are.

    The draw is always the same, so a larger share contains a smaller one.
    """
    if not percent:
        return trace
    is_job = np.array([not job_shape.gang.serves for job_shape in trace.shapes], dtype=np.bool_)[trace.shape]
    already = of(trace) & is_job
    missing = max(0, round(is_job.sum() * percent / 100) - int(already.sum()))
    drawn = np.random.default_rng(0).permutation(np.flatnonzero(is_job & ~already))[:missing]
    changed, number = np.unique(trace.shape[drawn], return_inverse=True)
    added = (
        replace(each, gang=replace(each.gang, resumable=True, notice_s=max(each.gang.notice_s, notice_s)))
        for each in (trace.shapes[index] for index in changed)
    )
    job_shape = trace.shape.copy()
    job_shape[drawn] = len(trace.shapes) + number
    digest = hashlib.sha256(f"resumable {percent} {notice_s!r}\n{trace.sha256}".encode()).hexdigest()
    return replace(trace, shapes=(*trace.shapes, *added), shape=job_shape, sha256=digest)


def of(trace: jobs.Trace) -> np.ndarray:
    """Return which jobs are resumable."""
    return np.array([job_shape.gang.resumable for job_shape in trace.shapes], dtype=np.bool_)[trace.shape]


def assumption(percent: int, costs: faults.Faults = COSTS) -> str:
    """Return the sentence with which a result names its assumptions."""
    return (
        f"{percent} % of the jobs, drawn at random, count as resumable. When one is moved or evicted, it takes "
        f"{costs.save_s:g} s to save and {costs.restart_s + costs.resume_s:g} s to restart."
    )
