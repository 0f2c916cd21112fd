"""Serialises cluster topologies, which are needed to replay a decision log.

A file holds either a full topology or its difference from an earlier one.
"""

import hashlib
import itertools
from collections.abc import Callable
from dataclasses import dataclass

import msgspec
import numpy as np

from scheduler.common import lazy_imports
from scheduler.core.model import fabrics
from scheduler.core.model.nodes import NodeTopology
from scheduler.core.snapshot import topologies, trees

with lazy_imports.deferred():  # Reading a log's lines needs no graph.
    import networkx as nx


@dataclass(frozen=True, slots=True)
class _Document:
    """A serialised topology: the domain tree in preorder and the nodes in rank order."""

    levels: tuple[str, ...]
    names: tuple[str, ...]
    level: tuple[int, ...]
    parent: tuple[int, ...]
    nodes: tuple[NodeTopology, ...]
    tie: tuple[int, ...]


def dump(fleet: topologies.Topology) -> bytes:
    """Serialise a topology as JSON. Equal topologies give equal bytes."""
    tree = fleet.tree
    return msgspec.json.encode(
        _Document(
            tree.levels,
            tree.names,
            tuple(tree.level.tolist()),
            tuple(tree.parent.tolist()),
            fleet.nodes,
            tuple(fleet.tie.tolist()),
        )
    )


def load(data: bytes) -> topologies.Topology:
    """Decode and compile a topology written by `dump`. Raise `ValueError` if it is malformed or inconsistent."""
    document = msgspec.json.decode(data, type=_Document)
    graph: nx.DiGraph[str] = nx.DiGraph()
    machines = {machine.name: machine for machine in document.nodes}
    for name, level, parent in zip(document.names, document.level, document.parent, strict=True):
        is_node = level == len(document.levels) - 1
        graph.add_node(name, level=document.levels[level], **({"topology": machines[name]} if is_node else {}))
        if parent >= 0:
            graph.add_edge(document.names[parent], name)
    return topologies.compile_topology(fabrics.Fabric(graph, document.levels), tie=document.tie)


class _Whole(msgspec.Struct):
    """A serialised cluster topology, with its domain tree decoded and its nodes left as raw JSON."""

    levels: tuple[str, ...]
    names: list[str]
    level: list[int]
    parent: list[int]
    nodes: list[msgspec.Raw]
    tie: list[int]


class _Vertex(msgspec.Struct):
    """A domain or node in a topology diff. It refers to its parent by name, because indices shift as nodes change."""

    name: str
    level: int
    parent: str | None
    machine: msgspec.Raw


class _Difference(msgspec.Struct):
    """A topology diff: the tree in preorder, as new vertices and ranges copied from `base`. The tie order is by name."""

    base: str
    levels: tuple[str, ...]
    vertices: list[tuple[int, int] | _Vertex]


_DIFFERENCE = b'{"base":'
_NO_MACHINE = msgspec.Raw(b"null")


def dump_difference(
    base: str, before: topologies.Topology, after: topologies.Topology, most: int
) -> tuple[bytes, int] | None:
    """Serialise `after` as a diff against `before`, whose file is named `base`, and count its new or changed nodes.

    Return None if there are more than `most` of those, if the levels changed, or if `after` does not break ties by
    name.
    """
    tree, unchanged = after.tree, topologies.previous_rows_of_unchanged_nodes(before, after.nodes)
    by_tie = [after.nodes[row].name for row in np.argsort(after.tie).tolist()]
    if tree.levels != before.tree.levels or by_tie != sorted(by_tie):
        return None
    known = trees.vertex_index_by_name(before.tree)
    old = np.array([known.get(name, -1) for name in tree.names])
    old_parent = np.where(tree.parent < 0, -1, old[tree.parent])
    same = (old >= 0) & (before.tree.level[old] == tree.level) & (before.tree.parent[old] == old_parent)
    same[tree.vertex] &= unchanged >= 0
    same[1:] &= old_parent[1:] >= 0
    if (machines := int((~same[tree.vertex]).sum())) > most:
        return None
    continues = same[1:] & same[:-1] & (np.diff(old) == 1)
    starts = [0, *(np.flatnonzero(~continues) + 1).tolist()]
    vertices: list[tuple[int, int] | _Vertex] = []
    for start, end in zip(starts, [*starts[1:], len(old)], strict=True):
        vertices.append((int(old[start]), int(old[end - 1]) + 1) if same[start] else _vertex(after, start))
    return msgspec.json.encode(_Difference(base, tree.levels, vertices)), machines


def _vertex(fleet: topologies.Topology, vertex: int) -> _Vertex:
    tree = fleet.tree
    name, level, parent = tree.names[vertex], int(tree.level[vertex]), int(tree.parent[vertex])
    is_node = level == len(tree.levels) - 1
    machine = msgspec.Raw(msgspec.json.encode(fleet.nodes[fleet.row[name]])) if is_node else _NO_MACHINE
    return _Vertex(name, level, tree.names[parent] if parent >= 0 else None, machine)


def whole(name: str, read: Callable[[str], bytes]) -> bytes:
    """Reconstruct a topology's full JSON by applying its chain of diffs. `read` returns a file's content by name.

    Raises
    ------
    ValueError
        A file is malformed, or a diff does not apply to its base.
    """
    data, differences = read(name), dict[str, _Difference]()
    while data.startswith(_DIFFERENCE):
        if name in differences:
            raise ValueError(f"fleet {name} is its own base")
        differences[name] = msgspec.json.decode(data, type=_Difference)
        name = differences[name].base
        data = read(name)
    if not differences:
        return data
    try:
        vertices = _vertices(msgspec.json.decode(data, type=_Whole))
        for difference in reversed(differences.values()):
            parts = ([each] if isinstance(each, _Vertex) else vertices[slice(*each)] for each in difference.vertices)
            vertices = list(itertools.chain.from_iterable(parts))
        return msgspec.json.encode(_joined(difference.levels, vertices))
    except LookupError as error:
        raise ValueError(f"a difference from fleet {name} does not fit it") from error


def _vertices(fleet: _Whole) -> list[_Vertex]:
    nodes = (vertex for vertex, level in enumerate(fleet.level) if level == len(fleet.levels) - 1)
    machines = dict(zip(nodes, fleet.nodes, strict=True))
    return [
        _Vertex(name, level, fleet.names[parent] if parent >= 0 else None, machines.get(vertex, _NO_MACHINE))
        for vertex, (name, level, parent) in enumerate(zip(fleet.names, fleet.level, fleet.parent, strict=True))
    ]


def _joined(levels: tuple[str, ...], vertices: list[_Vertex]) -> _Whole:
    number = {vertex.name: number for number, vertex in enumerate(vertices)}
    nodes = [vertex for vertex in vertices if vertex.level == len(levels) - 1]
    rank = {name: rank for rank, name in enumerate(sorted(node.name for node in nodes))}
    return _Whole(
        levels,
        list(number),
        [vertex.level for vertex in vertices],
        [-1 if vertex.parent is None else number[vertex.parent] for vertex in vertices],
        [node.machine for node in nodes],
        [rank[node.name] for node in nodes],
    )


def digest(data: bytes) -> str:
    """Return the hash of a serialised topology, by which decision logs refer to it."""
    return hashlib.blake2b(data, digest_size=16).hexdigest()
