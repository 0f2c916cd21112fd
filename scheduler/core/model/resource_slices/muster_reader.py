"""Reconstructs a node's topology from the ResourceSlices of Muster's own driver."""

import dataclasses
import json
import re
from collections.abc import Mapping, Sequence
from typing import Any

from scheduler.core.model import devices, nic_networks, nodes
from scheduler.core.model.resource_slices import device_attributes, fields, nvlink_peers

ANNOTATION = "muster.dev/node"
"""Information about the node as a whole, which Muster's driver publishes for the scheduler.

Kind: annotation
Object: ResourceSlice
Set by: Muster
Values: JSON
"""

STANDARD_BUS = f"{fields.STANDARD_DOMAIN}/pciBusID"
STANDARD_ROOT = f"{fields.STANDARD_DOMAIN}/pcieRoot"
STANDARD_NUMA = f"{fields.STANDARD_DOMAIN}/numaNode"

type NodeAnnotation = Mapping[str, Any]


def build_node_annotation(machine: nodes.NodeTopology) -> dict[str, Any]:
    """Return the node-wide data for the slice annotation, such as the NUMA layout and the MIG tables."""
    models = {gpu.model.name: gpu.model for gpu in machine.gpus if gpu.model.compute_slices}
    # A GPU with static partitions has a table of its own.
    models |= {
        gpu.name: gpu.model for gpu in machine.gpus if gpu.model.mig != models.get(gpu.model.name, gpu.model).mig
    }
    return {
        "machine": machine.machine,
        "nvswitches": machine.nvswitches,
        "numaDistances": machine.numa_distances,
        "sockets": machine.sockets,
        "models": {
            name: {"computeSlices": m.compute_slices, "mig": _serialize_mig_profiles(m)} for name, m in models.items()
        },
        **({"lacks": machine.lacks} if machine.lacks else {}),
    }


def parse_node_topology(
    name: str, published: Sequence[fields.PublishedDevice], annotation: str = ""
) -> nodes.NodeTopology:
    """Build a node's topology from the devices and the annotation that Muster's driver published, or raise `SliceError`."""
    facts = _parse_node_annotation(name, annotation)
    by_type: dict[str, list[fields.PublishedDevice]] = {"gpu": [], "nic": [], "accelerator": [], "mig": []}
    for d in published:
        by_type.setdefault(d.string_attribute("type"), []).append(d)
    gpus = sorted(by_type["gpu"], key=published_device_index)
    position = {published_device_index(d): i for i, d in enumerate(gpus)}
    if len(position) != len(gpus):
        raise gpus[0].build_field_error("attributes.index", "two GPUs have the same index")
    try:
        machine = nodes.NodeTopology(
            name=name,
            machine=facts.get("machine", ""),
            gpus=tuple(_parse_gpu(d, i, facts, by_type["mig"]) for i, d in enumerate(gpus)),
            nics=tuple(_parse_nic(d, i) for i, d in enumerate(sorted(by_type["nic"], key=published_device_index))),
            accelerators=tuple(
                _parse_accelerator(d, i)
                for i, d in enumerate(sorted(by_type["accelerator"], key=published_device_index))
            ),
            nvlinks=_parse_nvlinks(gpus, position),
            nvswitches=facts.get("nvswitches", 0),
            numa_distances=tuple(tuple(row) for row in facts.get("numaDistances", ())),
            sockets=tuple(facts.get("sockets", ())),
            driver_version=_first_gpu_attribute(published, "driverVersion"),
            cuda_version=_first_gpu_attribute(published, "cudaDriverVersion"),
            lacks=tuple(map(str, facts.get("lacks", ()))),
        )
    except fields.SliceError:
        raise
    except (TypeError, ValueError) as error:
        raise fields.SliceError(f"pool {name}: {error}") from error
    # The driver of release 0.8.0 publishes no networks.
    is_unclassified = machine.has_nic_port_state and not any(d.string_attribute("network") for d in by_type["nic"])
    if is_unclassified:
        return dataclasses.replace(machine, nics=nic_networks.assign_networks(machine.gpus, machine.nics))
    return machine


def _first_gpu_attribute(published: Sequence[fields.PublishedDevice], name: str) -> str:
    """Return a node-wide attribute, such as the driver version, from the first GPU or partition that has it, or ""."""
    return next(
        (
            text
            for d in published
            if d.string_attribute("type") in ("gpu", "mig") and (text := d.string_attribute(name))
        ),
        "",
    )


