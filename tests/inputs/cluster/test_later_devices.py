"""What a claim means to a gang that waits follows the devices that the cluster has by now."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from tests.support import live
from tests.support.cluster_nodes import add_node, nodes
from tests.support.statuses import notes

LARGE = "device.capacity['gpu.muster.dev'].memory.compareTo(quantity('60Gi')) >= 0"


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=1") as cluster:
        await cluster.create(live.template("large", 1, selectors=[{"cel": {"expression": LARGE}}]))
        yield cluster


async def fill(home: live.Cluster) -> None:
    """Take the GPUs of the only node that has them all."""
    await home.create(live.pod("full"))
    await home.bound("full")


async def waiting(home: live.Cluster, name: str, **spec: Any) -> None:
    """Have a pod with a claim for a large GPU wait."""
    pod = live.pod(name, claim="large")
    pod["spec"] |= spec
    await home.create(pod)
    await home.until(lambda: notes(home, name))


async def test_a_new_kind_of_machine_is_used_where_it_suits(home: live.Cluster) -> None:
    await home.start()
    await fill(home)
    await waiting(home, "large")
    await add_node(home, "l40s-8")  # 48 GB
    assert "nodeName" not in (await home.pods())["large"]["spec"]
    suiting = await add_node(home, "hgx-b200")
    assert await home.bound("large") == {"large": suiting}


async def publish_channel(home: live.Cluster, node: str) -> None:
    """Have another driver publish a device on a node."""
    pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": "channel.example.com", "nodeName": node, "pool": pool, "devices": [{"name": "channel-0"}]}
    body = {"apiVersion": paths.RESOURCE, "kind": "ResourceSlice", "metadata": {"name": f"{node}-channel"}}
    await home.api.create(paths.of(paths.RESOURCE, "resourceslices"), {**body, "spec": spec})


async def test_a_node_is_used_when_another_driver_publishes_its_devices_there(home: live.Cluster) -> None:
    [first] = await nodes(home)
    selector = {"cel": {"expression": "device.driver == 'channel.example.com'"}}
    channels = {"apiVersion": paths.RESOURCE, "kind": "DeviceClass", "metadata": {"name": "channel.example.com"}}
    await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), {**channels, "spec": {"selectors": [selector]}})
    await home.create(live.template("channel", 1, "channel.example.com"))
    await publish_channel(home, first)
    await home.start()
    await fill(home)
    second = await add_node(home, "hgx-h100")
    claims = [{"name": name, "resourceClaimTemplateName": name} for name in ("large", "channel")]
    await waiting(home, "both", resourceClaims=claims)
    await publish_channel(home, second)

    async def pinned() -> bool:
        return not (await home.pods())["both"]["spec"].get("schedulingGates")

    await home.until(pinned)  # kube-scheduler allocates the channel


async def test_a_gpu_that_turns_out_to_be_smaller_is_not_planned_for(home: live.Cluster) -> None:
    """The driver corrects the memory while a pod waits, which then gets a machine that suits."""
    await home.start()
    await fill(home)
    await waiting(home, "large")
    [part], _ = await home.api.list(paths.of(paths.RESOURCE, "resourceslices"))
    for device in part["spec"]["devices"]:
        if "memory" in device.get("capacity", {}):
            device["capacity"]["memory"]["value"] = "40Gi"
    part["spec"]["pool"]["generation"] += 1
    await home.api.replace(f"{paths.of(paths.RESOURCE, 'resourceslices')}/{part['metadata']['name']}", part)
    await home.api.delete(paths.of("v1", "pods", "default", "full"), grace_s=0)

    async def refused() -> bool:
        return any("no device in the cluster matches" in note for note in await notes(home, "large"))

    await home.until(refused)
    suiting = await add_node(home, "hgx-b200")
    assert await home.bound("large") == {"large": suiting}


@pytest.mark.parametrize("gone", [8, 2])
async def test_devices_that_are_published_again_stay_with_their_pods(home: live.Cluster, gone: int) -> None:
    """A node reboots, and the scheduler is new: it knows nothing of the devices until their driver runs again."""
    await home.start()
    await home.create(live.pod("runs", claim="two"))
    [node] = (await home.bound("runs")).values()
    await add_node(home, "hgx-h100")
    await fill(home)
    await home.stop()
    collection = paths.of(paths.RESOURCE, "resourceslices")
    items = [item for item in (await home.api.list(collection))[0] if item["spec"]["nodeName"] == node]
    for item in items:
        left = [device for device in item["spec"]["devices"] if device["name"] not in {f"gpu-{i}" for i in range(gone)}]
        await home.api.replace(
            f"{collection}/{item['metadata']['name']}", {**item, "spec": {**item["spec"], "devices": left}}
        )
    await home.start()
    await home.create(live.pod("waits"))
    await home.until(lambda: notes(home, "waits"))
    for item in items:
        del item["metadata"]["resourceVersion"]
        await home.api.replace(f"{collection}/{item['metadata']['name']}", item)
    assert home.scheduler and home.scheduler.loop
    placed_gangs = home.scheduler.loop.machine.placed_gangs

    async def adopted() -> bool:
        return "default/pod-runs" in placed_gangs

    await home.until(adopted)
    assert "default/pod-waits" not in placed_gangs
