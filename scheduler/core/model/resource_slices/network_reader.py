"""Reads the devices of network DRA drivers as NICs of a node: their ports, their networks and their place."""

import itertools
import re
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.core.model import devices, nic_networks, nodes
from scheduler.core.model.resource_slices import fields, vendors, whole_reader

MAX_PORTS_PER_CARD = 4
"""A PCI slot with more network functions than this has virtual ones."""

ADDRESS_IN_NAME = re.compile(r"([0-9a-f]{4,8})-([0-9a-f]{2})-([0-9a-f]{2})-([0-7])$")

GRACE_ADDRESSING_MODE = "ATS"
"""Only GPUs that are joined to a Grace CPU have this ``addressingMode``."""

DOMAINS_PER_GRACE = 16
"""Each Grace CPU has a block of this many PCI domains, with one device or switch in each."""

type Functions = Sequence[fields.PublishedDevice]


def with_network_driver_nics(
    machine: nodes.NodeTopology,
    published: Iterable[fields.PublishedDevice],
    in_use: Container[str] = (),
    rail_patterns: Sequence[str] = (),
) -> nodes.NodeTopology:
    """Return the node with the PCI devices of network DRA drivers appended to its NICs.

    Only what stays constant while a pod uses the interface is stored, because any change recompiles the topology.
    Selectors use the published attributes.

    Raises
    ------
    SliceError
    """
    taken = {*(gpu.name for gpu in machine.gpus), *(nic.device_name for nic in machine.nics)}
    physical = (d for d in published if d.name not in taken and whole_reader.has_pci_location(d))
    ordered = sorted(physical, key=lambda d: (d.driver, *whole_reader.pci_address_sort_key(d)))
    if not ordered:
        return machine
    discovered = {nic.pci_bus_id: nic.network for nic in machine.nics if nic.pci_bus_id}
    nics = list(machine.nics)
    for _, of_driver in itertools.groupby(ordered, key=lambda d: d.driver):
        functions_by_port = _group_by_port(list(of_driver))
        for port in _describe_ports(machine.gpus, functions_by_port, in_use, rail_patterns):
            network, functions = discovered.get(port.pci_bus_id, port.network), functions_by_port[port.name]
            nics += [
                _build_nic(index, d, network, port.name if len(functions) > 1 else "")
                for index, d in enumerate(functions, start=len(nics))
            ]
    return replace(machine, gpus=_with_numa_nodes_from_nics(machine.gpus, nics), nics=tuple(nics))


def names_of_ports(published: Iterable[fields.PublishedDevice]) -> set[str] | None:
    """Return the names and addresses of a node's ports, or None if a driver omits a name, as it may while a pod has it."""
    physical = [d for d in published if whole_reader.has_pci_location(d)]
    if not all(_names([d]) for d in physical):
        return None
    ports = (d.string_attribute(vendors.NICS[d.driver].port_address) for d in physical)
    return {*_names(physical), *map(_address, physical), *ports}


def _build_nic(index: int, d: fields.PublishedDevice, network: str, port: str) -> devices.Nic:
    place = whole_reader.parse_pcie_and_numa_location(d)
    return devices.Nic(
        index, d.name, 0, **place, rdma=False, kept_name=d.name, driver=d.driver, network=network, port=port
    )


def _address(d: fields.PublishedDevice) -> str:
    """Return a device's PCI address, which the drivers also spell in its name, or else that name."""
    spelled = ADDRESS_IN_NAME.search(d.name)
    published: str = whole_reader.parse_pcie_and_numa_location(d)["pci_bus_id"]
    return published or ("{}:{}:{}.{}".format(*spelled.groups()) if spelled else d.name)


def _group_by_port(published: Functions) -> dict[str, list[fields.PublishedDevice]]:
    """Group one driver's devices, which are in the order of their addresses, by the address of their physical port."""
    by_bus: dict[str, list[fields.PublishedDevice]] = {}
    for d in published:
        by_bus.setdefault(_address(d).rpartition(":")[0] or d.name, []).append(d)
    by_port: dict[str, list[fields.PublishedDevice]] = {}
    for functions in by_bus.values():
        for d, port in zip(functions, _find_ports_on_bus(functions), strict=True):
            by_port.setdefault(port, []).append(d)
    return by_port


