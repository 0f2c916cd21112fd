"""Job records of Slurm: ``sacct`` as table, with separators or as JSON.

Steps of jobs are no jobs. A job that still runs counts with the time that it has run, and one that waits as demand.
"""

import itertools
import re
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import numpy as np
import polars as pl

from scheduler.core.model.machine_models import gpu_products
from simulator.trace import bad_rows, cell_values, content, jobs, layouts, pods, repeats, tables, tres
from simulator.trace.formats import job_lists

RESOURCES = ("alloctres", "reqtres", "allocgres", "reqgres")
COMMAND = (
    "sacct --allusers --duplicates --parsable2"
    " --format=JobID,Account,Submit,Eligible,Start,End,ElapsedRaw,Timelimit,State,Reason,AllocTRES,ReqTRES"
)
WHOLE = f"{COMMAND} writes cells whole"
HEAD = 50
"""Lines that show how a table is made."""

RULE = re.compile(r"^-{2,}(\s+-{2,})*\s*$")
MOMENT = "squeue and scontrol have only the jobs of this moment, and so mostly long ones"
CUT = "cells are cut off, as the + at their end says"
COMPONENT = re.compile(r"^(\d+)\+\d+$")
"""The id of a component of a heterogeneous job."""

PRIORITY_CLASSES = 32
"""More distinct priorities than this were computed from age and fair share, which a replay would change."""

VARYING_PRIORITIES = "priorities were not used: they vary with age and fair share"

UNTRACKED = (
    "Slurm records GPUs only if AccountingStorageTRES in slurm.conf has gres/gpu; check it with scontrol show config,"
    " and export jobs that ran after it was set"
)

PENDING_TASKS = re.compile(r"^(\d+)_\[(\d{1,9}(?:-\d{1,9}(?::[1-9]\d*)?)?(?:,\d{1,9}(?:-\d{1,9})?)*)(?:%(\d+))?\]$")
"""The one record that the tasks of an array have until they start: its id, their indexes, and how many may run at once."""

CUT_TASKS = r"(,[\d-]*)?\.\.\."

MOST_TASKS = 100_000

PENDING, WITHDRAWN = r"(?i)^(pending|pd)$", r"(?i)^(cancelled|ca\b|deadline|dl$)"
HELD, DEFERRED = r"(?i)^job_?(held|hold|.requeued.in.held)", r"(?i)^(Dependency|BeginTime|JobArrayTaskLimit)"
"""The reasons of pending jobs that do not wait for resources."""

REFUSED = (
    r"(?i)^(PartitionTimeLimit|DependencyNever|BadConstraints|Invalid(Account|QOS)|(Account|QOS)NotAllowed|QOSMin"
    r"|(QOS|Assoc)Max\w*Per(Job|Node)|MaxMemPerLimit|Reservation(Deleted|Invalid)|BurstBufferOperation)"
)
"""The reasons of jobs that would not start in an empty cluster of any size. With the last three, Slurm holds the job."""

NO_REASONS = "waiting jobs may include some that are held or that Slurm would never start; add Reason to sacct --format"

RUNNING = ("RUNNING", "SUSPENDED")
NEVER = ("unknown", "none", "n/a", "", "invalid", "unlimited", "partition_limit", "partition limit")


def is_table(text: str) -> bool:
    """Return whether a text begins with a header of ``sacct``; that for people may have the job in any column."""
    first, _, rest = text.lstrip().partition("\n")
    if re.match(r"^\"?jobid(raw)?\"?\s*([|,;\t=]|\s\s*\w)", first, re.I):
        return True
    return bool(RULE.match(rest.partition("\n")[0]) and re.search(r"\bjobid(raw)?\b", first, re.I))


def is_list(columns: Iterable[str]) -> bool:
    """Return whether a table with these columns has job records."""
    plain = {_plain(column) for column in columns}
    return bool(plain & {"jobid", "jobidraw"}) and bool(plain & {*RESOURCES, "elapsedraw"})


def _plain(column: str) -> str:
    return tables.plain(column).replace("_", "")


