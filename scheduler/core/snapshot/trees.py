"""Compiles the tree of topology domains into arrays, once per topology generation."""

import array
import itertools
from dataclasses import dataclass, field
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import fabrics

type Ints = NDArray[np.int32]


@dataclass(frozen=True, slots=True, eq=False)
class CompiledTree:
    """Domains in depth-first preorder, so that every subtree and its nodes are intervals.

    Attributes
    ----------
    levels : tuple of str
        Coarsest first: ``("cluster", ..., "node")``.
    names : tuple of str, length V
    level : ndarray of int32, shape (V,)
        Index into `levels`.
    parent : ndarray of int32, shape (V,)
        -1 for the root, which is vertex 0.
    end : ndarray of int32, shape (V,)
        The subtree of vertex i is ``[i, end[i])``.
    first_node, last_node : ndarray of int32, shape (V,)
        The machines below vertex i are nodes ``[first_node[i], last_node[i])``; node numbers follow the preorder.
    vertex : ndarray of int32, shape (N,)
        Vertex of each node.
    ancestor : ndarray of int32, shape (L, N)
        Domain of each level above each node (itself at the node level), -1 if its branch leaves the level out.
    crossing, oversubscription : ndarray of int64, shape (V,)
        The attributes of the edge above each vertex, in thousandths (see `fabrics`); 0 and 1000 for the root.
    """

    levels: tuple[str, ...]
    names: tuple[str, ...]
    level: Ints
    parent: Ints
    end: Ints
    first_node: Ints
    last_node: Ints
    vertex: Ints
    ancestor: Ints
    crossing: NDArray[np.int64] = field(default_factory=lambda: np.zeros(1, dtype=np.int64))
    oversubscription: NDArray[np.int64] = field(default_factory=lambda: np.full(1, 1000, dtype=np.int64))

    def __post_init__(self) -> None:
        for name in ("crossing", "oversubscription"):  # A default is one value for all edges.
            object.__setattr__(self, name, np.full(len(self.names), getattr(self, name)))

    def domains_at_level(self, level: int) -> Ints:
        """Return the indices of all domains of one topology level, such as all racks, in depth-first order."""
        return np.flatnonzero(self.level == level).astype(np.int32)

    def level_index(self, name: str) -> int | None:
        """Return the index of a level by name, or None."""
        return self.levels.index(name) if name in self.levels else None

    def lowest_common_domain_levels(
        self, first_nodes: NDArray[np.int64], last_nodes: NDArray[np.int64]
    ) -> NDArray[np.int64]:
        """Return the level of the tightest domain that holds both nodes of every pair."""
        above = self.ancestor[:, first_nodes]
        same = (above == self.ancestor[:, last_nodes]) & (above >= 0)
        return np.asarray((same * np.arange(len(self.levels))[:, None]).max(axis=0))

    def sum_by_domain(self, per_node: NDArray[np.int64]) -> NDArray[np.int64]:
        """Sum a value of every node over every domain.

        Parameters
        ----------
        per_node : ndarray of int64, shape (N,)

        Returns
        -------
        ndarray of int64, shape (V,)

        Notes
        -----
        One prefix sum and two gathers; walking the graph takes hundreds of times longer.
        """
        prefix = np.zeros(len(per_node) + 1, dtype=np.int64)
        np.cumsum(per_node, out=prefix[1:])
        return prefix[self.last_node] - prefix[self.first_node]


@lru_cache(maxsize=8)
def vertex_index_by_name(tree: CompiledTree) -> dict[str, int]:
    """Map each domain or node name to its index in the topology tree's arrays."""
    return dict(zip(tree.names, itertools.count()))


type FlatSubtree = tuple[list[str], NDArray[np.int64]]
"""The vertices below a domain in preorder, each with a row: level, rows back to its parent, crossing, oversubscription."""


def compile_tree(source: fabrics.Fabric, subtree_cache: dict[str, FlatSubtree] | None = None) -> CompiledTree:
    """Flatten the graph of a cluster's topology domains and nodes into arrays, in depth-first order.

    Node numbers follow the cluster's rank order. `subtree_cache` is a cache by domain, from which the caller removes
    every domain below which the graph has changed.
    """
    levels, root = source.levels, source.root
    below, rows = _flatten_subtree(source, root, {} if subtree_cache is None else subtree_cache)
    order = [root, *below]
    level, back, crossing, oversubscription = np.vstack([(levels.index(source.level_of(root)), 1, 0, 1000), rows]).T
    level, parent = level.astype(np.int32), (np.arange(len(order)) - back).astype(np.int32)
    size = np.ones(len(order), dtype=np.int32)
    for finest in range(len(levels) - 1, 0, -1):
        own = np.flatnonzero((level == finest) & (parent >= 0))
        np.add.at(size, parent[own], size[own])
    end = np.arange(len(order), dtype=np.int32) + size
    vertex = np.flatnonzero(level == len(levels) - 1).astype(np.int32)
    return CompiledTree(
        levels=levels,
        names=tuple(order),
        level=level,
        parent=parent,
        end=end,
        first_node=np.searchsorted(vertex, np.arange(len(order))).astype(np.int32),
        last_node=np.searchsorted(vertex, end).astype(np.int32),
        vertex=vertex,
        ancestor=_build_ancestor_matrix(len(levels), level, parent, vertex),
        crossing=crossing,
        oversubscription=oversubscription,
    )


def _flatten_subtree(source: fabrics.Fabric, domain: str, subtree_cache: dict[str, FlatSubtree]) -> FlatSubtree:
    """Return the domains and nodes below `domain` in depth-first order, with a row of numbers for each."""
    if domain not in subtree_cache:
        names: list[str] = []
        rows, edges = array.array("q"), source.graph.succ[domain]
        for child in source.children(domain):
            level, edge = source.level_of(child), edges[child]
            names.append(child)
            rows.extend((source.levels.index(level), len(names), edge["crossing"], edge["oversubscription"]))
            if level != fabrics.NODE_LEVEL:
                below, own = _flatten_subtree(source, child, subtree_cache)
                names += below
                rows.frombytes(own.tobytes())
        subtree_cache[domain] = names, np.array(rows, dtype=np.int64).reshape(-1, 4)
    return subtree_cache[domain]


def _build_ancestor_matrix(
    level_count: int, level_by_vertex: Ints, parent_by_vertex: Ints, vertex_by_node: Ints
) -> Ints:
    """Return the matrix of each node's ancestor domain at each level, with -1 where it has none."""
    ancestor = np.full((level_count, len(vertex_by_node)), -1, dtype=np.int32)
    current = vertex_by_node.copy()
    columns = np.arange(len(vertex_by_node))
    while len(columns):
        ancestor[level_by_vertex[current], columns] = current
        above = parent_by_vertex[current]
        keep = above >= 0
        current, columns = above[keep], columns[keep]
    return ancestor
