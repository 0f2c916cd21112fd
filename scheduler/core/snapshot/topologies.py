"""The static description of a cluster as arrays: its topology tree, node shapes and node capacities."""

import itertools
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import fabrics, requests
from scheduler.core.model.nodes import NodeTopology
from scheduler.core.snapshot import shapes, trees

type Columns = dict[str, NDArray[np.int64]]


@dataclass(frozen=True, slots=True, eq=False)
class Topology:
    """The cluster's nodes compiled into arrays. It is immutable and shared by all snapshots of one generation.

    Attributes
    ----------
    nodes : tuple of NodeTopology, length N
        The nodes in rank order, which is the row order of every array.
    shapes : tuple of NodeShape, length S
    shape : ndarray of int32, shape (N,)
        Index into `shapes`.
    gpus : ndarray of int32, shape (N,)
        Each node's GPU count. `width` is the maximum, and the second axis of per-GPU arrays.
    all_gpus : ndarray of uint32, shape (N,)
        Mask with one bit per GPU.
    cpu_milli, memory_mib, nics, max_pods : ndarray of int64, shape (N,)
    accelerators : dict of kind to ndarray of int64, shape (N,)
    resources : dict of name to ndarray of int64, shape (N,)
        Other countable node resources, such as extended resources.
    tie : ndarray of int32, shape (N,)
        Each node's rank in the content-derived order that breaks ties, a permutation of 0..N-1.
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
        return int(self.gpus.sum())

    def resource_capacity_by_node(self, name: str) -> NDArray[np.int64]:
        """Return each node's capacity of a resource. If no node lists it, `requests.default_node_capacity` gives the default."""
        amounts = self.resources.get(name)
        if amounts is None:
            amounts = np.full(len(self.nodes), requests.default_node_capacity(name), dtype=np.int64)
        return amounts


def compile_topology(source: fabrics.Fabric, generation: int = 0, tie: Sequence[int] | None = None) -> Topology:
    """Convert the graph of a cluster's topology domains and nodes into the arrays that placement reads.

    Parameters
    ----------
    generation : int
        The version number of the topology, by which caches are keyed.
    tie : sequence of int, optional
        Permutation of the nodes that breaks ties last; by default the order of the nodes' names.
    """
    machines = tuple(source.nodes())
    return _build_topology(
        trees.compile_tree(source), [each.name for each in machines], machines, None, generation, tie
    )


def recompile_reusing_unchanged_nodes(
    before: Topology | None, tree: trees.CompiledTree, machines: Mapping[str, NodeTopology], generation: int
) -> Topology:
    """Build the cluster's per-node arrays, copying unchanged nodes' entries from `before`, which only saves time."""
    names = list(map(tree.names.__getitem__, tree.vertex.tolist()))
    return _build_topology(tree, names, tuple(map(machines.__getitem__, names)), before, generation, None)


def previous_rows_of_unchanged_nodes(before: Topology, machines: Sequence[NodeTopology]) -> NDArray[np.intp]:
    """Return each machine's row in `before`, or -1 if the machine is new or has changed.

    Machines are compared by value, not identity, because a replay of a decision log reads each topology from a file.
    """
    same = map(_node_rows_by_object_id(before).get, map(id, machines), itertools.repeat(-1))
    rows = np.fromiter(same, dtype=np.intp, count=len(machines))
    for new in np.flatnonzero(rows < 0).tolist():
        old = before.row.get(machines[new].name)
        if old is not None and before.nodes[old] == machines[new]:
            rows[new] = old
    return rows


@lru_cache(maxsize=1)  # Called four times per topology change. `fleet_caches` would keep eight of these tables.
def _node_rows_by_object_id(fleet: Topology) -> dict[int, int]:
    return dict(zip(map(id, fleet.nodes), itertools.count()))


def first_gpu_model_by_node_shape(fleet: Topology) -> list[str | None]:
    """Return the model of the first GPU of each distinct node hardware layout, or None for a layout without GPUs."""
    return [shape.machine.gpus[0].model.name if shape.gpus else None for shape in fleet.shapes]


def first_gpu_model_by_node(fleet: Topology) -> NDArray[np.str_]:
    """Return the model of the first GPU of each node, "" for a node without GPUs."""
    return np.array([name or "" for name in first_gpu_model_by_node_shape(fleet)], dtype=np.str_)[fleet.shape]


def changed_node_names(before: Topology, after: Topology) -> set[str]:
    """Return the names of the nodes that were added, removed or changed."""
    changed = np.flatnonzero(previous_rows_of_unchanged_nodes(before, after.nodes) < 0).tolist()
    return {after.nodes[row].name for row in changed} | (before.row.keys() - after.row.keys())


