"""How often a node can serve a request for devices of another driver that share counters, or have consumable capacity.

kube-scheduler takes the first device that fits, so the count does too. A device takes its counters once, however many claims
share it.
"""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from functools import lru_cache
from typing import Any

from scheduler.kube.device_requests import request_policies
from scheduler.kube.objects import resource_slices
from scheduler.model import claims, quantities

MOST_SHARES = 1024
"""Of one device that sets no limit: more than a node has pods."""

Amounts = Mapping[tuple[str, str], Fraction]
"""By counter set and counter."""

Asked = Sequence[tuple[str, Fraction]]
"""The capacities that a request names."""


@dataclass(frozen=True, slots=True)
class DividedDevice:
    """A device with what it takes of its pool; several claims may have one that is `shared`."""

    name: str
    shared: bool
    capacities: request_policies.Capacities
    counters: Amounts


@dataclass(frozen=True, slots=True, eq=False)
class Layout:
    """What a pool has on one node; the same object for nodes that publish the same."""

    driver: str
    devices: tuple[DividedDevice, ...]
    counters: Amounts

    def has(self, row: claims.Allocation) -> bool:
        """Return whether an allocation from its pool is of one of these devices."""
        return row.driver == self.driver and any(device.name == row.device for device in self.devices)

    def room(self, suiting: Container[tuple[str, str]], asked: Asked, held: Sequence[claims.Allocation] = ()) -> int:
        """Return how many more allocations there can be of some devices, by driver and name, beside those that are `held`."""
        used: dict[str, Counter[str]] = {}
        for row in held:
            amounts = {name.removeprefix(f"{self.driver}/"): amount for name, amount in row.consumed}
            used.setdefault(row.device, Counter()).update(amounts)
        left, count = dict(self.counters), 0
        for device in self.devices:
            if device.name in used:
                _take(left, device)
        for device in (device for device in self.devices if (self.driver, device.name) in suiting):
            if device.name in used:
                count += _shares(device, asked, used[device.name]) if device.shared else 0
            elif all(amount <= left.get(key, amount) for key, amount in device.counters.items()):
                shares = _shares(device, asked, Counter()) if device.shared else 1
                if shares:
                    count += shares
                    _take(left, device)
        return count


def _take(left: dict[tuple[str, str], Fraction], device: DividedDevice) -> None:
    for key in device.counters.keys() & left.keys():
        left[key] -= device.counters[key]


def _shares(device: DividedDevice, asked: Asked, used: Counter[str]) -> int:
    """Return how many more requests a shared device serves."""
    taken = request_policies.consumed(device.capacities, asked)
    if taken is None:
        return 0
    each = ((device.capacities[name].value - used[name]) // amount for name, amount in taken.items() if amount)
    return max(0, min((MOST_SHARES, *each)))


@lru_cache(maxsize=4096)
def are_in(driver: str, content: resource_slices.Content) -> bool:
    """Return whether a slice has any such device."""
    return any(device.counters or device.capacities for device in _devices(driver, content))


def by_node(slices: Iterable[resource_slices.ResourceSlice]) -> dict[str, dict[str, list[Layout]]]:
    """Return by node and pool what the slices of single nodes have that `are_in` holds for, a layout for each driver."""
    pools: dict[tuple[str, str, str], list[resource_slices.ResourceSlice]] = {}
    for part in sorted((part for part in slices if part.node and not part.problem), key=lambda part: part.name):
        pools.setdefault((part.node, part.pool, part.driver), []).append(part)
    nodes: dict[str, dict[str, list[Layout]]] = {}
    for (node, pool, driver), parts in pools.items():
        if contents := tuple(part.content for part in parts if are_in(driver, part.content)):
            layout = _layout(driver, contents, tuple(part.counters for part in parts if part.counters))
            nodes.setdefault(node, {}).setdefault(pool, []).append(layout)
    return nodes


@lru_cache(maxsize=4096)
def _layout(
    driver: str, contents: tuple[resource_slices.Content, ...], counters: tuple[resource_slices.Content, ...]
) -> Layout:
    sets = (entry for content in counters for entry in content.entries())
    devices = (device for content in contents for device in _devices(driver, content))
    return Layout(driver, tuple(devices), _amounts(sets, "name"))


def _devices(driver: str, content: resource_slices.Content) -> Iterator[DividedDevice]:
    for entry in content.entries():
        body = entry.get("basic", entry)
        shared, counters = bool(body.get("allowMultipleAllocations")), body.get("consumesCounters") or ()
        yield DividedDevice(
            entry["name"], shared, request_policies.read(driver, entry), _amounts(counters, "counterSet")
        )


def _amounts(sets: Iterable[Mapping[str, Any]], named_by: str) -> Amounts:
    """Return the counters of some sets; none where one can't be understood, which leaves all to kube-scheduler."""
    try:
        return {
            (each[named_by], name): quantities.parse(counter["value"])
            for each in sets
            for name, counter in (each.get("counters") or {}).items()
        }
    except (AttributeError, KeyError, TypeError, ValueError):
        return {}
