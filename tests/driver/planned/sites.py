"""One node with the driver's claim handling above the mock of NVML, and a whole scheduler that plans on its slices.

The test is the kubelet. It runs in virtual time, so the GPU driver's programs are replaced by functions.
"""

import asyncio
import contextlib
import json
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from dra_driver import faultpoint, offers
from dra_driver.claim_lifecycle import claim_owner, recovery
from dra_driver.claims import allocated_claims
from dra_driver.device_sharing import driver_programs
from dra_driver.devices import inventories, known_devices
from dra_driver.probe import late, nvml, roots
from dra_driver.publish import publisher
from dra_driver.simulation import simulated_host
from scheduler.common.apiserver import paths
from scheduler.core.model.resource_slices import node_slices
from tests.driver import allocations, host, objects
from tests.driver.hardware import library, machine, sysfs
from tests.support import live, statuses

type Item = dict[str, Any]
SLICES = paths.of(paths.RESOURCE, "resourceslices")


class Killed(Exception):
    """Stands for SIGKILL at a fault point."""


def mps(**settings: Any) -> Item:
    return objects.gpu_config(sharing={"strategy": "MPS", "mpsConfig": settings})


def sliced(interval: str) -> Item:
    return objects.gpu_config(sharing={"strategy": "TimeSlicing", "timeSlicingConfig": {"interval": interval}})


def for_nvidia(config: Item) -> Item:
    return config | {"apiVersion": "resource.nvidia.com/v1beta1"}


def whole(count: int = 1, config: Item | None = None, **exactly: Any) -> Item:
    """Return a request; `config` names it in the claim."""
    return {"exactly": {"deviceClassName": live.GPU_CLASS, "count": count, **exactly}, "config": config}


def share(milli: int, config: Item | None = None, count: int = 1, **capacity: str) -> Item:
    return whole(count, config, capacity={"requests": {"milli": str(milli), **capacity}})


def partition(profile: str, config: Item | None = None) -> Item:
    selector = {"cel": {"expression": f"device.attributes['gpu.muster.dev'].profile == '{profile}'"}}
    return whole(1, config, deviceClassName="mig.muster.dev", selectors=[selector])


def template(name: str, wanted: Sequence[Item]) -> Item:
    devices: Item = {"requests": [], "config": []}
    for number, each in enumerate(wanted):
        devices["requests"].append({"name": f"r{number}", "exactly": each["exactly"]})
        if config := each["config"]:
            driver = "gpu.nvidia.com" if "nvidia" in config["apiVersion"] else host.DRIVER
            devices["config"].append({"requests": [f"r{number}"], "opaque": {"driver": driver, "parameters": config}})
    return live.template(name, 1) | {"spec": {"spec": {"devices": devices}}}


class Node:
    """An HGX H100 with `gpus` GPUs. The driver is killed at the `kill_at`-th fault point from now."""

    def __init__(
        self, folder: Path, patch: pytest.MonkeyPatch, gpus: int = 2, mig: Sequence[int] = (), on_demand: bool = False
    ) -> None:
        built = host.machine("hgx-h100", mig_gpus=mig)
        links = tuple(link for link in built.nvlinks if link.b < gpus)
        built = replace(built, gpus=built.gpus[:gpus], nics=(), nvlinks=links)
        self.root, self.uuids = folder / "root", [gpu.uuid for gpu in built.gpus]
        sysfs.render(built, self.root)
        self.state = machine.render(built, folder)
        patch.setenv("MUSTER_NVML_STATE", str(self.state))
        patch.setattr(faultpoint, "reach", self._reach)
        patch.setattr(driver_programs, "run", lambda *args, **named: asyncio.sleep(0, ""))
        path = library.load(580, patch)
        self.probe = late.LateProbe(
            lambda: nvml.NvmlProbe(roots.Root(self.root), "node-a", path), mig_on_demand=on_demand
        )
        self.claims, self._names, self._boot = host.Claims(), known_devices.File(), 0
        self.kill_at, self.kills, self._dead = 0, 0, False
        self.warnings: list[str] = []

    def _reach(self, point: str) -> None:
        self.kill_at -= 1
        self._dead |= self.kill_at == 0
        if self._dead:
            raise Killed(point)

    async def start(self) -> None:
        self._dead = False
        self.inventory = await inventories.Inventory.take(self.probe, self._names)
        parts = host.parts(
            self.root, self.inventory.published, self.claims, hardware=self.probe, release=machine.DRIVER
        )
        daemons = simulated_host.SimulatedDaemons(parts.daemons.folder, "", simulated_host.programs())
        parts = replace(
            parts, machine=self.inventory, rediscover=self.inventory.refresh, daemons=daemons, programs=daemons.programs
        )
        self.owner = claim_owner.ClaimOwner(parts, str(self._boot))
        self.recovery = recovery.Recovery(self.owner, str(self._boot), lambda _, text: self.warnings.append(text))
        await self.surviving(lambda: self.recovery.start())

    async def surviving(self, call: Callable[[], Awaitable[Any]]) -> None:
        """Repeat a call with a new driver if it is killed."""
        try:
            await call()
        except Killed:
            self.kills += 1
            await asyncio.sleep(1)  # what ran beside the call dies too
            await self.owner.close()
            await self.start()
            await call()

    async def reboot(self) -> None:
        await self.owner.close()
        machine.reboot(self.state)
        shutil.rmtree(self.root / "var/run/cdi", ignore_errors=True)
        self._boot += 1
        await self.start()

    async def prepare(self, claim: Item) -> None:
        reference = self.claims.add(claim)
        wanted = allocated_claims.read(claim, reference, host.DRIVER)
        await self.surviving(lambda: self.owner.prepare(reference, wanted))

    async def unprepare(self, uid: str) -> None:
        await self.surviving(lambda: self.owner.unprepare(uid))

    def modes(self) -> list[bool]:
        both = [self.probe.mig_mode(uuid) for uuid in self.uuids]
        assert all(now == pending for now, pending in both)
        return [now for now, _ in both]

    def variables(self, claim: Item) -> dict[str, str]:
        (path,) = (self.root / "var/run/cdi").glob(f"*{claim['metadata']['uid']}*")
        edits = (device["containerEdits"] for device in json.loads(path.read_text())["devices"])
        return dict(text.split("=", 1) for edit in edits for text in edit.get("env", ()))


