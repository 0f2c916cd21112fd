"""The priority that the API server will give to replicas: their template only names a PriorityClass."""

from collections.abc import Iterator, Mapping
from typing import Any

from scheduler.common.apiserver import client, errors, paths

CLASSES = ("scheduling.k8s.io/v1", "priorityclasses")

FORBIDDEN = 403


async def apply(api: client.Client, replica: dict[str, Any]) -> None:
    """Write priority and preemption policy into the pods of a replica, as the API server does at their creation.

    An account that may not read the classes, as that of an earlier release, counts as before: with priority 0.

    Raises
    ------
    ApiError
    """
    try:
        listed, _ = await api.list(paths.of(*CLASSES))
    except errors.ApiError as problem:
        if problem.status == FORBIDDEN:
            return
        raise
    classes = {item["metadata"]["name"]: item for item in listed}
    usual = min((item for item in listed if item.get("globalDefault")), key=lambda item: int(item["value"]), default={})
    for spec in _pod_specs(replica):
        given = classes.get(spec.get("priorityClassName") or "", usual)
        spec["priority"] = given.get("value", 0)
        spec["preemptionPolicy"] = spec.get("preemptionPolicy") or given.get("preemptionPolicy", "PreemptLowerPriority")


def _pod_specs(replica: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    if replica["kind"] == "Pod":
        yield replica["spec"]
        return
    templates = replica["spec"]["leaderWorkerTemplate"]
    yield from (templates[name]["spec"] for name in ("leaderTemplate", "workerTemplate") if templates.get(name))
