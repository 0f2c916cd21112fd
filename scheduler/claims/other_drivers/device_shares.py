"""Each consumable capacity of a class of another driver's devices as one resource of the nodes.

All requests of the class draw on the same resource, whatever their amounts and selectors. So they count against each other
before they are allocated, and an eviction frees it for all. The sum over a node's devices may promise a share that no suiting
device has left, and never denies one that kube-scheduler would give.
"""

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from fractions import Fraction

from scheduler.claims import request_policies
from scheduler.model import claims, requests

Name = tuple[str, str]
"""Of the driver and of the device."""

Asked = Sequence[tuple[str, Fraction]]
"""The capacities that a request names."""


@dataclass(frozen=True, slots=True)
class SharedDevice:
    """A device that several claims can have, as the `nodes` publish it.

    Attributes
    ----------
    usable : bool
        No taint keeps the request off.
    counted : bool
        It takes counters, so other devices can block it.
    """

    name: Name
    capacities: request_policies.Capacities
    nodes: tuple[str, ...]
    usable: bool
    counted: bool


@dataclass(frozen=True, slots=True)
class Shares:
    """What the nodes have of a capacity, in parts: the largest device has `requests.DEVICE_PARTS`.

    Attributes
    ----------
    capacity : str
        "" for the devices that suit one kind of request, which are whole or blocked.
    part : Fraction
        So much of it is one part.
    takes : int
        The least that one allocation takes.
    totals : mapping of node to int
    names : mapping of node to set of (driver, device)
        Whose allocations count also where the machine does not have them under this name.
    """

    resource: str
    capacity: str
    part: Fraction
    takes: int
    totals: Mapping[str, int]
    names: Mapping[str, Set[Name]]

    def taken_by(self, node: str, row: claims.Allocation) -> int:
        """Return the parts that an allocation on a node has."""
        for name, amount in row.consumed if (row.driver, row.device) in self.names.get(node, ()) else ():
            if name == self.capacity or name == f"{row.driver}/{self.capacity}":
                exact = amount + dict(row.fractions).get(name, 0)
                return exact * self.part.denominator // self.part.numerator  # faster than a division of fractions
        return 0


def able(suiting: Sequence[SharedDevice], asked: Asked) -> Counter[str]:
    """Return by node how many devices could serve a request if they were free."""
    serving = (
        each for each in suiting if each.usable and request_policies.consumed(each.capacities, asked) is not None
    )
    return Counter(node for device in serving for node in device.nodes)


def of_capacities(
    name: str, every: Sequence[SharedDevice], suiting: Sequence[SharedDevice], asked: Asked
) -> Iterator[Shares]:
    """Yield the capacities of `every` device of a class of which a request takes some, whichever suiting device it gets."""
    taken = [each for device in suiting if (each := request_policies.consumed(device.capacities, asked)) is not None]
    for capacity in sorted(set.intersection(*map(set, taken))) if taken else ():
        having = [device for device in every if capacity in device.capacities]
        largest = max(device.capacities[capacity].value for device in having)
        part = largest / requests.DEVICE_PARTS
        if not part or not (takes := min(each[capacity] for each in taken) // part):
            continue
        totals, names = Counter[str](), dict[str, set[Name]]()
        for device in having:
            totals.update(dict.fromkeys(device.nodes, math.ceil(device.capacities[capacity].value / part)))
            for node in device.nodes:
                names.setdefault(node, set()).add(device.name)
        # The size is in the name, since the parts that pods hold mean another amount once a larger device has come.
        called = f"the {capacity} ({largest}) of a device of class {name}"
        if (most := max(totals.values())) <= requests.UNBOUNDED:
            yield Shares(requests.parts_of(called, most), capacity, part, takes, totals, names)


def of_counters(called: str, suiting: Sequence[SharedDevice]) -> Iterator[Shares]:
    """Yield the devices of a kind of request as a resource that only runs out where all of them are blocked."""
    usable = [device for device in suiting if device.usable]
    if any(device.counted for device in usable):
        totals = Counter(node for device in usable for node in device.nodes)
        parts = {node: count * requests.DEVICE_PARTS for node, count in totals.items()}
        if (each := max(parts.values())) <= requests.UNBOUNDED:
            yield Shares(requests.parts_of(f"a device of class {called}", each), "", Fraction(1), 1, parts, {})
