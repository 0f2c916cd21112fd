"""Reads any table of jobs, given a mapping from job fields to its columns."""

import re
from collections.abc import Mapping

import numpy as np
import polars as pl

from scheduler.core.model.machine_models import gpu_products
from simulator.trace import cell_values, jobs, pods, repeats, tables, tres
from simulator.trace.formats import job_lists, slurm

URGENCY = {"spot": 0, "be": 0, "low": 0, "normal": 0, "hp": 10, "high": 10}
"""Priorities that are written as words."""

STEP = r"^\d[\d_+]*\.(batch|extern|interactive)$"
"""Steps of Slurm's jobs, which are no jobs."""

MISSING = ("", "nan", "nat", "none", "null", "na", "n/a", "<na>", "unknown", "-")
"""How programs write a time that there is not."""

STATES = ("state", "status", "job_state", "phase")
WAITING = ("pending", "waiting", "queued", "pd", "pend", "q", "qw", "queuing", "queueing", "unschedulable")
RUNNING = ("running", "run", "r", "active", "1", "")
"""States in which a job without an end still runs. Slurm's database has numbers."""

WITHDRAWN = r"^(cancel|ca$|killed|deleted|aborted|deadline)"

ID = re.compile(r"(^|_|job)(uu?)?id(raw)?($|_)|^job(_?(number|no|nr))?$")
"""The name of a column whose values are unique. The jobs of a sweep may share any other kind of name."""

SPOT_2026 = ("organization", "gpu_model", "gpu_request", "worker_num", "job_type")
"""Columns of Alibaba's trace of spot jobs, whose GPU model is the one that a job asked for; other tables have that it got."""

ROUNDING_S = 1.0
MOST = 0.9
"""Share of the jobs that waited whose duration counts the wait, from which the column is taken to mean that."""


def read(source: tables.Table, name: str, columns: Mapping[str, str], size: pods.PodSize = pods.DEFAULT) -> jobs.Trace:
    """Make a trace of a list of jobs.

    Parameters
    ----------
    columns : mapping of str to str
        Column by field, as `column_maps.guess` gives it.

    Raises
    ------
    TraceError
    """
    if tables.plain(columns.get("name", "")).replace("_", "") in ("jobid", "jobidraw"):
        source = source.without(source.text(columns["name"]).str.contains(STEP))
    for field in ("submit", "eligible", "start", "end", "duration", "wait"):
        source = source.emptied(columns[field], MISSING) if field in columns else source
    columns = _used(columns)
    source = _once(source, columns)
    submit = _moments(source, columns, "submit")
    start, end = _moments(source, columns, "start"), _moments(source, columns, "end")
    begin = start if submit is None else submit
    assert begin is not None
    if "duration" in columns:
        field = columns["duration"]
        duration = source.spans(field, job_lists.MAX_DURATION_S, float("nan"), _unit_s(source, columns, "duration"))
        if submit is not None and start is not None and np.isfinite(start).any():
            duration = _run_times(source, field, duration, (submit, start, end))
    else:
        assert end is not None
        duration = end - (begin if start is None else start)
        source.refuse(columns["end"], duration < 0, "the job ends before it starts")
    if start is not None and end is not None:
        duration = _with_running(source, duration, (begin, start, end))
    gpus, pod_gpus = _gpus(source, columns)
    models = source.text(columns["gpu_model"], "").to_list() if "gpu_model" in columns else []
    asked = set(SPOT_2026) <= {tables.plain(column) for column in source.frame.columns}
    requested_models = models if asked else []
    listed = job_lists.JobList(
        names=_names(source, columns),
        job_names=_job_names(source, columns),
        submit_s=begin,
        duration_s=np.where(_states(source).is_in(WAITING), np.nan, duration),
        gpus=gpus,
        pod_gpus=pod_gpus,
        needed_models=[(gpu_products.to_catalog_name(model),) if model else () for model in requested_models],
        tenants=source.text(columns["tenant"], "default").to_list() if "tenant" in columns else [],
        gpu_models=models,
        priority=_priority(source, columns),
        expected_s=_declared(source, columns) if "expected" in columns else None,
        eligible_s=_moments(source, columns, "eligible"),
        start_s=None if submit is None else start,
        waited_until_s=None if submit is None else _waited_until(source, start, end),
    )
    used = ", ".join(f"{field}={column}" for field, column in columns.items())
    source.notes.append(f"columns were taken so: {used}")
    return job_lists.trace(name, listed, size, source.sha256, source.file)


