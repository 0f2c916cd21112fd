"""Reads a trace in any supported format. The format is detected from the content, and only then from the file name."""

import functools
import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np

from scheduler.common import lazy_imports
from simulator.trace import bad_rows, column_maps, content, jobs, pods, pools, tables
from simulator.trace.formats import (
    alibaba,
    azure,
    burstgpt,
    elasticflow,
    gavel,
    mapped_columns,
    mooncake,
    muster_columns,
    observed,
    openb,
    pbs,
    philly,
    prometheus,
    slurm,
    slurm_database,
    swf,
    unread_formats,
)

with lazy_imports.deferred():  # It imports the readers of Kubernetes objects.
    from simulator.trace.formats import kubernetes


@dataclass(frozen=True, slots=True)
class Options:
    """The user's settings for what a trace does not record, such as the size of pods.

    Attributes
    ----------
    pod_size : PodSize
        For traces that know gangs only by their number of GPUs.
    processors_per_gpu : int
        For the standard workload format.
    capacity : Capacity, optional
        For traces of requests.
    columns : mapping of str to str
        Column by field, for tables of no known format: see `column_maps`.
    any_gpu_model : bool
        Jobs may run on other GPU models than they asked for.
    refusals : Refusals
        For a record of jobs.
    """

    pod_size: pods.PodSize = pods.DEFAULT
    processors_per_gpu: int = 1
    capacity: pools.Capacity | None = None
    columns: Mapping[str, str] = field(default_factory=dict)
    any_gpu_model: bool = False
    refusals: observed.Refusals = observed.Refusals()


type Reader = Callable[[tables.Table, str, Options], jobs.Trace]

READERS: dict[tuple[str, ...], Reader] = {
    muster_columns.REQUIRED: lambda source, name, o: muster_columns.read(source, name, o.pod_size),
    openb.COLUMNS: lambda source, name, _: openb.read(source, name),
    elasticflow.COLUMNS: lambda source, name, o: elasticflow.read(source, name, o.pod_size),
    gavel.COLUMNS: lambda source, name, o: gavel.read(source, name, o.pod_size),
    azure.COLUMNS: lambda source, name, o: pods.with_assumed_resources(
        azure.read(source, name, o.capacity), o.pod_size
    ),
    burstgpt.COLUMNS: lambda source, name, o: pods.with_assumed_resources(
        burstgpt.read(source, name, o.capacity), o.pod_size
    ),
    alibaba.TASKS_2020: lambda source, name, _: alibaba.tasks_2020(source, name),
    alibaba.INSTANCES_2025: lambda source, name, _: alibaba.instances_2025(source, name),
}
"""Reader by the columns that it needs."""

MAX_JSON_BYTES = 1 << 29

KNOWN_JSON = "known are kubectl get jobs,jobsets,pods,workloads -o json, sacct --json, Prometheus, Philly and Mooncake"


def read(path: Path, options: Options | None = None) -> jobs.Trace:
    """Read a trace; its name is that of the file without suffix.

    Raises
    ------
    TraceError
        Unreadable, of no known format, or refused by the reader of its format.
    """
    chosen = options or Options()
    trace = _read(path, chosen)
    return trace.on_any_gpus() if chosen.any_gpu_model else trace


def _read(path: Path, chosen: Options) -> jobs.Trace:
    """Read a trace as it is."""
    file, name = str(path), path.name.removesuffix(".gz").partition(".")[0]
    data = content.read(path, functools.partial(_check_head, path, chosen))
    if _is_table_file(path, data):
        return _of_table(tables.of_bytes(file, data), name, chosen)
    if content.is_document(head := content.head(file, data)):
        return _of_documents(file, data, name, chosen)
    if pbs.is_log(head):
        if unused := sorted(chosen.columns.keys() - {"tenant"}):
            raise jobs.TraceError("a PBS log has no columns", file=file, field=unused[0], remedy="name only the tenant")
        return pbs.read(file, data, name, chosen.pod_size, chosen.columns.get("tenant", ""))
    unread_formats.refuse(file, head)
    first = _first_line(head)
    if path.suffix == ".swf" or _is_swf(first):
        return _noted(
            swf.split(file, data), lambda own: swf.read(own, name, chosen.pod_size, chosen.processors_per_gpu)
        )
    if slurm.is_table(head):
        return _of_records(slurm.split(file, data), name, chosen)
    if separator := alibaba.separator_2020(first):
        headed = f"{separator.join(alibaba.TASKS_2020)}\n{content.text(file, data)}".encode()
        return _noted(
            tables.of_bytes(file, headed, bad_rows.Skipped()), lambda source: alibaba.tasks_2020(source, name)
        )
    if "".join(first.split("\t")[2:3]).startswith("-"):  # Gavel's files have the flag of a command there, and no header
        return _noted(gavel.raw(file, data), lambda own: gavel.read(own, name, chosen.pod_size))
    return _of_table(tables.of_bytes(file, data, bad_rows.Skipped()), name, chosen)


