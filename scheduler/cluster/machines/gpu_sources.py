"""Which one source gives a node its GPUs: a device plugin, or one DRA driver.

Whoever has pods running on a node keeps it. Otherwise NVIDIA's and Muster's drivers, which have readers of their own, go
before a device plugin, and that goes before the drivers of other vendors.
"""

import enum
from collections.abc import Sequence
from dataclasses import dataclass

from scheduler.cluster import plugin_nodes
from scheduler.cluster.machines import node_facts
from scheduler.model import claims, nodes, other_owners
from scheduler.model.resource_slices import fields, node_slices, nvidia_reader, vendors, whole_reader
from scheduler.objects import resource_slices, vendor_slices


class Plugin(enum.Enum):
    """Whether the device plugin is the source."""

    NO = enum.auto()
    UNLESS_PUBLISHED = enum.auto()
    """Unless the pools have GPUs, which is known once they are decoded."""
    YES = enum.auto()
    """Muster has planned pods on its GPUs."""


@dataclass(frozen=True, slots=True)
class Source:
    """Where the GPUs of a node come from.

    Attributes
    ----------
    pools : dict of driver to list of ResourceSlice
        The slices with planned devices, in the order of the drivers. Of two pools, the one with more GPUs counts.
    claimed : bool
        Whether claims have GPUs of the node.
    """

    pools: dict[str, list[resource_slices.ResourceSlice]]
    plugin: Plugin
    claimed: bool


def choose(facts: node_facts.NodeFacts, name: str) -> Source:
    """Return the source of a node's GPUs."""
    node, last = facts.nodes.get(name), facts.last_whole.get(name)
    serving = last.driver if last is not None and (name, last.driver) in facts.in_use else ""
    claimed = bool(serving or claiming_drivers(facts, name))
    advertised = node is not None and bool(plugin_nodes.advertised(node))

    every = {driver: [part for part in facts.slices_of(name) if part.driver == driver] for driver in facts.drivers}
    pools = {driver: parts for driver, parts in every.items() if parts and has_reader(driver)}
    taken = has_reader(serving) if serving else claimed or advertised
    if not taken and nvidia_reader.DRIVER not in pools:
        others = {driver: parts for driver, parts in every.items() if parts and driver not in pools}
        vendor = vendors.serving({driver: vendor_slices.count_whole(parts) for driver, parts in others.items()})
        # Muster's driver stands by beside another one for GPUs, so its slices there are left over.
        if vendor and (not pools or other_owners.is_other_gpu_driver(vendor)):
            pools = {vendor: list(map(vendor_slices.whole, others[vendor]))}

    if node is None:
        plugin = Plugin.NO
    elif facts.plugins.has_own_pods(node) and facts.plugins.is_known(node):
        plugin = Plugin.YES
    elif last is None:
        plugin = Plugin.UNLESS_PUBLISHED if advertised or facts.plugins.is_known(node) else Plugin.NO
    else:
        plugin = Plugin.UNLESS_PUBLISHED if advertised and not claimed else Plugin.NO
    return Source(pools, plugin, claimed)


def has_reader(driver: str) -> bool:
    """Return whether a driver has a reader of its own. Of other vendors' drivers only whole devices are planned."""
    return driver in vendors.WITH_OWN_READER


def claiming_drivers(facts: node_facts.NodeFacts, name: str) -> list[str]:
    """Return the drivers with a reader whose GPUs on a node claims have."""
    return [driver for driver in vendors.WITH_OWN_READER if (name, driver) in facts.in_use]


def is_gpu(row: claims.Allocation) -> bool:
    """Return whether an allocated device of a planned driver is a GPU or a part of one."""
    return not has_reader(row.driver) or row.device.startswith("gpu-")


def decode(driver: str, parts: Sequence[resource_slices.ResourceSlice]) -> nodes.NodeTopology:
    """Return the machine that the slices of a pool describe."""
    items = resource_slices.pool_slices(parts)
    if has_reader(driver):
        return node_slices.decode(items)
    return whole_reader.topology(parts[0].pool, fields.devices(items))
