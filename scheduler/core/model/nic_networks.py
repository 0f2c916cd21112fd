"""Decides which network each NIC of a node is on: that of the GPUs, or a front-end or storage network of the host.

No hardware reports where a cable leads. An administrator can name the rails. Otherwise they are recognised by how GPU
servers are built: the rails are alike, have RDMA and most of the node's bandwidth, and are next to the GPUs.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from fnmatch import fnmatchcase

from scheduler.core.model import devices, distances

type Nics = Sequence[devices.Nic]

ETHERNET = "Ethernet"

NO_RAILS = ("none",)
"""The patterns of a node that has no rails."""


def parse_rail_patterns(text: str) -> tuple[str, ...]:
    """Split the value of the annotation `names.RAILS`.

    >>> parse_rail_patterns("mlx5_[0-3], 0000:1A:00.0,")
    ('mlx5_[0-3]', '0000:1a:00.0')
    """
    return tuple(text.lower().replace(",", " ").split())


def is_named(patterns: Iterable[str], names: Collection[str]) -> bool:
    """Return whether one of a port's names or its PCI address matches one of the administrator's patterns."""
    return any(fnmatchcase(name.lower(), pattern) for pattern in patterns for name in names if name)


def find_named(patterns: Sequence[str], names_by_index: Mapping[int, Collection[str]]) -> set[int] | None:
    """Return the ports that an administrator has named, or None if no pattern matches, which is probably a mistake."""
    named = {index for index, names in names_by_index.items() if is_named(patterns, names)}
    return named if named or tuple(patterns) == NO_RAILS else None


def find_unmatched(patterns: Sequence[str], names: Collection[str]) -> list[str]:
    """Return the patterns that match none of the names and addresses of a node's ports."""
    return [] if tuple(patterns) == NO_RAILS else [each for each in patterns if not is_named((each,), names)]


def assign_networks(
    gpus: Sequence[devices.Gpu], nics: Nics, named: Collection[int] | None = None
) -> tuple[devices.Nic, ...]:
    """Return the physical ports `nics` with their `Nic.network`.

    `named` has the indexes of the rails if an administrator has named them. A node without rails has only ports of
    `GENERAL_NETWORK`.
    """
    rails = {nic.index for nic in _recognise_rails(gpus, nics)} if named is None else named
    others = devices.HOST_NETWORK if rails else devices.GENERAL_NETWORK
    return tuple(replace(nic, network=devices.RAIL_NETWORK if nic.index in rails else others) for nic in nics)


def _recognise_rails(gpus: Sequence[devices.Gpu], nics: Nics) -> Nics:
    """Return the ports that look like rails. One without a link has no speed, and may be of any kind on its link layer."""
    rdma = [nic for nic in nics if nic.rdma]
    kinds: dict[tuple[int, str], list[devices.Nic]] = {}
    for nic in (nic for nic in rdma if not nic.link_down):
        kinds.setdefault((nic.gbps, nic.link_layer), []).append(nic)
    if not kinds:
        return rdma
    rails = _choose_kind(gpus, list(kinds.values()))
    rails = [*rails, *(nic for nic in rdma if nic.link_down and nic.link_layer in ("", rails[0].link_layer))]
    rails = _keep_if_most(_beside_every_gpu(gpus, rails), rails)
    return _keep_if_most([nic for nic in rails if not nic.is_dpu], rails)


def _choose_kind(gpus: Sequence[devices.Gpu], kinds: Sequence[Nics]) -> Nics:
    """Return the fastest kind of port, unless another kind serves every GPU and has more bandwidth in total.

    At equal speed, InfiniBand and EFA go before Ethernet, because a host's own network is Ethernet.
    """

    def total(kind: Nics) -> int:
        return sum(nic.gbps for nic in kind) or _count_cards(kind)  # Other drivers publish no speed.

    fastest = max(kinds, key=lambda kind: (kind[0].gbps, kind[0].link_layer != ETHERNET, len(kind)))
    serving = (kind for kind in kinds if gpus and (_count_cards(kind) >= len(gpus) or _beside_every_gpu(gpus, kind)))
    return max((fastest, *serving), key=total)


def _beside_every_gpu(gpus: Sequence[devices.Gpu], nics: Nics) -> Nics:
    """Return the ports on the GPUs' PCIe switches, or else on their host bridges, provided that every GPU has one."""
    apart = [[distances.pcie_distance(gpu, nic) for nic in nics] for gpu in gpus]
    for limit in (distances.Distance.PXB, distances.Distance.PHB):
        if all(min(row) <= limit for row in apart):
            return [nic for column, nic in enumerate(nics) if any(row[column] <= limit for row in apart)]
    return []


def _keep_if_most(some: Nics, nics: Nics) -> Nics:
    """Return `some` of the `nics` if they are on more cards than the others that have a link, and otherwise all."""
    others = [nic for nic in nics if nic not in some and not nic.link_down]
    return some if _count_cards(some) > _count_cards(others) else nics


def _count_cards(nics: Nics) -> int:
    """Count the cards of some ports. The addresses of a card's ports differ only in the function number."""
    return len({nic.pci_bus_id.partition(".")[0] or nic.index for nic in nics})