def _used(columns: Mapping[str, str]) -> dict[str, str]:
    """Drop the fields that others make redundant, so that the note names only columns that count."""
    unused = {
        "wait": "start" in columns or "submit" not in columns,
        "pods": "gpus" in columns and not tables.plain(columns["gpus"]).endswith("gres"),
    }
    return {field: column for field, column in columns.items() if not unused.get(field)}


def _once(source: tables.Table, columns: Mapping[str, str]) -> tables.Table:
    if "name" not in columns or source.frame[columns["name"]].n_unique() == len(source):
        return source
    if not ID.search(tables.plain(columns["name"])):
        return repeats.identical_once(source, columns["name"])
    unknown = np.full(len(source), np.nan)
    moments = (_moments(source, columns, field) for field in ("submit", "start", "end"))
    submit, start, end = (unknown if each is None else each for each in moments)
    duration = source.spans_or_null(columns["duration"]).to_numpy() if "duration" in columns else unknown
    ids = source.text(columns["name"]) + "@" + (source.text(columns["tenant"], "") if "tenant" in columns else "")
    return repeats.runs_once(
        source, ids, submit, np.where(_states(source).is_in(WAITING), np.nan, start), end, duration
    )


def _waited_until(source: tables.Table, start: jobs.Floats | None, end: jobs.Floats | None) -> jobs.Floats:
    """Return `JobList.waited_until_s`. Where there are no states, a job without a start is pending until its end."""
    states = _states(source)
    until = np.full(len(source), np.nan) if end is None else end
    unstarted = (states == "").to_numpy() & (False if start is None else np.isnan(start))
    pending = states.is_in(WAITING).to_numpy() | (unstarted & np.isnan(until))
    return np.where(pending, np.inf, np.where(unstarted | states.str.contains(WITHDRAWN).to_numpy(), until, np.nan))


def _moments(source: tables.Table, columns: Mapping[str, str], field: str) -> jobs.Floats | None:
    if field == "start" and "wait" in columns:
        wait = source.spans(columns["wait"], job_lists.MAX_DURATION_S, float("nan"), _unit_s(source, columns, "wait"))
        return source.instants(columns["submit"], job_lists.MAX_SUBMIT_S, float("nan")) + wait
    if field not in columns:
        return None
    return source.instants(columns[field], job_lists.MAX_SUBMIT_S, float("nan"))


def _unit_s(source: tables.Table, columns: Mapping[str, str], field: str) -> float:
    """Return the unit of a column of durations. Beside times in milliseconds, bare numbers may count those too."""
    column, first = columns[field], "submit" if "submit" in columns else "start"
    if stated := cell_values.unit_of(column, default=0.0):
        return stated
    if not source.counts_milliseconds(columns[first]):
        return 1.0
    numbers = source.spans_or_null(column, parse=lambda _: None).to_numpy()
    if np.isnan(numbers).all():
        return 1.0
    begin, end = _moments(source, columns, first), _moments(source, columns, "end")
    if field == "duration" and begin is not None and end is not None and (ended := np.isfinite(numbers + end)).any():
        if (numbers > end - begin + ROUNDING_S)[ended].mean() <= 0.5:
            return 1.0
        source.notes.append(f"numbers in {column} were read as milliseconds: as seconds, jobs would outlast their ends")
        return cell_values.UNITS_S["ms"]
    source.notes.append(
        f"numbers in {column} were read as seconds, although {columns[first]} counts milliseconds;"
        f" if they do too, call the column {column}_ms"
    )
    return 1.0


def _declared(source: tables.Table, columns: Mapping[str, str]) -> jobs.Floats:
    """Return declared run times; NaN where a cell is no duration, such as ``UNLIMITED``."""
    field = columns["expected"]
    unit_s = 60.0 if tables.plain(field) == "timelimitraw" else _unit_s(source, columns, "expected")
    values = source.spans_or_null(
        field, unit_s, slurm.elapsed if tables.plain(field) == "timelimit" else cell_values.span
    )
    cells = source.emptied(field, (*MISSING, *slurm.NEVER)).frame[field]
    source.note(values.is_null() & cells.is_not_null(), f"whose {field} is no duration, and is not used")
    if tables.plain(field) in ("timelimit", "time_limit") and cells.str.contains(r"^[\d.]+$").any():
        source.notes.append(
            f"numbers in {field} were read as seconds; if they are minutes, call the column {field}_min"
        )
    seconds = values.fill_null(float("nan")).to_numpy()
    return np.where((seconds > 0) & (seconds <= job_lists.MAX_DURATION_S), seconds, np.nan)


