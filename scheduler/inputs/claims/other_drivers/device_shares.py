"""Models each consumable capacity of another driver's device class as one countable node resource.

All requests for the class draw on the same resource, whatever their amounts and selectors. So they compete even before
they are allocated, and an eviction frees capacity for all of them. Summing over a node's devices is optimistic: it may
admit a share that no single device has left, but never rejects one that kube-scheduler would allocate.
"""

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from fractions import Fraction

from scheduler.core.model import claims, requests
from scheduler.inputs.claims import request_policies

Name = tuple[str, str]
"""A driver name and a device name."""

type Asked = Sequence[tuple[str, Fraction]]
"""The capacities that a request specifies, each as name and amount."""


@dataclass(frozen=True, slots=True)
class SharedDevice:
    """A device that allows multiple allocations, published identically by each of `nodes`.

    Attributes
    ----------
    usable : bool
        Whether the request tolerates the device's taints.
    counted : bool
        Whether the device consumes shared counters, so that other devices can block it.
    """

    name: Name
    capacities: request_policies.Capacities
    nodes: tuple[str, ...]
    usable: bool
    counted: bool


@dataclass(frozen=True, slots=True)
class Shares:
    """A device capacity as an integer node resource, scaled so that the largest device has `requests.DEVICE_PARTS` parts.

    Attributes
    ----------
    capacity : str
        The capacity's name. It is "" for a resource that only tracks whether matching devices are blocked.
    part : Fraction
        The amount of the capacity in one part.
    takes : int
        The minimum number of parts that one allocation consumes.
    totals : mapping of node to int
    names : mapping of node to set of (driver, device)
        The devices whose allocations count even if the decision machine does not track them under this resource.
    """

    resource: str
    capacity: str
    part: Fraction
    takes: int
    totals: Mapping[str, int]
    names: Mapping[str, Set[Name]]

    def taken_by(self, node: str, row: claims.Allocation) -> int:
        """Return how many parts of this resource an allocation result on `node` consumes."""
        for name, amount in row.consumed if (row.driver, row.device) in self.names.get(node, ()) else ():
            if name == self.capacity or name == f"{row.driver}/{self.capacity}":
                exact = amount + dict(row.fractions).get(name, 0)
                return exact * self.part.denominator // self.part.numerator  # faster than a division of fractions
        return 0


def able(suiting: Sequence[SharedDevice], asked: Asked) -> Counter[str]:
    """Count, per node, the devices that could serve the requested capacities if they were free."""
    serving = (
        each for each in suiting if each.usable and request_policies.consumed(each.capacities, asked) is not None
    )
    return Counter(node for device in serving for node in device.nodes)


def of_capacities(
    name: str, every: Sequence[SharedDevice], suiting: Sequence[SharedDevice], asked: Asked
) -> Iterator[Shares]:
    """Yield a node resource for each capacity that the request consumes on all of the `suiting` devices.

    The node totals are summed over `every` device of the class.
    """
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
        # The name includes the size, because a part stands for a different amount once a larger device appears.
        called = f"the {capacity} ({largest}) of a device of class {name}"
        if (most := max(totals.values())) <= requests.UNBOUNDED:
            yield Shares(requests.device_share_resource_name(called, most), capacity, part, takes, totals, names)


def of_counters(called: str, suiting: Sequence[SharedDevice]) -> Iterator[Shares]:
    """If any usable device consumes counters, yield a node resource that runs out only when all devices are blocked."""
    usable = [device for device in suiting if device.usable]
    if any(device.counted for device in usable):
        totals = Counter(node for device in usable for node in device.nodes)
        parts = {node: count * requests.DEVICE_PARTS for node, count in totals.items()}
        if (each := max(parts.values())) <= requests.UNBOUNDED:
            yield Shares(
                requests.device_share_resource_name(f"a device of class {called}", each), "", Fraction(1), 1, parts, {}
            )
