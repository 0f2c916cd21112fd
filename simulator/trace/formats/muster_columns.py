"""Reads and writes Muster's own trace format, a CSV or Parquet table with one row for each job.

A job of equal pods needs no more than ``name, submit_s, duration_s, gpus``. Gangs with several roles, or with
constraints on a role, carry them as JSON in the column ``roles``, in place of the columns of one pod.
"""

import json
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

import numpy as np
import polars as pl
import pydantic

from scheduler.core.model import gangs, node_constraints, requests
from scheduler.core.model.machine_models import gpu_products
from simulator import whole_files
from simulator.trace import backlogs, caveats, job_names, jobs, pods, repeats, spreadsheets, tables

REQUIRED = ("name", "submit_s", "duration_s", "gpus")
JOB_COLUMNS = (
    "name",
    "submit_s",
    "duration_s",
    "expected_s",
    "tenant",
    "priority",
    "eligible_s",
    "start_s",
    "waited_s",
    "origin_s",
    "template",
)

POD_COLUMNS = {
    "pods": (1, 1, 100_000),
    "gpus": (0, 0, 64),
    "gpu_milli": (1000, 1, 1000),
    "nics": (0, 0, 64),
    "cpu_milli": (0, 0, 100_000_000),
    "memory_mib": (0, 0, 1 << 40),
}
"""Whole numbers of one pod: default, least, most."""

GANG_COLUMNS = {
    "min_member": (0, 0, 100_000),
    "preemptible": (1, 0, 1),
    "resumable": (0, 0, 1),
    "notice_s": (0, 0, 315_360_000),
    "communication_milli": (0, 0, 1000),
    "message_bytes": (0, 0, 1 << 50),
    "communicates": (1, 0, 1),
}
"""Whole numbers of the gang: default, least, most."""

FLAG_WORDS = {"true": "1", "yes": "1", "false": "0", "no": "0"}

TEXT_COLUMNS = (
    *("shape", "role", "mig", "gpu_models", "accelerators", "required_level", "preferred_level", "roles"),
    "recorded_on",
    "recorded_gpus",
    "assumed",
)
SHAPE_COLUMNS = (*POD_COLUMNS, *GANG_COLUMNS, *TEXT_COLUMNS)

MAX_SUBMIT_S = 4e9
MAX_DURATION_S = 10 * 365 * 86_400.0
MAX_PRIORITY = 2**31 - 1

ANYWHERE = node_constraints.NodeConstraints()
ROLES = pydantic.TypeAdapter(tuple[gangs.Role, ...])
KNOWN: dict[type, set[str]] = {
    kind: {field.name for field in fields(kind)}
    for kind in (gangs.Role, requests.PodRequest, gangs.TopologyConstraint, gangs.Segment, gangs.Spread)
}
PARTS = {
    "request": requests.PodRequest,
    "constraint": gangs.TopologyConstraint,
    "segment": gangs.Segment,
    "inner": gangs.Segment,
    "spread": gangs.Spread,
}


def read(source: tables.Table, name: str, size: pods.PodSize = pods.DEFAULT) -> jobs.Trace:
    """Make a trace of a table in our columns. `size` fills in what the column ``assumed`` names.

    Raises
    ------
    TraceError
    """
    source = _once(_on_one_clock(source.need(REQUIRED, (*JOB_COLUMNS, *SHAPE_COLUMNS))))
    shapes, shape_index = _shapes(source)
    by_roles = source.frame["roles"].is_not_null() if source.has("roles") else False
    source.note(~(source.frame["gpus"].is_not_null() | by_roles), "with an empty cell for gpus, counted without GPUs")
    tenants, tenant = source.codes("tenant", "default") if source.has("tenant") else (("default",), None)
    submit = source.since("submit_s", MAX_SUBMIT_S)
    began_s = float(source.instants("submit_s", MAX_SUBMIT_S)[0] - submit[0])
    duration, waited = _run_or_wait(source)
    origin_s = float(source.numbers("origin_s", 0, MAX_SUBMIT_S, 0).min()) if source.has("origin_s") else 0.0
    models = source.text("gpu_models", "").unique() if source.has("gpu_models") else ()
    return jobs.build(
        name,
        [pods.completed(each, size) for each in shapes],
        names=source.names("name"),
        submit_s=submit,
        duration_s=duration,
        waited_s=waited,
        templates=_templates(source),
        expected_s=_expected(source),
        eligible_s=_moments(source, "eligible_s", began_s),
        start_s=_moments(source, "start_s", began_s),
        began_s=began_s or origin_s,
        shape=shape_index,
        tenant=tenant,
        tenants=tenants,
        priority=source.integers("priority", -MAX_PRIORITY - 1, MAX_PRIORITY, 0) if source.has("priority") else None,
        sha256=source.sha256,
        notes=caveats.assumed_products(each.strip() for cell in models for each in cell.split("|")),
    )


