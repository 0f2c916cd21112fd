"""The statuses that a kubelet reports for a pod whose containers start at once and exit with code 0."""

from scheduler.common.apiserver import timestamps
from scheduler.common.apiserver.json_objects import JsonDict

READINESS = ("ContainersReady", "Ready")


def running(pod: JsonDict, address: str, now: float) -> JsonDict:
    """Return the status of a pod that starts now. Its init containers have completed, except for sidecars."""
    since = timestamps.timestamp(now)
    started = {"ready": True, "started": True, "state": {"running": {"startedAt": since}}}
    completed = {"ready": True, "started": False, "state": _exited(since, since)}
    kinds = ("PodReadyToStartContainers", "Initialized", *READINESS)
    return {
        "phase": "Running",
        "startTime": since,
        "podIP": address,
        "podIPs": [{"ip": address}],
        "conditions": [{"type": kind, "status": "True", "lastTransitionTime": since} for kind in kinds],
        "containerStatuses": [_container(each) | started for each in pod["spec"]["containers"]],
        "initContainerStatuses": [
            _container(each) | (started if each.get("restartPolicy") == "Always" else completed)
            for each in pod["spec"].get("initContainers", ())
        ],
    }


def ended(pod: JsonDict, has_succeeded: bool, now: float) -> JsonDict:
    """Return the status of a pod that has finished its work, or that was stopped."""
    until, status = timestamps.timestamp(now), pod["status"]
    state = _exited(status.get("startTime", until), until)
    if not has_succeeded:
        state["terminated"] |= {"exitCode": 143, "reason": "Error"}  # SIGTERM
    stopped = {"ready": False, "started": False, "state": {"running": None, **state}}
    unready = {"status": "False", "reason": "PodCompleted" if has_succeeded else "PodFailed"}
    return {
        "phase": "Succeeded" if has_succeeded else "Failed",
        "conditions": [{"type": kind, "lastTransitionTime": until} | unready for kind in READINESS],
        **{
            field: [each | stopped if "running" in each["state"] else each for each in status.get(field, ())]
            for field in ("containerStatuses", "initContainerStatuses")
        },
    }


def _container(spec: JsonDict) -> JsonDict:
    return {"name": spec["name"], "image": spec["image"], "imageID": "", "restartCount": 0}


def _exited(since: str, until: str) -> JsonDict:
    return {"terminated": {"exitCode": 0, "reason": "Completed", "startedAt": since, "finishedAt": until}}
