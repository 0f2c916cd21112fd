"""Places gangs whose devices must all have the same value of an attribute, such as the rail or the driver version.

The gang is placed once per value, with all other devices excluded, so every rule of the engine still applies.
"""

import itertools
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import lru_cache

from scheduler.core.model import devices, gangs, node_constraints, nodes, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import placements
from scheduler.core.snapshot import snapshots, topologies

MAX_COMBINATIONS = 64
"""The maximum number of combinations of attribute values to try."""

type Device = devices.Gpu | devices.Nic


def device_attribute_value(node: nodes.NodeTopology, device: Device, attribute: str) -> str:
    """Return an attribute of a device as the driver publishes it, "" where it has none."""
    if attribute == "rail":
        rail = device.index if isinstance(device, devices.Nic) else node.nic_paired_with_gpu(device.index)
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
"""The value that matches every other. NICs have it for GPU-only attributes, such as the driver version."""


@lru_cache(maxsize=16)
def exclusions_by_attribute_value(
    fleet: topologies.Topology, attribute: str
) -> tuple[tuple[str, tuple[str, ...]], ...]:
    """Pair each value of a device attribute in the cluster with the nodes and devices to exclude for that value."""
    own = [
        {(gpu.name, device_attribute_value(node, gpu, attribute)) for gpu in node.gpus}
        | {(nic.device_name, device_attribute_value(node, nic, attribute)) for nic in node.nics}
        for node in fleet.nodes
    ]
    values = sorted({text for each in own for _, text in each} - {"", ANY})
    return tuple(
        (
            text,
            tuple(
                _exclusion_for_other_values(node.name, each, text)
                for node, each in zip(fleet.nodes, own, strict=True)
                if each
            ),
        )
        for text in values
    )


def _exclusion_for_other_values(node: str, device_names_and_values: Iterable[tuple[str, str]], kept_value: str) -> str:
    """Return the exclusion entry for a node's devices whose value is not `kept_value`, or for the whole node if none has it."""
    other = [name for name, its in device_names_and_values if its not in (kept_value, ANY)]
    fits = any(its == kept_value for _, its in device_names_and_values)
    return node_constraints.format_device_exclusion(node, other) if fits else node


def list_variants_by_attribute_value(fleet: topologies.Topology, gang: gangs.Gang) -> Iterator[tuple[str, gangs.Gang]]:
    """Yield, for each combination of attribute values, a description and the gang restricted to matching devices."""
    each = [exclusions_by_attribute_value(fleet, attribute) for attribute in gang.alike]
    for picks in itertools.islice(itertools.product(*each), MAX_COMBINATIONS):
        words = " and ".join(f"{name} {text}" for name, (text, _) in zip(gang.alike, picks, strict=True))
        names = [name for _, others in picks for name in others if not name.endswith("/")]
        yield words, gangs.with_excluded_domains(replace(gang, alike=()), names)


def restrict_to_granted_attribute_values(
    fleet: topologies.Topology, gang: gangs.Gang, grants: Iterable[snapshots.Grant]
) -> gangs.Gang:
    """Restrict a gang whose devices must agree on attributes, such as the driver version, to the values in `grants`."""
    grant = next((grant for grant in grants if grant.mask or grant.nic_mask), None)
    if grant is None or not gang.alike:
        return gang
    node = fleet.nodes[grant.node]
    names: list[str] = []
    of_kind: tuple[Device, ...] = node.gpus if grant.mask else node.nics
    device = of_kind[(grant.mask or grant.nic_mask).bit_length() - 1]
    for attribute in gang.alike:
        names += dict(exclusions_by_attribute_value(fleet, attribute)).get(
            device_attribute_value(node, device, attribute), ()
        )
    return gangs.with_excluded_domains(replace(gang, alike=()), [name for name in names if not name.endswith("/")])


def best_placement_or_rejection(
    gang: gangs.Gang, described_results: Iterable[tuple[str, placements.Placement | reasons.Rejection]]
) -> placements.Placement | reasons.Rejection:
    """Return the placement with the highest bandwidth or, if there is none, the rejection that came closest to fitting."""
    tried = list(described_results)
    placed = [answer for _, answer in tried if isinstance(answer, placements.Placement)]
    if placed:
        return replace(max(placed, key=lambda answer: answer.bandwidth_mb_s), gang=gang)
    refused = [(words, answer) for words, answer in tried if isinstance(answer, reasons.Rejection)]
    if cut_off := next((answer for _, answer in refused if answer.is_device_search_cut_off), None):
        return cut_off
    if not refused:
        cause = Cause.from_facts("NoCommonAttribute", names=gang.alike)
        return reasons.Rejection(gang.name, reasons.Reason.NO_SUCH_DEVICE, permanent=True, causes=(cause,))

    def distance_from_fitting(entry: tuple[str, reasons.Rejection]) -> tuple[bool, bool, int]:
        _, rejection = entry
        return rejection.permanent, not rejection.nearest, rejection.missing

    words, nearest = min(refused, key=distance_from_fitting)
    return replace(nearest, causes=(Cause.from_facts("CommonAttribute", names=gang.alike, nearest=words),))
