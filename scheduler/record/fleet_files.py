"""A compiled fleet as bytes, and back: what a decision log needs to decide again."""

import hashlib
from dataclasses import dataclass

import msgspec
import networkx as nx

from scheduler.model import fabrics
from scheduler.model.nodes import NodeTopology
from scheduler.snapshot import topologies


@dataclass(frozen=True, slots=True)
class _Document:
    """The tree in preorder and the machines in rank order."""

    levels: tuple[str, ...]
    names: tuple[str, ...]
    level: tuple[int, ...]
    parent: tuple[int, ...]
    nodes: tuple[NodeTopology, ...]
    tie: tuple[int, ...]


def dump(fleet: topologies.Topology) -> bytes:
    """Return a fleet as JSON; equal fleets give equal bytes."""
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
    """Compile the fleet that `dump` wrote.

    Raises
    ------
    ValueError
        No such document, or a tree that contradicts itself.
    """
    document = msgspec.json.decode(data, type=_Document)
    graph: nx.DiGraph[str] = nx.DiGraph()
    machines = {machine.name: machine for machine in document.nodes}
    for name, level, parent in zip(document.names, document.level, document.parent, strict=True):
        is_node = level == len(document.levels) - 1
        graph.add_node(name, level=document.levels[level], **({"topology": machines[name]} if is_node else {}))
        if parent >= 0:
            graph.add_edge(document.names[parent], name)
    return topologies.compile_topology(fabrics.Fabric(graph, document.levels), tie=document.tie)


def digest(data: bytes) -> str:
    """Return the name of a fleet in decision logs."""
    return hashlib.blake2b(data, digest_size=16).hexdigest()