def split(file: str, data: bytes) -> tables.Table:
    """Return a table of job records; that for people has a line of dashes below its header, which shows the widths."""
    lines = content.text(file, data).split("\n")
    if "=" in lines[0].partition(" ")[0]:
        raise jobs.TraceError(MOMENT, file=file, line=1, remedy=f"write the jobs with {COMMAND}")
    rule = next((number for number, line in enumerate(lines[:5]) if RULE.match(line)), 0)
    if not rule:
        widths = [len(record) for record in layouts.records(lines[:HEAD], ",")]
        if 1 < widths[0] < max(widths) and "=" in "".join(lines[1:HEAD]):
            raise jobs.TraceError(
                "commas part the columns, and the resources in them too", file=file, line=2, remedy=WHOLE
            )
        return tables.of_bytes(file, data, bad_rows.Skipped(bad_rows.OF_A_LOG))
    places = [match.span() for match in re.finditer("-+", lines[rule])]
    header = _cells(lines[rule - 1], places)
    rows = [
        (number, _cells(line, places))
        for number, line in enumerate(lines[rule + 1 :], rule + 2)
        if line.strip() and line not in lines[rule - 1 : rule + 1]
    ]
    cells = {str(name): [row[index] for _, row in rows] for index, name in enumerate(header)}
    numbers = np.array([number for number, _ in rows], dtype=np.int64)
    table = tables.rows_of(file, content.sha256(data), cells, rule + 2, numbers)
    for name, column in cells.items():
        if not any((cell or "").endswith("+") and not re.search(r"[.\[]", cell or "") for cell in column):
            continue
        if _plain(name) in (*RESOURCES, "jobid"):  # a step whose id is cut off looks like a job
            raise jobs.TraceError(CUT, file=file, field=name, remedy=WHOLE)
        if _plain(name) in ("account", "user"):
            table.notes.append(f"{name}: {CUT}; those that begin alike count as one")
    return table


def _cells(line: str, places: list[tuple[int, int]]) -> list[str | None]:
    """Split a line for people. Slurm counts bytes, cuts words to their width, and lets long times push what follows."""
    raw, pushed, cells = line.encode(), 0, []
    for start, end in places:
        stop = end + pushed
        while stop < len(raw) and raw[stop : stop + 1] != b" ":
            stop += 1
        cells.append(raw[start + pushed : stop].decode(errors="replace").strip() or None)
        pushed = stop - end if stop > end + pushed else pushed
    return cells


def read(source: tables.Table, name: str, size: pods.PodSize = pods.DEFAULT, tenant: str = "") -> jobs.Trace:
    """Make a trace of job records; the account is the tenant, unless another column is named.

    Raises
    ------
    TraceError
        The records have no GPUs or no times.
    """
    fields = {_plain(field): field for field in source.frame.columns}
    resources = [fields[field] for field in RESOURCES if field in fields]
    if not resources or "submit" not in fields or not {"elapsed", "elapsedraw", "end"} & set(fields):
        if not resources:
            lacking = "AllocTRES"
        elif "submit" not in fields:
            lacking = "Submit"
        else:
            lacking = "Elapsed"
        problem = "the records do not have it"
        remedy = f"write them with {COMMAND}; squeue has only the jobs of this moment"
        raise jobs.TraceError(problem, file=source.file, line=1, field=lacking, remedy=remedy)
    jobid = fields.get("jobid") or fields["jobidraw"]
    source = replace(source, frame=source.frame.with_columns(tables.whole_numbers(source.frame[jobid])))
    steps = source.frame[jobid].str.contains(r"^[^\[]*\.").fill_null(True)
    source.note(source.frame[jobid].is_null(), f"left out: {jobid} is empty")
    orphans = ~source.frame[jobid].str.replace(r"^([^\[]*?)\..*", "$1").is_in(source.frame[jobid].implode())
    source.note(orphans.fill_null(False), "left out: steps of jobs that the file does not have")
    source, throttled = _once(source.without(steps), fields, jobid)
    had, asked = [tres.Gpus(0, "")] * len(source), [""] * len(source)
    for field in reversed(resources):
        own = [tres.gpus(words) for words in source.text(field, "").to_list()]
        if field.lower().endswith("gres") and "nnodes" in fields:  # GRES are those of each node
            nodes = source.integers(fields["nnodes"], 0, 1_000_000, 1).tolist()
            own = [tres.Gpus(each.number * max(count, 1), each.model) for each, count in zip(own, nodes, strict=True)]
        had = [each if each.number else before for each, before in zip(own, had, strict=True)]
        if _plain(field).startswith("req"):  # what was allocated has a model also where any would have done
            asked = [each.model or before for each, before in zip(own, asked, strict=True)]
    note_uncounted(source, resources)
    needed = {model: _models(model, size) for model in set(asked) if model}
    running = int(_text(source, fields, "state").is_in(RUNNING).sum())
    if running:
        source.notes.append(job_lists.still_ran(running))
    earlier_s = _before_resizing_s(source, fields, jobid)
    source.note(earlier_s > 0, "of resized jobs, counted from the change of size")
    start = _moments(source, fields["start"]) + earlier_s if "start" in fields else None
    listed = job_lists.JobList(
        names=source.text(jobid).to_list(),
        submit_s=_moments(source, fields["submit"]),
        duration_s=_duration(source, fields) - earlier_s,
        gpus=np.array([each.number for each in had], dtype=np.int64),
        tenants=_text(source, fields, _plain(tenant) or ("account" if "account" in fields else "user")).to_list(),
        gpu_models=[each.model for each in had],
        needed_models=[needed.get(model, ()) for model in asked],
        expected_s=_limit(source, fields),
        priority=_priorities(source, fields),
        eligible_s=_eligible(source, fields, start),
        start_s=start,
        waited_until_s=_waited_until(source, fields, start),
        blocked=np.where(throttled, job_lists.HELD, _blocked(source, fields, jobid)).tolist(),
        without_gpus=UNTRACKED,
        job_names=source.text(fields["jobname"], "").to_list() if "jobname" in fields else [],
    )
    trace = job_lists.trace(name, _whole(listed), size, source.sha256, source.file)
    if "reason" not in fields and trace.backlog().any():
        source.notes.append(NO_REASONS)
    return trace


