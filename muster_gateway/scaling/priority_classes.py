"""The priority that the API server will give to replicas: their template only names a PriorityClass."""

from collections.abc import Iterator, Mapping
from typing import Any

from scheduler.common.apiserver import client, paths

CLASSES = ("scheduling.k8s.io/v1", "priorityclasses")


async def apply(api: client.Client, replica: dict[str, Any]) -> None:
    """Write priority and preemption policy into the pods of a replica, as the API server does at their creation.

    Raises
    ------
    ApiError
    """
    listed, _ = await api.list(paths.of(*CLASSES))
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
