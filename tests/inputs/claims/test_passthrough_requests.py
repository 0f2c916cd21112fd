"""NVIDIA's driver publishes each GPU a second time, for virtual machines; kube-scheduler allocates those devices."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from scheduler.inputs.claims import claim_drivers, device_catalog
from scheduler.inputs.objects import claims, device_classes
from tests.support import live
from tests.support.cluster_nodes import SLICES, nodes
from tests.support.nvidia_devices import DRIVER, whole
from tests.support.statuses import notes

OWN = f"device.attributes['{DRIVER}']"
BUSES = ("0000:1a:00.0", "0000:2a:00.0")
OWNED = {"key": names.OWNED, "effect": "NoSchedule"}


@pytest.mark.parametrize(
    ("text", "is_planned"),
    [
        (f"{OWN}.type == 'vfio'", False),
        (f"'vfio' == {OWN}.type", False),
        (f"{OWN}['type'] in ['vfio']", False),
        (f"cel.bind(d, {OWN}, d.type.startsWith('vf') && d.numa == 0)", False),
        (f"{OWN}.type != 'gpu' && {OWN}.type != 'mig'", False),
        (f"has({OWN}.iommuFDEnabled)", False),
        (f"{OWN}.deviceID == '0x2330'", False),
        (f"{OWN}.type == 'vfio' && {OWN}.ofALaterRelease", False),
        (f"!({OWN}.type == 'vfio')", True),
        (f"{OWN}.type == 'vfio' || {OWN}.type == 'gpu'", True),
        (f"{OWN}.type == 'gpu' // not .type == 'vfio'", True),
        (f"{OWN}.productName == 'NVIDIA B200'", True),
        (f"!has({OWN}.profile)", True),
        (f"{OWN}.misspelt == 1", True),
    ],
)
def test_the_meaning_of_a_selector_decides_while_no_device_is_published(text: str, is_planned: bool) -> None:
    """The driver withdraws these devices while containers have their GPUs."""
    classes = {"any": device_classes.DeviceClass("any", selectors=(f"device.driver == '{DRIVER}'",))}
    request = claims.Request("gpus", "any", selectors=(text,))
    assert claim_drivers.planned(request, classes, device_catalog.of((), (DRIVER,))) is is_planned


@contextlib.asynccontextmanager
async def with_passthrough(folder: Path, tainted: tuple[str, ...] = ()) -> AsyncIterator[live.Cluster]:
    """Run a node with two GPUs, and with the ownership taint on the devices of some types."""
    async with live.cluster(folder, "hgx-h100=1") as home:
        [node] = await nodes(home)
        for item in (await home.api.list(SLICES))[0]:
            await home.api.delete(f"{SLICES}/{item['metadata']['name']}")
        devices = []
        for kind, prefix in (("gpu", "gpu-"), ("vfio", "gpu-vfio-")):
            theirs = live.device_class(kind)
            theirs["spec"]["selectors"] = [
                {"cel": {"expression": f"device.driver == '{DRIVER}' && {OWN}.type == '{kind}'"}}
            ]
            await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), theirs)
            for gpu, bus in enumerate(BUSES):
                entry = whole(gpu, type=kind, uuid=f"{kind}-{gpu}", **{"resource.kubernetes.io/pciBusID": bus})
                devices.append(entry | {"name": f"{prefix}{gpu}", "taints": [OWNED] if kind in tainted else []})
        pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
        spec = {"driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices}
        item = {"apiVersion": paths.RESOURCE, "kind": "ResourceSlice", "metadata": {"name": node}, "spec": spec}
        await home.api.create(SLICES, item)
        await home.start()
        yield home


def at(bus: str) -> dict[str, Any]:
    text = f"device.attributes['resource.kubernetes.io'].pciBusID == '{bus}'"
    return {"selectors": [{"cel": {"expression": text}}]} if bus else {}


@pytest.mark.parametrize(
    ("container", "machine", "may_meet"),
    [("", "", True), (BUSES[0], "", True), ("", BUSES[1], True), (BUSES[1], BUSES[0], False)],
)
async def test_a_pod_never_gets_one_gpu_both_ways(tmp_path: Path, container: str, machine: str, may_meet: bool) -> None:
    async with with_passthrough(tmp_path) as home:
        await home.create(
            live.template("gpu", 1, "gpu", **at(container)), live.template("vfio", 1, "vfio", **at(machine))
        )
        pod = live.pod("both", claim="gpu")
        pod["spec"]["resourceClaims"].append({"name": "passed", "resourceClaimTemplateName": "vfio"})
        await home.create(pod)
        await asyncio.sleep(30)
        made, _ = await home.api.list(paths.of(paths.RESOURCE, "resourceclaims"))
        allocations = (claim.get("status", {}).get("allocation") for claim in made)
        given = [row["device"] for each in allocations if each for row in each["devices"]["results"]]
        assert given == ([] if may_meet else ["gpu-1"])
        assert ("may get the same GPU" in " ".join(await notes(home, "both"))) is may_meet


@pytest.mark.parametrize(
    ("tainted", "tolerates", "is_barred"),
    [(("gpu", "vfio"), False, True), (("gpu", "vfio"), True, False), (("gpu",), False, False)],
)
async def test_a_pod_hears_that_the_ownership_taint_keeps_it_off_such_gpus(
    tmp_path: Path, tainted: tuple[str, ...], tolerates: bool, is_barred: bool
) -> None:
    """The chart's rule taints all devices of the driver."""
    async with with_passthrough(tmp_path, tainted) as home:
        tolerations = [{"key": names.OWNED, "operator": "Exists"}] if tolerates else []
        await home.create(live.template("vfio", 1, "vfio", tolerations=tolerations), live.pod("machine", claim="vfio"))
        await asyncio.sleep(30)
        assert ("write a claim or template with tolerations" in " ".join(await notes(home, "machine"))) is is_barred
        assert not (await home.pods())["machine"]["spec"].get("schedulingGates")
        assert home.scheduler and home.scheduler.loop and not home.scheduler.loop.cache.live.unowned()