def _once(source: tables.Table, fields: dict[str, str], jobid: str) -> tuple[tables.Table, np.ndarray]:
    """Return one record for each run or pending task, and which tasks the limit of their array holds back."""
    cut = source.text(jobid).str.contains(CUT_TASKS)
    source.note(cut, "with a cut list of array tasks, whose rest is missing; export with SLURM_BITSTR_LEN=0")
    ids = source.text(jobid).str.replace(CUT_TASKS, "").to_list()
    arrays = {row: match for row, name in enumerate(ids) if (match := PENDING_TASKS.match(name))}
    if arrays:
        tasks = [_tasks(arrays[row]) if row in arrays else [name] for row, name in enumerate(ids)]
        source.refuse(jobid, [not 0 < len(own) <= MOST_TASKS for own in tasks], f"not 1 to {MOST_TASKS} array tasks")
        source = source.take(np.repeat(np.arange(len(ids)), list(map(len, tasks))))
        named = pl.Series(jobid, list(itertools.chain.from_iterable(tasks)))
        source = replace(source, frame=source.frame.with_columns(named))
    if source.frame[jobid].n_unique() < len(source):
        source = _newest(source, fields, jobid)
    free = {match[1]: int(match[3]) for match in arrays.values() if int(match[3] or 0)}
    throttled = np.zeros(len(source), dtype=np.bool_)
    if free:
        ids, running = source.text(jobid).to_list(), _text(source, fields, "state").is_in(RUNNING).to_numpy()
        waited = np.nan_to_num(_waited_until(source, fields, None))
        waiting = np.flatnonzero(
            ~running & ~(_duration(source, fields) > 0) & (waited > 0) & (_blocked(source, fields, jobid) == "")
        )
        for row in (*np.flatnonzero(running), *waiting[np.argsort(-waited[waiting], kind="stable")]):
            if (array := ids[row].partition("_")[0]) in free:
                free[array] -= 1
                throttled[row] = free[array] < 0
    return source, throttled


def _tasks(array: re.Match[str]) -> list[str]:
    spans = re.findall(r"(\d+)(?:-(\d+))?(?::(\d+))?", array[2])
    indexes = (n for first, last, step in spans for n in range(int(first), int(last or first) + 1, int(step or 1)))
    return [f"{array[1]}_{index}" for index in itertools.islice(indexes, MOST_TASKS + 1)]


def _newest(source: tables.Table, fields: dict[str, str], jobid: str) -> tables.Table:
    """Return the newest record of each run. A job that has ended keeps its record, so that one is the newest."""
    submit, start, end = (
        _moments(source, fields[field]) if field in fields else np.full(len(source), np.nan)
        for field in ("submit", "start", "end")
    )
    state, duration = _text(source, fields, "state"), _duration(source, fields)
    ended = np.where(state.is_in(RUNNING) | state.str.contains(PENDING), np.nan, np.nan_to_num(end))
    ids = source.text(jobid) + "@" + _text(source, fields, "cluster")
    start = start + _before_resizing_s(source, fields, jobid)
    return repeats.runs_once(source, ids, submit, np.where(duration > 0, start, np.nan), ended, duration)