def published_device_index(d: fields.PublishedDevice) -> int:
    """Return the index of a device: its attribute, or else the last number of its name."""
    index = d.int_attribute("index")
    digits = re.findall(r"\d+", d.name)
    if index < 0 and not digits:
        raise d.build_field_error("attributes.index", "missing, and the name has no number")
    return index if index >= 0 else int(digits[-1])


def mig_profiles_from_partitions(partitions: Sequence[fields.PublishedDevice]) -> tuple[devices.MigProfile, ...]:
    """Rebuild the MIG table of a GPU from its published partitions.

    Notes
    -----
    The number of instances is not published; it is how many of the placements fit beside each other, and one for the
    profiles that hold the media engine.
    """
    starts: dict[str, dict[int, fields.PublishedDevice]] = {}
    for d in partitions:
        starts.setdefault(d.string_attribute("profile"), {})[d.int_attribute("start", 0)] = d
    table = []
    for profile, at in starts.items():
        some = next(iter(at.values()))
        width = some.int_attribute("memorySlices", 1)
        fitting = 1 if "+me" in profile else _count_non_overlapping_mig_instances(sorted(at), width)
        where = tuple(sorted(at))
        numbers = some.int_attribute("profileId", 0), some.int_attribute("computeSlices", 1), width
        engines = devices.Engines(
            **{field: some.int_capacity(name) for name, field in device_attributes.ENGINES.items()}
        )
        table.append(devices.MigProfile(profile, *numbers, where, fitting, some.capacity_mib("memory"), engines))
    return tuple(table)


def parse_pcie_and_numa_location(d: fields.PublishedDevice) -> dict[str, Any]:
    """Return a device's PCIe and NUMA location, as keyword arguments for `Gpu`, `Nic` or `Accelerator`."""
    return {
        "pci_bus_id": d.string_attribute(STANDARD_BUS) or d.string_attribute(device_attributes.LONG_ADDRESS),
        "pcie_switch": d.string_attribute("pcieSwitch"),
        "pcie_root": d.string_attribute(STANDARD_ROOT),
        "numa": d.int_attribute(STANDARD_NUMA),
    }


def _serialize_mig_profiles(model: devices.GpuModel) -> list[dict[str, Any]]:
    """Serialize a GPU model's MIG profiles for the slice annotation."""
    return [
        {
            "name": p.name,
            "id": p.profile_id,
            "compute": p.compute,
            "memorySlices": p.memory_slices,
            "starts": p.starts,
            "instances": p.max_instances,
            "memoryMiB": p.memory_mib,
            "engines": dataclasses.astuple(p.engines),
        }
        for p in model.mig
    ]


def _parse_node_annotation(name: str, annotation: str) -> NodeAnnotation:
    """Parse and type-check the JSON annotation with the node-wide data. An empty annotation gives {}."""
    try:
        facts = json.loads(annotation or "{}")
    except json.JSONDecodeError as error:
        raise fields.SliceError(f"pool {name}: annotation {ANNOTATION}: no JSON: {error}") from error
    expected = {
        "machine": str,
        "nvswitches": int,
        "numaDistances": list,
        "sockets": list,
        "models": dict,
        "lacks": list,
    }
    if not isinstance(facts, dict):
        raise fields.SliceError(f"pool {name}: annotation {ANNOTATION}: not a mapping")
    for key, kind in expected.items():
        if key in facts and type(facts[key]) is not kind:
            raise fields.SliceError(f"pool {name}: annotation {ANNOTATION}: {key}: no {kind.__name__}")
    return facts


def _parse_gpu_model(
    d: fields.PublishedDevice, node_annotation: NodeAnnotation, partitions: Sequence[fields.PublishedDevice]
) -> devices.GpuModel:
    """Build a published GPU's model, taking the MIG table from the annotation or else from its published partitions."""
    name, architecture, memory_mib = (
        d.string_attribute("productName", "unknown"),
        d.string_attribute("architecture"),
        d.capacity_mib("memory"),
    )
    product = d.string_attribute("brand"), d.string_attribute("cudaComputeCapability")
    tables = node_annotation.get("models", {})
    known = tables.get(d.name, tables.get(name))
    if known is None:
        table = mig_profiles_from_partitions(
            [p for p in partitions if published_device_index(p) == published_device_index(d)]
        )
        return devices.GpuModel(
            name, architecture, memory_mib, max((p.compute for p in table), default=0), table, *product
        )
    try:
        profiles = tuple(
            devices.MigProfile(
                p["name"],
                p["id"],
                p["compute"],
                p["memorySlices"],
                tuple(p["starts"]),
                p["instances"],
                p["memoryMiB"],
                devices.Engines(*p.get("engines", ())),
            )
            for p in known["mig"]
        )
        return devices.GpuModel(name, architecture, memory_mib, known["computeSlices"], profiles, *product)
    except (KeyError, TypeError, AttributeError) as error:
        raise d.build_field_error(f"annotation {ANNOTATION}", f"MIG table of {name}: {error!r}") from error


