"""Jobs from the result of a Prometheus range query over the GPUs of pods, as its HTTP API and Grafana give it.

Each pod is a job from its first sample to its last. Metrics do not say when it was submitted, so it counts as started at once.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import polars as pl

from scheduler.core.model import plugin_resources
from simulator.trace import caveats, gpu_slices, jobs, pods, tables
from simulator.trace.formats import job_lists

POD_LABELS = ("exported_pod", "pod", "pod_name")
NAMESPACE_LABELS = ("exported_namespace", "namespace", "pod_namespace")
GPU_LABELS = ("gpu", "UUID", "device")
PARTS = (("UUID",), ("Hostname", "gpu"), ("Hostname", "device"), ("container",))
"""Labels that tell the parts of a pod from each other, whichever exporter names them."""

RUNNING = 'and on (namespace, pod) kube_pod_status_phase{phase="Running"} == 1'
QUERY = f'sum by (namespace, pod) (kube_pod_container_resource_requests{{resource="nvidia_com_gpu"}}) {RUNNING}'
ANY_PHASE = f"requests of Pending and finished pods count as run time, unless the query ends with: {RUNNING}"
WHOLE = {re.sub(r"\W", "_", resource) for resource in plugin_resources.WHOLE_DEVICE_RESOURCES}
NOTE = "metrics have no submissions: jobs count as submitted when they started"

TIME, VALUE = "time", "value"
NAMES = (TIME, VALUE, *POD_LABELS, *NAMESPACE_LABELS)
"""Columns of a table of Grafana that may be in other letter case."""

LABEL = re.compile(r'(\w+)="([^"]*)"')
"""Of the labels by which Grafana calls a series."""

SLICES = re.compile(r"_mig_|_shared$")
SLICE_NOTES = {
    "share": gpu_slices.NOTES["share"],
    "unknown": "slices of an unknown size count as whole GPUs; name a dump of the nodes as the fleet",
}

MAX_GAP_STEPS = 10
"""A longer pause between samples begins a new job."""


def result_of(top: Any) -> dict[str, Any] | None:
    """Return the result in an answer of Prometheus, or in the bare list of series that ``promtool`` writes."""
    if isinstance(top, list) and top and all(isinstance(series, dict) and "metric" in series for series in top):
        return {"resultType": "matrix" if "values" in top[0] else "vector", "result": top}
    result = top.get("data", top) if isinstance(top, dict) else None
    return result if isinstance(result, dict) and "resultType" in result else None


def is_table(header: Sequence[str]) -> bool:
    """Return whether a table is one that Grafana saved: its columns are series of pods, or their labels."""
    plain = {tables.plain(name) for name in header}
    by_label = VALUE in plain and bool(plain & set(POD_LABELS))
    return TIME in plain and (by_label or any(LABEL.search(name) for name in header))


def of_table(source: tables.Table) -> dict[str, Any]:
    """Return the answer of Prometheus that a table stands for."""
    frame = source.frame.rename(
        {name: tables.plain(name) for name in source.frame.columns if tables.plain(name) in NAMES}
    )
    source = replace(source, frame=frame.with_columns(pl.exclude(TIME).str.strip_chars_end(" %")))
    times = source.instants(TIME, job_lists.MAX_SUBMIT_S)
    series = []
    if VALUE in frame.columns:
        labels = [name for name in frame.columns if name not in (TIME, VALUE)]
        groups, group, _ = source.groups(labels)
        order = np.argsort(group, kind="stable")
        samples = np.column_stack([times, _samples(source, VALUE)])[order]
        parts = np.split(samples, np.flatnonzero(np.diff(group[order])) + 1)
        rows = groups.select(labels).fill_null("").iter_rows(named=True)
        series = list(zip(rows, parts, strict=True))
    else:
        named = [name for name in frame.columns if LABEL.search(name)]
        unnamed = [name for name in frame.columns if name != TIME and not LABEL.search(name)]
        source.notes.extend(caveats.note("column", "left out: no labels in the header", unnamed))
        series = [(dict(LABEL.findall(name)), np.column_stack([times, _samples(source, name)])) for name in named]
    result = [{"metric": labels, "values": samples.tolist()} for labels, samples in series]
    return {"resultType": "matrix", "result": result}


def _samples(source: tables.Table, name: str) -> np.ndarray:
    return source.emptied(name, ("nan",)).numbers(name, -np.inf, np.inf, float("nan"))


def read(file: str, result: dict[str, Any], name: str, sha256: str, size: pods.PodSize = pods.DEFAULT) -> jobs.Trace:
    """Make a trace of a range query; the namespace is the tenant.

    Series of one GPU each, as DCGM's are, add up to the GPUs of their pod.

    Raises
    ------
    TraceError
        The result is no matrix, or its series do not name pods.
    """
    remedy = f"query a range of {QUERY}"
    if result["resultType"] != "matrix":
        raise jobs.TraceError(f"a result of type {result['resultType']}, not matrix", file=file, remedy=remedy)
    series = [each for each in result.get("result") or () if _counts_gpus(each.get("metric") or {})]
    per_gpu = gpu_slices.Slices(dict(size.slices)).usual
    label = next((label for label in POD_LABELS if any((each.get("metric") or {}).get(label) for each in series)), "")
    groups: dict[tuple[str, str], dict[tuple[str, ...], np.ndarray]] = {}
    for each in series:
        labels = each.get("metric") or {}
        if not label or not (labels.get(label) or set(labels) & set(GPU_LABELS)):
            raise jobs.TraceError("a series names no pod", file=file, field="metric", value=str(labels), remedy=remedy)
        if not labels.get(label):
            continue  # an idle GPU, whose series names the exporter at most
        namespaces = (label.replace("pod", "namespace").removesuffix("_name"), *NAMESPACE_LABELS)
        key = next((str(labels[name]) for name in namespaces if labels.get(name)), "default"), str(labels[label])
        own = next((tuple(str(labels.get(name, "")) for name in names) for names in PARTS if names[-1] in labels), ())
        values = np.array([[float(time), float(value)] for time, value in each.get("values") or ()]).reshape(-1, 2)
        if set(labels) & set(GPU_LABELS):
            values[:, 1] = 1  # a series of a GPU says how busy it is
        values[:, 1] *= _gpus_per_unit(str(labels.get("resource", "")), per_gpu)
        values = values[np.isfinite(values[:, 1]) & (values[:, 1] > 0)]
        before = groups.setdefault(key, {}).get(own)
        groups[key][own] = values if before is None else np.concatenate([before, values])
    listed = [row for key, parts in groups.items() for row in _stays(key, list(parts.values()))]
    if not listed:
        raise jobs.TraceError("the result has no samples", file=file, remedy=remedy)
    tenants, names, begin, end, gpus = zip(*listed, strict=True)
    made = job_lists.JobList(
        names=list(names),
        job_names=list(names),
        submit_s=np.array(begin, dtype=np.float64),
        duration_s=np.array(end) - np.array(begin),
        gpus=np.array(gpus),
        pod_gpus=np.array([each if each < 1 else 0 for each in gpus]),
        tenants=list(tenants),
    )
    trace = job_lists.trace(name, made, size, sha256, file)
    resources = {str((each.get("metric") or {}).get("resource", "")) for each in series}
    counting_methods = {
        "share" if _gpus_per_unit(each, per_gpu) < 1 else "unknown" for each in resources if SLICES.search(each)
    }
    return replace(
        trace,
        notes=(
            *trace.notes,
            *(SLICE_NOTES[method] for method in sorted(counting_methods)),
            NOTE,
            *_caveats(result["result"]),
        ),
    )


def _caveats(series: Sequence[Mapping[str, Any]]) -> list[str]:
    labels = [each.get("metric") or {} for each in series]
    others = {each["resource"] for each in labels if not _counts_gpus(each)} - {"cpu", "memory", "ephemeral_storage"}
    notes = caveats.note("resource", "left out: not known to count GPUs", sorted(others))
    if any(each.get("GPU_I_PROFILE") for each in labels):
        notes.append("pods on MIG partitions count with the whole GPU")
    return notes + [ANY_PHASE] * any(set(each).isdisjoint(GPU_LABELS) for each in labels)


def _gpus_per_unit(resource: str, per_gpu: int) -> float:
    """Return the GPUs that one unit of a resource stands for, where a shared GPU has so many slices; 0 if unknown."""
    partition = re.search(r"mig_(\d+g)_(\d+gb)", resource)
    part = jobs.gpu_part(".".join(partition.groups())) if partition else 1.0
    return part / per_gpu if per_gpu and resource.endswith("_shared") else part


def _counts_gpus(labels: Mapping[str, str]) -> bool:
    """Return whether a series is of GPUs: those of resource requests are of CPU and memory too."""
    resource = re.sub(r"\W", "_", labels.get("resource", "gpu"))
    return resource in WHOLE or re.search(r"(?:^|_)(?:gpu(?:_shared)?$|mig_)", resource) is not None


def _stays(key: tuple[str, str], parts: list[np.ndarray]) -> list[tuple[str, str, float, float, float]]:
    """Return the times in which a pod had GPUs, as rows of tenant, name, begin, end and GPUs.

    Parameters
    ----------
    parts : list of ndarray, shape (N, 2)
        Time and GPUs of each container or GPU. One that an exporter reports twice counts once.
    """
    single = []
    for part in parts:
        moments, which = np.unique(part[:, 0], return_inverse=True)
        most = np.zeros(len(moments))
        np.maximum.at(most, which, part[:, 1])
        single.append(np.column_stack([moments, most]))
    samples = np.concatenate(single)
    if not len(samples):
        return []
    times, which = np.unique(samples[:, 0], return_inverse=True)
    gpus = np.bincount(which, weights=samples[:, 1])
    step = float(np.median(np.diff(times))) if len(times) > 1 else 60.0
    breaks = np.flatnonzero(np.diff(times) > MAX_GAP_STEPS * step) + 1
    return [
        (*key, float(stay[0]), float(stay[-1]) + step, _rounded(float(had.max())))
        for stay, had in zip(np.split(times, breaks), np.split(gpus, breaks), strict=True)
    ]


def _rounded(gpus: float) -> float:
    """Return whole GPUs, or a share of one."""
    return round(gpus, 3) if gpus < 1 else round(gpus)
