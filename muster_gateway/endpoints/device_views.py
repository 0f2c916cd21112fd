"""Devices of pods: which GPUs they are, and whether a fault keeps requests away from them."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import devices, names, node_constraints
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.model.resource_slices import fields

type DeviceId = tuple[str, str, str]
"""Driver, pool and device."""

FAULTY = ("NoSchedule", "NoExecute")
"""Effects that say that something is wrong, the milder one first."""

MOST_SLICES = 7
"""Compute slices of most GPUs."""

SELECTORS = {"driver", "pool", "device"}
"""Fields of a DeviceTaintRule that are followed. One with others is for fewer devices than can be said here."""


@dataclass(frozen=True, slots=True)
class Device:
    """A published device.

    Attributes
    ----------
    gpu : str
        UUID of the physical GPU, also for a partition; "" for other devices.
    gpu_milli : int
        Thousandths of a GPU.
    taints : tuple of Taint
        Those that keep pods off or end them.
    """

    gpu: str = ""
    gpu_milli: int = 0
    taints: tuple[node_constraints.Taint, ...] = ()


UNKNOWN = Device()


@dataclass(frozen=True, slots=True)
class Devices:
    """All published devices, and the taints that administrators put on them."""

    published: Mapping[DeviceId, Device] = field(default_factory=dict)
    rules: tuple[tuple[tuple[str, str, str], node_constraints.Taint], ...] = ()

    def of(self, device: DeviceId) -> Device:
        """Return what is known of a device."""
        return self.published.get(device, UNKNOWN)

    def fault(
        self, device: DeviceId, tolerations: Iterable[node_constraints.Toleration]
    ) -> node_constraints.Taint | None:
        """Return the worst taint of a device that its claim does not tolerate."""
        tolerated = tuple(tolerations)
        rules = (taint for selected, taint in self.rules if _selects(selected, device))
        faults = [
            taint
            for taint in (*self.of(device).taints, *rules)
            if not any(toleration.tolerates(taint) for toleration in tolerated)
        ]
        return max(faults, key=lambda taint: FAULTY.index(taint[2]), default=None)


def read(slices: Iterable[JsonObject], rules: Iterable[JsonObject]) -> Devices:
    """Read ResourceSlices and DeviceTaintRules; what makes no sense is left out, since pods use their devices anyhow."""
    newest: dict[tuple[str, str], int] = {}
    listed = [(_pool(item), item) for item in slices]
    for (pool, generation), _ in listed:
        newest[pool] = max(generation, newest.get(pool, generation))
    published = {
        (*pool, device.name): _device(device, taints)
        for (pool, generation), item in listed
        if generation == newest[pool]
        for device, taints in _entries(item)
    }
    return Devices(published, tuple(_rules(rules)))


def tolerations(listed: Iterable[JsonObject]) -> tuple[node_constraints.Toleration, ...]:
    """Return tolerations as the API writes them."""
    return tuple(
        node_constraints.Toleration(
            item.get("key") or "", item.get("operator") or "Equal", item.get("value") or "", item.get("effect") or ""
        )
        for item in listed
    )


def _pool(item: JsonObject) -> tuple[tuple[str, str], int]:
    """Return driver and pool of a slice, and its generation."""
    spec = item.get("spec") or {}
    pool = spec.get("pool") or {}
    generation = pool.get("generation")
    return (str(spec.get("driver", "")), str(pool.get("name", ""))), generation if type(generation) is int else -1


def _entries(item: JsonObject) -> Iterator[tuple[fields.PublishedDevice, list[Any]]]:
    """Yield the devices of a slice and their taints."""
    try:
        published = fields.parse_devices([item])
    except fields.SliceError:
        return
    for device, entry in zip(published, item["spec"].get("devices") or (), strict=True):
        yield device, entry.get("basic", entry).get("taints") or []


def _device(device: fields.PublishedDevice, taints: list[Any]) -> Device:
    kept = tuple(taint for item in taints if (taint := _taint(item)) is not None)
    try:
        gpu = device.string_attribute("parentUUID") or device.string_attribute("uuid")
        return Device(gpu, _milli(device) if gpu else 0, kept)
    except fields.SliceError:
        return Device(taints=kept)


def _milli(device: fields.PublishedDevice) -> int:
    """Return how much of a GPU a device is; a MIG partition counts by its compute slices."""
    if device.string_attribute("type") != "mig":
        return devices.WHOLE_GPU_MILLI
    whole = gpu_models.nvml_model_or_placeholder(device.string_attribute("productName")).compute_slices or MOST_SLICES
    first = device.string_attribute("profile")[:1]  # of 3g.40gb
    slices = device.int_attribute("computeSlices", 0) or (int(first) if first.isdecimal() else 1)
    return min(devices.WHOLE_GPU_MILLI, devices.WHOLE_GPU_MILLI * slices // whole)


def _taint(item: JsonObject) -> node_constraints.Taint | None:
    """Return a taint that says that something is wrong; that of ownership only keeps other allocators off."""
    key, effect = item.get("key") or "", item.get("effect") or ""
    return None if effect not in FAULTY or key == names.OWNED else (key, item.get("value") or "", effect)


def _rules(rules: Iterable[JsonObject]) -> Iterator[tuple[tuple[str, str, str], node_constraints.Taint]]:
    for item in rules:
        spec = item.get("spec") or {}
        selector, taint = spec.get("deviceSelector"), _taint(spec.get("taint") or {})
        if taint is None or selector is None or {key for key, value in selector.items() if value} - SELECTORS:
            continue
        yield (selector.get("driver") or "", selector.get("pool") or "", selector.get("device") or ""), taint


def _selects(selected: tuple[str, str, str], device: DeviceId) -> bool:
    return all(not want or want == own for want, own in zip(selected, device, strict=True))
