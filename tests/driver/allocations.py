"""Claims for the GPUs of a node, allocated as the schedulers write them on each version of Kubernetes."""

import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from scheduler.common.apiserver import paths
from scheduler.core.model import nodes
from scheduler.core.model.resource_slices import node_slices
from tests.driver import host, objects
from tests.support import live

MINORS = (34, 35, 36, 37)
READY = {
    "allocatable": {"cpu": "144", "memory": "800Gi", "pods": "110"},
    "conditions": [{"type": "Ready", "status": "True"}],
}
MPS = objects.gpu_config(sharing={"strategy": "MPS"})


@dataclass(frozen=True)
class Wanted:
    """A request for GPUs; `milli` 0 asks for no capacity."""

    count: int
    milli: int = 0
    config: dict[str, Any] | None = None
    admin_access: bool = False

    def spec(self) -> dict[str, Any]:
        exactly: dict[str, Any] = {"deviceClassName": live.GPU_CLASS, "count": self.count}
        if self.milli:
            exactly["capacity"] = {"requests": {"milli": str(self.milli)}}
        devices: dict[str, Any] = {"requests": [{"name": "gpus", "exactly": exactly}]}
        if self.config:
            devices["config"] = [{"opaque": {"driver": host.DRIVER, "parameters": self.config}}]
        return {"devices": devices}


def slices(machine: nodes.NodeTopology, minor: int) -> list[dict[str, Any]]:
    """Return what the driver publishes under the default feature gates of a version."""
    return node_slices.encode_node_as_slices(machine, features=node_slices.features_of_kubernetes_version(minor))


async def by_muster(machine: nodes.NodeTopology, minor: int, wanted: Wanted, number: int = 1) -> dict[str, Any]:
    """Return a claim as Muster's scheduler allocates it on an empty node."""
    with tempfile.TemporaryDirectory(prefix="muster-") as folder:
        async with live.cluster(Path(folder), "", f"1.{minor}") as home:
            await home.api.create(
                "/api/v1/nodes", {"apiVersion": "v1", "kind": "Node", "metadata": {"name": machine.name}}
            )
            await home.api.patch(f"/api/v1/nodes/{machine.name}/status", {"status": READY})
            for item in slices(machine, minor):
                await home.api.create(paths.of(paths.RESOURCE, "resourceslices"), item)
            await home.start()
            await home.create(live.template("wanted", 1) | {"spec": {"spec": wanted.spec()}})
            await home.create(live.pod(f"pod-{number}", claim="wanted"))
            await home.bound(f"pod-{number}")
            (claim,), _ = await home.api.list(paths.of(paths.RESOURCE, "resourceclaims", "default"))
    return claim | {"metadata": claim["metadata"] | {"uid": objects.uid(number)}}


async def by_kube_scheduler(machine: nodes.NodeTopology, minor: int, wanted: Wanted, number: int = 1) -> dict[str, Any]:
    """Return a claim as kube-scheduler allocates it on an empty node; `test_real_allocations.py` compares the two."""
    published = [device for item in slices(machine, minor) for device in item["spec"].get("devices", ())]
    gpus = [device for device in published if device["attributes"]["type"]["string"] == "gpu"]
    rows = [_result(device, wanted, objects.uid(100 * number + i)) for i, device in enumerate(gpus[: wanted.count])]
    return objects.claim(number, *rows, configs=[objects.config(wanted.config)] if wanted.config else [])


def _result(device: dict[str, Any], wanted: Wanted, share_id: str) -> dict[str, Any]:
    """A divisible device gets a share id and an amount of every capacity, in the canonical form of quantities."""
    row = objects.result(device["name"], **({"adminAccess": True} if wanted.admin_access else {}))
    if not device.get("allowMultipleAllocations"):
        return row
    consumed = {
        name: each.get("requestPolicy", {}).get("default", each["value"]) for name, each in device["capacity"].items()
    }
    consumed["milli"] = str(wanted.milli or consumed["milli"]).replace("1000", "1k")
    return row | {"shareID": share_id, "consumedCapacity": consumed}


def results(claim: dict[str, Any]) -> Sequence[dict[str, Any]]:
    return claim["status"]["allocation"]["devices"]["results"]