def _on_one_clock(source: tables.Table) -> tables.Table:
    """Return a table whose times count from its earliest ``origin_s``. Joined files have several."""
    if not source.has("origin_s") or source.frame["origin_s"].n_unique() == 1:
        return source
    origin = source.numbers("origin_s", 0, MAX_SUBMIT_S)
    times = {
        field: source.instants(field, MAX_SUBMIT_S, np.nan) + (origin - origin.min())
        for field in ("submit_s", "eligible_s", "start_s")
        if source.has(field)
    }
    shifted = pl.DataFrame(times | {"origin_s": np.full(len(source), origin.min())}).fill_nan(None).cast(pl.String)
    return replace(source, frame=source.frame.with_columns(shifted.get_columns()))


def _once(source: tables.Table) -> tables.Table:
    """Count repeated records once. Without starts, two different rows of one name are more likely a mistake."""
    if (start := _moments(source, "start_s", 0.0)) is None:
        return repeats.identical_once(source, "name")
    submit = source.instants("submit_s", MAX_SUBMIT_S)
    return repeats.runs_once(source, source.text("name"), submit, start, *_run_or_wait(source))


def _run_or_wait(source: tables.Table) -> tuple[jobs.Floats, jobs.Floats]:
    """Return the run times, and the waits so far of the jobs that have none."""
    duration = source.spans("duration_s", MAX_DURATION_S, np.nan)
    waited = source.spans("waited_s", MAX_SUBMIT_S, np.nan) if source.has("waited_s") else np.full(len(source), np.nan)
    if (start := _moments(source, "start_s", 0.0)) is not None:
        submit = source.instants("submit_s", MAX_SUBMIT_S)
        waited = np.where(
            np.isnan(waited) & np.isnan(start), backlogs.latest(submit, start + duration) - submit, waited
        )
    remedy = "give a run time, or waited_s for a job that never started"
    source.refuse("duration_s", np.isnan(duration) & np.isnan(waited), "empty", remedy)
    return duration, np.where(np.isnan(duration), waited, np.nan)


def write(trace: jobs.Trace, path: Path) -> Path:
    """Write a trace as Parquet where the name ends in ``.parquet``, else as CSV; the file appears whole or not at all."""
    table_of_jobs = frame(trace)
    with whole_files.replacing(path) as partial:
        if path.suffix == ".parquet":
            table_of_jobs.write_parquet(partial)
        else:
            spreadsheets.write_csv(table_of_jobs, partial)
    return path


