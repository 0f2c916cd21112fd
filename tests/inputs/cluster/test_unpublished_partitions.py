"""A driver may stop publishing a partition that a pod still has; what may overlap it is given to nobody."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from tests.support import live
from tests.support.cluster_nodes import SLICES, nodes
from tests.support.nvidia_devices import DRIVER, whole
from tests.support.statuses import notes

PROFILES = {"1g.10gb": (19, 1), "2g.20gb": (14, 2)}


def partition(gpu: int, profile: str, start: int) -> dict[str, Any]:
    """Return a partition as NVIDIA's driver publishes it."""
    number, width = PROFILES[profile]
    name = f"gpu-{gpu}-mig-{profile.replace('.', '')}-{number}-{start}"
    entry = whole(gpu, type="mig", profile=profile, parentUUID=f"GPU-{gpu}", uuid=f"MIG-{name}")
    slices = {f"memorySlice{index}": {"value": "1"} for index in range(start, start + width)}
    return entry | {"name": name, "capacity": {"memory": {"value": "9728Mi"}, **slices}}


async def bare_node(home: live.Cluster) -> str:
    """Return the only node, which publishes no devices from now on."""
    [node] = await nodes(home)
    for item in (await home.api.list(SLICES))[0]:
        await home.api.delete(f"{SLICES}/{item['metadata']['name']}")
    return node


async def add_class(home: live.Cluster, name: str = DRIVER, condition: str = "") -> None:
    """Create a class for the devices of NVIDIA's driver; `condition` continues its selector."""
    theirs = live.device_class(name)
    theirs["spec"]["selectors"] = [{"cel": {"expression": f"device.driver == '{DRIVER}'{condition}"}}]
    await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), theirs)


async def publish(home: live.Cluster, node: str, devices: list[dict[str, Any]]) -> None:
    pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices}
    item = {"apiVersion": paths.RESOURCE, "kind": "ResourceSlice", "metadata": {"name": node}, "spec": spec}
    await home.api.create(SLICES, item)


