"""Chooses the single source of a node's GPUs: a device plugin or one DRA driver.

A source stays in use while pods run on its devices. Otherwise NVIDIA's and Muster's drivers, which have dedicated slice
readers, come first, then a device plugin, then other vendors' drivers.
"""

import enum
from collections.abc import Sequence
from dataclasses import dataclass

from scheduler.core.model import accelerator_cards, claims, devices, nodes, other_owners
from scheduler.core.model.resource_slices import fields, node_slices, nvidia_reader, vendors, whole_reader
from scheduler.inputs.cluster import plugin_nodes
from scheduler.inputs.cluster.machines import node_facts
from scheduler.inputs.objects import resource_slices, vendor_slices


class DevicePluginUse(enum.Enum):
    """Whether a node's GPUs come from its device plugin."""

    NO = enum.auto()
    UNLESS_PUBLISHED = enum.auto()
    """Use the device plugin unless the decoded DRA pools turn out to contain GPUs."""
    YES = enum.auto()
    """Use the device plugin, because Muster has placed pods on its GPUs."""


@dataclass(frozen=True, slots=True)
class GpuSource:
    """Where the GPUs of a node come from.

    Attributes
    ----------
    pools : dict of driver to list of ResourceSlice
        The slices with devices that Muster allocates, in driver order. The pool with the most GPUs is used.
    claimed : bool
        Whether any of the node's GPUs are allocated to claims.
    """

    pools: dict[str, list[resource_slices.ResourceSlice]]
    plugin: DevicePluginUse
    claimed: bool


def choose_gpu_source(facts: node_facts.NodeFacts, node_name: str) -> GpuSource:
    """Decide whether a node's GPUs come from a device plugin or from DRA, and from which drivers' slices."""
    node, last = facts.nodes.get(node_name), facts.last_whole.get(node_name)
    serving = last.driver if last is not None and (node_name, last.driver) in facts.in_use else ""
    claimed = bool(serving or drivers_with_allocated_gpus(facts, node_name))
    advertised = node is not None and bool(plugin_nodes.advertised(node))

    every = {driver: [part for part in facts.slices_of(node_name) if part.driver == driver] for driver in facts.drivers}
    pools = {driver: parts for driver, parts in every.items() if parts and has_dedicated_slice_reader(driver)}
    taken = has_dedicated_slice_reader(serving) if serving else claimed or advertised
    if not taken and nvidia_reader.DRIVER not in pools:
        others = {driver: parts for driver, parts in every.items() if parts and driver not in pools}
        vendor = vendors.choose_gpu_driver(
            {driver: vendor_slices.count_whole(parts) for driver, parts in others.items()}
        )
        # Muster's driver goes idle next to another GPU driver, so its slices on such a node are stale.
        if vendor and (not pools or other_owners.is_other_gpu_driver(vendor)):
            pools = {vendor: list(map(vendor_slices.whole, others[vendor]))}

    if node is None:
        plugin = DevicePluginUse.NO
    elif facts.plugins.has_own_pods(node) and facts.plugins.is_known(node):
        plugin = DevicePluginUse.YES
    elif last is None:
        plugin = DevicePluginUse.UNLESS_PUBLISHED if advertised or facts.plugins.is_known(node) else DevicePluginUse.NO
    else:
        plugin = DevicePluginUse.UNLESS_PUBLISHED if advertised and not claimed else DevicePluginUse.NO
    return GpuSource(pools, plugin, claimed)


def has_dedicated_slice_reader(driver: str) -> bool:
    """Return whether Muster has a dedicated slice reader for a driver. For other drivers it allocates only whole devices."""
    return driver in vendors.WITH_OWN_READER


def drivers_with_allocated_gpus(facts: node_facts.NodeFacts, node_name: str) -> list[str]:
    """Return the drivers with a dedicated slice reader that have allocated GPUs on the node."""
    return [driver for driver in vendors.WITH_OWN_READER if (node_name, driver) in facts.in_use]


def is_gpu_allocation(allocated_device: claims.Allocation) -> bool:
    """Return whether an allocated device of a supported driver is a GPU, a GPU partition or an accelerator card."""
    return not has_dedicated_slice_reader(allocated_device.driver) or allocated_device.device.startswith(
        ("gpu-", devices.CARD_PREFIX)
    )


def decode_node_topology(driver: str, pool_slices: Sequence[resource_slices.ResourceSlice]) -> nodes.NodeTopology:
    """Decode the ResourceSlices of one pool into the node's hardware topology."""
    items = resource_slices.pool_slices(pool_slices)
    if has_dedicated_slice_reader(driver):
        return accelerator_cards.with_main_accelerators_as_gpus(node_slices.decode_node_from_slices(items))
    return whole_reader.parse_node_topology(pool_slices[0].pool, fields.parse_devices(items))
