"""Reconstructs a node's topology from the ResourceSlices of Muster's own driver."""

import dataclasses
import json
import re
from collections.abc import Mapping, Sequence
from typing import Any

from scheduler.core.model import devices, nodes
from scheduler.core.model.resource_slices import device_attributes, fields, nvlink_peers

ANNOTATION = "muster.dev/node"
"""Information about the node as a whole, which Muster's driver publishes for the scheduler.

Kind: annotation
Object: ResourceSlice
Set by: Muster
Values: JSON
"""

STANDARD_BUS = f"{fields.STANDARD}/pciBusID"
STANDARD_ROOT = f"{fields.STANDARD}/pcieRoot"
STANDARD_NUMA = f"{fields.STANDARD}/numaNode"

Facts = Mapping[str, Any]


def node_facts(machine: nodes.NodeTopology) -> dict[str, Any]:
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
        "models": {name: {"computeSlices": m.compute_slices, "mig": _table(m)} for name, m in models.items()},
        **({"lacks": machine.lacks} if machine.lacks else {}),
    }


def topology(name: str, published: Sequence[fields.PublishedDevice], annotation: str = "") -> nodes.NodeTopology:
    """Build a node's topology from the devices and the annotation that Muster's driver published, or raise `SliceError`."""
    facts = _facts(name, annotation)
    by_type: dict[str, list[fields.PublishedDevice]] = {"gpu": [], "nic": [], "accelerator": [], "mig": []}
    for d in published:
        by_type.setdefault(d.text("type"), []).append(d)
    gpus = sorted(by_type["gpu"], key=published_index)
    position = {published_index(d): i for i, d in enumerate(gpus)}
    if len(position) != len(gpus):
        raise gpus[0].error("attributes.index", "two GPUs have the same index")
    try:
        return nodes.NodeTopology(
            name=name,
            machine=facts.get("machine", ""),
            gpus=tuple(_gpu(d, i, facts, by_type["mig"]) for i, d in enumerate(gpus)),
            nics=tuple(_nic(d, i) for i, d in enumerate(sorted(by_type["nic"], key=published_index))),
            accelerators=tuple(
                _accelerator(d, i) for i, d in enumerate(sorted(by_type["accelerator"], key=published_index))
            ),
            nvlinks=_links(gpus, position),
            nvswitches=facts.get("nvswitches", 0),
            numa_distances=tuple(tuple(row) for row in facts.get("numaDistances", ())),
            sockets=tuple(facts.get("sockets", ())),
            driver_version=_common(published, "driverVersion"),
            cuda_version=_common(published, "cudaDriverVersion"),
            lacks=tuple(map(str, facts.get("lacks", ()))),
        )
    except fields.SliceError:
        raise
    except (TypeError, ValueError) as error:
        raise fields.SliceError(f"pool {name}: {error}") from error


def _common(published: Sequence[fields.PublishedDevice], name: str) -> str:
    """Return a node-wide attribute, such as the driver version, from the first GPU or partition that has it, or ""."""
    return next((text for d in published if d.text("type") in ("gpu", "mig") and (text := d.text(name))), "")


def published_index(d: fields.PublishedDevice) -> int:
    """Return the index of a device: its attribute, or else the last number of its name."""
    index = d.number("index")
    digits = re.findall(r"\d+", d.name)
    if index < 0 and not digits:
        raise d.error("attributes.index", "missing, and the name has no number")
    return index if index >= 0 else int(digits[-1])


def mig_table(partitions: Sequence[fields.PublishedDevice]) -> tuple[devices.MigProfile, ...]:
    """Rebuild the MIG table of a GPU from its published partitions.

    Notes
    -----
    The number of instances is not published; it is how many of the placements fit beside each other, and one for the
    profiles that hold the media engine.
    """
    starts: dict[str, dict[int, fields.PublishedDevice]] = {}
    for d in partitions:
        starts.setdefault(d.text("profile"), {})[d.number("start", 0)] = d
    table = []
    for profile, at in starts.items():
        some = next(iter(at.values()))
        width = some.number("memorySlices", 1)
        fitting = 1 if "+me" in profile else _fitting(sorted(at), width)
        where = tuple(sorted(at))
        numbers = some.number("profileId", 0), some.number("computeSlices", 1), width
        engines = devices.Engines(**{field: some.count(name) for name, field in device_attributes.ENGINES.items()})
        table.append(devices.MigProfile(profile, *numbers, where, fitting, some.mib("memory"), engines))
    return tuple(table)


