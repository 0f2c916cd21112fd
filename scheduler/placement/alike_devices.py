"""Gangs whose devices all agree on an attribute: the same rail everywhere, or the same version of the GPU driver.

Such a gang is placed as if only the devices with one value were there, value by value. So every rule of the engine holds for it.
"""

import itertools
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import lru_cache

from scheduler.model import devices, gangs, node_admission, nodes, reasons
from scheduler.model.causes import Cause
from scheduler.placement import placements
from scheduler.snapshot import snapshots, topologies

TRIES = 64
"""Combinations of values that are tried."""

Device = devices.Gpu | devices.Nic


def value(node: nodes.NodeTopology, device: Device, attribute: str) -> str:
    """Return an attribute of a device as the driver publishes it, "" where it has none."""
    if attribute == "rail":
        rail = device.index if isinstance(device, devices.Nic) else node.nearest_nic(device.index)
        return "" if rail is None else str(rail)
    if isinstance(device, devices.Nic):
        return ANY
    return {
        "driverVersion": node.driver_version,
        "cudaDriverVersion": node.cuda_version,
        "productName": device.model.name,
        "architecture": device.model.architecture,
        "nvlinkDomain": device.fabric_id,
    }[attribute]


ANY = "*"
"""Of NICs, which have no driver version or model of GPUs: they agree with all."""


@lru_cache(maxsize=16)
def closed(fleet: topologies.Topology, attribute: str) -> tuple[tuple[str, tuple[str, ...]], ...]:
    """Return each value of an attribute in a fleet, with the nodes and devices that do not have it."""
    own = [
        {(gpu.name, value(node, gpu, attribute)) for gpu in node.gpus}
        | {(nic.device_name, value(node, nic, attribute)) for nic in node.nics}
        for node in fleet.nodes
    ]
    values = sorted({text for each in own for _, text in each} - {"", ANY})
    return tuple(
        (text, tuple(_others(node.name, each, text) for node, each in zip(fleet.nodes, own, strict=True) if each))
        for text in values
    )


def _others(node: str, own: Iterable[tuple[str, str]], text: str) -> str:
    """Return how a node is named whose devices have other values, or those devices of it that do."""
    other = [name for name, its in own if its not in (text, ANY)]
    fits = any(its == text for _, its in own)
    return node_admission.gpus_of(node, other) if fits else node


def ways(fleet: topologies.Topology, gang: gangs.Gang) -> Iterator[tuple[str, gangs.Gang]]:
    """Yield a gang bound to the devices of each value, with the value in words."""
    each = [closed(fleet, attribute) for attribute in gang.alike]
    for picks in itertools.islice(itertools.product(*each), TRIES):
        words = " and ".join(f"{name} {text}" for name, (text, _) in zip(gang.alike, picks, strict=True))
        names = [name for _, others in picks for name in others if not name.endswith("/")]
        yield words, gangs.closed_to(replace(gang, alike=()), names)


def bound(fleet: topologies.Topology, gang: gangs.Gang, grants: Iterable[snapshots.Grant]) -> gangs.Gang:
    """Return a gang for which those devices are closed that do not agree with some that it has."""
    grant = next((grant for grant in grants if grant.mask or grant.nic_mask), None)
    if grant is None or not gang.alike:
        return gang
    node = fleet.nodes[grant.node]
    names: list[str] = []
    of_kind: tuple[Device, ...] = node.gpus if grant.mask else node.nics
    device = of_kind[(grant.mask or grant.nic_mask).bit_length() - 1]
    for attribute in gang.alike:
        names += dict(closed(fleet, attribute)).get(value(node, device, attribute), ())
    return gangs.closed_to(replace(gang, alike=()), [name for name in names if not name.endswith("/")])


def best(
    gang: gangs.Gang, answers: Iterable[tuple[str, placements.Placement | reasons.Rejection]]
) -> placements.Placement | reasons.Rejection:
    """Return the placement with the highest bandwidth, or the refusal of the value that comes nearest."""
    tried = list(answers)
    placed = [answer for _, answer in tried if isinstance(answer, placements.Placement)]
    if placed:
        return replace(max(placed, key=lambda answer: answer.bandwidth_mb_s), gang=gang)
    refused = [(words, answer) for words, answer in tried if isinstance(answer, reasons.Rejection)]
    if not refused:
        cause = Cause.of("NoCommonAttribute", names=gang.alike)
        return reasons.Rejection(gang.name, reasons.Reason.NO_SUCH_DEVICE, permanent=True, causes=(cause,))
    words, nearest = min(refused, key=lambda entry: (entry[1].permanent, not entry[1].nearest, entry[1].missing))
    return replace(nearest, causes=(Cause.of("CommonAttribute", names=gang.alike, nearest=words),))
