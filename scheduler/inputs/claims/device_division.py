"""Divides a pod's whole GPUs and NICs among its claims and requests, so that each container gets well-connected ones.

The placement engine chooses the devices of a pod as one set, but a container sees only those of its own claims.
"""

import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import attrgetter

from scheduler.core.model import claims, nodes
from scheduler.core.placement import localities
from scheduler.core.snapshot import subsets
from scheduler.inputs.claims import device_catalog, gpu_layouts, needs

Owners = dict[str, tuple[tuple[str, str], ...]]
"""For each device that is set aside, the claim and name of the requests that may have it."""

type Size = tuple[int, int]
"""A number of GPUs and a number of NICs."""


def choose_owners(
    catalog: device_catalog.Catalog,
    machine: nodes.NodeTopology,
    grant: claims.PodDevices,
    wanted: Sequence[needs.Need],
    containers: Mapping[str, int],
) -> Owners:
    """Set devices of a grant aside for each container, within it for each claim, and within that for each request.

    One that has a single GPU and no NIC gets nothing set aside, because any GPU suits it. Shares and partitions are not
    divided. `containers` has the container of each claim.
    """
    wanted = [need for need in wanted if need.kind in ("gpu", "nic")]
    if grant.partitions or gpu_layouts.is_shared(wanted) or sum(need.kind == "gpu" for need in wanted) < 2:
        return {}
    tables, owners = catalog.link_tables(machine), Owners()

    def divide(
        several: Sequence[needs.Need], keys: Sequence[Callable[[needs.Need], object]], gpus: int, nics: int
    ) -> None:
        groups: dict[object, list[needs.Need]] = {}
        for need in several:
            groups.setdefault(keys[0](need), []).append(need)
        sizes = {owner: (_count(own, "gpu"), _count(own, "nic")) for owner, own in groups.items()}
        choices = _choose_devices(tables, list(sizes.values()), gpus, nics)
        # Groups of equal size get their devices in the order of the pod's ring.
        for choice in sorted(choices, key=lambda each: [not each.gpus >> gpu & 1 for gpu in grant.gpus]):
            owner = next(each for each in sizes if sizes[each] == (choice.gpus.bit_count(), choice.nics.bit_count()))
            del sizes[owner]
            own = tuple((need.claim, need.request) for need in groups[owner])
            owners.update((gpu.name, own) for gpu in machine.gpus if choice.gpus >> gpu.index & 1)
            owners.update((nic.device_name, own) for nic in machine.nics if choice.nics >> nic.index & 1)
            if own[1:]:
                divide(groups[owner], keys[1:], choice.gpus, choice.nics)

    keys = (lambda need: containers.get(need.claim, 0), attrgetter("claim"), attrgetter("request"))
    is_one_container = len(set(map(keys[0], wanted))) == 1
    divide(wanted, keys[is_one_container:], sum(1 << gpu for gpu in grant.gpus), grant.nic_mask)
    return owners


def preference_key(owners: Owners, need: needs.Need) -> Callable[[str], int]:
    """Return a sort key for device names: the request's own first, then those of its group, of nobody, and of others."""

    def rank(name: str) -> int:
        own = owners.get(name, ())
        return int(len(own) > 1) if (need.claim, need.request) in own else 2 + bool(own)

    return rank


def divide_by_distance[T](
    near: Mapping[T, tuple[int, ...]], gpus: Mapping[needs.Need, int]
) -> dict[tuple[str, str], list[T]]:
    """Divide another driver's devices among equal requests, given the mask of the GPUs that each request serves.

    `near` has the masks of the GPUs on each device's PCIe root and NUMA node. The nearest pairs are matched first.
    """
    left, given = dict(near), {need: list[T]() for need in gpus}
    unserved = dict(gpus)
    for level, (need, own) in itertools.product(range(3), given.items()):
        for device, masks in list(left.items()):
            beside = masks[level] & unserved[need] if level < len(masks) else -1
            if beside and len(own) < need.count:
                unserved[need] &= ~(beside & -beside)
                own.append(device)
                del left[device]
    return {(need.claim, need.request): own for need, own in given.items()}


def _count(wanted: Sequence[needs.Need], kind: str) -> int:
    return sum(need.count for need in wanted if need.kind == kind)


def _choose_devices(
    tables: subsets.GpuSubsetTables, sizes: Sequence[Size], gpu_mask: int, nic_mask: int
) -> list[localities.DeviceChoice]:
    """Return the fastest devices for those of `sizes` whose speed depends on the choice, as far as the masks have enough.

    They choose in turn. The largest should go first, but it may take the only GPU beside a NIC that another one needs.
    So those with NICs also try going first, and the order wins in which the GPUs are faster together.
    """

    def choose_in_turn(order: Sequence[Size]) -> Iterator[localities.DeviceChoice]:
        gpus, nics = gpu_mask, nic_mask
        for size in order:
            if (choice := localities.choose_fastest_devices(tables, *size, 1, gpus, nics)).gpus:
                gpus, nics = gpus ^ choice.gpus, nics ^ choice.nics
                yield choice

    largest_first = sorted(((gpus, nics) for gpus, nics in sizes if gpus > 1 or (gpus and nics)), reverse=True)
    nics_first = sorted(largest_first, key=lambda size: not size[1])
    return max(
        (list(choose_in_turn(order)) for order in (largest_first, nics_first)),
        key=lambda choices: sum(each.speed * each.gpus.bit_count() for each in choices),
    )
