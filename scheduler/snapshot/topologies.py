"""What stays fixed while the fleet does not change: tree, machine shapes, capacities."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from scheduler.model import fabrics, requests
from scheduler.model.nodes import NodeTopology
from scheduler.snapshot import shapes, trees


@dataclass(frozen=True, slots=True, eq=False)
class Topology:
    """A fleet compiled once; immutable and shared by all snapshots of one generation.

    Attributes
    ----------
    nodes : tuple of NodeTopology, length N
        In rank order: node n of every array.
    shapes : tuple of NodeShape, length S
    shape : ndarray of int32, shape (N,)
        Index into `shapes`.
    gpus : ndarray of int32, shape (N,)
        GPUs of each node; `width` is their maximum and the second axis of per-GPU arrays.
    all_gpus : ndarray of uint32, shape (N,)
        Mask with one bit per GPU.
    cpu_milli, memory_mib, nics, max_pods : ndarray of int64, shape (N,)
    accelerators : dict of kind to ndarray of int64, shape (N,)
    resources : dict of name to ndarray of int64, shape (N,)
        Whatever else the nodes have a number of.
    tie : ndarray of int32, shape (N,)
        Rank of each node in the content-derived total order that breaks ties; a permutation of 0..N-1.
    """

    tree: trees.CompiledTree
    nodes: tuple[NodeTopology, ...]
    shapes: tuple[shapes.NodeShape, ...]
    shape: NDArray[np.int32]
    gpus: NDArray[np.int32]
    all_gpus: NDArray[np.uint32]
    width: int
    cpu_milli: NDArray[np.int64]
    memory_mib: NDArray[np.int64]
    nics: NDArray[np.int64]
    max_pods: NDArray[np.int64]
    accelerators: dict[str, NDArray[np.int64]]
    tie: NDArray[np.int32]
    row: dict[str, int] = field(repr=False)
    generation: int = 0
    resources: dict[str, NDArray[np.int64]] = field(default_factory=dict)

    @property
    def total_gpus(self) -> int:
        """Return the number of GPUs of the fleet."""
        return int(self.gpus.sum())

    def resource(self, name: str) -> NDArray[np.int64]:
        """Return what every node has of a resource; see `requests.unstated` for one that no node names."""
        amounts = self.resources.get(name)
        if amounts is None:
            amounts = np.full(len(self.nodes), requests.unstated(name), dtype=np.int64)
        return amounts


def compile_topology(source: fabrics.Fabric, generation: int = 0, tie: Sequence[int] | None = None) -> Topology:
    """Compile a fabric into the arrays that placement reads.

    Parameters
    ----------
    generation : int
        Number of the fleet's configuration; caches are keyed by it.
    tie : sequence of int, optional
        Permutation of the nodes that breaks ties last; by default the order of the nodes' names.
    """
    return _compiled(trees.compile_tree(source), tuple(source.nodes()), None, generation, tie)


def recompile(
    before: Topology | None, tree: trees.CompiledTree, machines: Mapping[str, NodeTopology], generation: int
) -> Topology:
    """Compile the nodes of a tree. An earlier fleet saves the work on the machines that it has too, and changes no result."""
    in_order = tuple([machines[tree.names[vertex]] for vertex in tree.vertex.tolist()])
    return _compiled(tree, in_order, before, generation, None)


def unchanged_rows(before: Topology, machines: Sequence[NodeTopology]) -> NDArray[np.intp]:
    """Return the row of each machine in an earlier fleet; -1 for one that is new, or has changed.

    Values count, not objects: the replay of a decision log reads each fleet from a file.
    """
    row, had = before.row, before.nodes
    rows = [n if (n := row.get(m.name, -1)) < 0 or had[n] is m or had[n] == m else -1 for m in machines]
    return np.array(rows, dtype=np.intp)


def changed_nodes(before: Topology, after: Topology) -> set[str]:
    """Return the nodes that came, went or changed."""
    changed = np.flatnonzero(unchanged_rows(before, after.nodes) < 0).tolist()
    return {after.nodes[row].name for row in changed} | (before.row.keys() - after.row.keys())


def _compiled(
    compiled: trees.CompiledTree,
    machines: tuple[NodeTopology, ...],
    before: Topology | None,
    generation: int,
    tie: Sequence[int] | None,
) -> Topology:
    if before is None:
        table, shape = shapes.classify(machines)
    else:
        known = np.append(before.shape, -1)[unchanged_rows(before, machines)]
        table, shape = shapes.reclassify(machines, before.shapes, known.tolist())
    gpus = np.array([len(m.gpus) for m in machines], dtype=np.int32)
    return Topology(
        tree=compiled,
        nodes=machines,
        shapes=table,
        shape=shape,
        gpus=gpus,
        all_gpus=((np.uint64(1) << gpus.astype(np.uint64)) - np.uint64(1)).astype(np.uint32),
        width=max(1, int(gpus.max(initial=0))),
        cpu_milli=_column([m.cpu_milli for m in machines]),
        memory_mib=_column([m.memory_mib for m in machines]),
        nics=_column([len(m.nics) for m in machines]),
        max_pods=_column([m.max_pods for m in machines]),
        accelerators=_count_accelerators(machines),
        tie=_name_order(machines) if tie is None else np.asarray(tie, dtype=np.int32),
        row={m.name: i for i, m in enumerate(machines)},
        generation=generation,
        resources=_resources(machines),
    )


def _column(values: list[int]) -> NDArray[np.int64]:
    return np.array(values, dtype=np.int64)


def _name_order(machines: tuple[NodeTopology, ...]) -> NDArray[np.int32]:
    """Rank the nodes by name, which renumbering a fleet does not change."""
    order = sorted(range(len(machines)), key=[machine.name for machine in machines].__getitem__)
    rank = np.empty(len(machines), dtype=np.int32)
    rank[order] = np.arange(len(machines), dtype=np.int32)
    return rank


def _count_accelerators(machines: tuple[NodeTopology, ...]) -> dict[str, NDArray[np.int64]]:
    """Count the other accelerators of every node by kind."""
    lists = {id(m.accelerators): m.accelerators for m in machines}  # equal nodes share one, of up to a thousand slices
    counts = {key: Counter(a.kind for a in own) for key, own in lists.items()}
    kinds = sorted(set().union(*counts.values()))
    return {kind: _column([counts[id(m.accelerators)].get(kind, 0) for m in machines]) for kind in kinds}


def _resources(machines: tuple[NodeTopology, ...]) -> dict[str, NDArray[np.int64]]:
    """Return the amounts of every other resource that some node has."""
    amounts: dict[str, list[int]] = {}
    for row, machine in enumerate(machines):
        for name, amount in machine.resources:
            if name not in amounts:
                amounts[name] = [requests.unstated(name)] * len(machines)
            amounts[name][row] = amount
    return {name: _column(column) for name, column in amounts.items()}