@contextlib.asynccontextmanager
async def node(folder: Path, **hardware: Any) -> AsyncIterator[Node]:
    with pytest.MonkeyPatch.context() as patch:
        made = Node(folder, patch, **hardware)
        with contextlib.closing(made.probe):
            await made.start()
            try:
                yield made
            finally:
                await made.owner.close()


class Site:
    """`running` has the prepared claim of each pod."""

    def __init__(self, home: live.Cluster, own: Node) -> None:
        self.home, self.node = home, own
        self.running: dict[str, Item] = {}
        self._published, self._generation = None, 0

    async def publish(self) -> None:
        await self.node.inventory.refresh()
        offer = offers.without_modes(
            publisher.NodeState(self.node.inventory.published), self.node.owner.modes.unreachable()
        )
        if self._published != offer:
            self._published, self._generation = offer, self._generation + 1
            for item in (await self.home.api.list(SLICES))[0]:
                await self.home.api.delete(f"{SLICES}/{item['metadata']['name']}")
            for item in node_slices.encode_node_as_slices(offer.machine, self._generation, own_taints=offer.own_taints):
                await self.home.api.create(SLICES, item)

    async def submit(self, name: str, *wanted: Item, size: int = 0, priority: int = 0) -> None:
        """Create a pod, or a gang of `size`, and start what is planned."""
        await self.home.create(template(f"of-{name}", wanted))
        for each in [f"{name}-{rank}" for rank in range(size)] or [name]:
            pod = live.pod(each, name if size else "", size, claim=f"of-{name}")
            pod["spec"]["priority"] = priority
            await self.home.create(pod)
        await self.settle()

    async def delete(self, *names: str) -> None:
        for name in names:
            await self.home.api.delete(paths.of("v1", "pods", "default", name))
        await self.settle()

    async def settle(self) -> None:
        """Unprepare and prepare as the kubelet does; a refusal fails the test."""
        await self.home.until(lambda: asyncio.sleep(3, True))
        pods = await self.home.pods()
        items, _ = await self.home.api.list(paths.of(paths.RESOURCE, "resourceclaims", "default"))
        for name in sorted(self.running.keys() - pods.keys()):
            await self.node.unprepare(self.running.pop(name)["metadata"]["uid"])
        for item in items:
            name = item["metadata"]["ownerReferences"][0]["name"]
            if name in pods and pods[name]["spec"].get("nodeName") and name not in self.running:
                await self.node.prepare(item)
                self.running[name] = item

    def devices(self, name: str) -> list[str]:
        return sorted(row["device"] for row in allocations.results(self.running[name]))

    async def why(self, name: str) -> str:
        assert name not in self.running
        return " ".join(await self.home.until(lambda: statuses.notes(self.home, name)))


@contextlib.asynccontextmanager
async def site(folder: Path, **hardware: Any) -> AsyncIterator[Site]:
    async with node(folder, **hardware) as own, live.cluster(folder, "") as home:
        await home.api.create("/api/v1/nodes", {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-a"}})
        await home.api.patch("/api/v1/nodes/node-a/status", {"status": allocations.READY})
        made = Site(home, own)
        await made.publish()
        await home.start()
        yield made
