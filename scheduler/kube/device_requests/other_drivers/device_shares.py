"""The consumable capacity of another driver's devices as one resource of each node.

Requests for different amounts draw on the same resource, so they count against each other before they are allocated, and an
eviction frees it for all. A count of places for each amount would do neither. The sum over a node's devices may promise a share
that no single device has left, and never denies one that kube-scheduler would give.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction

from scheduler.kube.device_requests import request_policies
from scheduler.model import claims, requests

Name = tuple[str, str]
"""Of the driver and of the device."""


@dataclass(frozen=True, slots=True)
class SharedDevice:
    """A device that several claims can have, as the `nodes` publish it; `usable` if no taint keeps the request off."""

    name: Name
    capacities: request_policies.Capacities
    nodes: tuple[str, ...]
    usable: bool


@dataclass(frozen=True, slots=True)
class Shares:
    """What the nodes have for a kind of request, in parts: the largest device has `requests.DEVICE_PARTS`.

    Attributes
    ----------
    capacity : str
        The one of which the request takes most; "" where the devices have none in common.
    part : Fraction
        So much of it is one part.
    each : int
        What the richest node has, with the tainted devices.
    takes : int
        The least that one allocation takes.
    totals : mapping of node to int
    sizes : mapping of (driver, device) to int
    able : mapping of node to int
        Its devices that could serve the request if they were free.
    """

    resource: str
    capacity: str
    part: Fraction
    each: int
    takes: int
    totals: Mapping[str, int]
    sizes: Mapping[Name, int]
    able: Mapping[str, int]

    def taken_by(self, row: claims.Allocation) -> int:
        """Return the parts that an allocation has."""
        for name, amount in row.consumed:
            if name == self.capacity or name == f"{row.driver}/{self.capacity}":
                return (
                    amount * self.part.denominator // self.part.numerator
                )  # a division of fractions takes ten times as long
        return 0


def of(called: str, devices: Sequence[SharedDevice], asked: Sequence[tuple[str, Fraction]]) -> Shares | None:
    """Return what some devices have for a request; None where a node has too many to count."""
    taken = [request_policies.consumed(device.capacities, asked) for device in devices]
    serving = [(device, amounts) for device, amounts in zip(devices, taken, strict=True) if amounts is not None]
    common = set.intersection(*({name for name, each in device.capacities.items() if each.value} for device in devices))
    largest = {name: max(device.capacities[name].value for device in devices) for name in sorted(common)}
    least = {name: min((amounts[name] for _, amounts in serving), default=Fraction(0)) for name in largest}
    capacity = max(largest, key=lambda name: least[name] / largest[name], default="")
    part = largest.get(capacity, Fraction(1)) / requests.DEVICE_PARTS
    published, totals, sizes = Counter[str](), Counter[str](), dict[Name, int]()
    for device in devices:
        size = math.ceil(device.capacities[capacity].value / part) if capacity else requests.DEVICE_PARTS
        sizes[device.name] = min(size, sizes.get(device.name, size))
        for node in device.nodes:
            published[node] += size
            totals[node] += size * device.usable
    able = Counter(node for device, _ in serving if device.usable for node in device.nodes)
    each, takes = max(published.values()), max(1, least.get(capacity, 0) // part)
    if each > requests.UNBOUNDED:
        return None
    return Shares(requests.parts_of_devices(called, capacity, each), capacity, part, each, takes, totals, sizes, able)
