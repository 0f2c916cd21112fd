"""Computes the statistics that ``muster-sim trace summary`` prints."""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from simulator.trace import jobs

PERCENTILES = (50, 90, 99)


def percentile(values: ArrayLike, percent: float) -> float:
    """Return a percentile, between two values in proportion; 0 without values, infinite where it touches an infinite one.

    All commands have this rule, so that a goal that one calls reached is reached in the others.

    Examples
    --------
    >>> [round(percentile([3, 0, 2, 1], percent), 9) for percent in (50, 90)]
    [1.5, 2.7]
    >>> [percentile([0, 1, np.inf], percent) for percent in (50, 90)]
    [1.0, inf]
    """
    ranked = np.sort(np.asarray(values, dtype=np.float64))
    if not len(ranked):
        return 0.0
    place = (len(ranked) - 1) * percent / 100
    if np.isinf(ranked[math.ceil(place)]):
        return math.inf
    if np.isinf(ranked[-1]):
        ranked = ranked[: math.ceil(place) + 1]
        percent = 100 * place / max(len(ranked) - 1, 1)
    return float(np.percentile(ranked, percent))


@dataclass(frozen=True, slots=True)
class Summary:
    """The statistics of a trace, such as its jobs, GPU-hours and tenants.

    Attributes
    ----------
    gpu_hours : float
        GPUs times run time over all jobs; shares and MIG partitions as fractions.
    span_s : float
        From the first submission to the last.
    kinds : tuple of (str, int)
        Jobs by how their pods cut GPUs; a gang with several ways counts by its first role.
    gangs : tuple of (float, int, float)
        GPUs of a job, rounded up; jobs of this size; their GPU-hours.
    tenants : tuple of (str, int, float)
        Jobs and GPU-hours of each, most GPU-hours first.
    duration_s, between_s : tuple of (int, float)
        Percentiles of run times, and of times between arrivals.
    arrival_cv : float
        Standard deviation over mean of the times between arrivals; 1 for a Poisson process.
    notes : tuple of str
        What the reader assumed or left out.
    declared : int
        Jobs that declared a run time.
    never_started, estimated_gpu_hours
        The jobs that only waited, and their part of `gpu_hours`.
    """

    name: str
    sha256: str
    jobs: int
    pods: int
    gpus: float
    gpu_hours: float
    span_s: float
    kinds: tuple[tuple[str, int], ...]
    gangs: tuple[tuple[int, int, float], ...]
    tenants: tuple[tuple[str, int, float], ...]
    duration_s: tuple[tuple[int, float], ...]
    between_s: tuple[tuple[int, float], ...]
    arrival_cv: float
    notes: tuple[str, ...] = ()
    declared: int = 0
    never_started: int = 0
    estimated_gpu_hours: float = 0.0

    def offered_load(self, fleet_gpus: int) -> float:
        """Return GPU-hours asked for over GPU-hours that a fleet has while the jobs arrive; infinite for one instant."""
        if self.span_s <= 0 or fleet_gpus <= 0:
            return float("inf")
        return self.gpu_hours * 3600 / (self.span_s * fleet_gpus)

    def as_dict(self) -> dict[str, Any]:
        """Return the figures for JSON."""
        return {name: getattr(self, name) for name in self.__slots__}


def summarise(trace: jobs.Trace) -> Summary:
    """Return the figures of a trace."""
    gpus = trace.gpus()
    hours = gpus * trace.duration_s / 3600
    between = np.diff(trace.submit_s)
    mean = float(between.mean()) if len(between) else 0.0
    return Summary(
        name=trace.name,
        sha256=trace.sha256,
        jobs=len(trace),
        pods=int(sum(s.gang.size * n for s, n in zip(trace.shapes, trace.shape_counts().tolist(), strict=True))),
        gpus=round(float(gpus.sum()), 6),
        gpu_hours=float(hours.sum()),
        span_s=float(trace.submit_s[-1] - trace.submit_s[0]) if len(trace) else 0.0,
        kinds=_kinds(trace),
        gangs=_gangs(gpus, hours),
        tenants=_tenants(trace, hours),
        duration_s=_percentiles(trace.duration_s),
        between_s=_percentiles(between),
        arrival_cv=float(between.std()) / mean if mean else 0.0,
        notes=trace.notes,
        declared=int(np.count_nonzero(trace.expected_s)),
        never_started=int(trace.backlog().sum()),
        estimated_gpu_hours=float(hours[trace.backlog()].sum()),
    )


def largest_tenants(trace: jobs.Trace) -> list[str]:
    """Return the tenants by the GPU time that they request. No replay changes this order, so it fixes their colours."""
    return [name for name, _, _ in _tenants(trace, trace.gpus() * trace.duration_s)]