def columns_of(path: Path, given: Mapping[str, str]) -> tuple[tables.Table, dict[str, str]]:
    """Return a table and the columns that its fields would be taken from."""
    source = tables.of_bytes(str(path), content.read(path), bad_rows.Skipped())
    return source, column_maps.guess(source.frame.columns, column_maps.check(source, given))


def _is_table_file(path: Path, data: bytes) -> bool:
    return data.startswith((tables.PARQUET_MAGIC, *tables.WORKBOOK_MAGIC)) or path.suffix == ".parquet"


def _first_line(head: str) -> str:
    return head.lstrip().partition("\n")[0]


def _is_swf(first: str) -> bool:
    """Return whether a line is a comment or a job of the standard workload format, and no header of as many words."""
    return first.startswith(";") or (len(first.split()) == len(swf.FIELDS) and first[0].isdecimal())


def _check_head(path: Path, chosen: Options, head: bytes) -> None:
    """Refuse a large file whose beginning is of no known format, before it takes time and memory."""
    file = str(path)
    if _is_table_file(path, head):
        return
    text = content.text(file, head)
    first = _first_line(text)
    if content.is_document(text):
        if path.stat().st_size > MAX_JSON_BYTES and not _is_object(head.partition(b"\n")[0]):
            raise jobs.TraceError(f"a document of more than {MAX_JSON_BYTES} bytes", file=file, remedy="split it")
        return
    if pbs.is_log(text):
        return
    unread_formats.refuse(file, text)
    if _is_swf(first):
        swf.split(file, head)
    elif not slurm.is_table(text) and not alibaba.separator_2020(first) and "\t" not in first:
        _reader(tables.of_bytes(file, head, bad_rows.Skipped()), chosen)


def _is_object(line: bytes) -> bool:
    try:
        return isinstance(json.loads(line), dict)
    except ValueError, RecursionError:
        return False


def _of_documents(file: str, data: bytes, name: str, options: Options) -> jobs.Trace:
    """Read documents of JSON or YAML, or lines of JSON."""
    words = content.text(file, data)
    first = words.lstrip().partition("\n")[0]
    if _is_object(first.encode()) and (words.strip() != first.strip() or mooncake.FIELDS[1] in first):
        return pods.with_assumed_resources(mooncake.read(file, data, name, options.capacity), options.pod_size)
    try:
        tops = _joined_json(words) or content.documents(file, words, jobs.TraceError)
    except jobs.TraceError:
        if '"timestamp"' in first:
            return pods.with_assumed_resources(mooncake.read(file, data, name, options.capacity), options.pod_size)
        raise
    if all(isinstance(each, dict) and isinstance(each.get("jobs"), list) for each in tops) and len(tops) > 1:
        tops = [{"jobs": [job for each in tops for job in each["jobs"]]}]
    top = tops[0] if len(tops) == 1 else {"items": [item for each in tops for item in _items(each)]}
    return _of_document(file, top, name, content.sha256(data), options)


def _joined_json(words: str) -> list[Any]:
    """Return the objects of indented JSON files that were joined with cat; none for any other text."""
    parts = re.split(r"(?<=\n\})\s*(?=\{)", words) if re.search(r"\n\}\s*\{", words) else []
    try:
        return [json.loads(part) for part in parts]
    except ValueError, RecursionError:
        return []


def _items(top: Any) -> Any:
    """Return the objects of a list, or the one object."""
    items = top.get("items", top.get("pods", [top])) if isinstance(top, dict) else top  # pods: kube-scheduler-simulator
    return items if isinstance(items, list) else [items]