def _before_resizing_s(source: tables.Table, fields: dict[str, str], jobid: str) -> jobs.Floats:
    """Return how much of each record's run time belongs to an earlier size of its job.

    A change of size adds a record that is submitted at that moment, and may keep the job's first start.
    """
    ids, resizing = source.text(jobid), _text(source, fields, "state").str.contains(r"(?i)^(resizing|rs)$")
    if "start" not in fields or not resizing.any():
        return np.zeros(len(source))
    early_s = np.fmax(_moments(source, fields["submit"]) - _moments(source, fields["start"]), 0.0)
    return np.where(ids.is_in(ids.filter(resizing).implode()), early_s, 0.0)


def _waited_until(source: tables.Table, fields: dict[str, str], start: jobs.Floats | None) -> jobs.Floats:
    """Return `JobList.waited_until_s`. Older versions give a job that was cancelled while pending a start at its end."""
    start = np.full(len(source), np.nan) if start is None else start
    end = _moments(source, fields["end"]) if "end" in fields else start
    state = _text(source, fields, "state")
    pending, withdrawn = (state.str.contains(words).to_numpy() for words in (PENDING, WITHDRAWN))
    if "state" not in fields and "start" in fields:
        pending, withdrawn = np.isnan(start) & np.isnan(end), np.isnan(start)
    return np.where(pending, np.inf, np.where(withdrawn, end, np.nan))


def _blocked(source: tables.Table, fields: dict[str, str], jobid: str) -> np.ndarray:
    """Return `JobList.blocked`.

    A reason stays in the record after it has ceased to apply. An eligible time shows that a dependency has ended, and
    a late one that a hold has. A requeued job gets a late one even while it is held.
    """
    reason = _text(source, fields, "reason")
    on_hold, deferred, refused = (reason.str.contains(words).to_numpy() for words in (HELD, DEFERRED, REFUSED))
    if "eligible" in fields:
        delay_s = _moments(source, fields["eligible"]) - _moments(source, fields["submit"])
        released = (delay_s > 1) & source.text(jobid).is_unique().to_numpy()
        on_hold, deferred = on_hold & ~released, np.isnan(delay_s)
    why = np.full(len(source), "", dtype=object)
    why[on_hold | deferred] = job_lists.HELD
    why[refused] = [
        f"Slurm would never start them, because of {each}" for each in reason.filter(refused).str.extract(r"(\w+)")
    ]
    return why


def note_uncounted(source: tables.Table, resources: list[str]) -> None:
    """Add notes about the accelerators in these columns that are no whole GPUs."""
    cells = [",".join(row) for row in source.frame.select(resources).fill_null("").rows()]
    for parts, has_parts in (("partitions", tres.has_partitions), ("shards or MPS shares", tres.has_shares)):
        if count := sum(map(has_parts, cells)):
            source.notes.append(f"{count} job{'s' * (count > 1)} had {parts} of GPUs, which are not counted")
    if others := sorted({name for cell in set(cells) for name in tres.OTHERS.findall(cell)}):
        source.notes.append(f"resources that are not counted: {', '.join(others)}")


def _models(gres_type: str, size: pods.PodSize) -> tuple[str, ...]:
    """Return the GPU models that a request for a type may mean, among them that of the nodes which have this type."""
    names = {
        *gpu_products.matching_model_names(gres_type),
        *(name for name in size.spellings if name.lower() == gres_type.lower()),
    }
    known = gpu_products.find_gpu_model(gres_type)
    return tuple(sorted(names | {known.name} if known else names))


def _whole(listed: job_lists.JobList) -> job_lists.JobList:
    """Return a list in which the components of a heterogeneous job are one job: Slurm starts them together."""
    parts: dict[tuple[str, float], list[int]] = {}
    for row, (name, submit) in enumerate(zip(listed.names, listed.submit_s.tolist(), strict=True)):
        component = COMPONENT.match(name)
        parts.setdefault((component[1], submit) if component else (name, -1.0 - row), []).append(row)
    if len(parts) == len(listed.names):
        return listed
    rows = list(parts.values())
    largest = [max(each, key=lambda row: int(listed.gpus[row])) for each in rows]
    needed = [{listed.needed_models[row] for row in each} for each in rows]
    return job_lists.JobList(
        names=[name for name, _ in parts],
        submit_s=listed.submit_s[largest],
        duration_s=np.array([np.max(listed.duration_s[each]) for each in rows]),
        gpus=np.array([listed.gpus[each].sum() for each in rows], dtype=np.int64),
        tenants=[listed.tenants[row] for row in largest],
        gpu_models=[listed.gpu_models[row] for row in largest],
        needed_models=[needs.pop() if len(needs) == 1 else () for needs in needed],
        expected_s=None if listed.expected_s is None else listed.expected_s[largest],
        priority=None if listed.priority is None else listed.priority[largest],
        eligible_s=None if listed.eligible_s is None else np.array([np.max(listed.eligible_s[each]) for each in rows]),
        start_s=None if listed.start_s is None else listed.start_s[largest],
        waited_until_s=None if listed.waited_until_s is None else listed.waited_until_s[largest],
        without_gpus=listed.without_gpus,
        job_names=[listed.job_names[row] for row in largest] if listed.job_names else [],
        blocked=[max(listed.blocked[row] for row in each) for each in rows],
    )


