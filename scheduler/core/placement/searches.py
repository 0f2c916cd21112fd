"""The context that is passed to every step of a placement search."""

from dataclasses import dataclass, field, replace

from scheduler.core.placement import bandwidths, scorings
from scheduler.core.snapshot import snapshots, trees

ROOT = 0
"""The tree vertex of the whole cluster."""


@dataclass(frozen=True, slots=True, eq=False)
class PlacementSearch:
    """The context of a placement search: the free capacity, the scoring policy and the domain to search.

    Attributes
    ----------
    score : Scoring
        The policy, compiled for the topology of `snapshot`.
    tiers : Tiers
        The network's oversubscription, for predicting bandwidth.
    within : int
        The vertex of the domain to search.
    may_rearrange_roles : bool
        Whether roles may be rearranged to satisfy a rule on a node label. This is set when a gang starts, but not for
        replacement pods.
    communicates : bool
        `Gang.communicates`.
    """

    snapshot: snapshots.Snapshot
    score: scorings.Scoring
    tiers: bandwidths.Tiers = bandwidths.DEFAULT
    within: int = ROOT
    may_rearrange_roles: bool = False
    communicates: bool = field(default=True, kw_only=True)

    @property
    def topology_tree(self) -> trees.CompiledTree:
        return self.snapshot.topology.tree

    @property
    def node_index_range(self) -> tuple[int, int]:
        """Return the half-open range of node rows in the searched domain."""
        return int(self.topology_tree.first_node[self.within]), int(self.topology_tree.last_node[self.within])

    def restricted_to_domain(self, domain: int) -> PlacementSearch:
        """Return the same search in another domain."""
        return replace(self, within=domain)

    def with_snapshot(self, snapshot: snapshots.Snapshot) -> PlacementSearch:
        """Return the same search in another snapshot of the same topology."""
        return self if snapshot is self.snapshot else replace(self, snapshot=snapshot)
