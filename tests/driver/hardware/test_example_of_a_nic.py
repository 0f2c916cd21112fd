"""The example of a GPU with its NIC, through the whole scheduler, on the slices of real machines."""

from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from scheduler.core.model.resource_slices import node_slices
from tests.driver.hardware import hosts
from tests.support import live

EXAMPLE = Path(__file__).parents[3] / "deploy/driver/examples/gpu-and-nic.yaml"
SLICES = paths.of(paths.RESOURCE, "resourceslices")


async def run_example(home: live.Cluster, pods: int) -> set[frozenset[str]]:
    """Return the devices of each pod."""
    await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), live.device_class("nic.muster.dev", "nic"))
    await home.start()
    template, pod = yaml.safe_load_all(EXAMPLE.read_text())
    pod["spec"]["schedulingGates"] = [{"name": names.GATE}]
    await home.create(template)
    for number in range(pods):
        await home.create(pod | {"metadata": {"name": f"pod-{number}"}})
        await home.bound(f"pod-{number}")
    return {frozenset(name.rpartition("/")[2] for name in devices) for devices in (await home.claims()).values()}


async def test_it_runs_on_gb200(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "gb200-nvl72=1") as home:
        [devices] = await run_example(home, 1)
    assert sorted(name[:3] for name in devices) == ["gpu", "nic"]


@pytest.mark.parametrize("taints", [True, False])
async def test_on_azure_nobody_gets_the_port_that_is_down(node: hosts.Host, tmp_path: Path, taints: bool) -> None:
    hosts.azure(node).port("ib0")
    machine = node.discover().topology
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        before, _ = await home.api.list(SLICES)
        for item in before:
            await home.api.delete(f"{SLICES}/{item['metadata']['name']}", item["metadata"]["uid"])
        named = replace(machine, name=before[0]["spec"]["nodeName"])
        for item in node_slices.encode_node_as_slices(named, 2, node_slices.SliceFeatures(taints=taints)):
            await home.api.create(SLICES, item)
        given = await run_example(home, 7)
    nics = {name for devices in given for name in devices if name.startswith("nic")}
    assert nics == {nic.device_name for nic in machine.nics if nic.name not in ("ib0", "an0")}
    if taints:
        assert {frozenset((f"gpu-{gpu}", f"nic-{8 - gpu}")) for gpu in range(4)} <= given