def _parse_gpu(
    d: fields.PublishedDevice, index: int, node_annotation: NodeAnnotation, partitions: Sequence[fields.PublishedDevice]
) -> devices.Gpu:
    """Build a `Gpu` from its slice entry, recording the published name if it is not ``gpu-<index>``."""
    return devices.Gpu(
        index=index,
        model=_parse_gpu_model(d, node_annotation, partitions),
        uuid=d.string_attribute("uuid"),
        **parse_pcie_and_numa_location(d),
        fabric_id=d.string_attribute("nvlinkDomain"),
        mig_enabled=d.bool_attribute("migEnabled") or bool(d.counters),
        mig_on_demand=bool(d.counters) and not d.bool_attribute("migEnabled"),
        shareable=d.bool_attribute("shareable"),
        device_name="" if d.name == f"gpu-{index}" else d.name,
        addressing_mode=d.string_attribute("addressingMode"),
    )


def _parse_nic(d: fields.PublishedDevice, index: int) -> devices.Nic:
    return devices.Nic(
        index,
        d.string_attribute("interface", d.name),
        d.int_attribute("gbps", 0),
        **parse_pcie_and_numa_location(d),
        rdma=d.bool_attribute("rdma"),
        kept_name="" if d.name == f"nic-{index}" else d.name,
        link_layer=d.string_attribute("linkLayer"),
        link_down=not d.bool_attribute("linkUp", True),
        network=d.string_attribute("network", devices.RAIL_NETWORK),
        is_dpu=d.bool_attribute("dpu"),
    )


def _parse_accelerator(d: fields.PublishedDevice, index: int) -> devices.Accelerator:
    name = "" if d.name == f"accelerator-{index}" else d.name
    return devices.Accelerator(
        index,
        d.string_attribute("kind"),
        d.string_attribute("productName"),
        **parse_pcie_and_numa_location(d),
        kept_name=name,
    )


def _parse_nvlinks(
    gpus: Sequence[fields.PublishedDevice], position_by_published_index: Mapping[int, int]
) -> tuple[nodes.NvLink, ...]:
    """Return the NVLinks; both ends publish each, and must agree. Links to unpublished GPUs are left out."""
    ends: dict[tuple[int, int], tuple[int, float]] = {}
    for d in gpus:
        own = published_device_index(d)
        for peer, links, gbps in _parse_nvlink_peers(d, own):
            if peer in position_by_published_index:
                pair = (
                    min(position_by_published_index[own], position_by_published_index[peer]),
                    max(position_by_published_index[own], position_by_published_index[peer]),
                )
                if ends.setdefault(pair, (links, gbps)) != (links, gbps):
                    raise d.build_field_error(
                        f"attributes.{nvlink_peers.ATTRIBUTE}", f"disagrees with GPU {peer} about their links"
                    )
    return tuple(nodes.NvLink(a, b, links, gbps) for (a, b), (links, gbps) in sorted(ends.items()))


def _parse_nvlink_peers(d: fields.PublishedDevice, gpu_index: int) -> list[tuple[int, int, float]]:
    """Parse all of a GPU's ``nvlinkPeers`` attributes into (peer, link count, GB/s per link) tuples."""
    links: list[tuple[int, int, float]] = []
    part = 0
    while text := d.string_attribute(nvlink_peers.nvlink_peers_attribute_name(part)):
        try:
            links.extend(nvlink_peers.parse_gpu_links(gpu_index, text))
        except ValueError as error:
            raise d.build_field_error(
                f"attributes.{nvlink_peers.nvlink_peers_attribute_name(part)}", str(error)
            ) from error
        part += 1
    return links


def _count_non_overlapping_mig_instances(starts: Sequence[int], width: int) -> int:
    """Return how many MIG instances of `width` slices fit without overlap, given their sorted possible `starts`."""
    count, end = 0, 0
    for start in starts:
        if start >= end:
            count, end = count + 1, start + width
    return count
