"""Loads a record: what each job did, and when each node was in service. Times are Unix seconds."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import PurePath

import msgspec

from scheduler.core.model import fabrics, gangs
from scheduler.programs.observer import records
from simulator.fleet import dump
from simulator.trace import content, jobs, tables
from simulator.trace.formats import muster_columns, observed

LATEST_S = int(muster_columns.MAX_SUBMIT_S)


@dataclass(frozen=True, slots=True)
class Job:
    """A row of the record, with the times of `records.Job`. A job or pod that has not ended ends with the record."""

    gang: gangs.Gang
    state: records.JobState
    submit_s: int
    queued_s: int
    start_s: int
    end_s: int
    estimated: bool
    runs: tuple[records.PodRun, ...]
    outcome: str = ""

    def gpu_seconds(self, first_s: float, last_s: float) -> float:
        """Return what its pods held between two times."""
        return sum(run.gpus * overlap((run.start_s, run.end_s), (first_s, last_s)) for run in self.runs)


@dataclass(frozen=True, slots=True)
class History:
    """The jobs and nodes of a record, with the period that it covers and its gaps.

    Attributes
    ----------
    in_service : mapping of node to list of Interval
        Within the record's time; only for nodes of the fleet that give out whole GPUs.
    fleet : Fabric or None
        None where no node with accelerators was seen.
    schedules : bool
        Whether Muster was scheduling at the end.
    removed_rows : int
        How many rows were deleted from the trace after it was saved.
    """

    began_s: int
    ended_s: int
    gaps: tuple[records.Interval, ...]
    trimmed: bool
    jobs: tuple[Job, ...]
    fleet: fabrics.Fabric | None
    in_service: Mapping[str, list[records.Interval]]
    schedules: bool = False
    changes: tuple[records.Change, ...] = ()
    removed_rows: int = 0


def overlap(one: tuple[float, float], other: tuple[float, float]) -> float:
    """Return the seconds that two intervals share."""
    return max(0.0, min(one[1], other[1]) - max(one[0], other[0]))


def read(files: records.Files, folder: str = "") -> History:
    """Read an export or a copy of the observer's volume; `folder` is for messages.

    Raises
    ------
    BadInput
    """
    names = {name: str(PurePath(folder, name)) for name in records.FILES}
    state = records.read_state(content.text(names[records.STATE], files[records.STATE]), names[records.STATE])
    trace = files[records.TRACE]
    if not state.observed:
        raise records.RecordError("nothing is recorded yet", file=folder, remedy="see whether the observer is ready")
    if (latest := max(map(max, state.observed))) > LATEST_S:
        problem = f"observed has the time {latest}, which is not in Unix seconds"
        raise records.RecordError(problem, file=names[records.STATE], remedy="use the files as they were saved")
    if state.exported_jobs is None:
        state, trace = records.exported(state, records.committed(trace, state, names[records.TRACE]))
    began_s, ended_s = state.observed[0][0], state.observed[-1][1]
    every = tuple(_jobs(names[records.TRACE], trace, state)) if state.exported_jobs else ()
    fleet = _fleet(names[records.FLEET], files[records.FLEET], state) if state.nodes else None
    whole = {node.name for node in fleet.nodes() if node.gpus} if fleet else set()
    in_service = {
        name: [(max(start, began_s), end or ended_s) for start, end in history.in_service]
        for name, history in state.nodes.items()
        if name in whole and not history.sliced
    }
    gaps = tuple((before[1], after[0]) for before, after in zip(state.observed, state.observed[1:], strict=False))
    recent = tuple(job for job in every if job.end_s >= began_s)
    return History(
        began_s,
        ended_s,
        gaps,
        state.trimmed,
        recent,
        fleet,
        in_service,
        state.settings is not None,
        tuple(state.changes),
        (state.exported_jobs or 0) - len(every),
    )


def _fleet(file: str, data: bytes, state: records.State) -> fabrics.Fabric:
    """Read the dump with its taints, which other replays ignore: here the jobs have their tolerations."""
    fleet = dump.read(file, data, tuple(state.level_labels))
    if missing := sorted(state.nodes.keys() - set(fleet.graph)):
        problem = f"node {missing[0]} of {records.STATE} is missing"
        raise records.RecordError(problem, file=file, remedy="use the files of one record together")
    for top in content.documents(file, content.text(file, data), records.RecordError):
        for item in top.get("items", ()) if isinstance(top, dict) else ():
            if item.get("kind") == "Node" and (taints := (item.get("spec") or {}).get("taints")):
                vertex = fleet.graph.nodes[item["metadata"]["name"]]
                plain = tuple((each["key"], each.get("value", ""), each["effect"]) for each in taints)
                vertex["topology"] = replace(vertex["topology"], taints=plain)
    return fleet


def _jobs(file: str, data: bytes, state: records.State) -> Iterator[Job]:
    table = tables.of_bytes(file, data).need(records.FIRST_COLUMNS, records.COLUMNS)
    if len(table) > (state.exported_jobs or 0):
        problem = f"has {len(table)} jobs, but {records.STATE} says {state.exported_jobs}"
        raise records.RecordError(problem, file=file, remedy="remove the added rows, or save the record again")
    trace = muster_columns.read(table, "record")
    index = {name: job for job, name in enumerate(trace.names.tolist())}
    times = ("submit_s", "eligible_s", "start_s", "end_s")
    submit, queued, start, end = (table.integers(field, 0, LATEST_S, 0).tolist() for field in times)
    estimated, serves = (table.integers(field, 0, 1, 0).tolist() for field in ("estimated", "serves"))
    names = table.text("name").to_list()
    outcomes = table.text("outcome", "").to_list() if table.has("outcome") else [""] * len(names)
    declared = table.numbers("expected_s", 0, muster_columns.MAX_DURATION_S, 0).tolist()  # never the true run time
    for row, name in enumerate(table.text("state")):
        end_s = end[row] or state.observed[-1][1]
        gang = trace.gang(index[names[row]])
        gang = replace(
            gang,
            communicates=gang.communicates and (gang.size == 1 or gang.min_pods_to_start > 1),
            serves=bool(serves[row]),
            expected_s=declared[row],
            keeps_order=gang.name.partition("/")[0] in state.kueue_namespaces,
        )
        runs = tuple(msgspec.structs.replace(run, end_s=run.end_s or end_s) for run in observed.runs_of(table, row))
        known = submit[row], queued[row], start[row], end_s, bool(estimated[row])
        yield Job(gang, _state(table, row, name), *known, runs, outcomes[row])


def _state(table: tables.Table, row: int, name: str) -> records.JobState:
    try:
        return records.JobState(name)
    except ValueError as error:
        raise table.error(row, "state", "no state of a job", f"there are {', '.join(records.JobState)}") from error


def gpus(job: Job) -> float:
    """Return the GPUs that a job asks for."""
    return jobs.gpus_of(job.gang)