def declarations(trace: jobs.Trace) -> str:
    """Say how many jobs declared a run time: a queue knows no more than that, and the run times of jobs that have ended."""
    declared = trace.expected_s > 0
    words = f"{int(declared.sum())} of {len(trace)} jobs declared a run time"
    if exact := int((declared & ~trace.backlog() & (trace.expected_s == trace.duration_s)).sum()):
        words += f" ({exact} exactly the true one)"
    if longer := int((declared & (trace.duration_s > 2 * trace.expected_s)).sum()):
        words += f" ({longer} ran more than twice as long)"
    return words if declared.all() else f"{words}; the queue knows only the run times of jobs that have ended"


@dataclass(frozen=True, slots=True)
class Demand:
    """The demand of the jobs that require certain GPU models, compared with the fleet's GPUs of those models.

    Attributes
    ----------
    largest : int
        GPUs of the largest job.
    load : float
        GPU-hours asked for over those that the fleet's GPUs of these models have while jobs arrive.
    """

    models: str
    jobs: int
    largest: int
    gpu_hours: float
    fleet_gpus: int
    load: float

    @property
    def problem(self) -> str:
        """Return a sentence if the fleet has too little, "" if it has enough."""
        if not self.fleet_gpus:
            jobs = "1 job needs" if self.jobs == 1 else f"{self.jobs} jobs need"
            return f"{jobs} {self.models}, of which the fleet has none."
        if self.largest > self.fleet_gpus:
            return f"Jobs need up to {self.largest} {self.models}; the fleet has {self.fleet_gpus}."
        if self.load > 1:
            return f"Jobs need {self.load:.0%} of what the {self.fleet_gpus} {self.models} can do while they arrive."
        return ""


ANY_MODEL = "GPUs"


def demands(trace: jobs.Trace, fleet: Mapping[str, int]) -> list[Demand]:
    """Return the demand for each set of GPU models that jobs name, then that of all jobs for all GPUs.

    Parameters
    ----------
    fleet : mapping of str to int
        GPUs by model.
    """
    gpus = trace.gpus()
    hours = gpus * trace.duration_s / 3600
    span_h = float(trace.submit_s[-1] - trace.submit_s[0]) / 3600 if len(trace) else 0.0
    named = [
        sorted({model for role in job_shape.gang.roles for model in role.request.gpu_models})
        for job_shape in trace.shapes
    ]
    rows = {" or ".join(models): models for models in named if models} | {ANY_MODEL: list(fleet)}
    made = []
    for words, models in rows.items():
        shapes = np.array([words == ANY_MODEL or own == models for own in named], dtype=np.bool_)
        own = shapes[trace.shape] & (gpus > 0)
        if own.any():
            count, asked = sum(fleet.get(model, 0) for model in models), float(hours[own].sum())
            load = asked / (span_h * count) if span_h and count else float("inf")
            made.append(Demand(words, int(own.sum()), int(np.ceil(gpus[own].max())), asked, count, load))
    return made


def _kinds(trace: jobs.Trace) -> tuple[tuple[str, int], ...]:
    counts: dict[str, int] = {}
    for job_shape, count in zip(trace.shapes, trace.shape_counts().tolist(), strict=True):
        kind = job_shape.gang.roles[0].request.kind.value
        counts[kind] = counts.get(kind, 0) + count
    return tuple(sorted((kind, count) for kind, count in counts.items() if count))


def _gangs(gpus: jobs.Floats, hours: jobs.Floats) -> tuple[tuple[int, int, float], ...]:
    sizes, which = np.unique(np.ceil(np.round(gpus, 6)).astype(np.int64), return_inverse=True)
    jobs, weight = np.bincount(which, minlength=len(sizes)), np.bincount(which, hours, len(sizes))
    return tuple(zip(sizes.tolist(), jobs.tolist(), weight.tolist(), strict=True))


def _tenants(trace: jobs.Trace, hours: jobs.Floats) -> tuple[tuple[str, int, float], ...]:
    jobs = np.bincount(trace.tenant, minlength=len(trace.tenants)).tolist()
    weight = np.bincount(trace.tenant, hours, len(trace.tenants)).tolist()
    rows = [row for row in zip(trace.tenants, jobs, weight, strict=True) if row[1]]
    return tuple(sorted(rows, key=lambda row: (-row[2], row[0])))


def _percentiles(values: Iterable[float] | jobs.Floats) -> tuple[tuple[int, float], ...]:
    column = np.asarray(values, dtype=np.float64)
    return tuple((p, percentile(column, p)) for p in PERCENTILES) if len(column) else ()
