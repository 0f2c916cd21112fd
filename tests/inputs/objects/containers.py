"""Containers and their statuses."""

from typing import Any

PENDING = {"type": "PodResizePending", "status": "True"}


def container(name: str = "c", **more: Any) -> dict[str, Any]:
    """Return a container; quantities go into its requests, other fields into the container."""
    asked = {
        key.replace("_", "-"): value for key, value in more.items() if isinstance(value, str) and key != "restartPolicy"
    }
    rest = {key: value for key, value in more.items() if key.replace("_", "-") not in asked}
    return {"name": name, "resources": {"requests": asked}, **rest}


def state(cpu: str, has: str = "") -> dict[str, Any]:
    """Return what the status of a container, or of a pod, says of its resources: what it was granted, and what it has."""
    return {"allocatedResources": {"cpu": cpu}, "resources": {"requests": {"cpu": has or cpu}}}