@dataclass(frozen=True, slots=True, eq=False)
class _IncrementalColumnBuilder:
    """Builds a topology's per-node arrays from those of the previous topology, reading only new or changed nodes.

    Attributes
    ----------
    before : Topology or None
        The previous topology. Without one, all nodes are new.
    source : ndarray of intp, shape (N,)
        Each node's index in `before`, or -1 if it is new or has changed.
    new : list of NodeTopology
        The nodes whose `source` is -1.
    """

    before: Topology | None
    source: NDArray[np.intp]
    new: list[NodeTopology]

    def build_column(
        self,
        get_previous_column: Callable[[Topology], NDArray[np.integer] | None],
        read_node_value: Callable[[NodeTopology], int],
        default: int = 0,
    ) -> NDArray[np.int64]:
        """Return one value per node, from the previous column if the node is unchanged, else from `read_node_value`.

        If there is no previous column, the unchanged nodes get `default`.
        """
        values = np.full(len(self.source), default, dtype=np.int64)
        if self.before is not None and (old := get_previous_column(self.before)) is not None:
            values[self.source >= 0] = old[self.source[self.source >= 0]]
        values[self.source < 0] = [read_node_value(machine) for machine in self.new]
        return values


def _build_topology(
    tree: trees.CompiledTree,
    names: list[str],
    machines: tuple[NodeTopology, ...],
    before: Topology | None,
    generation: int,
    tie_break_ranks: Sequence[int] | None,
) -> Topology:
    source = previous_rows_of_unchanged_nodes(before, machines) if before else np.full(len(machines), -1)
    splice = _IncrementalColumnBuilder(before, source, [machines[row] for row in np.flatnonzero(source < 0).tolist()])
    known = splice.build_column(lambda old: old.shape, lambda _: -1)
    table, shape = shapes.regroup_nodes_by_hardware(machines, before.shapes if before else (), known)
    gpus = np.array([each.gpus for each in table], dtype=np.int32)[shape]
    return Topology(
        tree=tree,
        nodes=machines,
        shapes=table,
        shape=shape,
        gpus=gpus,
        all_gpus=((np.uint64(1) << gpus.astype(np.uint64)) - np.uint64(1)).astype(np.uint32),
        width=max(1, int(gpus.max(initial=0))),
        cpu_milli=splice.build_column(lambda old: old.cpu_milli, lambda machine: machine.cpu_milli),
        memory_mib=splice.build_column(lambda old: old.memory_mib, lambda machine: machine.memory_mib),
        nics=np.array([len(each.machine.nics) for each in table], dtype=np.int64)[shape],
        max_pods=splice.build_column(lambda old: old.max_pods, lambda machine: machine.max_pods),
        accelerators=_accelerator_counts_by_kind(splice),
        tie=_rank_by_name(names) if tie_break_ranks is None else np.asarray(tie_break_ranks, dtype=np.int32),
        row=dict(zip(names, itertools.count())),
        generation=generation,
        resources=_extra_resource_capacities(splice, machines),
    )


def _rank_by_name(names: list[str]) -> NDArray[np.int32]:
    """Return each node's rank in name order, which does not depend on the order of the rows."""
    rank = np.empty(len(names), dtype=np.int32)
    rank[sorted(range(len(names)), key=names.__getitem__)] = np.arange(len(names), dtype=np.int32)
    return rank


def _accelerator_counts_by_kind(column_builder: _IncrementalColumnBuilder) -> Columns:
    """Return, for each kind of non-GPU accelerator, its count on every node."""
    # Identical nodes share one tuple, which can have a thousand slices.
    lists = {id(m.accelerators): m.accelerators for m in column_builder.new}
    counts = {key: Counter(a.kind for a in own) for key, own in lists.items()}

    def column(kind: str) -> NDArray[np.int64]:
        return column_builder.build_column(
            lambda old: old.accelerators.get(kind), lambda machine: counts[id(machine.accelerators)][kind]
        )

    before = column_builder.before.accelerators if column_builder.before else ()
    return {kind: own for kind in sorted(set(before).union(*counts.values())) if (own := column(kind)).any()}


def _extra_resource_capacities(column_builder: _IncrementalColumnBuilder, machines: Sequence[NodeTopology]) -> Columns:
    """Return the per-node capacities of each additional resource (not CPU, memory or devices) that any node lists."""

    def column(name: str) -> NDArray[np.int64]:
        unstated = requests.default_node_capacity(name)
        return column_builder.build_column(
            lambda old: old.resources.get(name), lambda machine: dict(machine.resources).get(name, unstated), unstated
        )

    def is_stated(name: str, amounts: NDArray[np.int64]) -> bool:
        return bool((amounts != requests.default_node_capacity(name)).any()) or any(
            name in dict(m.resources) for m in machines
        )

    before = column_builder.before.resources if column_builder.before else ()
    names = {name for machine in column_builder.new for name, _ in machine.resources}.union(before)
    return {name: own for name in sorted(names) if is_stated(name, own := column(name))}