def of_json(file: str, digest: str, listed: list[Any]) -> tables.Table:
    """Return the table that ``sacct --json`` stands for."""
    rows: dict[str, list[str | None]] = {
        name: []
        for name in (
            *("JobID", "Account", "Submit", "Eligible", "Start", "ElapsedRaw", "TimelimitRaw", "Priority", "State"),
            *("End", "AllocTRES", "ReqTRES", "JobName", "Reason"),
        )
    }
    for number, job in enumerate(listed):
        if not isinstance(job, dict) or not isinstance(job.get("time"), dict):
            problem = MOMENT if isinstance(job, dict) and "submit_time" in job else f"job {number} has no times"
            raise jobs.TraceError(problem, file=file, field="time", remedy=f"write the jobs with {COMMAND}")
        time, resources = job["time"], job.get("tres") or {}
        state = (job.get("state") or {}).get("current", "")
        gang = job.get("het") or {}
        leader, offset = _value(gang.get("job_id")), _value(gang.get("job_offset")) or 0
        rows["JobID"].append(
            f"{leader}+{offset}" if leader else _array_id(job.get("array")) or str(job.get("job_id", number))
        )
        rows["JobName"].append(str(job.get("name") or "") or None)
        rows["TimelimitRaw"].append(str(_value(time.get("limit")) or "") or None)
        rows["Account"].append(str(job.get("account") or job.get("user") or "default"))
        rows["Submit"].append(str(_value(time.get("submission", 0))))
        rows["Eligible"].append(_moment(time.get("eligible")))
        rows["Start"].append(_moment(time.get("start")))
        rows["End"].append(_moment(time.get("end")))
        rows["Priority"].append(str(_value(job.get("priority")) or 0))
        rows["ElapsedRaw"].append(str(_value(time.get("elapsed", 0))))
        rows["State"].append(str(state[0] if isinstance(state, list) and state else state) or None)
        rows["Reason"].append(str((job.get("state") or {}).get("reason") or "") or None)
        rows["AllocTRES"].append(_tres(resources.get("allocated")))
        rows["ReqTRES"].append(_tres(resources.get("requested")))
    return tables.rows_of(file, digest, rows, 1)


def _array_id(array: Any) -> str:
    """Return the id that sacct's table has for a task or the pending tasks of an array; "" for any other job."""
    if not isinstance(array, dict) or not (leader := _value(array.get("job_id"))):
        return ""
    if not (tasks := str(array.get("task") or "")):
        return f"{leader}_{_value(array.get('task_id'))}"
    if re.fullmatch(r"0x[0-9a-fA-F]+", tasks):
        tasks = ",".join(str(index) for index, bit in enumerate(reversed(f"{int(tasks, 16):b}")) if bit == "1")
    limit = array
    for key in ("limits", "max", "running", "tasks"):
        limit = limit.get(key, {}) if isinstance(limit, dict) else {}
    return f"{leader}_[{tasks}]" if "%" in tasks else f"{leader}_[{tasks}%{_value(limit) or 0}]"


def _tres(resources: Any) -> str | None:
    """Write a list of resources as text."""
    rows = [row for row in resources or [] if isinstance(row, dict)]
    parts = [
        f"{str(row.get('type')).strip().lower()}{'/' if row.get('name') else ''}{row.get('name') or ''}={row.get('count')}"
        for row in rows
    ]
    return ",".join(parts) or None


def _value(value: Any) -> Any:
    """Return a number that newer versions wrap with whether it is set."""
    return value.get("number", 0) if isinstance(value, dict) else value


