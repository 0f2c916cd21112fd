"""Reads the command-line options of a program from the specs of its pods."""

from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonObject


async def conversions(api: client.Client, namespace: str) -> dict[str, str]:
    """Return the DeviceClass of each extended resource that the scheduler in `namespace` converts to claims."""
    schedulers = await pods_of(api, "muster-scheduler", namespace)
    pairs = (pair.partition("=") for pod in schedulers for pair in option(pod, "--extended-resources"))
    return {resource: device_class for resource, _, device_class in pairs}


async def pods_of(api: client.Client, name: str, namespace: str = "") -> list[JsonObject]:
    """Return the pods of the program with this ``app.kubernetes.io/name``."""
    items, _ = await api.list(paths.of("v1", "pods", namespace), labelSelector=f"app.kubernetes.io/name={name}")
    return list(items)


def option(pod: JsonObject, name: str) -> list[str]:
    """Return the comma-separated values of an option of a pod's containers."""
    arguments = (argument for container in pod["spec"]["containers"] for argument in container.get("args") or ())
    values = (argument.removeprefix(f"{name}=") for argument in arguments if argument.startswith(f"{name}="))
    return [entry.strip() for value in values for entry in value.split(",") if entry.strip()]
