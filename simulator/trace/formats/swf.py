"""Standard workload format of the Parallel Workloads Archive: 18 numbers a line, -1 for unknown.

Processors of these machines are not GPUs. By default one processor becomes one GPU, so that the gangs keep their sizes;
`processors_per_gpu` changes that.

References
----------
Feitelson et al., "The Standard Workload Format", version 2.2.
"""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from simulator.trace import backlogs, bad_rows, content, jobs, pods, repeats, tables

FIELDS = (
    "job number",
    "submit time",
    "wait time",
    "run time",
    "allocated processors",
    "average CPU time",
    "used memory",
    "requested processors",
    "requested time",
    "requested memory",
    "status",
    "user",
    "group",
    "executable",
    "queue",
    "partition",
    "preceding job",
    "think time",
)
UNKNOWN = -1
CANCELLED = 5
BURSTS = ("2", "3", "4")
"""Status of a line that is one of the bursts of a job: to be continued, the last, or the last of a job that failed."""

MAX_PROCESSORS = 10_000_000
MAX_SUBMIT_S = 4e9
MAX_DURATION_S = 10 * 365 * 86_400.0

MANY_PROCESSORS = 64
PROCESSORS = (
    "the log counts processors, and each was taken for a GPU; --processors-per-gpu says how many there are for one"
)
NEVER_RAN = "jobs without a run time or processors were left out, cancelled before they started or badly logged"


def read(source: tables.Table, name: str, size: pods.PodSize = pods.DEFAULT, processors_per_gpu: int = 1) -> jobs.Trace:
    """Make a trace of a log; the user group is the tenant, the requested time is what the submitter declared.

    Notes
    -----
    Lines of single bursts of a job that was swapped out are left out: the job's own line sums them up.

    The requested processors count where the allocated are unknown. Jobs of which one or the run time is unknown never
    ran, as far as the log shows; they are left out with a note, unless they were cancelled after a wait.
    """
    bursts = source.frame["status"].is_in(BURSTS) & source.frame["job number"].is_in(
        source.frame["job number"].filter(~source.frame["status"].is_in(BURSTS)).implode()
    )
    source = source.without(bursts) if bursts.any() else source
    submitted, ran_s, wait_s = (source.numbers(FIELDS[at], UNKNOWN, _bound(FIELDS[at]), UNKNOWN) for at in (1, 3, 2))
    source = repeats.runs_once(source, source.text("job number"), submitted, submitted, ran_s, wait_s)
    numbers = {field: source.numbers(field, UNKNOWN, _bound(field), UNKNOWN) for field in FIELDS}
    wanted = np.where(numbers["allocated processors"] > 0, numbers["allocated processors"], numbers[FIELDS[7]])
    run = numbers["run time"]
    submit = numbers["submit time"]
    source.refuse("submit time", submit < 0, "every job needs a submit time")
    start = np.where(numbers["wait time"] >= 0, submit + numbers["wait time"], np.nan)
    eligible = _after_preceding(numbers, start)
    cancelled_at = np.where((numbers["status"] == CANCELLED) & (run <= 0), start, np.nan)
    waited = backlogs.waited_s(np.fmax(submit, eligible), cancelled_at, backlogs.latest(start))
    ran = ((run >= 0) | ~np.isnan(waited)) & (wanted > 0)
    if not ran.any():
        raise jobs.TraceError("no job of this log ran", file=source.file)
    gpus, shape_index = np.unique(-(-wanted[ran] // processors_per_gpu).astype(np.int64), return_inverse=True)
    groups, group = np.unique(numbers["group"][ran].astype(np.int64), return_inverse=True)
    return jobs.build(
        name,
        [pods.training(count, size) for count in gpus.tolist()],
        names=source.names("job number")[ran],
        submit_s=numbers["submit time"][ran],
        duration_s=run[ran],
        expected_s=np.maximum(numbers["requested time"][ran], 0),
        eligible_s=eligible[ran],
        waited_s=waited[ran],
        start_s=start[ran],
        shape=shape_index,
        tenant=group,
        tenants=[f"group-{number}" if number >= 0 else "default" for number in groups.tolist()],
        sha256=source.sha256,
        notes=[
            *([] if ran.all() else [f"{int((~ran).sum())} {NEVER_RAN}"]),
            *([PROCESSORS] if processors_per_gpu == 1 and wanted.max() > MANY_PROCESSORS else []),
        ],
    )


def _after_preceding(numbers: dict[str, jobs.Floats], start: jobs.Floats) -> jobs.Floats:
    """Return when the job that each job depends on had ended, with the think time; NaN without such a job."""
    ends = dict(zip(numbers["job number"].tolist(), (start + np.maximum(numbers["run time"], 0)).tolist(), strict=True))
    preceding = np.array([ends.get(number, np.nan) for number in numbers["preceding job"].tolist()])
    return np.asarray(preceding + np.maximum(numbers["think time"], 0))


def split(file: str, data: bytes) -> tables.Table:
    """Split a log into its fields, without the comments of its header."""
    lines, records = [], []
    skipped = bad_rows.Skipped(bad_rows.OF_A_LOG)
    for number, record in _records(file, data, skipped):
        lines.append(number)
        records.append(record)
    skipped.check(len(records))
    if not records:
        raise jobs.TraceError("the log has a header and no jobs", file=file)
    columns: dict[str, list[str | None]] = dict(zip(FIELDS, map(list, zip(*records, strict=True)), strict=True))
    table = tables.rows_of(file, content.sha256(data), columns, 1, np.array(lines, dtype=np.int64))
    return replace(table, skipped=skipped)


def _records(file: str, data: bytes, skipped: bad_rows.Skipped) -> Iterator[tuple[int, list[str]]]:
    """Yield the line number and the fields of every job."""
    for number, line in enumerate(content.text(file, data).split("\n"), start=1):
        record = line.split()
        if not record or line.lstrip().startswith(";"):
            continue
        if len(record) != len(FIELDS):
            problem = f"{len(record)} fields, the standard workload format has {len(FIELDS)}"
            skipped.errors.append(bad_rows.RowError(problem, file=file, line=number, remedy="comments begin with ;"))
            continue
        yield number, record


def _bound(field: str) -> float:
    if field == "submit time":
        return MAX_SUBMIT_S
    if field.endswith("processors"):
        return MAX_PROCESSORS
    return MAX_DURATION_S if field in ("run time", "requested time", "wait time") else 1e15
