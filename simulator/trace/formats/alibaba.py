"""Alibaba's GPU traces of 2020 (tasks of PAI) and 2025 (instances of recommendation models).

References
----------
alibaba/clusterdata, cluster-trace-gpu-v2020 (NSDI'22) and cluster-trace-gpu-v2025 (NSDI'25).
"""

from collections.abc import Sequence

import numpy as np
import polars as pl

from scheduler.core.model import gangs, requests
from simulator.trace import backlogs, jobs, layouts, repeats, tables
from simulator.trace.formats import job_lists

TASKS_2020 = (
    *("job_name", "task_name", "inst_num", "status", "start_time", "end_time"),
    *("plan_cpu", "plan_mem", "plan_gpu", "gpu_type"),
)
"""Columns of ``pai_task_table``, which is published without a header."""

STATES_2020 = frozenset({"Terminated", "Failed", "Running", "Waiting", "Interrupted"})

INSTANCES_2025 = ("instance_sn", "role", "app_name", "gpu_request", "creation_time", "scheduled_time", "deletion_time")
MORE_2025 = (
    *("cpu_request", "cpu_limit", "gpu_limit", "rdma_request", "rdma_limit", "memory_request", "memory_limit"),
    *("disk_request", "disk_limit", "max_instance_per_node"),
)

SUBMITTED_2020 = "the file has no submissions: tasks count as submitted when they started"
WINDOW_2025 = "instances without a beginning or an end were there before or after the trace"


def separator_2020(first: str) -> str:
    """Return what parts the cells of a text whose first line is a task of the trace of 2020, "" for any other text.

    Examples
    --------
    >>> separator_2020('j;"task";1;Terminated;5;9;100;1,5;50;V100'), separator_2020("job_name,task_name")
    (';', '')
    """
    for separator in layouts.SEPARATORS:
        cells = [cell.strip() for cell in next(layouts.records([first.rstrip(f"{separator} ")], separator))]
        if len(cells) == len(TASKS_2020) and cells[3] in STATES_2020:
            return separator
    return ""


def tasks_2020(source: tables.Table, name: str) -> jobs.Trace:
    """Make a trace of the tasks with GPUs; each is a gang of its instances, which may share GPUs.

    Notes
    -----
    ``plan_gpu`` is per cent of a GPU for each instance. More than one GPU is rounded up to whole ones.
    """
    source = repeats.identical_once(source.need(TASKS_2020), "job_name")
    start = source.numbers("start_time", 0, job_lists.MAX_SUBMIT_S, 0)
    end = source.numbers("end_time", 0, job_lists.MAX_SUBMIT_S, 0)
    runs = (source.text("status", "") == "Running").to_numpy() & (start > 0) & (end <= 0)
    end = np.where(runs, max(start.max(), end.max()), end)
    percent = source.numbers("plan_gpu", 0, 100 * 64, 0)
    count = source.numbers("inst_num", 0, job_lists.MAX_GPUS, 1)
    cpu, memory = source.numbers("plan_cpu", 0, 1e6, 0), source.numbers("plan_mem", 0, 1e6, 0)
    waits = (source.text("status", "") == "Waiting").to_numpy() & (end <= 0)
    waited = np.where(waits, backlogs.latest(start, end) - start, np.nan)
    kept = np.flatnonzero((percent > 0) & (count > 0) & (start > 0) & ((end > start) | waits))
    names = source.frame["job_name"].fill_null("") + "/" + source.frame["task_name"].fill_null("")
    pods = [
        (int(count[row]), _pod(float(percent[row]) / 100, float(cpu[row]) * 10, float(memory[row]) * 1024))
        for row in kept.tolist()
    ]
    running = int(runs[kept].sum())
    if running:
        source.notes.append(job_lists.still_ran(running, "task"))
    source.note((percent > 100) & (percent % 100 > 0), "rounded up to whole GPUs")
    source.notes.append(SUBMITTED_2020)
    return _trace(source, name, names, kept, (start, end - start, None, waited), pods)


