"""Selects the recorded jobs to replay, and their arrival times. Only waiting for GPUs can count as Muster's gain.

Three other parts of a wait count the same in the record and in the replay:

- The time before a job is queued, as behind Kueue or a gate, or while its pods are created.
- Time in which the job would have fitted on free GPUs. A quota or constraint that the replay does not know delayed it.
- The cluster's usual latency of a start, during which the GPUs are already held.
"""

import statistics
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

import numpy as np
from numpy.typing import NDArray

from scheduler.controller.messages import differences
from scheduler.core.model import gangs, requests
from scheduler.core.placement import engine, scorings
from scheduler.core.snapshot import node_masks, topologies
from scheduler.programs.observer import records
from simulator.observed import histories

STARTUP_S = 60
"""A wait of up to this is latency: kube-scheduler's back-off, binding, the kubelet."""

CELL_S = STARTUP_S // 2
"""Free GPUs are sampled as their minimum over so long: no longer stretch than `STARTUP_S` is missed."""

GROWTH = 1.1
"""A job that used more than its GPUs times its run time by this factor has grown."""

type Counts = NDArray[np.int64]


class Treatment(StrEnum):
    """How the replay treats a job. One that is not `COMPARED` holds its whole GPUs at the recorded times."""

    COMPARED = "compared"
    RUNNING_AT_START = "runningAtStart"
    NEVER_QUEUED = "neverQueued"
    NOT_WHOLE_GPUS = "notWholeGpus"
    NO_GANG = "noGang"
    REFUSED = "refused"


@dataclass(frozen=True, slots=True)
class Arrival:
    """A recorded job that is replayed and compared, with the time at which it joins the replay's queue.

    Attributes
    ----------
    gang : Gang
        Confined to the GPU models on which it ran, since its run time is taken as recorded.
    queued_s : int
        Its wait counts from here on both sides.
    time_s : float
        When the replay gets it.
    latency_s : float
        From the decision to the start.
    is_delayed : bool
        Whether it waited for a time while it would have fitted.
    """

    job: histories.Job
    gang: gangs.Gang
    queued_s: int
    time_s: float
    latency_s: float
    is_delayed: bool = False


def sort_out(history: histories.History, scoring: scorings.Scoring) -> dict[Treatment, list[histories.Job]]:
    """Return the jobs by their treatment."""
    by_treatment: dict[Treatment, list[histories.Job]] = {treatment: [] for treatment in Treatment}
    for job in history.jobs:
        by_treatment[_treatment(job, history, scoring)].append(job)
    return by_treatment


def _treatment(job: histories.Job, history: histories.History, scoring: scorings.Scoring) -> Treatment:
    if not _has_whole_gpus(job, history):
        return Treatment.NOT_WHOLE_GPUS
    if 0 < job.start_s < history.began_s:
        return Treatment.RUNNING_AT_START
    asked_s = histories.gpus(job) * (job.end_s - job.start_s + STARTUP_S)
    if _ran_in_turn(job) or (job.start_s and job.gpu_seconds(job.start_s, job.end_s) > GROWTH * asked_s):
        return Treatment.NO_GANG
    if not job.queued_s:
        return Treatment.NEVER_QUEUED
    refused = engine.find_permanent_rejection(_on_its_models(job, scoring.topology), scoring)
    return Treatment.COMPARED if refused is None else Treatment.REFUSED


def _ran_in_turn(job: histories.Job) -> bool:
    return any(run.succeeded and (not job.start_s or run.end_s < job.start_s) for run in job.runs)


def worse_jobs(history: histories.History, scoring: scorings.Scoring) -> Iterator[tuple[str, differences.Difference]]:
    """Yield by name the jobs that had running pods, and that Muster would never start or would hold until all pods fit."""
    for job in (job for job in history.jobs if job.runs):
        if _has_whole_gpus(job, history) and (never := engine.find_permanent_rejection(job.gang, scoring)):
            yield job.gang.name, differences.never_starts(never)
        elif job.gang.min_pods_to_start > 1 and _ran_in_turn(job):
            yield job.gang.name, differences.waits_for_all(job.gang)


def _has_whole_gpus(job: histories.Job, history: histories.History) -> bool:
    whole = all(role.request.kind is requests.RequestKind.WHOLE for role in job.gang.roles)
    return whole and all(run.node in history.in_service for run in job.runs)


def _on_its_models(job: histories.Job, fleet: topologies.Topology) -> gangs.Gang:
    models = tuple(sorted({fleet.nodes[fleet.row[run.node]].gpus[0].model.name for run in job.runs}))
    roles = tuple(replace(role, request=replace(role.request, gpu_models=models)) for role in job.gang.roles)
    return replace(job.gang, roles=roles)


def usual_latency_s(compared: Sequence[histories.Job]) -> float:
    """Return the median of the waits that are only latency; without any, the longest that would be."""
    waits = [job.start_s - job.queued_s for job in compared if job.start_s]
    return statistics.median([wait for wait in waits if wait <= STARTUP_S] or [STARTUP_S])