@pytest.mark.parametrize("late", [False, True], ids=["published before the leader came", "after"])
@pytest.mark.parametrize("profile", ["1g.10gb", ""], ids=["other partitions", "whole GPUs"])
async def test_a_new_leader_keeps_off_the_gpu_of_a_partition_that_is_published_no_more(
    tmp_path: Path, profile: str, late: bool
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        node = await bare_node(home)
        await add_class(home)
        for name, wanted in (("old", "2g.20gb"), ("new", profile)):
            text = f"device.attributes['{DRIVER}'].profile == '{wanted}'"
            await home.create(live.template(name, 1, DRIVER, selectors=[{"cel": {"expression": text}}]))
        await publish(home, node, [partition(0, "2g.20gb", 0)])
        await home.start()
        await home.create(live.pod("old", claim="old"))
        await home.bound("old")
        await home.stop()
        await home.api.delete(f"{SLICES}/{node}")
        await home.create(live.pod("new-0", claim="new"))
        devices = [partition(gpu, profile, 0) if profile else whole(gpu) for gpu in range(2)]
        if late:
            await home.start()
            await home.until(lambda: notes(home, "new-0"))
        await publish(home, node, devices)
        if not late:
            await home.start()
        await home.bound("new-0")
        assert (await home.claims())["new-0"] == [f"{node}/{devices[1]['name']}"]
        await home.create(live.pod("new-1", claim="new"))
        assert "GangWaiting" in " ".join(await home.until(lambda: notes(home, "new-1")))
        await home.api.delete(paths.of("v1", "pods", "default", "old"), grace_s=0)
        await home.bound("new-1")


@pytest.mark.parametrize("leader", ["the same", "a new one"])
@pytest.mark.parametrize("after", [(1, 2), (1, 2, 0)], ids=["the first is gone", "another order"])
async def test_a_gpu_in_use_is_not_given_out_under_a_new_name(
    tmp_path: Path, after: tuple[int, ...], leader: str
) -> None:
    """A driver that numbers the GPUs which it finds has other names for them when it starts again."""
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        node = await bare_node(home)
        await add_class(home)
        second = [{"cel": {"expression": f"device.attributes['{DRIVER}'].uuid == 'GPU-1'"}}]
        await home.create(live.template("old", 1, DRIVER, selectors=second), live.template("new", 1, DRIVER))
        await publish(home, node, [whole(gpu) for gpu in range(3)])
        await home.start()
        await home.create(live.pod("old", claim="old"))
        await home.bound("old")
        if leader == "a new one":
            await home.stop()
        devices = [whole(gpu, uuid=f"GPU-{was}") for gpu, was in enumerate(after)]
        await home.api.patch(f"{SLICES}/{node}", {"spec": {"devices": devices, "pool": {"generation": 2}}})
        if leader == "a new one":
            await home.start()
        if len(after) == 3:
            await home.create(live.pod("other", claim="new"))
            await home.bound("other")
            assert (await home.claims())["other"] == [f"{node}/gpu-2"]
        await home.create(live.pod("new", claim="new"))
        assert "in use under a former name" in " ".join(await home.until(lambda: notes(home, "new")))
        await home.api.delete(paths.of("v1", "pods", "default", "old"), grace_s=0)
        await home.create(live.pod("next", claim="new"))
        await home.bound("new", "next")


async def test_what_a_user_writes_on_a_claim_closes_no_gpu(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        await home.create(live.pod("a", claim="four"))
        await home.bound("a")
        [claim], _ = await home.api.list(paths.of(paths.RESOURCE, "resourceclaims"))
        own = dict(entry.split("=") for entry in claim["metadata"]["annotations"][names.PLANNED_GPUS].split(","))
        devices = (device for item in (await home.api.list(SLICES))[0] for device in item["spec"].get("devices", ()))
        uuids = {device["attributes"].get("uuid", {}).get("string", "") for device in devices}
        other = min(uuid for uuid in uuids - set(own.values()) if uuid.startswith("GPU-"))
        change = {"metadata": {"annotations": {names.PLANNED_GPUS: f"{min(own)}={other}"}}}
        await home.api.patch(paths.of(paths.RESOURCE, "resourceclaims", "default", claim["metadata"]["name"]), change)
        await home.stop()
        await home.start()
        await home.create(live.pod("b", claim="four"))
        await home.bound("b")


async def test_a_gpu_for_a_virtual_machine_is_left_to_kube_scheduler_and_given_to_no_container(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        node = await bare_node(home)
        for kind in ("gpu", "vfio"):
            await add_class(home, f"{kind}.example.com", f" && device.attributes['{DRIVER}'].type == '{kind}'")
            await home.create(live.template(kind, 1, f"{kind}.example.com"))
        buses = [{"resource.kubernetes.io/pciBusID": f"0000:{bus}:00.0"} for bus in ("1a", "2a")]
        devices = [whole(gpu, **bus) for gpu, bus in enumerate(buses)]
        devices.append(whole(0, type="vfio", uuid="other", **buses[1]) | {"name": "gpu-vfio-0"})
        await publish(home, node, devices)
        await home.start()
        await home.create(live.pod("machine", claim="vfio"))

        async def ungated() -> bool:
            return not (await home.pods())["machine"]["spec"].get("schedulingGates")

        await home.until(ungated)
        [claim], _ = await home.api.list(paths.of(paths.RESOURCE, "resourceclaims"))
        request = claim["spec"]["devices"]["requests"][0]["name"]
        results = [{"request": request, "driver": DRIVER, "pool": node, "device": "gpu-vfio-0"}]
        path = paths.of(paths.RESOURCE, "resourceclaims", "default", claim["metadata"]["name"])
        await home.api.patch(f"{path}/status", {"status": {"allocation": {"devices": {"results": results}}}})
        await home.create(live.pod("first", claim="gpu"))
        await home.bound("first")
        assert (await home.claims())["first"] == [f"{node}/gpu-0"]
        await home.create(live.pod("second", claim="gpu"))
        assert "passed through to a virtual machine" in " ".join(await home.until(lambda: notes(home, "second")))
        await home.api.delete(paths.of("v1", "pods", "default", "machine"), grace_s=0)
        await home.bound("second")


@pytest.mark.parametrize(
    ("devices", "free"),
    [
        ([whole(1), partition(2, "1g.10gb", 0)], ["gpu-2-mig-1g10gb-19-0"]),
        ([whole(1), whole(2), whole(3)], ["gpu-2", "gpu-3"]),
        ([whole(1), whole(3)], ["gpu-3"]),
        ([whole(1), whole(2), whole(3, uuid="GPU-0")], ["gpu-2"]),
    ],
    ids=["another is partitioned", "another comes", "one comes and two go", "it has another name"],
)
async def test_pods_run_on_when_a_gpu_in_use_is_lost(
    tmp_path: Path, devices: list[dict[str, Any]], free: list[str]
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        node = await bare_node(home)
        await add_class(home)
        for kind in ("gpu", "mig"):
            text = f"device.attributes['{DRIVER}'].type == '{kind}'"
            await home.create(live.template(kind, 1, DRIVER, selectors=[{"cel": {"expression": text}}]))
        await publish(home, node, [whole(gpu) for gpu in range(3)])
        await home.start()
        for name in "ab":
            await home.create(live.pod(name, claim="gpu"))
            await home.bound(name)
        assert await home.claims() == {"a": [f"{node}/gpu-0"], "b": [f"{node}/gpu-1"]}
        await home.api.patch(f"{SLICES}/{node}", {"spec": {"devices": devices, "pool": {"generation": 2}}})
        await asyncio.sleep(5)
        for name in "cde":
            await home.create(live.pod(name, claim="mig" if "mig" in free[0] else "gpu"))
        await asyncio.sleep(60)
        staying = [name for name, pod in (await home.pods()).items() if "deletionTimestamp" not in pod["metadata"]]
        assert sorted(staying) == list("abcde")

        async def given() -> list[str]:
            return sorted(device.partition("/")[2] for own in (await home.claims()).values() for device in own)

        assert await given() == ["gpu-0", "gpu-1", *free]
        await home.api.delete(paths.of("v1", "pods", "default", "a"))
        await asyncio.sleep(60)
        assert await given() == [device["name"] for device in devices]


@pytest.mark.parametrize("profile", ["1g.10gb", "2g.20gb"], ids=["others of its profile stay", "none stays"])
@pytest.mark.parametrize("leader", ["the same", "a new one"])
async def test_partitions_beside_one_that_is_published_no_more_are_given_out(
    tmp_path: Path, profile: str, leader: str
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        node = await bare_node(home)
        await add_class(home)
        faulty, others = partition(0, profile, 2), [partition(0, "1g.10gb", start) for start in (0, 4)]
        for name, wanted in (("old", profile), ("new", "1g.10gb")):
            text = f"device.attributes['{DRIVER}'].profile == '{wanted}'"
            await home.create(live.template(name, 1, DRIVER, selectors=[{"cel": {"expression": text}}]))
        await publish(home, node, [faulty])
        await home.start()
        await home.create(live.pod("old", claim="old"))
        await home.bound("old")
        overlapping = partition(0, "1g.10gb", 3) if profile == "2g.20gb" else partition(0, "2g.20gb", 2)
        change = {"devices": [*others, overlapping], "pool": {"generation": 2}}
        if leader == "a new one":
            await home.stop()
        await home.api.patch(f"{SLICES}/{node}", {"spec": change})
        if leader == "a new one":
            await home.start()
        await asyncio.sleep(5)
        await home.create(*(live.pod(name, claim="new") for name in "abc"))
        await asyncio.sleep(30)
        given = sorted(device.partition("/")[2] for own in (await home.claims()).values() for device in own)
        assert given == sorted(device["name"] for device in (faulty, *others))
        await home.api.delete(paths.of("v1", "pods", "default", "old"), grace_s=0)
        await home.bound(*("abc" if profile == "2g.20gb" else "ab"))
