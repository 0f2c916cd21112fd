"""One search for places: the values that every step of it needs."""

from dataclasses import dataclass, replace

from scheduler.placement import bandwidths, scorings
from scheduler.snapshot import snapshots, trees

ROOT = 0
"""Vertex of the whole fleet."""


@dataclass(frozen=True, slots=True, eq=False)
class Search:
    """What is free, and how places are compared.

    Attributes
    ----------
    score : Scoring
        The policy, compiled for the fleet of `snapshot`.
    tiers : Tiers
        Oversubscription of the network, for predicted bandwidth.
    within : int
        Vertex of the domain to which the search is confined.
    thorough : bool
        Whether roles change places to keep a rule over a label. They do at the start of a gang, and not for replacements.
    """

    snapshot: snapshots.Snapshot
    score: scorings.Scoring
    tiers: bandwidths.Tiers = bandwidths.DEFAULT
    within: int = ROOT
    thorough: bool = False

    @property
    def tree(self) -> trees.CompiledTree:
        """Return the tree of domains."""
        return self.snapshot.topology.tree

    @property
    def interval(self) -> tuple[int, int]:
        """Return the first node of the domain, and the one after its last."""
        return int(self.tree.first_node[self.within]), int(self.tree.last_node[self.within])

    def inside(self, domain: int) -> "Search":
        """Return the same search in another domain."""
        return replace(self, within=domain)

    def on(self, snapshot: snapshots.Snapshot) -> "Search":
        """Return the same search on another snapshot of the fleet."""
        return replace(self, snapshot=snapshot)