def position(d: fields.PublishedDevice) -> dict[str, Any]:
    """Return a device's PCIe and NUMA location, as keyword arguments for `Gpu`, `Nic` or `Accelerator`."""
    return {
        "pci_bus_id": d.text(STANDARD_BUS) or d.text(device_attributes.LONG_ADDRESS),
        "pcie_switch": d.text("pcieSwitch"),
        "pcie_root": d.text(STANDARD_ROOT),
        "numa": d.number(STANDARD_NUMA),
    }


def _table(model: devices.GpuModel) -> list[dict[str, Any]]:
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


def _facts(name: str, annotation: str) -> Facts:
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


def _model(d: fields.PublishedDevice, facts: Facts, partitions: Sequence[fields.PublishedDevice]) -> devices.GpuModel:
    """Build a published GPU's model, taking the MIG table from the annotation or else from its published partitions."""
    name, architecture, memory_mib = d.text("productName", "unknown"), d.text("architecture"), d.mib("memory")
    product = d.text("brand"), d.text("cudaComputeCapability")
    tables = facts.get("models", {})
    known = tables.get(d.name, tables.get(name))
    if known is None:
        table = mig_table([p for p in partitions if published_index(p) == published_index(d)])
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
        raise d.error(f"annotation {ANNOTATION}", f"MIG table of {name}: {error!r}") from error


def _gpu(
    d: fields.PublishedDevice, index: int, facts: Facts, partitions: Sequence[fields.PublishedDevice]
) -> devices.Gpu:
    """Build a `Gpu` from its slice entry, recording the published name if it is not ``gpu-<index>``."""
    return devices.Gpu(
        index=index,
        model=_model(d, facts, partitions),
        uuid=d.text("uuid"),
        **position(d),
        fabric_id=d.text("nvlinkDomain"),
        mig_enabled=d.flag("migEnabled") or bool(d.counters),
        mig_on_demand=bool(d.counters) and not d.flag("migEnabled"),
        shareable=d.flag("shareable"),
        device_name="" if d.name == f"gpu-{index}" else d.name,
        addressing_mode=d.text("addressingMode"),
    )


def _nic(d: fields.PublishedDevice, index: int) -> devices.Nic:
    return devices.Nic(
        index,
        d.text("interface", d.name),
        d.number("gbps", 0),
        **position(d),
        rdma=d.flag("rdma"),
        kept_name="" if d.name == f"nic-{index}" else d.name,
        link_layer=d.text("linkLayer"),
        link_down=not d.flag("linkUp", True),
    )


def _accelerator(d: fields.PublishedDevice, index: int) -> devices.Accelerator:
    name = "" if d.name == f"accelerator-{index}" else d.name
    return devices.Accelerator(index, d.text("kind"), d.text("productName"), **position(d), kept_name=name)


def _links(gpus: Sequence[fields.PublishedDevice], position: Mapping[int, int]) -> tuple[nodes.NvLink, ...]:
    """Return the NVLinks; both ends publish each, and must agree. Links to unpublished GPUs are left out."""
    ends: dict[tuple[int, int], tuple[int, float]] = {}
    for d in gpus:
        own = published_index(d)
        for peer, links, gbps in _peers(d, own):
            if peer in position:
                pair = min(position[own], position[peer]), max(position[own], position[peer])
                if ends.setdefault(pair, (links, gbps)) != (links, gbps):
                    raise d.error(
                        f"attributes.{nvlink_peers.ATTRIBUTE}", f"disagrees with GPU {peer} about their links"
                    )
    return tuple(nodes.NvLink(a, b, links, gbps) for (a, b), (links, gbps) in sorted(ends.items()))


def _peers(d: fields.PublishedDevice, own: int) -> list[tuple[int, int, float]]:
    """Parse all of a GPU's ``nvlinkPeers`` attributes into (peer, link count, GB/s per link) tuples."""
    links: list[tuple[int, int, float]] = []
    part = 0
    while text := d.text(nvlink_peers.attribute(part)):
        try:
            links.extend(nvlink_peers.parse(own, text))
        except ValueError as error:
            raise d.error(f"attributes.{nvlink_peers.attribute(part)}", str(error)) from error
        part += 1
    return links


def _fitting(starts: Sequence[int], width: int) -> int:
    """Return how many MIG instances of `width` slices fit without overlap, given their sorted possible `starts`."""
    count, end = 0, 0
    for start in starts:
        if start >= end:
            count, end = count + 1, start + width
    return count
