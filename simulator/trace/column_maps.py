"""Maps the columns of any table to job fields, by a guess from their names, an option or a ``Columns`` document."""

import re
import textwrap
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Literal

import pydantic
import yaml

from scheduler.common import document
from simulator.trace import cell_values, jobs, tables

FIELDS = {
    "name": "job_id jobid id_job id job job_name jobname name uid uuid task_id pod pod_name workload run_id",
    "submit": "submit_s submit submitted submit_time submission_time submitted_time submit_timestamp submitted_at created"
    " time_submit created_at creation_time creationtime queued_at arrival arrival_time arrival_s eligible timestamp date",
    "eligible": "eligible_s eligible eligible_time eligible_at ready_time ready_at release_time released_at time_eligible",
    "start": "start_s start started start_time started_at begin begin_time scheduled_time running_since time_start",
    "end": "end_s end ended end_time ended_at finish finished finish_time finished_at completion_time completed_at"
    " deletion_time stop_time time_end",
    "duration": "duration_s duration elapsedraw elapsed runtime run_time run_time_s run_s walltime wall_time wallclock"
    " duration_seconds dauer laufzeit",
    "wait": "wait_s wait wait_time waiting_time waited queue_wait queue_wait_time queued_wait",
    "gpus": "gpus gpu gpu_num num_gpu num_gpus n_gpus ngpus gpu_count gpus_total total_gpus gpus_requested requested_gpus"
    " alloctres reqtres allocgres gres anzahl_gpus tres_alloc gres_alloc tres_req",
    "gpus_per_pod": "gpu_request gpus_per_pod gpus_per_worker gpus_per_node gpus_per_task",
    "pods": "worker_num workers num_workers pods replicas inst_num instances num_nodes nnodes node_num"
    " nodes node_count number_of_nodes alloc_nodes nodes_allocated",
    "tenant": "tenant vc account project team organization organisation org department namespace customer group queue_name"
    " user username owner id_user partition",
    "priority": "priority prio job_type",
    "expected": "expected_s timelimit timelimitraw time_limit requested_time walltime_limit",
    "gpu_model": "gpu_model gpu_type gpu_spec accelerator",
    "job_name": "job_name jobname name",
}
"""What a field is called in the tables of clusters, the surest names first."""

UNITS = {
    **dict.fromkeys(("duration", "wait", "expected"), rf"_(?:{'|'.join(cell_values.SPELLED.values())})$"),
    **dict.fromkeys(("submit", "eligible", "start", "end"), rf"_(?:{cell_values.SPELLED['ms']})$"),
}
"""The units in which the name of a field's column may end."""

REQUIRED = (("name",), ("submit", "start"), ("duration", "end"), ("gpus", "gpus_per_pod"))
"""A table needs one of each; without a name jobs are numbered."""

WORDS = {
    "name": "the job's id",
    "submit": "the time of submission",
    "duration": "the run time, or the end",
    "gpus": "the number of GPUs",
}


class Columns(pydantic.BaseModel):
    """The ``Columns`` document, which names the table's column for each job field."""

    model_config = pydantic.ConfigDict(frozen=True, extra="forbid")

    api_version: Annotated[Literal["muster.dev/v1alpha1"], pydantic.Field(alias="apiVersion")]
    kind: Literal["Columns"]
    spec: dict[str, str]


def guess(header: Sequence[str], given: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the column of each field that its name gives away; `given` has the user's, which win.

    Examples
    --------
    >>> guess(["Job name", "Team", "Submitted", "Duration (h)", "GPUs"])
    {'name': 'Job name', 'submit': 'Submitted', 'duration': 'Duration (h)', 'gpus': 'GPUs', 'tenant': 'Team'}
    """
    chosen = dict(given or {})
    free = [field for field in reversed(header) if field not in chosen.values()]
    for field, names in FIELDS.items():
        known = {_letters(re.sub(UNITS.get(field, ""), "", without_unit(_parted(each)))): each for each in free}
        known |= {_letters(without_unit(each)): each for each in free}
        column = next((known[name] for name in _letters(names).split() if name in known), None)
        if field not in chosen and column is not None and column not in chosen.values():
            chosen[field] = column
    return {field: chosen[field] for field in FIELDS if field in chosen}


def _parted(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", name)


def _letters(names: str) -> str:
    """Join the words of each name, so that ``SubmitTime`` is ``submit_time``. ``start_s`` must not become ``starts``."""
    return re.sub(r"_(?!s\b)", "", names)


def missing(columns: Mapping[str, str]) -> str:
    """Return the first field that a table needs and that has no column, "" if there is none."""
    return next((several[0] for several in REQUIRED[1:] if not any(field in columns for field in several)), "")


def refusal(source: tables.Table, field: str) -> jobs.TraceError:
    """Return the error for a table in which no column is known for a needed field."""
    remedy = f"name the column with --columns {field}=COLUMN; there are {listed(source)}"
    problem = f"no column is known to hold {WORDS[field]}"
    return jobs.TraceError(problem, file=source.file, line=max(source.first_line - 1, 1), field=field, remedy=remedy)


def listed(source: tables.Table) -> str:
    """Return the names of a table's columns, the first of very many."""
    return textwrap.shorten(", ".join(source.frame.columns), 400, placeholder=" …")


def check(source: tables.Table, given: Mapping[str, str]) -> dict[str, str]:
    """Return the columns by their names in the table, which may be in other letter case; refuse those that it lacks."""
    header = {tables.plain(column): column for column in reversed(source.frame.columns)}
    columns = {}
    for field, column in given.items():
        name = column if column in source.frame.columns else header.get(tables.plain(column))
        if name is None:
            remedy = f"there are {', '.join(source.frame.columns)}"
            raise jobs.TraceError(f"no column for {field}", file=source.file, field=column, remedy=remedy)
        columns[field] = name
    return columns


def parse(given: Iterable[str]) -> dict[str, str]:
    """Read what the user says: ``field=column`` each, or the path of a ``Columns`` document.

    Raises
    ------
    TraceError
    """
    chosen: dict[str, str] = {}
    for words in (part for each in given for part in each.split(",")):
        field, equals, column = words.partition("=")
        if equals:
            chosen[field.strip()] = column.strip()
        else:
            chosen |= document.read(Path(words), jobs.TraceError).check(Columns).spec
    unknown = [field for field in chosen if field not in FIELDS]
    if unknown:
        raise jobs.TraceError("no such field", field=unknown[0], remedy=f"fields are {', '.join(FIELDS)}")
    return chosen


def written(columns: Mapping[str, str]) -> str:
    """Return the document that says the same."""
    top = {"apiVersion": "muster.dev/v1alpha1", "kind": "Columns", "spec": dict(columns)}
    return yaml.safe_dump(top, sort_keys=False, allow_unicode=True)


def without_unit(name: str) -> str:
    """Return a column's plain name without a unit in brackets."""
    name = unicodedata.normalize("NFKC", name)  # Chinese and Japanese keyboards have wide brackets
    return tables.plain(name.partition("(")[0].partition("[")[0])
