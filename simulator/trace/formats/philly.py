"""Microsoft's Philly trace as published: ``cluster_job_log``, a JSON list of jobs with their attempts.

References
----------
Jeon et al., "Analysis of Large-Scale Multi-Tenant GPU Clusters for DNN Training Workloads", ATC'19; msr-fiddle/philly-traces.
"""

import datetime
from dataclasses import replace
from typing import Any

import numpy as np

from simulator.trace import caveats, jobs, pods
from simulator.trace.formats import job_lists


def is_log(top: Any) -> bool:
    """Return whether a JSON document is the list of Philly's jobs."""
    return isinstance(top, list) and bool(top) and isinstance(top[0], dict) and {"jobid", "attempts"} <= set(top[0])


def read(file: str, top: list[Any], name: str, sha256: str, size: pods.PodSize = pods.DEFAULT) -> jobs.Trace:
    """Make a trace; the virtual cluster is the tenant, and the run time is that of all attempts.

    Notes
    -----
    An attempt without an end still ran when the log was written, if it is the last of its job.

    Raises
    ------
    TraceError
    """
    try:
        newest = {(job["jobid"], job["submitted_time"]): job for job in top}
        repeated = [job["jobid"] for job in top if newest[job["jobid"], job["submitted_time"]] is not job]
        top = list(newest.values())
        now = max((_time(attempt["end_time"]) for job in top for attempt in job["attempts"]), default=0.0)
        rows = [_row(job, now) for job in top]
        starts = [next(filter(None, (_time(each["start_time"]) for each in job["attempts"])), np.nan) for job in top]
        running = sum(_runs(job["attempts"]) for job in top)
        gaps = [job["jobid"] for job in top if _lacks_times(job["attempts"])]
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise jobs.TraceError(f"a job has an unexpected form ({error!r})", file=file) from error
    names, tenants, submit, duration, gpus = zip(*rows, strict=True)
    listed = job_lists.JobList(
        list(names), np.array(submit), np.array(duration), np.array(gpus, dtype=np.int64), list(tenants)
    )
    notes = caveats.note("job", "had attempts without a start or an end, whose GPU time is missing", gaps)
    notes += caveats.note("record", "left out: the log has the same job again", repeated)
    trace = job_lists.trace(name, replace(listed, notes=notes, start_s=np.array(starts)), size, sha256, file)
    return replace(trace, notes=(*trace.notes, job_lists.still_ran(running))) if running else trace


def _runs(attempts: list[Any]) -> bool:
    return bool(attempts and _time(attempts[-1]["start_time"]) and not _time(attempts[-1]["end_time"]))


def _lacks_times(attempts: list[Any]) -> bool:
    ended = attempts[:-1] if _runs(attempts) else attempts
    return not all(_time(attempt["start_time"]) and _time(attempt["end_time"]) for attempt in ended)


def _row(job: Any, now: float) -> tuple[str, str, float, float, int]:
    runs = [(_time(attempt["start_time"]), _time(attempt["end_time"])) for attempt in job["attempts"]]
    if _runs(job["attempts"]):
        runs[-1] = runs[-1][0], now
    duration = sum(max(end - start, 0.0) for start, end in runs if start and end)
    submit = _time(job["submitted_time"]) or next((start for start, _ in runs if start), float("nan"))
    gpus = max((sum(len(node["gpus"]) for node in attempt["detail"]) for attempt in job["attempts"]), default=0)
    return str(job["jobid"]), str(job["vc"]), submit, duration, gpus


def _time(words: str | None) -> float:
    """Return seconds since 1970, 0 for a time that is missing."""
    if not words or words == "None":
        return 0.0
    moment = datetime.datetime.fromisoformat(words)
    return (moment if moment.tzinfo else moment.replace(tzinfo=datetime.UTC)).timestamp()
