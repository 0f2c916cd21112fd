"""The devices of any other driver that Muster allocates by name, because one claim requests them together with its own.

The engine counts each such device as node resources: one for an exclusive device or for each capacity of a shareable one,
and one for each shared counter that it consumes. Nothing here depends on the driver's name.
"""

import contextlib
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from functools import cached_property, lru_cache

from scheduler.core.model import claims, node_constraints, requests
from scheduler.core.model.resource_slices import fields, vendors, whole_reader
from scheduler.inputs.claims import request_policies
from scheduler.inputs.claims.other_drivers import shared_counters
from scheduler.inputs.claims.selectors import budgets, cel_device
from scheduler.inputs.objects import resource_slices

NODE = "{node}"
"""Stands for the node's name in the name of a pool, so that equal nodes have equal devices."""

type Takes = tuple[tuple[str, int], ...]

type Identities = Mapping[tuple[str, str], str]


@dataclass(frozen=True, slots=True, eq=False)
class NamedDevice:
    """A device that equal nodes publish. `pool` contains `NODE`, and `counters` is what it takes of shared counters."""

    pool: str
    seen: cel_device.Device
    capacities: request_policies.Capacities
    counters: Takes
    taints: tuple[node_constraints.Taint, ...]

    def pool_on(self, node: str) -> str:
        """Return the name of the device's pool on a node."""
        return self.pool.replace(NODE, node)

    def takes(self, consumed: Mapping[str, Fraction]) -> Takes:
        """Return the node resources of one allocation, which has `consumed` so much of each capacity if it is a share."""
        name = f"{self.seen.driver}/{self.pool}/{self.seen.name}"
        if not self.seen.multiple:
            return (requests.single_device_resource_name(name, 1), 1), *self.counters
        own = (_counted(f"{name}: {each}", size.value, consumed.get(each, 0)) for each, size in self.capacities.items())
        return *(each for each in own if each[1]), *self.counters


@dataclass(eq=False)
class NamedDevices:
    """The devices in the node-local `slices` of other drivers. They are decoded when a claim first needs them."""

    slices: Sequence[resource_slices.ResourceSlice] = ()
    _matches: dict[tuple[str, ...], Mapping[str, tuple[NamedDevice, ...]]] = field(default_factory=dict)

    @cached_property
    def _slices_by_node(self) -> dict[str, list[resource_slices.ResourceSlice]]:
        by_node: dict[str, list[resource_slices.ResourceSlice]] = {}
        for part in sorted(self.slices, key=lambda part: (part.driver, part.pool, part.name)):
            by_node.setdefault(part.node, []).append(part)
        return by_node

    @cached_property
    def contents_by_pool(self) -> dict[tuple[str, str], tuple[resource_slices.Content, ...]]:
        """The published devices of each driver and pool."""
        pools: dict[tuple[str, str], tuple[resource_slices.Content, ...]] = {}
        for part in self.slices:
            pools[part.driver, part.pool] = (*pools.get((part.driver, part.pool), ()), part.content)
        return pools

    def on_node(self, node: str) -> Mapping[tuple[str, str, str], NamedDevice]:
        """Return a node's devices by driver, pool and name. Equal nodes get the same object."""
        parts = self._slices_by_node.get(node, ())
        return _decode(tuple((p.driver, p.pool.replace(node, NODE), p.content, p.counters, p.taints) for p in parts))

    def identities(self, node: str, device: NamedDevice) -> Identities:
        """Return the node-specific attributes, such as UUIDs, of a device's pool."""
        pool = device.seen.driver, device.pool_on(node)
        parts = (part for part in self._slices_by_node.get(node, ()) if (part.driver, part.pool) == pool)
        return {(name, key): value for part in parts for name, key, value in part.identities}

    def matching(self, selectors: tuple[str, ...], budget: budgets.Budget) -> Mapping[str, tuple[NamedDevice, ...]]:
        """Return the devices that match CEL selectors, for each node that has any. None match if that is too costly."""
        if selectors not in self._matches:
            self._matches[selectors] = {}
            with contextlib.suppress(budgets.OverBudget):
                self._matches[selectors] = {node: own for node, own in self._match(selectors, budget) if own}
        return self._matches[selectors]

    def _match(
        self, selectors: tuple[str, ...], budget: budgets.Budget
    ) -> Iterator[tuple[str, tuple[NamedDevice, ...]]]:
        alike: dict[tuple[NamedDevice, ...], tuple[NamedDevice, ...]] = {}
        for node in self._slices_by_node:
            every = tuple(self.on_node(node).values())
            try:
                if every not in alike:
                    alike[every] = tuple(each for each in every if _holds(selectors, each.seen, budget))
                yield node, alike[every]
            except cel_device.IdentityRead:
                seen = {each: cel_device.identified(each.seen, self.identities(node, each)) for each in every}
                yield node, tuple(each for each in every if _holds(selectors, seen[each], budget))

    def taken_by(self, node: str, rows: Iterable[claims.Allocation]) -> dict[str, int]:
        """Return the node resources that allocation results take. Those for other devices take none."""
        known, taken = self.on_node(node), dict[str, int]()
        for row in rows:
            if device := known.get((row.driver, row.pool.replace(node, NODE), row.device)):
                parts = dict(row.fractions)
                consumed = {
                    name.removeprefix(f"{row.driver}/"): amount + parts.get(name, Fraction(0))
                    for name, amount in row.consumed
                }
                whole = {name: size.value for name, size in device.capacities.items()}
                for resource, amount in device.takes(consumed if row.share_id else whole):
                    taken[resource] = taken.get(resource, 0) + amount
        return taken


