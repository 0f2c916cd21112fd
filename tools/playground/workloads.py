"""Submits the playground's workloads, and ends the pods of Jobs, which no simulated node does by itself."""

import contextlib
import json
from collections.abc import Iterable, Iterator

from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import annotations
from scheduler.inputs.objects import pods
from tests.live import sites
from tests.testbed import clusters
from tests.testbed.machine import process

GUIDE, OWN = sites.DEPLOY / "small-cluster", sites.ROOT / "deploy/trial/playground"
NAMESPACE = sites.DEPLOY / "examples/namespace.yaml"
"""The namespace ml, which the guides assume."""

START_S = 60
"""How long the pods of one file may take to start."""


def submit(home: clusters.Cluster) -> None:
    """Apply the files in turn, so that the same workloads run at every start."""
    home.kubectl("apply", "-f", str(GUIDE / "teams.yaml"), "-f", str(NAMESPACE))
    for path, running in ((GUIDE / "services.yaml", 4), (OWN / "running.yaml", 14), (OWN / "borrowing.yaml", 18)):
        for _ in process.until(START_S, 0.2):  # A new namespace refuses pods until it has its service account.
            with contextlib.suppress(process.Failed):
                home.kubectl("apply", "-f", str(path))
                break
        if not any(_running(home) >= running for _ in process.until(START_S, 0.2)):
            raise process.Failed(f"the pods of {path.name} did not start:\n{home.parts.parts[sites.NAME].tail()}")
    home.kubectl("apply", "-f", str(OWN / "waiting.yaml"))


def _running(home: clusters.Cluster) -> int:
    return len(json.loads(home.control.get("/api/v1/pods?fieldSelector=status.phase=Running"))["items"])


async def finish_jobs(api: client.Client, now: float) -> None:
    """Report the pods that have run for their declared time as succeeded. After an error, the next call tries again."""
    with contextlib.suppress(*errors.FAILED):
        jobs, _ = await api.list(paths.of("batch/v1", "jobs"))
        every, _ = await api.list(paths.of("v1", "pods"))
        for pod in due(every, jobs, now):
            path = paths.of("v1", "pods", pod["metadata"]["namespace"], pod["metadata"]["name"], "status")
            await api.patch(path, {"metadata": {"uid": pod["metadata"]["uid"]}, "status": _succeeded(pod, now)})


def due(every: Iterable[JsonDict], jobs: Iterable[JsonDict], now: float) -> Iterator[JsonDict]:
    """Yield the running pods whose declared time is over. Those that are restarted when they exit never end."""
    declared = {job["metadata"]["uid"]: _declared_s(job) for job in jobs}
    for pod in every:
        metadata, status = pod["metadata"], pod["status"]
        if status["phase"] != "Running" or "deletionTimestamp" in metadata or pod["spec"]["restartPolicy"] == "Always":
            continue
        run_s = _declared_s(pod) or declared.get(pods.controller(metadata).uid)
        if run_s and timestamps.seconds(status["startTime"]) + run_s <= now:
            yield pod


def _declared_s(item: JsonDict) -> float:
    return annotations.readable(item["metadata"].get("annotations") or {}).expected_s


def _succeeded(pod: JsonDict, now: float) -> JsonDict:
    status = pod["status"]
    times = {"startedAt": status["startTime"], "finishedAt": timestamps.timestamp(now)}
    exited = {"running": None, "terminated": {"exitCode": 0, "reason": "Completed", **times}}
    unready = {"status": "False", "reason": "PodCompleted"}
    return {
        "phase": "Succeeded",
        "conditions": [each | unready if each["type"].endswith("Ready") else each for each in status["conditions"]],
        "containerStatuses": [
            each | {"ready": False, "started": False, "state": exited} for each in status["containerStatuses"]
        ],
    }
