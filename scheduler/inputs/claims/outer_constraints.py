"""Resolves a `matchAttribute` that a claim combines with a constraint of another scope.

The engine enforces constraints of one scope. A claim for four GPUs on one NVLink island, each with the NIC of its rail,
has two. The engine then gets the rails, and the request becomes one alternative for each island of a node, in which the
other islands' GPUs are excluded.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.core.model import node_constraints, requests
from scheduler.core.model.claims import Partition
from scheduler.inputs.claims import constraints, device_catalog, needs
from scheduler.inputs.objects import claims


def resolved(
    options: list[requests.PodRequest],
    specs: Mapping[str, claims.Spec],
    wanted: Sequence[needs.Need],
    catalog: device_catalog.Catalog,
) -> list[requests.PodRequest]:
    """Return a variant of each request in `options` for every choice of values that the outer constraints leave."""
    rules = constraints.outer(specs, wanted, catalog)
    if not rules:
        return options
    by_shape = [_exclusions(rules, wanted, catalog, row) for row in range(len(catalog.device_sets))]
    # If no node can satisfy the constraints, one variant excludes them all, and the pod waits for a suitable node.
    variants = [set(_closed(by_shape, turn, catalog)) for turn in range(max((1, *map(len, by_shape))))]
    return [
        replace(option, nodes=replace(option.nodes, closed=tuple(sorted(closed.union(option.nodes.closed)))))
        for option in options
        for closed in variants
    ]


def _exclusions(
    rules: Sequence[constraints.Narrowing], wanted: Sequence[needs.Need], catalog: device_catalog.Catalog, row: int
) -> list[set[str]]:
    """Return the GPUs and NICs to exclude on one type of node, for each choice of values that leaves enough devices."""
    device_set, own = catalog.device_sets[row], catalog.machines[row][0]
    matching = {need: catalog.match(need.wanted).devices[row] for need in wanted}
    choices = [frozenset[str]()]
    for rule in rules:
        covered = frozenset[str]().union(*(matching[need] for need in rule.concerned))
        groups: dict[str, set[str]] = {}
        for name in (name for name in device_set.devices if name in covered):
            groups.setdefault(repr(constraints.value(device_set, own, name, rule.attribute)), set()).add(name)
        extended = (others | (covered - group) for others in choices for group in groups.values())
        choices = [others for others in extended if all(len(matching[need] - others) >= need.count for need in wanted)]
    return [{_whole_name(device_set, name) for name in others} for others in choices]


def _whole_name(device_set: device_catalog.DeviceSet, name: str) -> str:
    """Return the name under which the engine excludes a device. For a partition, that is the name of its GPU."""
    device = device_set.devices[name].real
    return device.gpu.name if isinstance(device, Partition) else name


def _closed(by_device_set: Sequence[list[set[str]]], turn: int, catalog: device_catalog.Catalog) -> Iterator[str]:
    """Yield the excluded devices of each node's choice number `turn`, or the node's name if it has fewer choices."""
    for choices, machines in zip(by_device_set, catalog.machines, strict=True):
        for node in (machine.topology.name for machine in machines):
            if turn >= len(choices):
                yield node
            elif choices[turn]:
                yield node_constraints.format_device_exclusion(node, choices[turn])
