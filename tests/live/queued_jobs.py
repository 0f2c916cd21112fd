"""Jobs for Kueue's queues on a device plugin, and what their pods and Workloads show."""

from typing import Any

from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import queues, teams, work
from tests.testbed.controllers import kueue


def job_spec(pods: int, gpus: int, notes: JsonDict | None = None, **more: Any) -> JsonDict:
    """Return the spec of an Indexed Job; `more` goes into the spec of its pods."""
    container = {"name": "main", "image": "none", "resources": {"limits": {queues.GPU: gpus}}}
    spec = work.job_spec(pods, notes=notes)
    spec["template"]["spec"] = {"containers": [container], "restartPolicy": "Never", **more}
    return spec


def job(name: str, queue: str, spec: JsonDict, **metadata: JsonDict) -> JsonDict:
    labels = {work.QUEUE_LABEL: queue, **metadata.pop("labels", {})}
    return {
        "apiVersion": work.BATCH,
        "kind": "Job",
        "metadata": {"name": name, "labels": labels, **metadata},
        "spec": spec,
    }


async def running(team: teams.Team, name: str) -> list[JsonDict]:
    """Return the running pods of the Job or JobSet `name`."""
    own = (pod for pod in await team.pods() if pod["metadata"]["name"].startswith(f"{name}-"))
    return [pod for pod in own if teams.alive(pod) and pod["status"]["phase"] == "Running"]


async def succeed(team: teams.Team, pods: list[JsonDict]) -> None:
    """End pods as their kubelets would."""
    for pod in pods:
        await team.api.patch(
            team.path("v1", "pods", pod["metadata"]["name"], "status"), {"status": {"phase": "Succeeded"}}
        )


async def workloads(team: teams.Team) -> dict[str, JsonDict]:
    """Return the Workloads by the names of their jobs, which have no hyphen."""
    return {each["metadata"]["name"].split("-")[1]: each for each in await team.list(kueue.VERSION, "workloads")}


def true(item: JsonDict | None) -> dict[str, JsonDict]:
    """Return by type the conditions of an object that are true."""
    conditions = ((item or {}).get("status") or {}).get("conditions") or ()
    return {each["type"]: each for each in conditions if each["status"] == "True"}
