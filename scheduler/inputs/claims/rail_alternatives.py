"""Chooses among the alternatives of a request that each name the rails of other GPUs.

A manifest that was written for kube-scheduler lists them in a `firstAvailable`, to get all ports of one card. Their order
is no preference, because rails are alike. So each alternative is first tried with only the GPUs that it belongs to.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from scheduler.core.model import devices, node_constraints, rails
from scheduler.inputs.claims import device_catalog, needs

type Choice = tuple[needs.Need, ...]


def with_own_gpus(choices: Sequence[Choice], catalog: device_catalog.Catalog) -> list[Choice]:
    """Return each choice restricted to the GPUs of its NICs, or [] unless the choices differ only in equally many rails."""
    if len(choices) < 2:
        return []
    differing = [each for each in zip(*choices, strict=True) if len(set(each)) > 1]
    if len(differing) != 1 or not any(need.kind == "gpu" for need in choices[0]):
        return []
    alternatives = differing[0]
    if {(need.kind, need.count) for need in alternatives} != {("nic", alternatives[0].count)}:
        return []
    matches = [catalog.match(need.wanted) for need in alternatives]
    if any(match.own for match in matches):
        return []
    excluded: list[list[str]] = [[] for _ in choices]
    for row, alike in enumerate(catalog.machines):
        machine, groups = alike[0].topology, [match.devices[row] for match in matches]
        nics = [nic for nic in machine.nics if any(nic.device_name in group for group in groups)]
        if not _are_interchangeable(nics, groups):
            return []
        for own, others in zip(excluded, _gpus_of_others(machine.gpus, nics, groups), strict=True):
            own += [node_constraints.format_device_exclusion(each.topology.name, others) for each in alike if others]
    return [
        tuple(
            replace(need, closed=tuple(sorted({*need.closed, *own}))) if need.kind == "gpu" else need for need in choice
        )
        for choice, own in zip(choices, excluded, strict=True)
    ]


def _are_interchangeable(nics: Sequence[devices.Nic], groups: Sequence[frozenset[str]]) -> bool:
    """Return whether the groups are disjoint sets of rails. Overlapping ones express a preference."""
    return sum(map(len, groups)) == len(nics) and all(nic.network == devices.RAIL_NETWORK for nic in nics)


def _gpus_of_others(
    gpus: Sequence[devices.Gpu], nics: Sequence[devices.Nic], groups: Sequence[frozenset[str]]
) -> Iterator[list[str]]:
    """Yield, for each group of NICs, the GPUs that are paired only with NICs of other groups."""
    paired = {gpu.name: {nic.device_name for nic in rails.nics_paired_with_gpu(gpu, gpus, nics)} for gpu in gpus}
    for group in groups:
        yield [gpu for gpu, own in paired.items() if group and own.isdisjoint(group)]
