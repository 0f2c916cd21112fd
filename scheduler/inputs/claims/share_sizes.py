"""Computes which fraction of each matching GPU a request for a share takes.

A grant tracks one number per GPU, so the size is the largest fraction that the request takes of any capacity. It depends on
the device: GPUs of one model can have different request policies, or not be shareable at all.
"""

import math
from collections.abc import Iterator, Mapping, Set
from fractions import Fraction

from scheduler.core.model import devices, node_constraints
from scheduler.core.model.claims import MILLI
from scheduler.inputs.claims import device_catalog, request_policies

type Sizes = list[dict[str, int]]
"""For each of the catalog's device sets, the size on each matching device."""


def of(
    wanted: device_catalog.DeviceFilter, milli: int, catalog: device_catalog.Catalog
) -> tuple[device_catalog.ShareSize, ...]:
    """Return each size in milli-GPUs, with the models and exclusions that leave exactly the GPUs on which it applies.

    `milli` is the request's explicit amount, or 0. The smallest size of each model comes before its larger ones. Between
    models the largest share comes first, because it uses the smallest GPUs.
    """
    sizes = _by_device(wanted, milli, catalog)
    by_model: dict[str, set[int]] = {}
    for device_set, own in zip(catalog.device_sets, sizes, strict=True):
        for name, size in own.items():
            by_model.setdefault(device_set.devices[name].sort, set()).add(size)
    turns: dict[tuple[int, int], list[str]] = {}
    for model, own_sizes in sorted(by_model.items()):
        for turn, size in enumerate(sorted(own_sizes)):
            turns.setdefault((turn, -size), []).append(model)
    every: list[device_catalog.ShareSize] = []
    by_size: dict[int, set[str]] = {}  # A size keeps the models of its earlier turns, because a node may have both.
    for (_, negated), models in sorted(turns.items()):
        alike = by_size.setdefault(-negated, set())
        alike.update(models)
        every.append((-negated, tuple(sorted(alike)), tuple(_with_other_sizes(-negated, alike, sizes, catalog))))
    return tuple(every)


def _by_device(wanted: device_catalog.DeviceFilter, milli: int, catalog: device_catalog.Catalog) -> Sizes:
    asked = (*wanted.capacity, (MILLI, Fraction(milli))) if milli else wanted.capacity
    matching = [
        {name: device_set.devices[name] for name in names}
        for device_set, names in zip(catalog.device_sets, catalog.match(wanted).devices, strict=True)
    ]
    divisible = {device.sort for own in matching for device in own.values() if device.divided}

    def size_on(device: device_catalog.PublishedDevice) -> int:
        if device.divided or not milli:
            part = request_policies.largest_part(device.divided, asked)
        else:  # The engine gives no share of such a device. The size only explains why the pod waits.
            part = max(device.part(device.seen.driver, capacity, amount) for capacity, amount in asked)
        return max(1, milli, min(math.ceil(part * devices.WHOLE_GPU_MILLI), devices.WHOLE_GPU_MILLI))

    return [
        {name: size_on(each) for name, each in own.items() if each.divided or not (milli and each.sort in divisible)}
        for own in matching
    ]


def _with_other_sizes(size: int, models: Set[str], sizes: Sizes, catalog: device_catalog.Catalog) -> Iterator[str]:
    """Yield exclusions for the GPUs of `models` on which the share has another size."""
    for device_set, own, machines in zip(catalog.device_sets, sizes, catalog.machines, strict=True):
        alike: Mapping[str, int] = {name: each for name, each in own.items() if device_set.devices[name].sort in models}
        others = [name for name, each in alike.items() if each != size]
        for node in (machine.topology.name for machine in machines) if others else ():
            yield node if len(others) == len(alike) else node_constraints.format_device_exclusion(node, others)
