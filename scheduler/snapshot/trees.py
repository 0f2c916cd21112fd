"""Compiles the tree of topology domains into arrays, once per topology generation."""

import itertools
import operator
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from scheduler.common import lazy_imports
from scheduler.model import fabrics

with lazy_imports.deferred():  # The live scheduler never builds a graph.
    import networkx as nx

Ints = NDArray[np.int32]

ROOT = "cluster"
"""The name and level of the root in a tree built by `from_paths`."""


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

    def domains_at(self, level: int) -> Ints:
        """Return the indices of all domains of one topology level, such as all racks, in depth-first order."""
        return np.flatnonzero(self.level == level).astype(np.int32)

    def level_index(self, name: str) -> int | None:
        """Return the index of a level by name, or None."""
        return self.levels.index(name) if name in self.levels else None

    def common_level(self, first: NDArray[np.int64], last: NDArray[np.int64]) -> NDArray[np.int64]:
        """Return the level of the tightest domain that holds both nodes of every pair."""
        above = self.ancestor[:, first]
        same = (above == self.ancestor[:, last]) & (above >= 0)
        return np.asarray((same * np.arange(len(self.levels))[:, None]).max(axis=0))

    def sums(self, per_node: NDArray[np.int64]) -> NDArray[np.int64]:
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
def vertices(tree: CompiledTree) -> dict[str, int]:
    """Map each domain or node name to its index in the topology tree's arrays."""
    return dict(zip(tree.names, itertools.count()))


def compile_tree(source: fabrics.Fabric) -> CompiledTree:
    """Flatten the graph of a cluster's topology domains and nodes into arrays, in depth-first order.

    Children keep their insertion order, so node numbers follow the cluster's rank order.
    """
    order = [str(v) for v in nx.dfs_preorder_nodes(source.graph, source.root)]
    row = {name: i for i, name in enumerate(order)}
    level_row = {name: i for i, name in enumerate(source.levels)}
    parent = [-1] * len(order)
    for above, below in source.graph.edges:
        parent[row[below]] = row[above]
    return _from_preorder(source.levels, order, [level_row[source.level(name)] for name in order], parent)


def from_paths(paths: Mapping[str, tuple[str, ...]], levels: Sequence[str]) -> CompiledTree:
    """Build the topology tree's arrays directly from each node's path of domains. The paths must be consistent.

    Going through the graph of `fabrics.from_paths` gives the same tree, but takes 30 times as long, which is too slow
    for every node change.

    Raises
    ------
    FabricError
        A path has the wrong length.
    """
    children: dict[str, list[str]] = {ROOT: []}
    level_of = {ROOT: 0}
    nodes_at: dict[tuple[str, ...], list[str]] = {}
    for name, path in paths.items():
        if path not in nodes_at:
            if len(path) not in (0, len(levels)):
                raise fabrics.FabricError(f"node {name}: path has {len(path)} domains, levels are {', '.join(levels)}")
            above = ROOT
            for level, domain in filter(operator.itemgetter(1), enumerate(path, 1)):
                child = domain if above == ROOT else f"{above}/{domain}"
                if child not in children:
                    children[child], level_of[child] = [], level
                    children[above].append(child)
                above = child
            nodes_at[path] = children[above]
        nodes_at[path].append(name)
    order, parent = [ROOT], [-1]

    def visit(vertex: int) -> None:
        own = children[order[vertex]]
        if children.keys().isdisjoint(own):
            order.extend(own)
            parent.extend([vertex] * len(own))
            return
        for child in own:
            order.append(child)
            parent.append(vertex)
            if child in children:
                visit(len(order) - 1)

    visit(0)
    every = (ROOT, *levels, fabrics.NODE_LEVEL)
    return _from_preorder(every, order, list(map(level_of.get, order, itertools.repeat(len(every) - 1))), parent)


def _from_preorder(levels: tuple[str, ...], order: list[str], level_of: list[int], above: list[int]) -> CompiledTree:
    level, parent = np.array(level_of, dtype=np.int32), np.array(above, dtype=np.int32)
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
        ancestor=_ancestors(len(levels), level, parent, vertex),
    )


def _ancestors(depth: int, level: Ints, parent: Ints, vertex: Ints) -> Ints:
    """Return the matrix of each node's ancestor domain at each level, with -1 where it has none."""
    ancestor = np.full((depth, len(vertex)), -1, dtype=np.int32)
    current = vertex.copy()
    columns = np.arange(len(vertex))
    while len(columns):
        ancestor[level[current], columns] = current
        above = parent[current]
        keep = above >= 0
        current, columns = above[keep], columns[keep]
    return ancestor