def of(history: histories.History, compared: Sequence[histories.Job], fleet: topologies.Topology) -> list[Arrival]:
    """Return the arrivals of the jobs that are compared."""
    usual_s, arrivals = usual_latency_s(compared), []
    for job in compared:
        queued_s = max(job.queued_s, history.began_s)
        wait_s = max(0, (job.start_s or job.end_s) - queued_s)
        latency_s = min(usual_s, wait_s)
        time_s = queued_s + wait_s - latency_s if wait_s <= STARTUP_S else queued_s
        arrivals.append(Arrival(job, _on_its_models(job, fleet), queued_s, time_s, latency_s))
    for index, until_s in _fitted_until(history, arrivals, fleet).items():
        job, latency_s = arrivals[index].job, arrivals[index].latency_s
        arrivals[index] = replace(
            arrivals[index], time_s=min(until_s, (job.start_s or job.end_s) - latency_s), is_delayed=True
        )
    return arrivals


def _fitted_until(
    history: histories.History, arrivals: Sequence[Arrival], fleet: topologies.Topology
) -> dict[int, int]:
    """Return, by index, the latest time up to which each job may have waited beside enough free GPUs."""
    waiting: dict[int, list[int]] = defaultdict(list)
    last_cell = {}
    for index, arrival in enumerate(arrivals):
        until_s = arrival.job.start_s or arrival.job.end_s
        if until_s - arrival.queued_s > STARTUP_S:
            waiting[-((history.began_s - arrival.queued_s) // CELL_S)].append(index)
            last_cell[index] = (until_s - history.began_s) // CELL_S - 1
    fit_by_request: dict[tuple[object, ...], _Fit] = {}
    fits = {}
    for index in last_cell:
        gang = arrivals[index].gang
        fits[index] = fit_by_request.get(key := (gang.roles, gang.min_pods_to_start)) or fit_by_request.setdefault(
            key, _Fit(gang, fleet)
        )
    fitted: dict[int, int] = {}
    active: list[int] = []
    for cell, free in enumerate(_least_free(history, fleet)):
        active = [index for index in (*active, *waiting.pop(cell, ())) if cell <= last_cell[index]]
        from_s, answers = history.began_s + cell * CELL_S, dict[_Fit, bool]()
        for index in active:
            fit, own = fits[index], [run for run in arrivals[index].job.runs if run.start_s < from_s + CELL_S]
            if not own and fit not in answers:
                answers[fit] = fit.on(free)
            has_capacity = fit.on(_with_own(free, own, from_s, fleet)) if own else answers[fit]
            if has_capacity:
                fitted[index] = from_s + 2 * CELL_S
    return fitted


def _with_own(free: Counts, runs: Sequence[records.PodRun], from_s: int, fleet: topologies.Topology) -> Counts:
    """Return the free GPUs with those that the started pods of a job hold."""
    more = free.copy()
    for run in runs:
        more[fleet.row[run.node]] += run.gpus if run.end_s > from_s else 0
    return more


class _Fit:
    """Whether a gang could fit on free GPUs. It errs towards yes, which can only lessen Muster's gain."""

    def __init__(self, gang: gangs.Gang, fleet: topologies.Topology) -> None:
        models = np.array([node.gpus[0].model.name if node.gpus else "" for node in fleet.nodes])
        self._roles: list[tuple[NDArray[np.intp], int, int]] = []
        left = gang.min_pods_to_start
        for role in gang.roles:
            suits = node_masks.find_eligible_nodes(fleet, role.request.nodes).allowed_by_permanent_constraints
            suits = suits & np.isin(models, role.request.gpu_models) if role.request.gpu_models else suits
            self._roles.append((np.flatnonzero(suits), role.request.gpus, min(role.count, left)))
            left -= min(role.count, left)
        self._gpus = sum(gpus * count for _, gpus, count in self._roles)

    def on(self, free: Counts) -> bool:
        free = np.maximum(free, 0)
        return bool(free.sum() >= self._gpus) and all(
            (free[rows] // gpus).sum() >= count for rows, gpus, count in self._roles
        )


def _least_free(history: histories.History, fleet: topologies.Topology) -> Iterator[Counts]:
    """Yield for each cell of the record's time the GPUs of each node that were free all through it."""
    steps: list[tuple[int, int, int]] = []
    for name, intervals in history.in_service.items():
        row = fleet.row[name]
        steps += [step for start, end in intervals for step in _span(start, end, row, int(fleet.gpus[row]))]
    for run in (run for job in history.jobs for run in job.runs if run.node in history.in_service):
        steps += _span(run.start_s, run.end_s, fleet.row[run.node], -run.gpus)
    steps.sort(key=lambda step: (step[0], -step[2]), reverse=True)
    free = np.zeros(len(fleet.nodes), dtype=np.int64)
    for from_s in range(history.began_s, history.ended_s, CELL_S):
        while steps and steps[-1][0] <= from_s:
            _, row, change = steps.pop()
            free[row] += change
        least = free.copy()
        while steps and steps[-1][0] < from_s + CELL_S:
            _, row, change = steps.pop()
            free[row] += change
            least[row] = min(least[row], free[row])
        yield least


def _span(start_s: int, end_s: int, row: int, gpus: int) -> list[tuple[int, int, int]]:
    return [(start_s, row, gpus), (end_s, row, -gpus)]
