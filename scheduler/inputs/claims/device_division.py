"""Divides a pod's whole GPUs and NICs among its claims and requests, so that each container gets well-connected ones.

The placement engine chooses the devices of a pod as one set, but a container sees only those of its own claims.
"""

from collections.abc import Callable, Iterator, Sequence

from scheduler.core.model import claims, nodes
from scheduler.core.placement import localities
from scheduler.core.snapshot import subsets
from scheduler.inputs.claims import device_catalog, gpu_layouts, needs

Owners = dict[str, tuple[str, ...]]
"""For each device that is set aside, its claim, followed by its request if that is decided too."""

type Size = tuple[int, int]
"""A number of GPUs and a number of NICs."""


def choose_owners(
    catalog: device_catalog.Catalog, machine: nodes.NodeTopology, grant: claims.PodDevices, wanted: Sequence[needs.Need]
) -> Owners:
    """Set devices of a grant aside for each claim, and within a claim for each request, whose speed depends on them.

    A claim for one GPU gets nothing set aside, because any GPU suits it. Shares and partitions are not divided.
    """
    wanted = [need for need in wanted if need.kind in ("gpu", "nic")]
    if grant.partitions or gpu_layouts.is_shared(wanted) or sum(need.kind == "gpu" for need in wanted) < 2:
        return {}
    tables, owners = catalog.link_tables(machine), Owners()

    def divide(parts: dict[tuple[str, ...], list[needs.Need]], gpus: int, nics: int) -> None:
        sizes = {owner: (_count(own, "gpu"), _count(own, "nic")) for owner, own in parts.items()}
        choices = _choose_devices(tables, list(sizes.values()), gpus, nics)
        # Parts of equal size get their devices in the order of the pod's ring.
        for choice in sorted(choices, key=lambda each: [not each.gpus >> gpu & 1 for gpu in grant.gpus]):
            owner = next(each for each in sizes if sizes[each] == (choice.gpus.bit_count(), choice.nics.bit_count()))
            del sizes[owner]
            owners.update((gpu.name, owner) for gpu in machine.gpus if choice.gpus >> gpu.index & 1)
            owners.update((nic.device_name, owner) for nic in machine.nics if choice.nics >> nic.index & 1)
            if parts[owner][1:]:
                divide({(need.claim, need.request): [need] for need in parts[owner]}, choice.gpus, 0)

    by_claim: dict[tuple[str, ...], list[needs.Need]] = {}
    for need in wanted:
        by_claim.setdefault((need.claim,), []).append(need)
    divide(by_claim, sum(1 << gpu for gpu in grant.gpus), grant.nic_mask)
    return owners


def preference_key(owners: Owners, need: needs.Need) -> Callable[[str], int]:
    """Return a sort key for device names: those of the request first, then of its claim, of nobody, and of others."""
    ranks = {(need.claim, need.request): 0, (need.claim,): 1, (): 2}
    return lambda name: ranks.get(owners.get(name, ()), len(ranks))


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
