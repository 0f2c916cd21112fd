"""Splits the slices of the drivers in `vendors` into whole devices, which Muster allocates, and the rest. Also adds NICs."""

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model.resource_slices import fields, network_reader, vendors, whole_reader
from scheduler.inputs.objects import node_devices, resource_slices
from scheduler.inputs.objects.resource_slices import Content, ResourceSlice

type Entries = Mapping[str, tuple[str, JsonObject]]
"""Maps a device name to its driver and its slice entry."""


def whole(part: ResourceSlice) -> ResourceSlice:
    """Return a vendor's ResourceSlice with only its whole (undivided) devices, which Muster allocates."""
    names, content, _ = _split(part.driver, part.content)
    return replace(part, content=content, taints=tuple(taint for taint in part.taints if taint[0] in names))


def rest(part: ResourceSlice) -> ResourceSlice | None:
    """Return a vendor's ResourceSlice without the undivided devices that Muster allocates, or None if it has no others."""
    *_, content = _split(part.driver, part.content)
    return replace(part, content=content) if content else None


def count_whole(parts: Sequence[ResourceSlice]) -> int:
    """Count the whole devices in the newest generation of a driver's slices. Return 0 if a pool is not named after its node."""
    if any(part.pool != part.node for part in parts):
        return 0
    generation = max(part.generation for part in parts)
    return sum(len(_split(part.driver, part.content)[0]) for part in parts if part.generation == generation)


@lru_cache(maxsize=4096)
def _split(driver: str, content: Content) -> tuple[frozenset[str], Content, Content | None]:
    """Split slice content into (names of whole devices, their content, the remaining content or None)."""
    entries = content.entries()
    try:
        names = frozenset(
            device.name for device in whole_reader.filter_whole_devices(fields.parse_devices([_item(driver, entries)]))
        )
    except fields.SliceError:
        names = frozenset()
    kept = [entry for entry in entries if entry["name"] in names]
    others = [entry for entry in entries if entry["name"] not in names]
    return names, resource_slices.content_of(kept), resource_slices.content_of(others) if others else None


def _item(driver: str, entries: Sequence[JsonObject]) -> JsonObject:
    return {"spec": {"driver": driver, "devices": list(entries)}}


def nic_entries(parts: Sequence[ResourceSlice]) -> Entries:
    """Return the whole devices in one network driver's slices for a node, or {} if the slices are incomplete or unreadable."""
    try:
        current = resource_slices.newest(parts) if count_whole(parts) else []
    except fields.SliceError:
        return {}
    return {entry["name"]: (part.driver, entry) for part in current for entry in whole(part).content.entries()}


def has_lost_attributes(name: str, before: Entries, current: Entries) -> bool:
    """Return whether a NIC is now published without some of its earlier attributes.

    dranet does this while the interface is in a pod. Selectors would then conclude that the node has no such NIC, when
    a gang only has to wait for it.
    """
    if name not in before or name not in current:
        return False
    had, has = (set(entry.get("basic", entry).get("attributes") or ()) for _, entry in (before[name], current[name]))
    return not had <= has


def with_nics(
    machine: node_devices.NodeDevices, entries: Entries, in_use: Container[str], rail_patterns: Sequence[str]
) -> node_devices.NodeDevices:
    """Return the node with the NICs of network drivers added, or unchanged if any of them is unreadable."""
    try:
        return _with_nics(machine, entries, in_use, rail_patterns)
    except ValueError:
        return machine


def _with_nics(
    machine: node_devices.NodeDevices, entries: Entries, in_use: Container[str], rail_patterns: Sequence[str]
) -> node_devices.NodeDevices:
    items = [_item(driver, [entry]) for driver, entry in entries.values()]
    topology = network_reader.with_network_driver_nics(
        machine.topology, fields.parse_devices(items), in_use, rail_patterns
    )
    drivers = {nic.device_name: nic.driver for nic in topology.nics if nic.driver}
    shared, identities = [], dict(machine.identities)
    for name, driver in drivers.items():
        entry, own = resource_slices.masked(entries[name][1], driver, vendors.conventions_of_driver(driver).identities)
        shared.append(entry)
        identities |= {(name, attribute): value for _, attribute, value in own}
    contents = (*machine.contents, resource_slices.content_of(shared))
    return (
        replace(machine, topology=topology, contents=contents, identities=identities, nic_drivers=drivers)
        if shared
        else machine
    )
