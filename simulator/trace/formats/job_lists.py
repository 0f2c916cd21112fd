"""Converts lists of jobs with submit time, run time and GPUs to traces, without jobs that neither used nor awaited GPUs."""

import functools
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.core.model.machine_models import catalog, gpu_products
from simulator.trace import backlogs, caveats, job_names, jobs, pods

MAX_GPUS = 65_536
MAX_SUBMIT_S = 4e9
MAX_DURATION_S = 10 * 365 * 86_400.0

UNEVEN_S = 60.0
"""A note says so if the times of a gang's pods differ by more than this on average."""

NEVER_RAN = "never ran, as far as the file says"
HELD = "held or not yet eligible, so they did not wait for GPUs"
WITHOUT_GPUS = "had no GPUs"
UNKNOWN_GPUS = "the cell for their GPUs is empty"
WITHOUT_SUBMISSION = "the file does not say when they were submitted"
STILL_RAN = "still running, counted with the run time so far"


def still_ran(count: int, what: str = "job") -> str:
    """Say how many jobs had not ended when the file was written."""
    return f"{count} {what}{'s' * (count > 1)} {STILL_RAN}"


@dataclass(frozen=True, slots=True, eq=False)
class JobList:
    """Columns of a list of jobs.

    Attributes
    ----------
    submit_s : ndarray of float64
        NaN for a job of which nobody knows it.
    duration_s : ndarray of float64
        NaN or 0 for a job that never ran.
    gpus : ndarray
        Of the whole job; below 1 for a share of one, and NaN where the file does not say.
    gpu_models : list of str
        GPUs on which each job ran, as the cluster calls them; "" where the file does not say.
    expected_s : ndarray of float64
        NaN where nobody declared a run time.
    pod_gpus : ndarray, optional
        Of each pod; 0 where the file does not say it.
    needed_models : list of tuple of str
        GPU models of which each job asked for one, by our names; () where any would do.
    eligible_s, start_s : ndarray of float64, optional
        When dependencies and holds ended, and when the job started; NaN where the file does not say.
    notes : list of str
        What the reader has skipped or estimated so far.
    waited_until_s : ndarray of float64, optional
        When a job that never ran was cancelled; infinite if it is still pending, NaN if neither.
    without_gpus : str
        The remedy if no job has GPUs.
    job_names : list of str
        What their submitters called the jobs, whereas `names` may be ids; "" where the file does not say.
    blocked : list of str
        Why no number of GPUs would start a job that waited; "" for the others.
    """

    names: list[str]
    submit_s: jobs.Floats
    duration_s: jobs.Floats
    gpus: np.ndarray
    tenants: list[str] = field(default_factory=list)
    gpu_models: list[str] = field(default_factory=list)
    priority: np.ndarray | None = None
    expected_s: jobs.Floats | None = None
    pod_gpus: np.ndarray | None = None
    needed_models: list[tuple[str, ...]] = field(default_factory=list)
    eligible_s: jobs.Floats | None = None
    start_s: jobs.Floats | None = None
    notes: list[str] = field(default_factory=list)
    waited_until_s: jobs.Floats | None = None
    without_gpus: str = ""
    job_names: list[str] = field(default_factory=list)
    blocked: list[str] = field(default_factory=list)


