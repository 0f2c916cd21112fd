"""kube-scheduler gives out the part of a device that Muster holds for a pod, and that the pod's claim does not consume."""

import asyncio
import uuid
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from tests.inputs.claims import gpu_shares
from tests.inputs.claims.nvidia_nodes import publish
from tests.inputs.claims.shared_gpus import BY_MEMORY, NVIDIA, divided
from tests.support import clocks, cluster_nodes, fleets, live, nvidia_devices, statuses

MIG = "mig.nvidia.com"


def partition(start: int) -> dict[str, Any]:
    entry = nvidia_devices.nvidia_mig(0, "3g.20gb", 9, start, 4) | {"allowMultipleAllocations": True}
    entry["capacity"]["memory"] = {"value": "20Gi", "requestPolicy": {"default": "9Gi", "validRange": {"min": "1Gi"}}}
    entry["capacity"] |= {
        name: {"value": "1", "requestPolicy": {"default": "0", "validValues": ["0"]}}
        for name in entry["capacity"]
        if name != "memory"
    }
    return entry


async def fill(home: live.Cluster, name: str, kind: str, memory: str, *devices: str) -> None:
    """Make a pod that runs with memory of some devices, as kube-scheduler allocates it."""
    [node] = await cluster_nodes.nodes(home)
    asked = {"capacity": {"requests": {"memory": memory}}, "tolerations": [{"operator": "Exists"}]}
    spec = {"devices": {"requests": [fleets.exactly("r", kind, len(devices), **asked)]}}
    await home.create({"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", "metadata": {"name": name}, "spec": spec})
    row = {"request": "r", "driver": NVIDIA, "pool": node, "consumedCapacity": {"memory": memory}}
    rows = [row | {"device": device, "shareID": str(uuid.uuid4())} for device in devices]
    path = paths.of(paths.RESOURCE, "resourceclaims", "default", name, "status")
    await home.api.patch(path, {"status": {"allocation": {"devices": {"results": rows}}}})
    pod = live.pod(name, gated=False)
    pod["spec"] |= {"nodeName": node, "resourceClaims": [{"name": "devices", "resourceClaimName": name}]}
    await home.create(pod)


async def check_peace(home: live.Cluster, *ours: str) -> None:
    """Check that Muster's pods are followed and nobody is warned, under this leader and the next."""
    for restarts in (True, False):
        await asyncio.sleep(10)
        assert not [event["note"] for event in await statuses.events_with_reason(home, "DeviceConflict")]
        assert home.scheduler and home.scheduler.loop
        machine = home.scheduler.loop.machine
        machine.check_invariants()
        assert {placed.gang.name for placed in machine.placed_gangs} == {f"default/pod-{name}" for name in ours}
        if restarts:
            await home.stop()
            await home.start()


@pytest.mark.parametrize("other", ["a", "z"])
@clocks.virtual
async def test_the_rest_of_a_gpu_beside_the_smaller_share_of_a_pod(tmp_path: Path, other: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        shares = gpu_shares.share("small", 100), gpu_shares.share("large", 950)
        await home.create(gpu_shares.template("unequal", *shares), live.pod("m", claim="unequal"))
        await home.bound("m")
        [claim], _ = await home.api.list(paths.of(paths.RESOURCE, "resourceclaims", "default"))
        [row] = (row for row in claim["status"]["allocation"]["devices"]["results"] if row["request"] == "small")
        await gpu_shares.by_kube_scheduler(home, other, (int(row["device"][-1]), 900))
        await check_peace(home, "m")


@pytest.mark.parametrize("gpus", [1, 2])
@clocks.virtual
async def test_the_rest_of_the_memory_of_a_gpu(tmp_path: Path, gpus: int) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await publish(home, NVIDIA, *(divided(BY_MEMORY, minor) for minor in range(gpus)))
        await home.start()
        await home.create(live.pod("m", claim="small"))
        await home.bound("m")
        await fill(home, "a", NVIDIA, "30Gi", *(f"gpu-{minor}" for minor in range(gpus)))
        await check_peace(home, "m")
        assert home.scheduler and home.scheduler.loop
        assert not home.scheduler.loop.machine.snapshot.gpu_free.any()


@clocks.virtual
async def test_the_rest_of_each_partition_of_a_gpu(tmp_path: Path) -> None:
    parts = partition(0), partition(4)
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await publish(home, MIG, *parts)
        await home.start()
        await home.create(live.pod("m", claim="small"), live.pod("n", claim="small"))
        await home.bound("m", "n")
        for name, part in zip("az", parts, strict=True):
            await fill(home, name, MIG, "11Gi", part["name"])
        await check_peace(home, "m", "n")


@clocks.virtual
async def test_more_than_the_rest_is_a_conflict(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await publish(home, NVIDIA, divided(BY_MEMORY))
        await home.start()
        await home.create(live.pod("m", claim="small"))
        await home.bound("m")
        await fill(home, "a", NVIDIA, "32Gi", "gpu-0")
        [event, *_] = await home.until(lambda: statuses.events_with_reason(home, "DeviceConflict", "ResourceClaim"))
        assert f"shares take {42 << 30} of {40 << 30} memory" in event["note"]