def _of_document(file: str, top: Any, name: str, digest: str, options: Options) -> jobs.Trace:
    size = options.pod_size
    if isinstance(top, dict) and str(top.get("apiVersion")).startswith("muster.dev/"):
        remedy = "muster-sim trace generate draws a trace from a Workload"
        raise jobs.TraceError("no trace", file=file, field="kind", value=str(top.get("kind")), remedy=remedy)
    if isinstance(top, dict) and "pbs_version" in top:
        raise jobs.TraceError(unread_formats.QSTAT, file=file, remedy=unread_formats.PBS_LOGS)
    if philly.is_log(top):
        return philly.read(file, top, name, digest, size)
    if result := prometheus.result_of(top):
        return prometheus.read(file, result, name, digest, size)
    if isinstance(top, dict) and isinstance(top.get("jobs"), list):
        return _noted(slurm.of_json(file, digest, top["jobs"]), lambda source: slurm.read(source, name, size))
    items = _items(top)
    if items and all(isinstance(item, dict) and "kind" in item for item in items):
        return kubernetes.read(file, items, name, digest, size)
    raise jobs.TraceError("JSON of no known kind", file=file, line=1, remedy=KNOWN_JSON)


def _of_records(source: tables.Table, name: str, options: Options) -> jobs.Trace:
    """Read a table that begins with the ids of jobs: it is Slurm's, or one that people made."""
    header = source.frame.columns
    if not slurm.is_list(header) and (options.columns or not column_maps.missing(column_maps.guess(header))):
        return _of_table(source, name, options)
    given = column_maps.check(source, options.columns)
    unused = ", ".join(f"{field}={column}" for field, column in given.items() if field != "tenant")
    if unused:
        source.notes.append(f"not used, as Slurm's records say it themselves: {unused}")
    return _noted(source, lambda own: slurm.read(own, name, options.pod_size, given.get("tenant", "")))


def _of_table(source: tables.Table, name: str, options: Options) -> jobs.Trace:
    return _noted(source, lambda own: _reader(own, options)(own, name, options))


def _noted(source: tables.Table, make: Callable[[tables.Table], jobs.Trace]) -> jobs.Trace:
    """Return a trace with the notes of its table, and without the few rows that its reader refuses."""
    while True:
        attempt = replace(source, notes=list(source.notes))
        try:
            trace = make(attempt)
        except bad_rows.RowError as error:
            source.skipped.errors.append(error)
            source = source.take(np.flatnonzero(~np.isin(source.lines(), (error.line, *error.others))))
            source.skipped.check(len(source))
        except jobs.TraceError:
            source.skipped.check(0)  # The rows that were skipped may be the cause.
            raise
        else:
            return replace(trace, notes=(*trace.notes, *attempt.notes, *source.skipped.notes()))


def _reader(source: tables.Table, options: Options) -> Reader:
    """Choose the reader that has all its columns, then a map of columns; else the nearest reader says what is missing.

    Raises
    ------
    TraceError
        No reader comes near, and the columns of a job are not recognised.
    """
    if slurm.is_list(source.frame.columns) and not options.columns:
        return lambda own, name, o: slurm.read(own, name, o.pod_size)
    if prometheus.is_table(source.frame.columns) and not options.columns:
        return lambda own, name, o: prometheus.read(own.file, prometheus.of_table(own), name, own.sha256, o.pod_size)
    have = {tables.plain(column) for column in source.frame.columns}
    if "pod_runs" in have and not options.columns:
        return lambda own, name, o: observed.read(own, name, o.pod_size, o.refusals)
    if observed.lacks_only_runs(have) and not options.columns:
        return lambda own, name, o: observed.read_without_runs(own, name, o.pod_size)
    if slurm_database.is_table(source.frame.columns):
        return lambda own, name, o: slurm_database.read(own, name, o.columns, o.pod_size)
    share = {columns: len(have & set(map(tables.plain, columns))) / len(columns) for columns in READERS}
    nearest = max(share, key=lambda columns: share[columns])
    if share[nearest] == 1 and not options.columns:
        return READERS[nearest]
    columns = column_maps.guess(source.frame.columns, column_maps.check(source, options.columns))
    lacking = column_maps.missing(columns)
    if not lacking:
        return lambda own, name, o: mapped_columns.read(own, name, columns, o.pod_size)
    if share[nearest] >= 0.5 and not options.columns:
        return READERS[nearest]
    if len(columns) < 2:
        raise jobs.TraceError("no known trace has this header", file=source.file, line=1, remedy=_remedy(source))
    raise column_maps.refusal(source, lacking)


def _remedy(source: tables.Table) -> str:
    if kubernetes.is_table(source.frame.columns[0]):
        return f"write objects whole with {kubernetes.COMMAND}"
    given = "--columns name=...,submit=...,duration=...,gpus=..."
    return f"say which columns hold what with {given}; there are {column_maps.listed(source)}"