def _moment(value: Any) -> str | None:
    """Write a time of the JSON form, in which 0 and the largest numbers of 32 bits stand for none."""
    words = str(_value(value) or 0)
    is_none = re.fullmatch(r"\d+(\.0*)?", words) and not 0 < float(words) < job_lists.MAX_SUBMIT_S
    return None if is_none else words


def _eligible(source: tables.Table, fields: dict[str, str], start: jobs.Floats | None) -> jobs.Floats | None:
    """Return when dependencies, holds, begin times and the limits of arrays ended."""
    if "eligible" in fields:
        return _moments(source, fields["eligible"])
    waited = fields.get("planned") or fields.get("reserved")  # the time from eligible to start, by its two names
    if not waited or start is None:
        return None
    spans = _spans(source, waited)
    return np.where(np.isnan(start) & (spans > 0), _moments(source, fields["submit"]), start - spans)


def _priorities(source: tables.Table, fields: dict[str, str]) -> np.ndarray | None:
    """Return the priorities of jobs, if they are a few fixed classes."""
    if "priority" not in fields:
        return None
    values = source.text(fields["priority"], "0").cast(pl.Float64, strict=False).fill_nan(None).fill_null(0)
    if values.n_unique() <= PRIORITY_CLASSES:
        return values.clip(0, np.iinfo(np.int32).max).cast(pl.Int64).to_numpy()
    source.notes.append(VARYING_PRIORITIES)
    return None


def _text(source: tables.Table, fields: dict[str, str], field: str) -> pl.Series:
    return source.text(fields[field], "default") if field in fields else pl.Series(["default"] * len(source))


def _moments(source: tables.Table, field: str) -> jobs.Floats:
    """Return times, NaN where there is none yet."""
    return source.emptied(field, NEVER).instants(field, job_lists.MAX_SUBMIT_S, float("nan"))


def _duration(source: tables.Table, fields: dict[str, str]) -> jobs.Floats:
    """Return the run times. Start and End stand in for an empty cell of the elapsed time."""
    stated, field = _stated_duration(source, fields), fields.get("elapsedraw") or fields.get("elapsed")
    if not field or not {"start", "end"} <= fields.keys() or not source.frame[field].has_nulls():
        return stated
    between = _moments(source, fields["end"]) - _moments(source, fields["start"])
    return np.where(source.frame[field].is_null() & pl.Series(between > 0), between, stated)


def _stated_duration(source: tables.Table, fields: dict[str, str]) -> jobs.Floats:
    if "elapsedraw" in fields:
        return source.numbers(fields["elapsedraw"], 0, job_lists.MAX_DURATION_S, float("nan"))
    if "elapsed" in fields:
        cells = source.emptied(fields["elapsed"], NEVER).text(fields["elapsed"], "0:00")
        values = cell_values.spans(cells, elapsed)
        source.refuse(fields["elapsed"], values.is_null(), "no duration such as 1-04:30:00")
        return values.to_numpy()
    if "start" not in fields:
        problem = "the records do not have it"
        raise jobs.TraceError(problem, file=source.file, line=1, field="Start", remedy=f"write them with {COMMAND}")
    start, end = _moments(source, fields["start"]), _moments(source, fields["end"])
    source.refuse(fields["end"], end < start, "the job ends before it starts")
    return np.where(np.isnan(end), np.nanmax([*start, *end, 0.0]), end) - start  # a job without an end still runs


def elapsed(words: str) -> float | None:
    """Return seconds of Slurm's ``[days-][hours:]minutes:seconds``.

    Examples
    --------
    >>> elapsed("04:30"), elapsed("1-04:30:00")
    (270.0, 102600.0)
    """
    if short := re.match(r"^(\d+):(\d{2}(?:\.\d+)?)$", words.strip()):
        return float(short[1]) * 60 + float(short[2])
    return cell_values.span(words)


def _limit(source: tables.Table, fields: dict[str, str]) -> jobs.Floats | None:
    """Return the run times that submitters declared, NaN where there is no limit."""
    if "timelimitraw" in fields:
        field = fields["timelimitraw"]
        return source.emptied(field, NEVER).numbers(field, 0, 1e9, float("nan")) * 60
    if "timelimit" in fields:
        return _spans(source, fields["timelimit"])
    return None


def _spans(source: tables.Table, field: str) -> jobs.Floats:
    """Return durations, NaN where a cell has none."""
    cells = source.emptied(field, NEVER).text(field, "")
    values = cell_values.spans(cells, elapsed)
    source.note(values.is_null() & (cells != ""), f"whose {field} is no duration, and is not used")
    return values.fill_null(float("nan")).to_numpy()
