"""An export of the job table of Slurm's accounting database, such as that of MIT Supercloud.

Unlike ``sacct``, the table has limits in minutes, 0 for a missing time, and resources by ids that differ between sites.

References
----------
SchedMD/slurm, the MySQL plugin of the accounting storage: the fields of ``job_table``.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace

import numpy as np
import polars as pl

from simulator.trace import column_maps, jobs, pods, tables
from simulator.trace.formats import job_lists, mapped_columns, slurm

NULL = ("null", "\\n")
NO_TIME = ("0", "0.0", "-1", "4294967294", "4294967295", *mapped_columns.MISSING)
BY_ID = r"^,?[0-9]{1,9}=[0-9]{1,20}(,[0-9]{1,9}=[0-9]{1,20})*$"
LAST_BUILT_IN = 1000
"""Greater ids are those of a site's own resources: GPUs, but also licenses and GPU memory."""

STATES = {"0": "pending", "4": "cancelled"}

REMEDY = "find gres/gpu with sacctmgr show tres, and pass --columns gpus={}:ID, or ID+ID to add up several types"


def is_table(header: Iterable[str]) -> bool:
    plain = set(map(tables.plain, header))
    return "time_start" in plain and not plain.isdisjoint(("id_job", "job_db_inx", "tres_alloc", "timelimit"))


def read(source: tables.Table, name: str, given: Mapping[str, str], size: pods.PodSize = pods.DEFAULT) -> jobs.Trace:
    """Make a trace, or raise `TraceError`. `given` has the user's columns; that of the GPUs may end in ``:ID+ID``."""
    with_ids = re.fullmatch(r"(.+):(\d+(?:\+\d+)*)", given.get("gpus", ""))
    chosen = {**given, "gpus": with_ids[1]} if with_ids else given
    columns = column_maps.guess(source.frame.columns, column_maps.check(source, chosen))
    if lacking := column_maps.missing(columns):
        raise column_maps.refusal(source, lacking)
    for field, column in columns.items():
        is_time = field in ("eligible", "start", "end", "expected")
        source = source.emptied(column, (*NULL, *NO_TIME) if is_time else NULL)
    plain = {tables.plain(each): each for each in source.frame.columns}
    if "tres_req" in plain and columns.get("gpus", "") == plain.get("tres_alloc"):  # A pending job has no allocation.
        requested = source.emptied(plain["tres_req"], NULL).frame[plain["tres_req"]]
        source = _with(source, columns["gpus"], source.frame[columns["gpus"]].fill_null(requested))
    if "array_task_pending" in plain and "name" in columns:
        source = _with_tasks(source, plain, columns["name"])
    if "state" in plain:
        source = _with(source, plain["state"], tables.whole_numbers(source.frame[plain["state"]]).replace(STATES))
    if "gpus" in columns and source.frame[columns["gpus"]].str.contains(BY_ID).any():
        source = _with(
            source, columns["gpus"], _gpus(source, columns["gpus"], with_ids[2].split("+") if with_ids else [])
        )
    if tables.plain(limit := columns.get("expected", "")) == "timelimit":
        seconds = source.spans_or_null(limit, 60.0, slurm.elapsed).cast(pl.String) + " s"
        source = _with(source, limit, seconds.fill_null(source.frame[limit]))
    if "priority" in columns and source.frame[columns["priority"]].n_unique() > slurm.PRIORITY_CLASSES:
        del columns["priority"]
        source.notes.append(slurm.VARYING_PRIORITIES)
    suspended = next((each for each in source.frame.columns if tables.plain(each) == "time_suspended"), "")
    if suspended and {"start", "end"} <= columns.keys() and "duration" not in columns:
        columns["duration"] = f"end-start-{suspended}"
        elapsed = pl.Series(_elapsed_s(source, columns, suspended)).fill_nan(None).cast(pl.Int64)
        source = _with(source, columns["duration"], elapsed)
    return mapped_columns.read(source, name, columns, size)


def _with_tasks(source: tables.Table, plain: Mapping[str, str], name: str) -> tables.Table:
    """Return a table with a row for each pending task of an array, up to the number that may run at once."""
    pending, limit = (
        source.emptied(plain[field], NULL).integers(plain[field], 0, slurm.MOST_TASKS, 0) if field in plain else 0
        for field in ("array_task_pending", "array_max_tasks")
    )
    counts = np.maximum(1, np.where(limit, np.minimum(pending, limit), pending))
    suffixes = pl.Series([f"_{task}" if task else "" for count in counts.tolist() for task in range(count)])
    source = source.take(np.repeat(np.arange(len(source)), counts))
    return _with(source, name, source.frame[name] + suffixes)


def _with(source: tables.Table, column: str, cells: pl.Series) -> tables.Table:
    return replace(source, frame=source.frame.with_columns(cells.cast(pl.String).alias(column)))


def _gpus(source: tables.Table, column: str, ids: list[str]) -> pl.Series:
    """Return the GPUs in lists such as ``1=8,2=64000,4=1,1001=2``."""
    cells = source.text(column, "1=0")
    source.refuse(column, ~cells.str.contains(BY_ID), "no list of resources such as 1=8,1001=2")
    amounts = [dict(re.findall(r"(\d+)=(\d+)", cell)) for cell in cells]
    own = sorted({key for each in amounts for key in each if int(key) > LAST_BUILT_IN})
    if set(own).isdisjoint(ids) if ids else len(own) != 1:
        problem = f"Slurm's database does not say which of the site's resources ({', '.join(own) or 'none'}) are GPUs"
        raise jobs.TraceError(
            problem, file=source.file, field=column, remedy=REMEDY.format(column) if own else slurm.UNTRACKED
        )
    if not ids:
        source.notes.append(
            f"resource {own[0]} of {column} is assumed to be gres/gpu; check it with sacctmgr show tres"
        )
    elif others := [key for key in own if key not in ids]:
        source.notes.append(f"resources of {column} that are not counted: {', '.join(others)}")
    return pl.Series([str(sum(int(each.get(key, 0)) for key in set(ids or own))) for each in amounts])


def _elapsed_s(source: tables.Table, columns: Mapping[str, str], column: str) -> jobs.Floats:
    """Return run times without the suspensions in `column`, as ``sacct`` counts them; NaN for a job without an end."""
    suspended = source.emptied(column, NULL).numbers(column, 0, job_lists.MAX_SUBMIT_S, 0)
    start, end = (source.instants(columns[field], job_lists.MAX_SUBMIT_S, np.nan) for field in ("start", "end"))
    # During a suspension, the column holds its beginning less the earlier suspensions.
    end = np.where(suspended >= start, suspended, end - np.clip(end - start, 0, suspended))
    return end - start
