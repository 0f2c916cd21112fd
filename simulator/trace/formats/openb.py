"""Alibaba's 2023 GPU cluster trace (openb): pods without gangs, in two schemas of 5 and 11 columns.

References
----------
Weng et al., "Beware of Fragmentation: Scheduling GPU-Sharing Workloads with Fragmentation Gradient Descent", ATC'23.
"""

import numpy as np

from scheduler.core.model import gangs, requests
from simulator.trace import jobs, repeats, tables

COLUMNS = ("name", "cpu_milli", "memory_mib", "num_gpu", "gpu_milli")
TIMES = ("creation_time", "deletion_time", "scheduled_time")
MORE = ("gpu_spec", "qos", "pod_phase", *TIMES)
SHAPE = ["cpu_milli", "memory_mib", "num_gpu", "gpu_milli"]

TEN_YEARS_S = 10 * 365 * 86_400
"""Run time of pods of the five-column files, which have no times: nothing departs, as in the published experiment."""

TIMELESS = "the file has no times: pods arrive one a second in file order and stay"

MAX_SECONDS = 4e9
"""Anything later than the year 2096 is a mistake, also for Unix time."""

PRIORITY = {"BE": 0, "Burstable": 1, "LS": 2, "Guaranteed": 3}
"""Quality-of-service classes of the trace, least urgent first."""


def read(source: tables.Table, name: str) -> jobs.Trace:
    """Make a trace of a pod list.

    Notes
    -----
    A pod arrives when it was created and runs from its scheduling to its deletion. One that was never scheduled
    waited until its deletion. In five-column files pods arrive one a second in file order and stay.
    """
    source = repeats.identical_once(source.need(COLUMNS, MORE), "name")
    shapes, shape_index = _shapes(source)
    submit, duration = _times(source)
    classes, quality = source.codes("qos", "BE") if source.has("qos") else (("BE",), np.zeros(len(source), np.int32))
    urgency = np.array([_priority(source, quality, code, label) for code, label in enumerate(classes)], dtype=np.int32)
    return jobs.build(
        name,
        shapes,
        names=source.names("name"),
        submit_s=submit,
        duration_s=duration,
        start_s=_scheduled(source) if source.has("scheduled_time") else None,
        waited_s=np.where(np.isnan(_scheduled(source)), duration, np.nan) if source.has("scheduled_time") else None,
        shape=shape_index,
        priority=urgency[quality],
        sha256=source.sha256,
        notes=[] if source.has(TIMES[0]) else [TIMELESS],
    )


def _priority(source: tables.Table, quality: jobs.Ints, code: int, label: str) -> int:
    if label not in PRIORITY:
        row = int(np.flatnonzero(quality == code)[0])
        raise source.error(row, "qos", "unknown class", f"known are {', '.join(PRIORITY)}")
    return PRIORITY[label]


def _shapes(source: tables.Table) -> tuple[list[jobs.JobShape], jobs.Ints]:
    """Return the distinct pod requests and the one of each row."""
    cpu = source.integers("cpu_milli", 0, 10_000_000)
    memory = source.integers("memory_mib", 0, 100_000_000)
    gpus = source.integers("num_gpu", 0, 16)
    milli = source.integers("gpu_milli", 0, 1000)
    _, shape_index, first = source.groups(SHAPE + (["gpu_spec"] if source.has("gpu_spec") else []))
    spec = source.text("gpu_spec", "") if source.has("gpu_spec") else None
    shapes: list[jobs.JobShape] = []
    for row in first.tolist():
        if gpus[row] and not milli[row]:
            raise source.error(row, "gpu_milli", "a pod with GPUs takes none of them", "give 1 to 1000")
        if gpus[row] > 1 and milli[row] != 1000:
            raise source.error(row, "gpu_milli", "only a pod with one GPU may share it", "give 1000")
        models = sorted(filter(None, map(str.strip, spec[row].split("|")))) if spec is not None else []
        pod = requests.PodRequest(
            cpu_milli=int(cpu[row]),
            memory_mib=int(memory[row]),
            gpus=int(gpus[row]),
            gpu_milli=int(milli[row]) if gpus[row] else 1000,
            gpu_models=tuple(models),
        )
        shapes.append(jobs.JobShape(gangs.build_single_pod_gang(f"pod-{len(shapes)}", pod)))
    return shapes, shape_index


def _scheduled(source: tables.Table) -> jobs.Floats:
    """Return when each pod was scheduled, NaN if never."""
    scheduled = source.numbers("scheduled_time", -1, MAX_SECONDS, default=-1)
    return np.where(scheduled < 0, np.nan, scheduled)


def _times(source: tables.Table) -> tuple[jobs.Floats, jobs.Floats]:
    """Return submission and run time of every pod, or its wait if it was never scheduled."""
    given = [field for field in TIMES if source.has(field)]
    if not given:
        rows = len(source)
        return np.arange(rows, dtype=np.float64), np.full(rows, float(TEN_YEARS_S))
    source = source.need((*COLUMNS, *TIMES), MORE)
    created = source.numbers("creation_time", 0, MAX_SECONDS)
    deleted = source.numbers("deletion_time", 0, MAX_SECONDS)
    scheduled = _scheduled(source)
    started = np.where(np.isnan(scheduled), created, scheduled)
    source.refuse("deletion_time", deleted < started, "the pod ends before it starts")
    return created, deleted - started