def _states(source: tables.Table) -> pl.Series:
    """Return the state of each job when the table was written, in lower case; "" if the table does not say."""
    state = next((column for column in source.frame.columns if tables.plain(column) in STATES), "")
    return tables.whole_numbers(source.text(state, "")).str.to_lowercase() if state else pl.Series([""] * len(source))


def _with_running(source: tables.Table, duration: jobs.Floats, times: tuple[jobs.Floats, ...]) -> jobs.Floats:
    """Return run times in which jobs that have started and not ended run until the newest moment of the table."""
    _, start, end = times
    states = _states(source)
    endless = np.isnan(duration) & np.isfinite(start) & np.isnan(end) & ~states.is_in(WAITING).to_numpy()
    running = endless & states.is_in(RUNNING).to_numpy()
    source.note(endless & ~running, "with a start and no end, whose GPU time is missing")
    if running.any():
        source.notes.append(job_lists.still_ran(int(running.sum())))
    end = np.where(running, np.nan_to_num(times).max(), end)
    return np.where(np.isnan(duration), end - start, duration)


def _run_times(
    source: tables.Table, field: str, duration: jobs.Floats, times: tuple[jobs.Floats, jobs.Floats, jobs.Floats | None]
) -> jobs.Floats:
    """Return run times without the wait, which some tables count too; NaN for a job that never started."""
    submit, start, end = times
    duration = np.where(np.isfinite(start), duration, np.nan)
    if end is None:
        return duration
    waited = np.isfinite(duration) & np.isfinite(end) & (start - submit > ROUNDING_S)
    whole = np.abs(duration - (end - submit)) <= ROUNDING_S
    if not waited.any() or whole[waited].mean() < MOST:
        return duration
    source.notes.append(f"{field} counts the wait too: jobs ran from their start to their end")
    return np.where(waited, end - start, duration)


def _names(source: tables.Table, columns: Mapping[str, str]) -> list[str]:
    if "name" not in columns:
        return [f"job-{row:06d}" for row in range(len(source))]
    return tables.whole_numbers(source.text(columns["name"])).to_list()


def _job_names(source: tables.Table, columns: Mapping[str, str]) -> list[str]:
    """Return `JobList.job_names`. Ids such as ``job-17`` would give all jobs one template."""
    if "job_name" in columns:
        return source.text(columns["job_name"], "").to_list()
    return _names(source, columns) if "name" in columns and not ID.search(tables.plain(columns["name"])) else []


def _gpus(source: tables.Table, columns: Mapping[str, str]) -> tuple[np.ndarray, np.ndarray]:
    """Return the GPUs of each job and of each of its pods, 0 where the table does not say the latter."""
    if "gpus" not in columns:
        each = _shares(source, columns["gpus_per_pod"], 64)
        pods_of = source.integers(columns["pods"], 0, job_lists.MAX_GPUS, 1) if "pods" in columns else 1
        return each * pods_of, each
    cells = source.text(columns["gpus"], "0")
    if cells.str.contains("gpu", literal=True).any():
        slurm.note_uncounted(source, [columns["gpus"]])
        listed = np.array([tres.gpus(words).number for words in cells.to_list()], dtype=np.int64)
        if tables.plain(columns["gpus"]).endswith("gres") and "pods" in columns:  # GRES are those of each node
            listed = listed * source.integers(columns["pods"], 0, job_lists.MAX_GPUS, 1)
        return listed, np.zeros(len(source))
    gpus = _shares(source, columns["gpus"], job_lists.MAX_GPUS)
    return gpus, np.where(gpus < 1, gpus, 0)


def _shares(source: tables.Table, field: str, most: int) -> jobs.Floats:
    """Return numbers of GPUs: whole ones, or a share of one. An empty cell gives NaN."""
    values = source.numbers(field, 0, most, float("nan"))
    source.refuse(field, (values > 1) & (values % 1 > 0), "neither whole GPUs nor a share of one")
    return values


def _priority(source: tables.Table, columns: Mapping[str, str]) -> np.ndarray | None:
    """Return priorities that are whole numbers or known words; others say nothing."""
    if "priority" not in columns:
        return None
    cells = source.text(columns["priority"], "0").str.to_lowercase()
    words = cells.replace_strict(URGENCY, default=None, return_dtype=pl.Int64)
    values = cells.cast(pl.Int64, strict=False).fill_null(words)
    if values.null_count():
        source.notes.append(f"priorities were not used: {columns['priority']} has other values than whole numbers")
    return None if values.null_count() else values.clip(-1_000_000_000, 1_000_000_000).to_numpy()
