"""Caches a request's cost on every node between decisions, and rescores only the nodes that changed."""

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.core.placement.score import feasible, published, tables
from scheduler.core.snapshot import demands, snapshots

type Rule = Callable[
    [tables.ScoringTables, snapshots.Snapshot, demands.CompiledRequest, NDArray[np.int64]], published.Costs
]

INFEASIBLE = np.iinfo(np.int64).max // 2
"""Cost of a node that can't take the pod: above every cost, and far enough from overflow to add to."""


@dataclass(slots=True, eq=False)
class NodeCostCache:
    """The cached cost of one request on every node, and the GPU chosen there if it requests a fraction of one.

    Attributes
    ----------
    snapshot : Snapshot
        The snapshot that was scored. The row is invalid for any other, even a copy, because their versions diverge.
    version : int
        The snapshot version that the row reflects.
    """

    wanted: demands.CompiledRequest
    snapshot: snapshots.Snapshot
    cost: NDArray[np.int64]
    _: KW_ONLY
    gpu: NDArray[np.int8]
    version: int = -1

    def rescore_changed_nodes(self, rule: Rule, tables_: tables.ScoringTables) -> None:
        """Rescore the nodes that changed since the last refresh."""
        if self.version == self.snapshot.version:
            return
        self.rescore_nodes(rule, tables_, self.changed_nodes())
        self.version = self.snapshot.version

    def changed_nodes(self) -> NDArray[np.int64]:
        """Return the nodes that changed since the last refresh. This takes 3 us for 5,000 nodes."""
        return (self.snapshot.changed > self.version).nonzero()[0]

    def rescore_nodes(self, rule: Rule, tables_: tables.ScoringTables, nodes: NDArray[np.int64]) -> None:
        """Store the cost under `rule` of each of `nodes`, or `INFEASIBLE` where the pod does not fit."""
        fits = feasible.nodes_that_fit_pod(self.snapshot, self.wanted, nodes)
        self.cost[nodes] = INFEASIBLE
        self.gpu[nodes] = -1
        if len(chosen := nodes[fits]):
            self.cost[chosen], self.gpu[chosen] = rule(tables_, self.snapshot, self.wanted, chosen)


def create_cost_cache(snapshot: snapshots.Snapshot, demand: demands.CompiledRequest) -> NodeCostCache:
    """Return an empty cost cache for a request. Its first refresh scores all nodes."""
    nodes = len(snapshot.up)
    return NodeCostCache(demand, snapshot, np.full(nodes, INFEASIBLE), gpu=np.full(nodes, -1, dtype=np.int8))
