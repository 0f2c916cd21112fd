"""Records of Slurm and Kubernetes, as files to read."""

import json
from pathlib import Path
from typing import Any

from simulator.trace import jobs, traces


def read(folder: Path, content: Any, **options: Any) -> jobs.Trace:
    path = folder / "records.txt"
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return traces.read(path, traces.Options(**options))


def facts(trace: jobs.Trace) -> list[tuple[str, float, float, float, str]]:
    columns = (trace.names.tolist(), trace.submit_s.tolist(), trace.duration_s.tolist(), trace.gpus().tolist())
    return [(*row, trace.tenants[tenant]) for *row, tenant in zip(*columns, trace.tenant.tolist(), strict=True)]


def fixed_width(records: str) -> str:
    """Write records as ``sacct`` does for people."""
    rows = [row.split("|") for row in records.splitlines()]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rows.insert(1, ["-" * width for width in widths])
    return "".join(" ".join(cell.rjust(width) for cell, width in zip(row, widths, strict=True)) + " \n" for row in rows)


def pod_spec(gpus: int, **selector: str) -> dict[str, Any]:
    container = {
        "name": "t",
        "resources": {"limits": {"nvidia.com/gpu": str(gpus), "memory": "8Gi"}, "requests": {"cpu": "4"}},
    }
    return {
        "containers": [container],
        "nodeSelector": {key.replace("_", "/"): value for key, value in selector.items()},
    }


def item(kind: str, name: str, spec: dict[str, Any], status: dict[str, Any], **metadata: Any) -> dict[str, Any]:
    created = {"name": name, "namespace": "nlp", "creationTimestamp": "2026-11-02T09:00:00Z", "uid": f"{kind}/{name}"}
    return {"kind": kind, "metadata": created | metadata, "spec": spec, "status": status}


def condition(kind: str, time: str) -> dict[str, str]:
    return {"type": kind, "status": "True", "lastTransitionTime": f"2026-11-02T{time}:00Z"}


JOB = item(
    "Job",
    "train",
    {"parallelism": 2, "completions": 2, "template": {"spec": pod_spec(8)}},
    {"startTime": "2026-11-02T09:05:00Z", "completionTime": "2026-11-02T13:05:00Z"},
)


JOB_SET = item(
    "JobSet",
    "train",
    {
        "replicatedJobs": [
            {"name": "w", "replicas": 2, "template": {"spec": {"parallelism": 1, "template": {"spec": pod_spec(8)}}}}
        ]
    },
    {
        "conditions": [
            {"type": "Suspended", "status": "False", "lastTransitionTime": "2026-11-02T09:05:00Z"},
            condition("Completed", "13:05"),
        ]
    },
    labels={"kueue.x-k8s.io/queue-name": "main"},
)


WORKLOAD = item(
    "Workload",
    "train",
    {"podSets": [{"name": "main", "count": 2, "template": {"spec": pod_spec(8)}}]},
    {"conditions": [condition("Admitted", "09:05"), condition("Finished", "13:05")]},
)


def pod(name: str, **labels: str) -> dict[str, Any]:
    ended = [{"state": {"terminated": {"finishedAt": "2026-11-02T13:05:00Z"}}}]
    status = {"phase": "Succeeded", "startTime": "2026-11-02T09:05:00Z", "containerStatuses": ended}
    return item("Pod", name, pod_spec(8), status, labels=labels)


def at(hour: int) -> str:
    return f"2026-11-02T{hour:02}:00:00Z"


def owned_by(kind: str, name: str, **more: str) -> dict[str, Any]:
    return {"ownerReferences": [{"kind": kind, "name": name, "uid": f"{kind}/{name}", "controller": True, **more}]}


def ran(name: str, start: int, end: int, spec: Any = None, created: int = 9, **metadata: Any) -> dict[str, Any]:
    """Return a pod that ran between two hours, by default with eight GPUs."""
    ended = [{"state": {"terminated": {"finishedAt": at(end)}}}]
    status = {"phase": "Succeeded", "startTime": at(start), "containerStatuses": ended}
    return item("Pod", name, spec or pod_spec(8), status, creationTimestamp=at(created), **metadata)


def queued_jobs() -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
    """Return four Jobs of an hour that queued for one node, and their pods."""
    spec = {"template": {"spec": pod_spec(8)}}
    owners = [item("Job", f"j{n}", spec, {"startTime": at(9), "completionTime": at(10 + n)}) for n in range(4)]
    return owners, [ran(f"j{n}-x", 9 + n, 10 + n, **owned_by("Job", f"j{n}")) for n in range(4)]
