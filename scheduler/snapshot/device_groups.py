"""Devices of a node that agree in an attribute, as masks for every kind of machine: what device constraints choose among."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.model import devices, nodes, requests
from scheduler.snapshot import fleet_caches, topologies

Masks = NDArray[np.uint32]


@dataclass(frozen=True, slots=True, eq=False)
class DeviceGroups:
    """The groups from which a pod's devices come, by shape of node.

    Attributes
    ----------
    rule : DeviceConstraint
        Scope and sets; its attribute is one of those that were compared.
    gpus, nics : ndarray of uint32, shape (S, J)
        Members of each group; 0 for groups that a shape does not have.
    """

    rule: requests.DeviceConstraint
    gpus: Masks
    nics: Masks

    @property
    def parts_kinds(self) -> bool:
        """Return whether the GPUs of a pod have to differ from its NICs too."""
        return self.rule.distinct and self.rule.gpus and self.rule.nics


def groups(fleet: topologies.Topology, pod: requests.PodRequest) -> DeviceGroups | None:
    """Return the groups that a pod's constraints make of the devices of each shape, None without constraints."""
    if not pod.device_constraints:
        return None
    attributes = tuple(rule.attribute for rule in pod.device_constraints)
    gpus, nics = _tables(fleet, attributes)
    return DeviceGroups(pod.device_constraints[0], gpus, nics)


@fleet_caches.per_fleet(64)
def _tables(fleet: topologies.Topology, attributes: tuple[str, ...]) -> tuple[Masks, Masks]:
    """Group the devices of each shape by their values of some attributes."""
    by_shape = [_grouped(shape.machine, attributes) for shape in fleet.shapes]
    width = max((len(groups) for groups in by_shape), default=0) or 1
    tables = np.zeros((2, len(by_shape), width), dtype=np.uint32)
    for shape, groups in enumerate(by_shape):
        for turn, (gpus, nics) in enumerate(groups):
            tables[:, shape, turn] = gpus, nics
    return tables[0], tables[1]


def _grouped(machine: nodes.NodeTopology, attributes: Sequence[str]) -> list[tuple[int, int]]:
    """Return ``(GPU mask, NIC mask)`` of the devices of each value, in the order of the first device."""
    masks: dict[tuple[object, ...], list[int]] = {}
    every: tuple[devices.Gpu | devices.Nic, ...] = (*machine.gpus, *machine.nics)
    for device in every:
        values = tuple(_value(device, attribute) for attribute in attributes)
        if None not in values:
            masks.setdefault(values, [0, 0])[isinstance(device, devices.Nic)] |= 1 << device.index
    return [(gpus, nics) for gpus, nics in masks.values()]


def _value(device: devices.Gpu | devices.Nic, attribute: str) -> object:
    """Return an attribute of a device, None if it has none."""
    match attribute:
        case "pcie_root":
            return device.pcie_root or None
        case "numa":
            return device.numa if device.numa >= 0 else None
        case "model" if isinstance(device, devices.Gpu):
            return device.model.name
        case "gpu" if isinstance(device, devices.Gpu):
            return device.index
    return None