def instances_2025(source: tables.Table, name: str) -> jobs.Trace:
    """Make a trace of the instances with GPUs; the application is the tenant.

    Notes
    -----
    An instance without a scheduling was there before the trace if it has no creation either; else it never ran.
    """
    source = repeats.identical_once(source.need(INSTANCES_2025, MORE_2025), "instance_sn")
    created = source.numbers("creation_time", 0, job_lists.MAX_SUBMIT_S, 0)
    waits = source.frame["creation_time"].is_not_null() & source.frame["scheduled_time"].is_null()
    scheduled = source.numbers("scheduled_time", 0, job_lists.MAX_SUBMIT_S, 0)
    deleted = source.numbers("deletion_time", 0, job_lists.MAX_SUBMIT_S, float("nan"))
    last = float(np.nanmax(np.append(deleted, created.max() + 1)))
    ended = np.where(np.isnan(deleted), last, deleted)
    gpus = source.numbers("gpu_request", 0, 64, 0)
    cpu = source.numbers("cpu_request", 0, 1e6, 0) if source.has("cpu_request") else np.zeros(len(source))
    waited = backlogs.waited_s(created, np.where(waits, np.where(np.isnan(deleted), np.inf, deleted), np.nan), last)
    kept = np.flatnonzero((gpus > 0) & np.where(waits, ~np.isnan(waited), ended > scheduled))
    pods = [(1, _pod(float(gpus[row]), float(cpu[row]) * 1000, 0)) for row in kept.tolist()]
    source.notes.append(WINDOW_2025)
    return _trace(
        source, name, source.frame["instance_sn"], kept, (created, ended - scheduled, scheduled, waited), pods
    )


def _trace(
    source: tables.Table,
    name: str,
    names: pl.Series,
    kept: np.ndarray,
    times: tuple[jobs.Floats, jobs.Floats, jobs.Floats | None, jobs.Floats],
    pods: Sequence[tuple[int, requests.PodRequest]],
) -> jobs.Trace:
    if not len(kept):
        raise jobs.TraceError("nothing in the trace ran on GPUs", file=source.file)
    distinct = {pod: number for number, pod in enumerate(dict.fromkeys(pods))}
    if len(kept) < len(source):
        source.notes.append(f"{len(source) - len(kept)} rows were left out: they had no GPUs or never ran")
    tenants, tenant = source.codes("app_name", "default") if source.has("app_name") else (("default",), None)
    submit, duration, start, waited = times
    first = submit[kept].min()
    return jobs.build(
        name,
        [_shape(count, pod) for count, pod in distinct],
        names=job_lists.distinct_names(names.gather(kept).to_list()),
        submit_s=submit[kept] - first,
        duration_s=duration[kept],
        start_s=None if start is None else start[kept] - first,
        waited_s=waited[kept],
        shape=[distinct[pod] for pod in pods],
        tenants=tenants,
        tenant=None if tenant is None else tenant[kept],
        sha256=source.sha256,
    )


def _pod(gpus: float, cpu_milli: float, memory_mib: float) -> requests.PodRequest:
    """Return a pod with a share of a GPU, or with whole ones."""
    share = max(1, round(gpus * 1000)) if gpus < 1 else 1000
    return requests.PodRequest(round(cpu_milli), round(memory_mib), int(np.ceil(gpus)), share)


def _shape(count: int, pod: requests.PodRequest) -> jobs.JobShape:
    gang = gangs.Gang(f"{count}x{pod.total_gpu_milli / 1000:g}", (gangs.Role("worker", count, pod),))
    together = count * pod.gpus > 1 and pod.gpu_milli == 1000
    return jobs.JobShape(
        gang, 250 * together, (64 << 20) * together, assumed=frozenset([jobs.Assumed.TRAFFIC] * together)
    )
