"""Groups a node's devices by attribute value, for DRA's `matchAttribute` and `distinctAttribute` constraints."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import devices, nodes, requests
from scheduler.core.model.resource_slices import device_attributes
from scheduler.core.snapshot import fleet_caches, topologies

type Masks = NDArray[np.uint32]


@dataclass(frozen=True, slots=True, eq=False)
class DeviceGroups:
    """Devices grouped by equal attribute values, for a pod's DRA `matchAttribute` and `distinctAttribute` constraints.

    Attributes
    ----------
    rule : DeviceConstraint
        The pod's first constraint, which gives the scope and the sets. The groups reflect the attributes of all
        constraints.
    gpus, nics : ndarray of uint32, shape (S, J)
        The members of each group, for each node hardware layout, or 0 for groups that a layout does not have.
    numa : ndarray of int64, shape (S, J)
        The NUMA node of each group's first GPU, or -1.
    """

    rule: requests.DeviceConstraint
    gpus: Masks
    nics: Masks
    numa: NDArray[np.int64]

    @property
    def requires_distinct_across_gpus_and_nics(self) -> bool:
        """Whether a `distinctAttribute` constraint spans GPUs and NICs, so that no GPU may have the same value as a NIC."""
        return self.rule.distinct and self.rule.gpus and self.rule.nics


def group_devices_for_constraints(fleet: topologies.Topology, pod: requests.PodRequest) -> DeviceGroups | None:
    """Group the devices of each node hardware layout by the attributes in a pod's DRA constraints, or return None if none."""
    if not pod.device_constraints:
        return None
    attributes = tuple(rule.attribute for rule in pod.device_constraints)
    return DeviceGroups(pod.device_constraints[0], *_group_device_masks_and_numa(fleet, attributes))


@fleet_caches.cache_per_topology(64)
def _group_device_masks_and_numa(
    fleet: topologies.Topology, attributes: tuple[str, ...]
) -> tuple[Masks, Masks, NDArray[np.int64]]:
    """Return the GPU masks, NIC masks and NUMA nodes of the groups of devices that have equal `attributes`.

    Each of the three tables is indexed ``[hardware layout, group]``. The NUMA node is that of the group's first
    GPU, or -1.
    """
    by_shape = [_group_node_devices_by_attributes(shape.machine, attributes) for shape in fleet.shapes]
    width = max((len(groups) for groups in by_shape), default=0) or 1
    tables = np.zeros((2, len(by_shape), width), dtype=np.uint32)
    numa = np.full((len(by_shape), width), -1, dtype=np.int64)
    for shape, groups in enumerate(by_shape):
        for turn, (gpus, nics) in enumerate(groups):
            tables[:, shape, turn] = gpus, nics
            numa[shape, turn] = next(
                (gpu.numa for gpu in fleet.shapes[shape].machine.gpus if gpus >> gpu.index & 1), -1
            )
    return tables[0], tables[1], numa


def _group_node_devices_by_attributes(machine: nodes.NodeTopology, attributes: Sequence[str]) -> list[tuple[int, int]]:
    """Return ``(GPU mask, NIC mask)`` for each group of devices with equal `attributes`, in order of first device."""
    masks: dict[tuple[object, ...], list[int]] = {}
    every: tuple[devices.Gpu | devices.Nic, ...] = (*machine.gpus, *machine.nics)
    # Muster's driver derives the rails from its own NICs. It does not know those of a network driver.
    own = replace(machine, nics=tuple(nic for nic in machine.nics if not nic.driver))
    known = device_attributes.build_nvlink_context(own, lists=False, shares=False)
    for device in every:
        values = tuple(_device_attribute_value(known, device, attribute) for attribute in attributes)
        if None not in values:
            masks.setdefault(values, [0, 0])[isinstance(device, devices.Nic)] |= 1 << device.index
    return [(gpus, nics) for gpus, nics in masks.values()]


def _device_attribute_value(
    context: device_attributes.NodeContext, device: devices.Gpu | devices.Nic, attribute: str
) -> object:
    """Return an attribute of a device, None if it has none."""
    match attribute:
        case "nvlink_island" if isinstance(device, devices.Gpu):
            return context.island.get(device.index)
        case "nvlink_pair" if isinstance(device, devices.Gpu):
            return context.pair.get(device.index)
        case "rail":
            return (
                context.machine.nic_paired_with_gpu(device.index) if isinstance(device, devices.Gpu) else device.index
            )
        case "pcie_switch":
            return device.pcie_switch or None
        case "pcie_root":
            return device.pcie_root or None
        case "numa":
            return device.numa if device.numa >= 0 else None
        case "model" if isinstance(device, devices.Gpu):
            return device.model.name
        case "gpu" if isinstance(device, devices.Gpu):
            return device.index
    return None
