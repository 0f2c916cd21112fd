"""What `allocationMode: All` gives a pod: every device that suits on its node, and of each what it asks for."""

import asyncio
from pathlib import Path

from scheduler.common.apiserver import paths
from tests.inputs.claims import nvidia_nodes
from tests.inputs.claims.shared_gpus import BY_MEMORY, NVIDIA, divided, published
from tests.support import clocks, cluster_nodes, fleets, live, nvidia_devices

SLICES = cluster_nodes.SLICES


async def make_template(home: live.Cluster, **more: object) -> None:
    template = live.template("all", 1, NVIDIA, allocationMode="All", **more)
    del template["spec"]["spec"]["devices"]["requests"][0]["exactly"]["count"]
    await home.create(template)


@clocks.virtual
async def test_a_pod_that_waits_gets_all_gpus_of_a_larger_node_that_comes(tmp_path: Path) -> None:
    """The queue hears of the node before the pod's request is read again."""
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        small, large = await cluster_nodes.nodes(home)
        for item in (await home.api.list(SLICES))[0]:
            await home.api.delete(f"{SLICES}/{item['metadata']['name']}")
        await home.api.create(SLICES, published(small, *map(nvidia_devices.nvidia_gpu, range(2))))
        theirs = live.device_class(NVIDIA) | {"spec": {"selectors": [{"cel": {"expression": fleets.CLASSES[NVIDIA]}}]}}
        await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), theirs)
        await make_template(home)
        await home.start()
        await home.create(live.pod("first", claim="all"))
        await home.bound("first")
        await home.create(live.pod("next", claim="all"))
        await asyncio.sleep(5)
        await home.api.create(SLICES, published(large, *map(nvidia_devices.nvidia_gpu, range(2, 5))))
        assert await home.bound("next") == {"next": large}
        assert len((await home.claims())["next"]) == 3


@clocks.virtual
async def test_pods_that_ask_for_a_part_of_all_gpus_share_them(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await nvidia_nodes.publish(home, NVIDIA, divided(BY_MEMORY), divided(BY_MEMORY, 1))
        await make_template(home, capacity={"requests": {"memory": "20Gi"}})
        await home.start()
        await home.create(live.pod("a", claim="all"), live.pod("b", claim="all"))
        await home.bound("a", "b")
        await home.create(live.pod("c", claim="all"))
        await asyncio.sleep(10)
        assert {pod: len(devices) for pod, devices in (await home.claims()).items() if devices} == {"a": 2, "b": 2}
