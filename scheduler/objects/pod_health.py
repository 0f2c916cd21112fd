"""Reads from a pod's status what may be the fault of its node or devices."""

import re

from scheduler.common.apiserver.json_objects import JsonObject

NOT_ADMITTED = "UnexpectedAdmissionError"
"""The kubelet's reason when a device plugin fails to allocate. Its other rejections, such as OutOfcpu, are no faults."""

NOT_STARTED = ("StartError", "RunContainerError", "CreateContainerError", "ContainerCannotRun")

OWN_FAULT = re.compile(
    r'exec: "|executable file|exec format error|no command specified|chdir to cwd|unable to find (user|group)'
    r"|no users found|error mounting (?!.*nvidia)|requirement error|memory limit too low|argument list too long"
)
"""The messages of container runtimes about a mistake in the pod or its image."""


def start_error(status: JsonObject) -> str:
    """Return why the node could not start a pod, or "". The result stays the same while the kubelet retries."""
    if status.get("reason") == NOT_ADMITTED:
        return NOT_ADMITTED
    for container in _containers(status):
        state = container.get("state") or {}
        last = state.get("terminated") or state.get("waiting") or {}
        if last.get("reason") == "CrashLoopBackOff":
            last = (container.get("lastState") or {}).get("terminated") or {}
        if last.get("reason") in NOT_STARTED and not OWN_FAULT.search(last.get("message") or ""):
            return NOT_STARTED[0]
    return ""


def unhealthy(status: JsonObject) -> tuple[str, ...]:
    """Return the IDs of the pod's devices that the kubelet reports as unhealthy."""
    kinds = (kind for container in _containers(status) for kind in container.get("allocatedResourcesStatus") or ())
    devices = (device for kind in kinds for device in kind.get("resources") or ())
    return tuple(sorted({device["resourceID"] for device in devices if device.get("health") == "Unhealthy"}))


def _containers(status: JsonObject) -> tuple[JsonObject, ...]:
    return (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))
