"""A taint on a MIG partition closes as little of its GPU as keeps that partition from pods."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from dra_driver.health import places
from scheduler.core.model import claims
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.nodes import NodeTopology
from scheduler.core.model.resource_slices import node_slices
from tests.support import clocks, cluster_nodes, live, media_profiles
from tests.support.cluster_nodes import SLICES, nodes
from tests.support.statuses import notes

BROKEN = {"key": "example.com/broken", "effect": "NoSchedule"}
PROFILES = ("1g.10gb", "2g.20gb", "3g.40gb")


async def start(home: Any, taints: Callable[[NodeTopology], Any]) -> NodeTopology:
    """Publish the only node with one GPU in MIG mode and some taints, and start the scheduler."""
    [node] = await nodes(home)
    for item in (await home.api.list(SLICES))[0]:
        await home.api.delete(f"{SLICES}/{item['metadata']['name']}")
    machine = catalog.build_node_of_model("hgx-h100", node)
    machine = replace(machine, gpus=tuple(replace(gpu, mig_enabled=gpu.index == 0) for gpu in machine.gpus))
    for item in node_slices.encode_node_as_slices(machine, taints=taints(machine)):
        await home.api.create(SLICES, item)
    for profile in (*PROFILES, "4g.40gb"):
        selectors = [{"cel": {"expression": f"device.attributes['gpu.muster.dev'].profile == '{profile}'"}}]
        await home.create(live.template(profile, 1, "mig.muster.dev", selectors=selectors))
    await home.start()
    return machine


async def test_a_fault_of_one_instance_leaves_the_other_memory_of_its_gpu_open(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        machine = await start(home, lambda made: places.named(made, {f"{made.gpus[0].uuid} 0+1": [BROKEN]}))
        for profile in PROFILES[::-1]:
            await home.create(live.pod(f"p{profile[0]}", claim=profile))
            await home.bound(f"p{profile[0]}")
        given = [
            claims.devices_by_any_published_name(machine)[name.partition("/")[2]]
            for [name] in (await home.claims()).values()
        ]
        assert sorted(part.start for part in given if isinstance(part, claims.Partition)) == [1, 2, 4]
        await home.create(live.pod("more", claim="1g.10gb"))
        assert "1 more cause" in " ".join(await home.until(lambda: notes(home, "more")))
        [cause] = home.further_causes("pod-more")
        assert "is unschedulable (in the partitions with taint example.com/broken:NoSchedule)" in cause


async def test_one_tainted_partition_is_given_to_nobody_and_smaller_ones_in_it_are(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await start(home, lambda _: {"gpu-0-mig-3g40gb-9-0": [BROKEN]})
        await home.create(live.pod("a", claim="3g.40gb"))
        await home.bound("a")
        await home.create(live.pod("b", claim="3g.40gb"))
        assert "GangWaiting" in " ".join(await home.until(lambda: notes(home, "b")))
        await home.create(live.pod("c", claim="2g.20gb"))
        await home.bound("c")
        assert "b" not in {name for name, devices in (await home.claims()).items() if devices}


@clocks.virtual
async def test_a_partition_of_another_profile_gets_the_slices_of_a_tainted_one(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await start(home, lambda _: {"gpu-0-mig-3g40gb-9-0": [BROKEN]})
        await home.create(live.pod("four", claim="4g.40gb"))
        await home.bound("four")
        await home.api.delete("/api/v1/namespaces/default/pods/four")
        await home.create(live.pod("a", claim="3g.40gb"))
        await home.bound("a")
        await home.create(live.pod("b", claim="3g.40gb"))
        await home.until(lambda: notes(home, "b"))
        await home.create(live.pod("again", claim="4g.40gb"))
        await home.bound("again")
        assert (await home.claims()).keys() == {"a", "again"}


@pytest.mark.parametrize("broken", [None, 0, 9])
async def test_a_gpu_of_twelve_memory_slices_is_filled_without_overlap(tmp_path: Path, broken: int | None) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        [node] = await nodes(home)
        for item in (await home.api.list(SLICES))[0]:
            await home.api.delete(f"{SLICES}/{item['metadata']['name']}")
        whole = catalog.build_node_of_model("l40s-8", node)
        table = media_profiles.profiles("+me", "+gfx", "+me.all", "-me")
        model = replace(whole.gpus[0].model, name="RTX-PRO-6000", compute_slices=4, mig=table)
        machine = replace(whole, gpus=(replace(whole.gpus[0], model=model, mig_enabled=True),), nics=(), nvlinks=())
        faults = {} if broken is None else {f"{machine.gpus[0].uuid} {broken}+3": [BROKEN]}
        for item in node_slices.encode_node_as_slices(machine, taints=places.named(machine, faults)):
            await home.api.create(SLICES, item)
        for profile in ("1g.24gb", "2g.48gb"):
            selectors = [{"cel": {"expression": f"device.attributes['gpu.muster.dev'].profile == '{profile}'"}}]
            await home.create(live.template(profile, 1, "mig.muster.dev", selectors=selectors))
        await home.start()
        for turn, profile in enumerate(["2g.48gb", "1g.24gb", *["1g.24gb"] * (broken is None)]):
            await home.create(live.pod(f"p{turn}", claim=profile))
            await home.bound(f"p{turn}")
        await home.create(live.pod("more", claim="1g.24gb"))
        assert "GangWaiting" in " ".join(await home.until(lambda: notes(home, "more")))
        given = {name.partition("/")[2] for names in (await home.claims()).values() for name in names}
        parts = (part for part in claims.possible_mig_partitions(machine.gpus[0]) if part.device_name in given)
        used = [part.start + at for part in parts for at in range(part.profile.memory_slices)]
        assert sorted(used) == [at for at in range(12) if at - at % 3 != broken]


async def test_a_pod_for_a_partition_is_told_that_the_driver_of_its_node_is_down(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await start(home, lambda _: {})
        other = await cluster_nodes.add_node(home, "hgx-b200")
        await home.create(live.pod("first"))
        await home.bound("first")
        for item in (await home.api.list(SLICES))[0]:
            if item["spec"]["nodeName"] == other:
                await home.api.delete(f"{SLICES}/{item['metadata']['name']}")
        pod = live.pod("p", claim="3g.40gb")
        pod["spec"]["nodeSelector"] = {"kubernetes.io/hostname": other}
        await home.create(pod)
        assert f"that their driver is running: {other}" in " ".join(await home.until(lambda: notes(home, "p")))