def _holds(selectors: Iterable[str], device: cel_device.Device, budget: budgets.Budget) -> bool:
    try:
        return all(budget.holds(text, device) for text in selectors)
    except cel_device.IdentityRead:
        raise
    except cel_device.CelError:
        return False


def _counted(name: str, size: Fraction, amount: Fraction | int) -> tuple[str, int]:
    """Return the resource for a capacity or counter, and `amount` in its unit: thousandths, unless those would overflow."""
    unit = max(Fraction(1, 1000), Fraction(math.ceil(size) >> 50))
    return requests.single_device_resource_name(name, size // unit), min(math.ceil(amount / unit), size // unit + 1)


type _Published = tuple[
    str,
    str,
    resource_slices.Content,
    resource_slices.Content | None,
    tuple[tuple[str, resource_slices.DeviceTaint], ...],
]
"""The driver, pool, devices, shared counters and taints of a slice."""


@lru_cache(maxsize=8192)
def _decode(slices: tuple[_Published, ...]) -> dict[tuple[str, str, str], NamedDevice]:
    devices = {}
    for driver, pool, content, _, taints in slices:
        sets = frozenset(each for *own, _, each, _ in slices if each and own == [driver, pool])
        layout = shared_counters.layout_of(frozenset((content,)), sets)
        for entry in content.entries():
            name, uses = entry["name"], entry.get("basic", entry).get("consumesCounters") or ()
            takes = layout.takes[name]
            is_plain = all(use.keys() <= {"counterSet", "counters"} for use in uses)
            if _is_planned_as_nic(driver, entry) or not (is_plain and bool(takes) == bool(uses)):
                continue
            counters = (
                _counted(f"{driver}/{pool}: counter {'/'.join(key)}", layout.counters.get(key, Fraction(0)), amount)
                for key, amount in takes.items()
                if amount
            )
            own = tuple((taint.key, taint.value, taint.effect) for device, taint in taints if device == name)
            seen, capacities = cel_device.device(driver, entry), request_policies.read(driver, entry)
            devices[driver, pool, name] = NamedDevice(pool, seen, capacities, tuple(counters), own)
    return devices


def _is_planned_as_nic(driver: str, entry: Mapping[str, object]) -> bool:
    """Return whether a device is one of its node's NICs in the engine."""
    with contextlib.suppress(fields.SliceError):
        published = fields.parse_devices([{"spec": {"driver": driver, "devices": [entry]}}] * (driver in vendors.NICS))
        return any(map(whole_reader.has_pci_location, whole_reader.filter_whole_devices(published)))
    return False
