"""Pods that ask for other accelerators get exact ones, and none of them twice."""

import asyncio
import dataclasses
from collections.abc import AsyncIterator
from pathlib import Path

import orjson
import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import devices
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.support import live
from tests.testbed.fleet import nodes, presets

FPGAS = 4


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    """Two nodes whose slices have four FPGAs and two other accelerators beside the GPUs."""
    async with live.cluster(tmp_path, "") as cluster:
        for body, *_ in nodes.bodies(presets.read("hgx-h100=2")):
            made = catalog.build_node_of_model("hgx-h100", body.name)
            others = tuple(
                devices.Accelerator(i, "fpga" if i < FPGAS else "tpu", "U250", pci_bus_id=f"0000:{i:02x}:00.0")
                for i in range(FPGAS + 2)
            )
            published = node_slices.encode_node_as_slices(dataclasses.replace(made, accelerators=others))
            items = [
                nodes.Body(nodes.SLICES, resource_slice["metadata"]["name"], orjson.dumps(resource_slice))
                for resource_slice in published
            ]
            await live.furnish(cluster.api, [(body, *items)])
        await cluster.api.create(
            paths.of(paths.RESOURCE, "deviceclasses"), live.device_class("accelerator.muster.dev", "accelerator")
        )
        for count in (1, 3, 4):
            kind = "device.attributes['gpu.muster.dev'].kind == 'fpga'"
            wanted = live.template(
                f"fpga-{count}", count, "accelerator.muster.dev", selectors=[{"cel": {"expression": kind}}]
            )
            await cluster.create(wanted)
        yield cluster


def exact(claims: dict[str, list[str]]) -> list[str]:
    devices = [device for claim in claims.values() for device in claim]
    assert len(devices) == len(set(devices))
    return devices


async def test_a_gang_that_shares_a_node_gets_different_accelerators(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "first", 4, "fpga-1") for i in range(4)))
    await home.bound(*(f"a-{i}" for i in range(4)))
    assert {device.partition("/")[2] for device in exact(await home.claims())} <= {
        f"accelerator-{i}" for i in range(FPGAS)
    }
    await home.create(*(live.pod(f"b-{i}", "second", 4, "fpga-1") for i in range(4)))
    await home.bound(*(f"b-{i}" for i in range(4)))
    assert len(exact(await home.claims())) == 8
    await home.create(live.pod("late", "third", 1, "fpga-1"))

    async def waits() -> bool:
        placement = await home.placement("gang-third")
        return (placement or {}).get("status", {}).get("phase") == "Waiting"

    await home.until(waits)
    for i in range(4):
        await home.api.delete(f"/api/v1/namespaces/default/pods/b-{i}", grace_s=0)
    await home.bound("late")
    exact(await home.claims())


async def test_many_gangs_at_once_get_different_accelerators(home: live.Cluster) -> None:
    await home.start()
    names = [f"p-{i}" for i in range(8)]
    await asyncio.gather(*(home.create(live.pod(name, name, 1, "fpga-1")) for name in names))
    await home.bound(*names)
    assert len(exact(await home.claims())) == 8
    assert home.scheduler and home.scheduler.loop
    home.scheduler.loop.machine.check_invariants()
    assert not home.scheduler.loop.verifier.conflicts


async def test_after_a_restart_the_accelerators_that_run_are_known(home: live.Cluster) -> None:
    await home.start()
    await home.create(live.pod("a", "first", 1, "fpga-3"), live.pod("b", "second", 1, "fpga-3"))
    await home.bound("a", "b")
    before = await home.claims()
    await home.stop()
    await home.start()
    await home.create(live.pod("c", "third", 1, "fpga-1"), live.pod("d", "fourth", 1, "fpga-1"))
    await home.bound("c", "d")
    after = await home.claims()
    assert before.items() <= after.items() and len(exact(after)) == 8
