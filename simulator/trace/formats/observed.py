"""The record of a cluster's jobs: Muster's columns, and the time in which each pod held its GPUs."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec
import numpy as np
import polars as pl

from scheduler.common import lazy_imports
from scheduler.core.model import gangs, reasons, requests
from scheduler.programs.observer import records
from simulator.trace import backlogs, bad_rows, caveats, content, gpu_slices, jobs, pods, repeats, requeues, tables
from simulator.trace.formats import job_lists, muster_columns

with lazy_imports.deferred():  # They import the readers of Kubernetes objects.
    from simulator.trace.dumps import gpu_requests, workload_runs

COLUMNS = (*muster_columns.REQUIRED, "first_start_s", "start_s", "end_s", "estimated", "pod_runs")

ESTIMATED = "lost pods while the observer was down, so the run time is an estimate"
MERGED = "had too many pods to record each, so the run time is an estimate that includes the pauses between them"
DECLARED = "still running when the record was saved, replayed with the declared run time"
LOST_WORK = "recorded run times already include lost work, so simulated evictions add none; see --faults"
NOT_QUEUED = f"left out: suspended, held or gated, and not known from {records.STATE} to wait in Kueue"
DELETED = "left out: rejected by Muster or impossible on the saved cluster, and then deleted"
MISTAKEN = "left out: still present, but unable to start for a reason other than the size of the cluster"
TOO_LARGE = (
    f"counted as demand, although too large for the cluster; to leave one out, delete its row in {records.TRACE}"
)
NODES_GONE = (
    f"left out: ran on nodes that are gone, and no remaining node suits them; {records.FLEET} has all nodes for --fleet"
)
NO_POD_RUNS = (
    "this looks like a record of jobs, but the column pod_runs is missing, so it was read as a plain trace: rejected "
    "jobs are not left out, and run times may be wrong; save the record again, or restore the column"
)

NAMED = 20
"""How many jobs each of these last notes names."""

NO_SUITABLE_NODE = (reasons.Reason.NO_SUCH_NODE, reasons.Reason.NO_SUCH_DEVICE, reasons.Reason.POD_TOO_LARGE)

_decode = msgspec.json.Decoder(list[records.PodRun]).decode


@dataclass(frozen=True, slots=True)
class Refusals:
    """Functions that say why Muster would reject a gang: in the cluster as it was saved, and on the nodes of the replay."""

    saved: Callable[[gangs.Gang], reasons.Reason | None] = lambda _: None
    replayed: Callable[[gangs.Gang], reasons.Reason | None] = lambda _: None


def runs_of(table: tables.Table, row: int) -> list[records.PodRun]:
    """Return the pod runs of a row, or raise `TraceError`."""
    try:
        return _decode(table.frame["pod_runs"][row] or "")
    except msgspec.DecodeError as error:
        problem, value = f"not a list of runs ({error})", table.frame["pod_runs"][row] or ""
        raise bad_rows.RowError(
            problem, file=table.file, line=table.line(row), field="pod_runs", value=value
        ) from error


def read(
    source: tables.Table, name: str, size: pods.PodSize = pods.DEFAULT, refusals: Refusals = Refusals()
) -> jobs.Trace:
    """Make a trace in which each job has the GPU time of its pods, or raise `TraceError`."""
    source = source.need(COLUMNS, (*records.COLUMNS, *muster_columns.SHAPE_COLUMNS))
    submit, first, end = (_times(source, field) for field in ("submit_s", "first_start_s", "end_s"))
    so_far = source.spans("duration_s", job_lists.MAX_DURATION_S)
    source = repeats.runs_once(
        source, source.text("name"), submit, first, end, _times(source, "start_s"), so_far, _times(source, "eligible_s")
    )
    state = _state(source)
    waited, held_back = _waits(source, state)
    chains = {chain[0]: chain for chain in requeues.chains(_rows(source))}
    known = {*muster_columns.JOB_COLUMNS, *muster_columns.SHAPE_COLUMNS}
    plain = source.frame.select(pl.col(column) for column in source.frame.columns if column in known)
    trace = muster_columns.read(replace(source, frame=plain), name)
    rows = {job: row for row, job in enumerate(source.text("name"))}
    first, start, end = (
        source.instants(field, job_lists.MAX_SUBMIT_S, 0) for field in ("first_start_s", "start_s", "end_s")
    )
    estimated, so_far = source.integers("estimated", 0, 1, 0), source.spans("duration_s", job_lists.MAX_DURATION_S, 0)
    found, slices = caveats.Caveats("job"), gpu_slices.Slices(dict(size.slices))
    kinds, outcomes = _kinds(source), _texts(source, "outcome")
    unfit = caveats.Caveats("job", NAMED)
    removed_nodes = {node for node, history in state.nodes.items() if history.gone_s}
    shapes: dict[tuple[jobs.JobShape, bool], int] = {}
    ran: list[int] = []
    duration, shape_index = np.zeros(len(trace)), np.zeros(len(trace), dtype=np.int32)
    for job, own in enumerate(trace.names.tolist()):
        row, recorded = rows[own], trace.shapes[trace.shape[job]]
        if row not in chains:
            continue
        last = chains[row][-1]
        runs = [run for each in chains[row] for run in runs_of(source, each)]
        only_waited = not runs and not np.isnan(waited[row])
        deleted_in_part = bool(runs) and outcomes[last] == records.Outcome.DELETED
        reached_minimum = any(start[each] for each in chains[row])
        if not reached_minimum and (only_waited or deleted_in_part or outcomes[last] == records.Outcome.REJECTED):
            verdict = _verdict(refusals.saved(trace.gang(job)), outcomes[last], has_ended=bool(end[last]))
            unfit.add(own, *filter(None, [verdict]))
            if verdict in (DELETED, MISTAKEN):
                continue
        if any(run.node in removed_nodes for run in runs) and refusals.replayed(trace.gang(job)) in NO_SUITABLE_NODE:
            unfit.add(own, NODES_GONE)
            continue
        if not runs and np.isnan(waited[row]):
            found.add(own, NOT_QUEUED if held_back[row] else f"left out: {job_lists.NEVER_RAN}")
            continue
        ran.append(job)
        duration[job] = _duration_s(recorded.gang, runs, (start[last] or first[last]) + so_far[last])
        still_ran = bool(runs) and not end[last]
        declared = still_ran and state.settings is not None and trace.expected_s[job] > duration[job]
        waited[row] = np.nan if runs else waited[row]
        roles = tuple(
            replace(role, request=_counted(role.request, runs[0].node if runs else "", slices))
            for role in recorded.gang.roles
        )
        gang = _of_kind(replace(recorded.gang, roles=roles), own, *kinds[row])
        shape_index[job] = shapes.setdefault((replace(recorded, gang=gang), gang.serves), len(shapes))
        applies = {
            job_lists.STILL_RAN: still_ran and not declared,
            DECLARED: declared,
            ESTIMATED: estimated[row],
            MERGED: len(runs) >= records.most_runs(recorded.gang.size),
            workload_runs.UNEVEN: bool(runs) and abs(duration[job] - so_far[chains[row]].sum()) > job_lists.UNEVEN_S,
        }
        duration[job] = trace.expected_s[job] if declared else duration[job]
        found.add(own, *(reason for reason, is_true in applies.items() if is_true))
        found.add(
            own, *(gpu_requests.UNCOUNTED.format(kind) for role in roles for kind, _ in role.request.accelerators)
        )
    if not ran:
        raise jobs.TraceError(
            "no job of this record ran", file=source.file, remedy="let the observer record for longer"
        )
    with_gpu_time = replace(trace, shapes=tuple(each for each, _ in shapes), shape=shape_index, duration_s=duration)
    lost = state.settings is not None or len(chains) < len(source)
    notes = (*trace.notes, *unfit.notes(), *found.notes(), *slices.notes(), *[LOST_WORK] * lost)
    with_gpu_time = replace(
        with_gpu_time.take(np.array(ran), "ran"), sha256=trace.sha256, notes=notes, has_lost_work=lost
    )
    return jobs.with_backlog(with_gpu_time, waited[[rows[own] for own in with_gpu_time.names.tolist()]])


def lacks_only_runs(columns: Collection[str]) -> bool:
    """Return whether a table has the columns that every record has, except for ``pod_runs``."""
    return set(COLUMNS) - set(columns) == {"pod_runs"}


def read_without_runs(source: tables.Table, name: str, size: pods.PodSize) -> jobs.Trace:
    """Read a record that has lost ``pod_runs`` as a plain trace, with a note that says so."""
    trace = muster_columns.read(source, name, size)
    return replace(trace, notes=(NO_POD_RUNS, *trace.notes))


def _verdict(refusal: reasons.Reason | None, outcome: str, has_ended: bool) -> str:
    """Return the note for a job that never ran with its minimum of pods, or "" if it is ordinary demand.

    Records of earlier releases lack the outcome "rejected", and so do jobs without a GangPlacement. `refusal` covers those.
    """
    if refusal is None and outcome != records.Outcome.REJECTED:
        return ""
    if has_ended:
        return DELETED
    return TOO_LARGE if refusal is reasons.Reason.TOO_LARGE else MISTAKEN


def _times(source: tables.Table, field: str) -> jobs.Floats:
    return source.instants(field, job_lists.MAX_SUBMIT_S, np.nan) if source.has(field) else np.full(len(source), np.nan)


def _texts(source: tables.Table, field: str) -> list[str]:
    return source.text(field, "").to_list() if source.has(field) else [""] * len(source)


def _rows(source: tables.Table) -> list[requeues.Row]:
    times = (_times(source, field).tolist() for field in ("submit_s", "end_s"))
    return list(map(requeues.Row, _texts(source, "name"), _texts(source, "outcome"), *times, strict=False))


def _kinds(source: tables.Table) -> list[tuple[int, int, int, str]]:
    """Return for each row whether it serves, is movable and avoids borrowing, and its service. Earlier records lack some."""
    if not all(map(source.has, ("serves", "movable"))):
        return [(0, 1, 0, "")] * len(source)
    flags = (source.integers("serves", 0, 1, 0).tolist(), source.integers("movable", 0, 1, 1).tolist())
    avoids = (
        source.integers("avoids_borrowing", 0, 1, 0).tolist() if source.has("avoids_borrowing") else [0] * len(source)
    )
    return list(zip(*flags, avoids, _texts(source, "service"), strict=True))


def _of_kind(gang: gangs.Gang, name: str, serves: int, movable: int, avoids: int, service: str) -> gangs.Gang:
    kind, _, own = service.partition("/")
    replica = gangs.Replica("", service=gangs.ServiceName(name.partition("/")[0], kind, own)) if service else None
    return replace(gang, serves=bool(serves), movable=bool(movable), avoids_borrowing=bool(avoids), replica=replica)


def _state(source: tables.Table) -> records.State:
    path = Path(source.file).with_name(records.STATE)
    if not path.is_file():
        return records.State(records.VERSION)
    return records.read_state(content.text(str(path), content.read(path)), str(path))


def _waits(source: tables.Table, state: records.State) -> tuple[jobs.Floats, np.ndarray]:
    """Return the wait so far of each job without a started pod, and which jobs never waited for a scheduler or Kueue."""
    fields = ("submit_s", "eligible_s", "first_start_s", "start_s", "end_s")
    submit, eligible, first, start, end = (_times(source, field) for field in fields)
    ran_until = np.fmax(first, start) + source.spans("duration_s", job_lists.MAX_DURATION_S)
    now = backlogs.latest(submit, eligible, end, ran_until, state.observed)
    in_kueue = np.array([name.partition("/")[0] in state.kueue_namespaces for name in source.text("name")])
    rejected = np.array(_texts(source, "outcome")) == records.Outcome.REJECTED.value
    since = np.where(np.isnan(eligible) & (in_kueue | rejected), submit, eligible)
    until = np.where(np.isnan(first), np.where(np.isnan(end), np.inf, end), np.nan)
    return backlogs.waited_s(since, until, now), np.isnan(since)


def _duration_s(gang: gangs.Gang, runs: Sequence[records.PodRun], until_s: float) -> float:
    """Return the run time with which the whole gang has the GPU time of its pods."""
    seconds = [max(0.0, (run.end_s or until_s) - run.start_s) for run in runs]
    if not (gpus := jobs.gpus_of(gang)):
        return sum(seconds) / gang.size
    # A run records only whole GPUs.
    parts = [role for role in gang.roles if role.request.kind is not requests.RequestKind.WHOLE]
    part = sum(map(jobs.gpus_of_role, parts)) / max(1, sum(role.count for role in parts))
    return sum((max(0, run.gpus) or part) * own for run, own in zip(runs, seconds, strict=True)) / gpus


def _counted(pod: requests.PodRequest, node: str, slices: gpu_slices.Slices) -> requests.PodRequest:
    """Return a request in which slices count as their share of a GPU, as they do in a dump."""
    others = dict(pod.accelerators)
    shared = others.pop(gpu_slices.SHARED, 0)
    if pod.kind is requests.RequestKind.SHARE:
        return pod
    return slices.request(replace(pod, accelerators=tuple(others.items())), {"nodeName": node}, shared)
