"""From the whole devices of any DRA driver to the GPUs or NICs of a node, by the standard PCIe and NUMA attributes."""

import re
from collections.abc import Container, Iterable, Sequence
from dataclasses import replace
from typing import Any

from scheduler.model import devices, nodes
from scheduler.model.resource_slices import fields, muster_reader, vendors


def whole(published: Iterable[fields.PublishedDevice]) -> list[fields.PublishedDevice]:
    """Return the devices that one claim gets whole, and that overlap no other.

    Raises
    ------
    SliceError
    """
    exclusive = (d for d in published if not (d.multiple or d.counters))
    return [d for d in exclusive if not (others := vendors.of(d.driver).other_types) or d.text("type") not in others]


def topology(name: str, published: Sequence[fields.PublishedDevice]) -> nodes.NodeTopology:
    """Return the node whose GPUs are some whole devices of one driver. It has no links.

    Raises
    ------
    SliceError
    """
    ordered = sorted(published, key=_order)  # drivers list them in no fixed order
    memory: dict[str, int] = {}
    for d in ordered:  # a node has one model of a name, and a driver may call several cards "Unknown"
        memory[_product(d)] = max(d.mib("memory"), memory.get(_product(d), 0))
    models = {product: devices.GpuModel(product, "Unknown", mib) for product, mib in memory.items()}
    gpus = tuple(
        devices.Gpu(index, models[_product(d)], d.text("uuid"), **_position(d), shareable=False, device_name=d.name)
        for index, d in enumerate(ordered)
    )
    try:
        return nodes.NodeTopology(name, gpus=gpus)
    except ValueError as error:
        raise fields.SliceError(f"pool {name}: {error}") from error


def with_nics(
    machine: nodes.NodeTopology, published: Iterable[fields.PublishedDevice], in_use: Container[str] = ()
) -> nodes.NodeTopology:
    """Return a node with the PCI devices of a network driver after its own NICs, as many as it can have.

    Those `in_use` go first, then those with RDMA. A `Nic` has only what stays the same while a pod has the interface:
    any other change would compile the fleet again. Selectors are evaluated on what is published.

    Raises
    ------
    SliceError
    """
    taken = {*(gpu.name for gpu in machine.gpus), *(nic.device_name for nic in machine.nics)}
    physical = [
        d for d in published if d.name not in taken and any(_position(d)[key] for key in ("pci_bus_id", "pcie_root"))
    ]
    physical.sort(key=lambda d: (d.name not in in_use, not d.flag("rdma"), d.name))
    chosen = sorted(physical[: nodes.MAX_NICS - len(machine.nics)], key=_order)
    nics = (
        devices.Nic(index, d.name, 0, **_position(d), rdma=False, kept_name=d.name, driver=d.driver)
        for index, d in enumerate(chosen, start=len(machine.nics))
    )
    return replace(machine, nics=(*machine.nics, *nics)) if chosen else machine


def _product(d: fields.PublishedDevice) -> str:
    return next(filter(None, map(d.text, vendors.of(d.driver).product)), d.driver)


def _position(d: fields.PublishedDevice) -> dict[str, Any]:
    """Return where a device is plugged in. Drivers had a ``numaNode`` of their own before there was a standard one."""
    standard = muster_reader.position(d)
    return standard if standard["numa"] >= 0 else standard | {"numa": d.number("numaNode")}


def _order(d: fields.PublishedDevice) -> tuple[str, str]:
    """Return a key that sorts by PCI address, then by name with its numbers by value."""
    return _position(d)["pci_bus_id"], re.sub(r"\d+", lambda number: number[0].zfill(8), d.name)
