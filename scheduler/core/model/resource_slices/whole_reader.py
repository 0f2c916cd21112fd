"""Reads any DRA driver's whole devices as a node's GPUs, using the standard PCIe and NUMA attributes."""

import re
from collections.abc import Iterable, Sequence
from typing import Any

from scheduler.core.model import devices, nodes
from scheduler.core.model.resource_slices import fields, muster_reader, vendors


def filter_whole_devices(published: Iterable[fields.PublishedDevice]) -> list[fields.PublishedDevice]:
    """Filter out shareable, partitioned and passthrough devices, leaving those that are allocated whole.

    Raises
    ------
    SliceError
    """
    exclusive = (d for d in published if not (d.multiple or d.counters))
    return [
        d
        for d in exclusive
        if not (others := vendors.conventions_of_driver(d.driver).other_types)
        or d.string_attribute("type") not in others
    ]


def parse_node_topology(name: str, published: Sequence[fields.PublishedDevice]) -> nodes.NodeTopology:
    """Build a node topology without links, treating each of one driver's whole devices as a GPU.

    Raises
    ------
    SliceError
    """
    ordered = sorted(published, key=pci_address_sort_key)  # Drivers list devices in no fixed order.
    memory: dict[str, int] = {}
    for d in ordered:  # A node can have only one model of each name, but a driver may call several cards "Unknown".
        memory[_product_name(d)] = max(d.capacity_mib("memory"), memory.get(_product_name(d), 0))
    models = {product: devices.GpuModel(product, "Unknown", mib) for product, mib in memory.items()}
    gpus = tuple(
        devices.Gpu(
            index,
            models[_product_name(d)],
            d.string_attribute("uuid"),
            **parse_pcie_and_numa_location(d),
            shareable=False,
            device_name=d.name,
        )
        for index, d in enumerate(ordered)
    )
    try:
        return nodes.NodeTopology(name, gpus=gpus)
    except ValueError as error:
        raise fields.SliceError(f"pool {name}: {error}") from error


def has_pci_location(d: fields.PublishedDevice) -> bool:
    """Return whether a device has a PCI address or a PCIe root. Raises `SliceError`."""
    return any(parse_pcie_and_numa_location(d)[key] for key in ("pci_bus_id", "pcie_root"))


def _product_name(d: fields.PublishedDevice) -> str:
    """Return a device's product name from its vendor's attributes, or the driver's name if it has none."""
    return next(filter(None, map(d.string_attribute, vendors.conventions_of_driver(d.driver).product)), d.driver)


def parse_pcie_and_numa_location(d: fields.PublishedDevice) -> dict[str, Any]:
    """Return a device's PCIe and NUMA location, falling back to the driver's own ``numaNode`` from before the standard."""
    standard = muster_reader.parse_pcie_and_numa_location(d)
    own = vendors.conventions_of_driver(d.driver).numa
    return standard if standard["numa"] >= 0 else standard | {"numa": d.int_attribute(own)}


def pci_address_sort_key(d: fields.PublishedDevice) -> tuple[str, str]:
    """Return a key that sorts by PCI address, then by name with its numbers by value."""
    return parse_pcie_and_numa_location(d)["pci_bus_id"], re.sub(r"\d+", lambda number: number[0].zfill(8), d.name)