def _find_ports_on_bus(functions: Functions) -> Iterator[str]:
    """Yield the port of each function on a PCI bus.

    dranet does not name the port of a virtual function. The functions follow the ports on their bus, port by port. If
    the ports are not published, the card counts as one port.
    """
    known = vendors.NICS[functions[0].driver]
    addresses = [_address(d) for d in functions]
    counts = [d.int_attribute(known.function_count) for d in functions]
    owners = (port for port, count in zip(addresses, counts, strict=True) for _ in range(count))
    has_virtual = max(counts) > 0 or any(d.bool_attribute(known.is_virtual) for d in functions)
    has_virtual |= sum(":00." in address for address in addresses) > MAX_PORTS_PER_CARD
    for d, address, count in zip(functions, addresses, counts, strict=True):
        is_virtual = has_virtual and count < 0
        yield d.string_attribute(known.port_address) or (next(owners, addresses[0]) if is_virtual else address)


def _names(functions: Functions) -> set[str]:
    """Return the interface and RDMA device names that a port's functions are published with."""
    return {d.string_attribute(name) for d in functions for name in vendors.NICS[d.driver].names} - {""}


def _describe_ports(
    gpus: Sequence[devices.Gpu],
    functions_by_port: Mapping[str, Functions],
    in_use: Container[str],
    patterns: Sequence[str],
) -> tuple[devices.Nic, ...]:
    """Return one driver's physical ports with their networks. Each has its address as its name.

    dranet cannot see an interface that is in a pod, and may then publish neither its name nor its RDMA. Such a port may
    be a rail, so it counts as named, or as an RDMA port without a link.
    """
    names = [_names(functions) for functions in functions_by_port.values()]
    ports = [_describe_port(index, *each) for index, each in enumerate(functions_by_port.items())]
    hidden = {
        index
        for index, functions in enumerate(functions_by_port.values())
        if not names[index] and all(d.name in in_use for d in functions)
    }
    named = nic_networks.find_named(patterns, {port.index: {port.name, *names[port.index]} for port in ports})
    if patterns and hidden and tuple(patterns) != nic_networks.NO_RAILS:
        named = hidden.union(named or ())
    if named is not None:
        return nic_networks.assign_networks(gpus, ports, named)
    if any(port.rdma for port in ports):
        ports = [replace(p, rdma=True, link_down=True) if p.index in hidden else p for p in ports]
    return nic_networks.assign_networks(gpus, ports)


def _describe_port(index: int, address: str, functions: Functions) -> devices.Nic:
    known = vendors.NICS[functions[0].driver]
    place = whole_reader.parse_pcie_and_numa_location(functions[0])
    place["pci_bus_id"] = address
    is_ethernet = any(d.string_attribute(known.link_layer).startswith("ether") for d in functions)
    return devices.Nic(
        index,
        address,
        0,
        **place,
        rdma=any(d.bool_attribute(known.rdma) for d in functions),
        link_layer=nic_networks.ETHERNET if is_ethernet else "",
        is_dpu=any(_is_dpu(d.string_attribute(name)) for d in functions for name in known.product),
    )


def _is_dpu(product: str) -> bool:
    """Return whether a product name or PCI device ID is that of a BlueField."""
    return "BlueField" in product or product in devices.BLUEFIELD_DEVICE_IDS


def _with_numa_nodes_from_nics(gpus: tuple[devices.Gpu, ...], nics: Sequence[devices.Nic]) -> tuple[devices.Gpu, ...]:
    """Fill in the NUMA nodes that older GPU drivers omit, if the NICs on the same CPUs reveal that of every GPU."""

    def numa_node(gpu: devices.Gpu) -> int:
        beside = [nic for nic in nics if gpu.pcie_root and nic.pcie_root == gpu.pcie_root]
        if not beside and gpu.addressing_mode == GRACE_ADDRESSING_MODE and _grace_number(gpu) >= 0:
            beside = [nic for nic in nics if _grace_number(nic) == _grace_number(gpu)]
        found = {nic.numa for nic in beside}
        return found.pop() if len(found) == 1 else -1

    if any(gpu.numa >= 0 for gpu in gpus):
        return gpus
    placed = tuple(replace(gpu, numa=numa_node(gpu)) for gpu in gpus)
    return placed if all(gpu.numa >= 0 for gpu in placed) else gpus


def _grace_number(device: devices.Gpu | devices.Nic) -> int:
    """Return the number of the Grace CPU that has a device's PCI domain, or -1 without an address."""
    domain = re.match(r"[0-9a-f]{4,8}(?=:)", device.pci_bus_id)
    return int(domain[0], 16) // DOMAINS_PER_GRACE if domain else -1