def trace(name: str, listed: JobList, size: pods.PodSize, sha256: str, file: str) -> jobs.Trace:
    """Make a trace; gangs become pods of up to `size.gpus_per_node` GPUs, unless the file says how large pods are.

    Raises
    ------
    TraceError
        No job ran on GPUs.
    """
    ran = np.nan_to_num(listed.duration_s) > 0
    submitted = np.isfinite(listed.submit_s)
    waited, blocked = _waits(listed, ran)
    ran |= ~np.isnan(waited)
    kept = ran & (listed.gpus > 0) & submitted
    notes = [
        f"{int(count)} job{'s' * bool(count > 1)} left out: {why}"
        for count, why in (
            ((~ran).sum() - len(blocked), NEVER_RAN),
            ((ran & (listed.gpus <= 0)).sum(), WITHOUT_GPUS),
            ((ran & np.isnan(listed.gpus)).sum(), UNKNOWN_GPUS),
            ((ran & (listed.gpus > 0) & ~submitted).sum(), WITHOUT_SUBMISSION),
        )
        if count
    ]
    for why in dict.fromkeys(blocked.values()):
        notes += caveats.note("job", f"left out: {why}", (listed.names[row] for row in blocked if blocked[row] == why))
    notes += listed.notes
    if not kept.any():
        notes += [listed.without_gpus] * bool(listed.without_gpus and not (listed.gpus > 0).any())
        raise jobs.TraceError("no job of this file ran on GPUs", file=file, remedy="; ".join(notes))
    rows = np.flatnonzero(kept)
    models = [listed.gpu_models[row] for row in rows.tolist()] if listed.gpu_models else [""] * len(rows)
    own = np.zeros(len(listed.gpus)) if listed.pod_gpus is None else listed.pod_gpus
    needed = [listed.needed_models[row] for row in rows.tolist()] if listed.needed_models else [()] * len(rows)
    kinds = list(zip(listed.gpus[rows].tolist(), models, own[rows].tolist(), needed, strict=True))
    distinct = {kind: number for number, kind in enumerate(dict.fromkeys(kinds))}
    tenants = [listed.tenants[row] or "default" for row in rows.tolist()] if listed.tenants else ["default"] * len(rows)
    tenant_indexes = {tenant: number for number, tenant in enumerate(dict.fromkeys(tenants))}
    began_s = _beginning(listed.submit_s[rows])
    return jobs.build(
        name,
        [
            shape(gpus, model, replace(size, gpu_models=needs) if needs else size, pod_gpus)
            for gpus, model, pod_gpus, needs in distinct
        ],
        names=distinct_names([listed.names[row] for row in rows.tolist()]),
        submit_s=listed.submit_s[rows] - began_s,
        duration_s=listed.duration_s[rows],
        expected_s=None if listed.expected_s is None else np.nan_to_num(listed.expected_s[rows], posinf=0.0),
        eligible_s=None if listed.eligible_s is None else listed.eligible_s[rows] - began_s,
        start_s=None if listed.start_s is None else listed.start_s[rows] - began_s,
        waited_s=waited[rows],
        templates=job_names.templates_of([listed.job_names[row] for row in rows]) if listed.job_names else None,
        shape=[distinct[kind] for kind in kinds],
        tenant=[tenant_indexes[tenant] for tenant in tenants],
        tenants=list(tenant_indexes),
        priority=None if listed.priority is None else listed.priority[rows],
        sha256=sha256,
        notes=[*notes, *caveats.alike("tenant", tenant_indexes), *caveats.assumed_gpus(models)],
        began_s=began_s,
    )


def _waits(listed: JobList, ran: np.ndarray) -> tuple[jobs.Floats, dict[int, str]]:
    """Return the waits so far, NaN for jobs that did not wait for GPUs; and by row, what else blocked a job."""
    if listed.waited_until_s is None:
        return np.full(len(ran), np.nan), {}
    until = np.where(ran | ~(listed.gpus > 0), np.nan, listed.waited_until_s)
    since, start = listed.submit_s, listed.submit_s if listed.start_s is None else listed.start_s
    # The start of a pending job may be a forecast, and its eligible time a begin time in the future.
    now = backlogs.latest(since, (start + listed.duration_s)[ran], until[np.isfinite(until)])
    if listed.eligible_s is not None:
        empty_is_held = np.isfinite(listed.eligible_s[ran]).all()
        since = np.maximum(since, listed.eligible_s) if empty_is_held else np.fmax(since, listed.eligible_s)
    waiting = ~np.isnan(until) & np.isfinite(listed.submit_s)
    blocked = dict.fromkeys(np.flatnonzero(waiting & ~(since <= np.minimum(until, now))).tolist(), HELD)
    blocked |= {row: why for row, why in enumerate(listed.blocked) if why and waiting[row]}
    until[list(blocked)] = np.nan
    return backlogs.waited_s(since, until, now), blocked


def shape(gpus: float, model: str, size: pods.PodSize, pod_gpus: float = 0) -> jobs.JobShape:
    """Return a job of some GPUs that was recorded on the machines with GPUs of this model.

    Its pods have `pod_gpus` each, if that is known and a machine of the fleet holds them.
    """
    known_pods = pod_gpus > 0 and size.holds(pod_gpus)
    made = pods.equal(round(gpus / pod_gpus), pod_gpus, size) if known_pods else pods.training(int(gpus), size)
    known = gpu_products.find_gpu_model(model) if model else None
    name = known.name if known else model
    kind = machine_with(name)
    return replace(made, recorded_on=kind, recorded_gpus="" if kind else name)


@functools.cache
def machine_with(model: str) -> str:
    """Return the first kind of machine with GPUs of a model, "" if there is none."""
    return next(
        (kind for kind in catalog.KINDS if catalog.build_node_of_model(kind, "kind").gpus[0].model.name == model), ""
    )


def distinct_names(names: list[str]) -> list[str]:
    """Number names that occur again: clusters give ids again, and list a job once for each of its runs."""
    seen: dict[str, int] = {}
    result = []
    for name in names:
        seen[name] = seen.get(name, 0) + 1
        result.append(name if seen[name] == 1 else f"{name}#{seen[name]}")
    return result


def _beginning(submit_s: jobs.Floats) -> float:
    """Return the first submission where times count from 1970, else 0."""
    first = float(submit_s.min())
    return first if first > 1e8 else 0.0
