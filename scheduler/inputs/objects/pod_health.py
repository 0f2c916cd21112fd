"""Reads from a pod's status what may be the fault of its node or devices."""

import hashlib
import re

import msgspec

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import plugin_resources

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


def crashes(spec: JsonObject, status: JsonObject) -> int:
    """Return how often the containers with devices were restarted, unless their last run succeeded."""
    restarts = {
        each["name"]: int(each["restartCount"])
        for each in status.get("containerStatuses") or ()
        if each.get("restartCount") and ((each.get("lastState") or {}).get("terminated") or {}).get("exitCode") != 0
    }
    restarted = (each for each in spec.get("containers") or () if each.get("name") in restarts)
    return sum(restarts[each["name"]] for each in restarted if _has_devices(each.get("resources") or {}))


def _has_devices(resources: JsonObject) -> bool:
    limits = ((name, 1) for name in resources.get("limits") or ())
    return bool(resources.get("claims") or plugin_resources.filter_accelerator_amounts(limits))


def template_digest(namespace: str, spec: JsonObject) -> str:
    """Return a digest of what decides whether a pod's containers can start. A sweep's arguments are no part of it."""
    containers = [
        (
            [each.get(key) for key in ("image", "workingDir", "securityContext")],
            (each.get("command") or ())[:1],
            (each.get("resources") or {}).get("limits"),
            [mount.get("mountPath") for mount in each.get("volumeMounts") or ()],
            [variable for variable in each.get("env") or () if variable.get("name", "").startswith("NVIDIA_")],
        )
        for each in (*(spec.get("initContainers") or ()), *(spec.get("containers") or ()))
    ]
    host_paths = [each["hostPath"] for each in spec.get("volumes") or () if "hostPath" in each]
    facts = namespace, spec.get("runtimeClassName"), spec.get("securityContext"), host_paths, containers
    return hashlib.blake2b(msgspec.json.encode(facts), digest_size=8).hexdigest()


def _containers(status: JsonObject) -> tuple[JsonObject, ...]:
    return (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))