def frame(trace: jobs.Trace) -> pl.DataFrame:
    """Return a trace as a data frame in our columns, without the values that were assumed or estimated."""
    tenants = pl.Series("tenant", trace.tenants, dtype=pl.String)
    jobs = pl.DataFrame(
        {
            "name": pl.Series(trace.names.tolist(), dtype=pl.String),
            "submit_s": trace.submit_s,
            "duration_s": pl.Series(np.where(trace.backlog(), np.nan, trace.duration_s)).fill_nan(None),
            "expected_s": trace.expected_s,
            "tenant": tenants.gather(trace.tenant),
            "priority": trace.priority,
            # Without this column, a reader would derive templates from names that may be made up.
            "template": pl.Series(trace.job_templates().tolist(), dtype=pl.String).replace("", None),
        }
    )
    if trace.recorded_wait_s is not None:
        jobs = jobs.with_columns(pl.Series("start_s", trace.submit_s + trace.recorded_wait_s).fill_nan(None))
    if trace.has_eligible_times:
        jobs = jobs.with_columns(pl.Series("eligible_s", trace.submit_s))
    if trace.waited_s is not None:
        jobs = jobs.with_columns(pl.Series("waited_s", trace.waited_s).fill_nan(None))
    if trace.began_s:
        jobs = jobs.with_columns(origin_s=pl.lit(trace.began_s))
    rows = [_row(job_shape) for job_shape in pods.recorded(trace).shapes]
    kinds = dict.fromkeys((*POD_COLUMNS, *GANG_COLUMNS), pl.Int64) | dict.fromkeys(TEXT_COLUMNS, pl.String)
    per_shape = pl.DataFrame(rows, schema=kinds, orient="row")
    columns = [field for field in per_shape.columns if field in REQUIRED or not _is_default(per_shape[field])]
    return jobs.hstack(per_shape.select(columns)[trace.shape])


def _is_default(column: pl.Series) -> bool:
    """Return whether a column says nothing that a reader would not assume."""
    default = (POD_COLUMNS | GANG_COLUMNS).get(column.name)
    return bool((column == default[0]).all()) if default else column.is_null().all()


def _expected(source: tables.Table) -> jobs.Floats | None:
    """Return the declared run times; an empty cell, 0 and -1 declare nothing."""
    if not source.has("expected_s"):
        return None
    return np.maximum(source.numbers("expected_s", -1, MAX_DURATION_S, default=0), 0)


def _templates(source: tables.Table) -> list[str]:
    if source.has("template"):
        return source.text("template", "").to_list()
    return job_names.templates_of(source.text("name").to_list())


def _moments(source: tables.Table, field: str, began_s: float) -> jobs.Floats | None:
    return source.instants(field, MAX_SUBMIT_S, float("nan")) - began_s if source.has(field) else None


def _row(job_shape: jobs.JobShape) -> dict[str, Any]:
    """Return a shape as a row."""
    own, first = job_shape.gang, job_shape.gang.roles[0]
    in_columns = {name: getattr(first.request, name) for name in KNOWN[requests.PodRequest] & set(SHAPE_COLUMNS)}
    plain = own.roles == (gangs.Role(first.name, first.count, requests.PodRequest(**in_columns, nodes=ANYWHERE)),)
    pod = first.request if plain else requests.PodRequest()
    row = {name: getattr(pod, name) for name in ("gpus", "gpu_milli", "nics", "cpu_milli", "memory_mib", "mig")}
    row |= {
        "pods": first.count if plain else 1,
        "min_member": own.min_member,
        "preemptible": int(own.preemptible),
        "resumable": int(bool(own.resumable)),
        "notice_s": round(own.notice_s),
        "communication_milli": job_shape.communication_milli,
        "message_bytes": job_shape.message_bytes,
        "communicates": int(own.communicates),
        "shape": own.name,
        "role": first.name if plain else "",
        "gpu_models": "|".join(pod.gpu_models),
        "accelerators": "|".join(f"{kind}={count}" for kind, count in pod.accelerators),
        "required_level": own.constraint.required,
        "preferred_level": own.constraint.preferred,
        "recorded_on": job_shape.recorded_on,
        "recorded_gpus": job_shape.recorded_gpus,
        "assumed": " ".join(sorted(job_shape.assumed)),
        "roles": "" if plain else ROLES.dump_json(own.roles, exclude_defaults=True).decode(),
    }
    return {field: None if value == "" else value for field, value in row.items()}


def _shapes(source: tables.Table) -> tuple[list[jobs.JobShape], jobs.Ints]:
    """Return the distinct shapes and the one of each row."""
    columns = [field for field in SHAPE_COLUMNS if source.has(field)]
    bounds = POD_COLUMNS | GANG_COLUMNS
    flags = pl.col([field for field in ("preemptible", "resumable") if source.has(field)])
    source = replace(source, frame=source.frame.with_columns(flags.str.to_lowercase().replace(FLAG_WORDS)))
    _, shape_index, first = source.groups(columns)
    numbers = {
        field: source.integers(field, low, high, default)[first] if source.has(field) else [default] * len(first)
        for field, (default, low, high) in bounds.items()
    }
    texts = {
        field: source.text(field, "").gather(first).to_list() if source.has(field) else [""] * len(first)
        for field in TEXT_COLUMNS
    }
    made = []
    for i, row in enumerate(first.tolist()):
        cells = {field: int(column[i]) for field, column in numbers.items()}
        made.append(_shape(source, row, cells, {field: column[i] for field, column in texts.items()}, i))
    return made, shape_index


