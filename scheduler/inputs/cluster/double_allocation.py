"""Detects devices that are allocated to two claims at once.

The check reads allocated claims and none of the planner's state, so it cannot repeat a planning mistake.
`foreign_usage`, not this module, reports other schedulers' allocations to the decision machine.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction

from scheduler.core.model import devices
from scheduler.core.model.claims import MILLI, Allocation, Device, Partition
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import claims

type Place = tuple[str, str, str]
"""Driver, pool and device."""


@dataclass(frozen=True, slots=True, order=True)
class Conflict:
    """A device with incompatible allocations.

    Attributes
    ----------
    device : str
        ``driver/pool/device``. For overlapping partitions, this is their parent GPU.
    claims : tuple of str
        ``namespace/name`` of the claims involved, sorted.
    """

    device: str
    claims: tuple[str, ...]
    why: str


@dataclass(frozen=True, slots=True)
class _Use:
    """One allocated device of a claim."""

    claim: str
    row: Allocation

    @property
    def place(self) -> Place:
        return self.row.driver, self.row.pool, self.row.device


def conflicts(claims: Iterable[claims.Claim], live: fleet.Fleet) -> list[Conflict]:
    """Return a sorted list of the devices that are double-allocated. Admin access and shared NICs do not count.

    An allocation without a share ID is exclusive. Shares must not exceed any capacity of their device, and partitions
    must not overlap each other or the whole GPU. Overlaps are only checked on nodes that are in the fleet.
    """
    by_device: dict[Place, list[_Use]] = {}
    for claim in claims:
        for row in (row for row in claim.rows or () if not row.is_shared_nic):
            by_device.setdefault((row.driver, row.pool, row.device), []).append(_Use(claim.key, row))
    doubtful = ((place, uses) for place, uses in by_device.items() if len(uses) > 1 or uses[0].row.share_id)
    clashes = [clash for place, uses in doubtful for clash in _of_device(place, uses, live)]
    return sorted([*clashes, *_of_gpus(by_device, live)])


def rivals_of(own: Sequence[claims.Claim], others: Iterable[claims.Claim], live: fleet.Fleet) -> list[str]:
    """Return the sorted keys of those of the `others` that are in a conflict with one of the claims `own`."""
    keys = {claim.key for claim in own}
    involved = (each.claims for each in conflicts([*own, *others], live) if not keys.isdisjoint(each.claims))
    return sorted({key for some in involved for key in some} - keys)


def _of_device(place: Place, uses: Sequence[_Use], live: fleet.Fleet) -> Iterator[Conflict]:
    """Yield the conflicts on one device: a violated exclusive allocation, duplicate share IDs or exceeded capacity."""
    alone = [use for use in uses if not use.row.share_id]
    if alone and len(uses) > 1:
        yield _conflict(place, uses, f"{len(uses)} allocations of a device that one claim holds exclusively")
    ids = [use.row.share_id for use in uses if use.row.share_id]
    if len(set(ids)) < len(ids):
        yield _conflict(place, uses, "two allocations have the same share ID")
    for name, has in _capacities(place, live).items() if ids else ():
        taken = sum(dict(use.row.consumed).get(name, 0) for use in uses if use.row.share_id)
        if taken > has:
            yield _conflict(place, uses, f"shares take {taken} of {int(has)} {name}")


def _capacities(place: Place, live: fleet.Fleet) -> dict[str, Fraction]:
    """Return the consumable capacities of a device. An unknown device has the capacity of one whole GPU."""
    driver, pool, name = place
    machine = live.machine(pool)
    device_set = live.catalog().device_set(machine) if machine and machine.driver == driver else None
    whole = {MILLI: Fraction(devices.WHOLE_GPU_MILLI)}
    if device_set is None or name not in device_set.devices:
        return whole
    own = device_set.devices[name].seen.capacity.get(driver, {})
    return whole | {key: value for key, value in own.items() if isinstance(value, Fraction)}


def _of_gpus(by_device: dict[Place, list[_Use]], live: fleet.Fleet) -> Iterator[Conflict]:
    """Yield a conflict for each GPU whose allocated partitions overlap each other or an allocation of the whole GPU."""
    parts: dict[tuple[str, str, int], list[tuple[int, _Use]]] = {}
    real: dict[str, dict[str, Device]] = {}
    for (driver, pool, name), uses in by_device.items():
        machine = live.machine(pool)
        if machine is None or machine.driver != driver:
            continue
        if pool not in real:
            real[pool] = machine.devices()
        match real[pool].get(name):
            case Partition() as part:
                parts.setdefault((driver, pool, part.gpu.index), []).extend((part.slice_mask, use) for use in uses)
            case devices.Gpu(index=index, mig_enabled=True):
                parts.setdefault((driver, pool, index), []).extend((-1, use) for use in uses)
    for (driver, pool, index), partition_uses in parts.items():
        # A partition may allow multiple allocations, so `_of_device` checks two uses of the same device.
        clash = {
            use.place: use
            for a, use in partition_uses
            for b, other in partition_uses
            if use.place != other.place and a & b
        }
        if len(clash) > 1:
            names = ", ".join(sorted(place[2] for place in clash))
            gpu = live.machine(pool)
            where = gpu.topology.gpus[index].name if gpu else str(index)
            yield _conflict((driver, pool, where), list(clash.values()), f"{names} overlap")


def _conflict(place: Place, uses: Sequence[_Use], why: str) -> Conflict:
    return Conflict("/".join(place), tuple(sorted({use.claim for use in uses})), why)
