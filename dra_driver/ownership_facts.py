"""Extracts the inputs of `ownership` from Nodes, pods and claims."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from dra_driver import ownership
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import quantities
from scheduler.core.model.resource_slices import nvidia_reader

FINISHED = ("Succeeded", "Failed")

PLUGIN_POD = re.compile(r"(nvidia|hami|volcano|amdgpu|neuron)-(v?gpu-|(kata-)?sandbox-)?device-plugin")
"""In the names of the pods of device plugins for accelerators; other plugins are known only once they have registered."""
DRIVER_COMMAND = "gpu-kubelet-plugin"
"""The GPU part of NVIDIA's DRA driver; the same pod may run the compute-domain part alone."""


@dataclass(frozen=True, slots=True)
class PodWithClaims:
    """A pod with the names of its claims, which are not read yet, and whether it has its own user namespace."""

    pod: ownership.Pod
    namespace: str
    uid: str
    claims: frozenset[str]
    in_user_namespace: bool = False


def of_node(node: JsonObject, driver: str) -> ownership.Facts:
    """Return the facts that a Node holds."""
    metadata, status = node["metadata"], node.get("status") or {}
    return ownership.Facts(
        driver,
        {
            name: quantities.is_positive(amount)
            for name, amount in (status.get("capacity") or {}).items()
            if "/" in name
        },
        frozenset(_extended(status.get("allocatable"))),
        metadata.get("labels") or {},
        metadata.get("annotations") or {},
    )


def publisher(item: JsonObject) -> str | None:
    """Return the driver of a ResourceSlice with devices; a driver that finds no hardware publishes an empty one."""
    return str(item["spec"]["driver"]) if item["spec"].get("devices") else None


def of_pod(item: JsonObject) -> PodWithClaims | None:
    """Return what a pod holds or runs; None if that is nothing, or it has finished."""
    metadata, spec, status = item["metadata"], item.get("spec") or {}, item.get("status") or {}
    if status.get("phase") in FINISHED:
        return None
    containers = (*(spec.get("initContainers") or ()), *(spec.get("containers") or ()))
    amounts = ((each.get("resources") or {}).get(part) for each in containers for part in ("limits", "requests"))
    extended = status.get("extendedResourceClaimStatus") or {}
    provided = {mapping["resourceName"] for mapping in extended.get("requestMappings") or ()}
    resources = frozenset(name for some in amounts for name in _extended(some)) - provided
    rows = (*(spec.get("resourceClaims") or ()), *(status.get("resourceClaimStatuses") or ()), extended)
    claims = frozenset(row["resourceClaimName"] for row in rows if row.get("resourceClaimName"))
    runs = _program(metadata["name"], spec, containers)
    if not (resources or claims or runs):
        return None
    pod = ownership.Pod(f"{metadata['namespace']}/{metadata['name']}", resources, runs=runs)
    return PodWithClaims(pod, metadata["namespace"], metadata["uid"], claims, spec.get("hostUsers") is False)


def drivers(claim: JsonObject) -> frozenset[str]:
    """Return the drivers of the devices that a claim holds; admin access holds none."""
    allocation = (claim.get("status") or {}).get("allocation") or {}
    results = (allocation.get("devices") or {}).get("results") or ()
    return frozenset(row["driver"] for row in results if not row.get("adminAccess"))


def _program(name: str, spec: JsonObject, containers: Iterable[JsonObject]) -> str:
    """Only a pod that mounts the kubelet's sockets counts: any user could give a pod such a name and so stop the node."""
    paths = [(volume.get("hostPath") or {}).get("path", "") for volume in spec.get("volumes") or ()]
    folders = {path.rstrip("/").rpartition("/")[2] for path in paths}
    if "device-plugins" in folders and PLUGIN_POD.search(name):
        return ownership.PLUGIN
    words = (word for each in containers for part in ("command", "args") for word in each.get(part) or ())
    return (
        nvidia_reader.DRIVER if "plugins_registry" in folders and any(DRIVER_COMMAND in word for word in words) else ""
    )


def _extended(amounts: JsonObject | None) -> Iterator[str]:
    return (name for name, amount in (amounts or {}).items() if "/" in name and quantities.is_positive(amount))