def _shape(source: tables.Table, row: int, numbers: dict[str, int], texts: dict[str, str], index: int) -> jobs.JobShape:
    try:
        roles = _roles(texts["roles"]) if texts["roles"] else (_role(numbers, texts),)
        template = gangs.Gang(
            name=texts["shape"] or f"shape-{index}",
            roles=roles,
            constraint=gangs.TopologyConstraint(texts["required_level"], texts["preferred_level"]),
            min_member=numbers["min_member"],
            preemptible=bool(numbers["preemptible"]),
            resumable=bool(numbers["resumable"]) or None,  # None follows the Tenant
            notice_s=float(numbers["notice_s"]),
            communicates=bool(numbers["communicates"]),
        )
        recorded = (texts["recorded_on"], texts["recorded_gpus"], _assumed(texts["assumed"]))
        return jobs.JobShape(template, numbers["communication_milli"], numbers["message_bytes"], *recorded)
    except pydantic.ValidationError as error:
        fault = error.errors()[0]
        place = ".".join(str(part) for part in fault["loc"])
        raise source.error(row, "roles", f"{place}: {fault['msg']}") from error
    except ValueError as error:
        field = "roles" if texts["roles"] else _blamed(str(error))
        raise source.error(row, field, str(error)) from error


def _assumed(words: str) -> frozenset[jobs.Assumed]:
    try:
        return frozenset(map(jobs.Assumed, words.lower().split()))
    except ValueError as error:
        raise ValueError(f"assumed: write any of {', '.join(jobs.Assumed)}, with spaces between them") from error


def _blamed(words: str) -> str:
    """Return the column that a refused request is about."""
    return next((field for field in (*SHAPE_COLUMNS, *REQUIRED) if words.startswith(field)), "gpus")


def _role(numbers: dict[str, int], texts: dict[str, str]) -> gangs.Role:
    """Return the one role that the columns of a pod describe."""
    pod = requests.PodRequest(
        cpu_milli=numbers["cpu_milli"],
        memory_mib=numbers["memory_mib"],
        gpus=numbers["gpus"],
        gpu_milli=numbers["gpu_milli"],
        mig=texts["mig"],
        nics=numbers["nics"],
        gpu_models=tuple(
            sorted(
                {gpu_products.to_catalog_name(name.strip()) for name in texts["gpu_models"].split("|") if name.strip()}
            )
        ),
        accelerators=tuple(sorted(_accelerator(part) for part in texts["accelerators"].split("|") if part)),
    )
    return gangs.Role(texts["role"] or "worker", numbers["pods"], pod)


def _accelerator(words: str) -> tuple[str, int]:
    kind, equals, count = words.rpartition("=")
    if not equals or not count.isdecimal():
        raise ValueError(f"accelerators: write kind=count, got {words!r}")
    return kind, int(count)


def _roles(words: str) -> tuple[gangs.Role, ...]:
    """Read roles from JSON, refusing keys that the model does not have."""
    try:
        rows = json.loads(words)
    except RecursionError as error:
        raise ValueError("roles: nested too deeply") from error
    for row in rows if isinstance(rows, list) else ():
        if isinstance(row, dict):
            _refuse_unknown(row, gangs.Role)
    return ROLES.validate_json(words)


def _refuse_unknown(row: dict[str, Any], kind: type) -> None:
    for key in row:
        if key not in KNOWN[kind]:
            raise ValueError(f"unknown key {key!r}; known are {', '.join(sorted(KNOWN[kind]))}")
        if isinstance(row[key], dict) and key in PARTS:
            _refuse_unknown(row[key], PARTS[key])
