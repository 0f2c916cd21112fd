"""NVLinks between the GPUs of a node: counted one by one, direct, over a bridge, or through switches."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import combinations

from scheduler.core.model import nodes

GPU, SWITCH = 0, 2  # what a link ends at, as the library numbers it
MAX_LINKS = 36
GBPS = {1: 20.0, 2: 25.0, 3: 25.0, 4: 25.0, 5: 25.0, 6: 26.562, 7: 53.125}
"""GB/s of one link and direction by the library's number of its version, where the speed is unknown."""


@dataclass(frozen=True, slots=True)
class Link:
    """One end of an active link; `remote` is a PCI address."""

    kind: int
    remote: str
    gbps: float
    number: int = -1


@dataclass(frozen=True, slots=True)
class Ports:
    """The NVLink ports of one GPU by their numbers.

    Attributes
    ----------
    remotes : mapping of int to (kind, PCI address)
        Where links lead that are or were active.
    """

    active: frozenset[int] = frozenset()
    inactive: frozenset[int] = frozenset()
    remotes: Mapping[int, tuple[int, str]] = field(default_factory=dict)

    @property
    def bridged(self) -> bool:
        """Return whether the links lead to one other GPU: a card with a bridge, and others may have a different one."""
        ends = {self.remotes.get(number, (SWITCH, "")) for number in self.active}
        return len(ends) == 1 and next(iter(ends))[0] == GPU

    @property
    def switched(self) -> bool:
        """Return whether links end at switches: on a board that joins all its GPUs."""
        return any(self.remotes.get(number, (GPU, ""))[0] == SWITCH for number in self.active)

    def excused(self, unreachable: Collection[str]) -> frozenset[int]:
        """Return the inactive ports that may be so because of the GPU at the other end.

        Parameters
        ----------
        unreachable : collection of str
            PCI addresses of lost GPUs. Where there are any, an unknown other end may be one of them.
        """
        kinds = {kind for kind, _ in self.remotes.values()}
        if not unreachable or kinds == {SWITCH}:
            return frozenset()
        return frozenset(n for n in self.inactive if n not in self.remotes or self.remotes[n][1] in unreachable)

    def missing(self, peers: Iterable[Ports]) -> frozenset[int]:
        """Return the inactive ports that are active on most other GPUs of the node.

        A GPU without any active link has no NVLink, whatever ports it has, unless most others are joined by switches. Cards with
        bridges say nothing about others.
        """
        if self.bridged:
            return frozenset()
        ports, others = len(self.active | self.inactive), list(peers)
        alike = [
            peer for peer in others if peer.active and not peer.bridged and len(peer.active | peer.inactive) == ports
        ]
        if not self.active and 2 * sum(peer.switched for peer in alike) <= len(others):
            return frozenset()
        return frozenset(n for n in self.inactive if 2 * sum(n in peer.active for peer in alike) > len(alike))


type Reach = Mapping[tuple[int, int], bool]


def joined(ends: Mapping[int, Iterable[Link]], addresses: Mapping[str, int], reach: Reach) -> tuple[nodes.NvLink, ...]:
    """Return the links of each pair of GPUs.

    Parameters
    ----------
    ends : mapping
        Active links of each GPU.
    addresses : mapping
        GPUs by PCI address.
    reach : mapping
        Whether two GPUs (the lower first) reach each other over NVLink, as the library has it; decides behind switches.
    """
    nvlinks = []
    for a, b in pairs(ends):
        # Both ends have the link; one that cannot be read is made up for by the other.
        direct = _between(ends[a], addresses, b) or _between(ends[b], addresses, a)
        if direct:
            nvlinks.append(nodes.NvLink(a, b, len(direct), direct[0].gbps))
            continue
        ours, theirs = ([end for end in ends[gpu] if end.kind == SWITCH] for gpu in (a, b))
        if ours and theirs and reach.get((a, b)):
            nvlinks.append(nodes.NvLink(a, b, min(len(ours), len(theirs)), min(ours[0].gbps, theirs[0].gbps)))
    return tuple(nvlinks)


def pairs(ends: Mapping[int, object]) -> Iterable[tuple[int, int]]:
    """Return all pairs of GPUs, the lower first."""
    return combinations(sorted(ends), 2)


def _between(ends: Iterable[Link], addresses: Mapping[str, int], peer: int) -> list[Link]:
    return [end for end in ends if end.kind == GPU and addresses.get(end.remote) == peer]


def switches(ends: Mapping[int, Iterable[Link]]) -> int:
    """Return how many different switches the links end at."""
    return len({end.remote for links in ends.values() for end in links if end.kind == SWITCH})
