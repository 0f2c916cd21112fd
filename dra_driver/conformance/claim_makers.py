"""Creates claims for the driver under test, and allocates free devices to them without a scheduler."""

import contextlib
import uuid
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from dra_driver.conformance import plugin_clients
from scheduler.common.apiserver import client, errors, paths

REQUEST = "device"
TRIES = 10


class Device(NamedTuple):
    """A device of a node; `capacity` is not empty for one that several claims may share."""

    pool: str
    name: str
    capacity: tuple[tuple[str, str], ...] = ()


class TooFewDevices(LookupError):
    """The node has no device that can be tried; the message says what would help."""


@dataclass(slots=True, eq=False)
class ClaimMaker:
    """Creates test claims in a namespace, and deletes them afterwards.

    Attributes
    ----------
    device_class : str
        That claims name; no allocator reads it.
    pod : dict
        A gated pod that never runs: claims are reserved for it, or the control plane would take their devices back.
    """

    api: client.Client
    namespace: str
    driver: str
    device_class: str
    pod: dict[str, Any] = field(default_factory=dict)
    _made: list[str] = field(default_factory=list)

    async def begin(self) -> None:
        """Have the pod."""
        spec = {
            "schedulingGates": [{"name": "muster.dev/conformance"}],
            "containers": [{"name": "none", "image": "none.invalid/none"}],
        }
        metadata = {"name": f"dra-conformance-{uuid.uuid4().hex[:8]}"}
        body = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
        self.pod = await self.api.create(paths.of("v1", "pods", self.namespace), body)

    async def make(self, device: Device | None) -> plugin_clients.Reference:
        """Return a new claim for a device; None leaves it without one."""
        exactly = {"deviceClassName": self.device_class, "count": 1}
        body = {
            "apiVersion": paths.RESOURCE,
            "kind": "ResourceClaim",
            "metadata": {"name": f"dra-conformance-{uuid.uuid4().hex[:8]}"},
            "spec": {"devices": {"requests": [{"name": REQUEST, "exactly": exactly}]}},
        }
        made = await self.api.create(self._path(), body)
        name, uid = made["metadata"]["name"], made["metadata"]["uid"]
        self._made.append(name)
        if device is not None:
            row: dict[str, Any] = {
                "request": REQUEST,
                "driver": self.driver,
                "pool": device.pool,
                "device": device.name,
            }
            if device.capacity:
                row |= {"shareID": str(uuid.uuid4()), "consumedCapacity": dict(device.capacity)}
            reserved = {"resource": "pods", "name": self.pod["metadata"]["name"], "uid": self.pod["metadata"]["uid"]}
            status = {"allocation": {"devices": {"results": [row]}}, "reservedFor": [reserved]}
            await self._replace_status(name, status)
        return plugin_clients.Reference(self.namespace, name, uid)

    async def remove(self, claim: plugin_clients.Reference) -> None:
        """Take a claim away, as after the end of its pod."""
        with contextlib.suppress(errors.NotFound):
            await self._replace_status(claim.name, {})
            await self.api.delete(self._path(claim.name))

    async def end(self) -> None:
        """Take everything away."""
        for name in self._made:
            await self.remove(plugin_clients.Reference(self.namespace, name, ""))
        if self.pod:
            name = self.pod["metadata"]["name"]
            await self.api.delete(paths.of("v1", "pods", self.namespace, name), grace_s=0)

    async def _replace_status(self, name: str, status: dict[str, Any]) -> None:
        """Replace what is known of a claim; once more where the driver, which may write there too, came between."""
        path = self._path(name)
        for left in reversed(range(TRIES)):
            there = await self.api.get(path)
            if (there.get("status") or {}) == status:
                return
            try:
                await self.api.replace(f"{path}/status", there | {"status": status})
                return
            except errors.Conflict:
                if not left:
                    raise

    def _path(self, name: str = "") -> str:
        return paths.of(paths.RESOURCE, "resourceclaims", self.namespace, *([name] if name else []))


async def published(api: client.Client, driver: str, node: str) -> list[dict[str, Any]]:
    """Return the specs of the slices that a driver has published for a node."""
    items, _ = await api.list(paths.of(paths.RESOURCE, "resourceslices"))
    specs = [item["spec"] for item in items]
    return [spec for spec in specs if spec["driver"] == driver and node in ("", spec.get("nodeName"))]


async def free_devices(api: client.Client, driver: str, specs: Sequence[Mapping[str, Any]], most: int) -> list[Device]:
    """Return devices that no claim has and that share nothing with each other.

    Those without taints come first, then those that only one claim may have.

    Raises
    ------
    TooFewDevices
    """
    allocated = {place async for place in _allocated_devices(api, driver)}
    used = {name for spec in specs for device, name in _counters(spec) if (spec["pool"]["name"], device) in allocated}
    chosen: list[Device] = []
    for _, device, counters in sorted(_ranked(specs), key=lambda ranked: ranked[0]):
        if (device.pool, device.name) not in allocated and not counters & used and len(chosen) < most:
            chosen.append(device)
            used |= counters
    if not chosen:
        raise TooFewDevices(f"driver {driver} has published no free device; end a pod that has one")
    return chosen


def _ranked(specs: Sequence[Mapping[str, Any]]) -> Iterator[tuple[tuple[bool, bool], Device, set[str]]]:
    """Yield the devices, each with what speaks against it, and the counters that it takes from."""
    for spec in specs:
        taken = list(_counters(spec))
        for device in spec.get("devices") or ():
            capacity = ((name, str(each["value"])) for name, each in (device.get("capacity") or {}).items())
            shared = tuple(capacity) if device.get("allowMultipleAllocations") else ()
            counters = {name for owner, name in taken if owner == device["name"]}
            against = bool(device.get("taints")), bool(shared)
            yield against, Device(spec["pool"]["name"], device["name"], shared), counters


def _counters(spec: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield devices with the counters that they take from, of which other devices take too."""
    for device in spec.get("devices") or ():
        for taken in device.get("consumesCounters") or ():
            yield device["name"], f"{spec['pool']['name']}/{taken['counterSet']}"


async def _allocated_devices(api: client.Client, driver: str) -> AsyncIterator[tuple[str, str]]:
    items, _ = await api.list(paths.of(paths.RESOURCE, "resourceclaims"))
    for item in items:
        allocation = (item.get("status") or {}).get("allocation") or {}
        for row in (allocation.get("devices") or {}).get("results") or ():
            if row["driver"] == driver:
                yield row["pool"], row["device"]
