"""Which nodes and GPUs are out of service, and why."""

from collections.abc import Set
from dataclasses import dataclass, field
from typing import Literal

from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs, node_constraints
from scheduler.core.snapshot import snapshots, topologies

Outage = Literal["cordoned", "failed"]

ONLY_CORDONED = frozenset[Outage]({"cordoned"})

type Gpu = tuple[str, int]
"""The name of a node, and the index of a GPU on it."""


@dataclass(slots=True, eq=False)
class NodeHealth:
    """The cordoned and failed nodes, and the failed and tainted GPUs. `ClusterCapacity` applies them to its snapshot.

    Attributes
    ----------
    entrances : dict of str to tuple of Taint
        Cordoned nodes that still accept pods which tolerate these taints by key.
    tainted_gpus : set of Gpu
        The GPUs that count as failed as soon as no gang uses them.
    """

    down: dict[str, frozenset[Outage]] = field(default_factory=dict)
    entrances: dict[str, tuple[node_constraints.Taint, ...]] = field(default_factory=dict)
    failed_gpus: set[Gpu] = field(default_factory=set)
    tainted_gpus: set[Gpu] = field(default_factory=set)

    def copy(self) -> NodeHealth:
        return NodeHealth(dict(self.down), dict(self.entrances), set(self.failed_gpus), set(self.tainted_gpus))

    def is_down(self, node: str, why: Outage) -> bool:
        return why in self.down.get(node, ())

    def set_node_outage(self, node: str, outage: Outage, down: bool) -> None:
        """Add or remove one reason for which a node is out of service."""
        before = self.down.pop(node, frozenset())
        if outages := before | {outage} if down else before - {outage}:
            self.down[node] = outages

    def set_cordon_taints(self, node: str, taints: tuple[node_constraints.Taint, ...]) -> bool:
        """Record which taints a pod must tolerate to use a cordoned node; return whether they have changed."""
        before = self.entrances.pop(node, ())
        if taints:
            self.entrances[node] = taints
        return before != taints

    def cordoned_nodes_tolerated_by(self, gang: gangs.Gang) -> list[str]:
        """Return the cordoned nodes that all the gang's pods may use."""
        return [
            node
            for node, taints in self.entrances.items()
            if self.down.get(node) == ONLY_CORDONED
            and all(
                pod.nodes.tolerates_unschedulable_node(taints)
                for role in gang.roles
                for pod in (role.request, *role.request.alternatives)
            )
        ]

    def set_gpu_failed(self, node: str, gpu: int, failed: bool) -> None:
        if failed:
            self.failed_gpus.add((node, gpu))
        else:
            self.failed_gpus.discard((node, gpu))

    def taint_gpu(self, node: str, gpu: int) -> None:
        """Record that a GPU is to count as failed as soon as no gang uses it."""
        self.tainted_gpus.add((node, gpu))

    def untaint_gpu(self, node: str, gpu: int) -> None:
        self.tainted_gpus.discard((node, gpu))

    def tainted_gpus_in_use(self) -> set[Gpu]:
        """Return the tainted GPUs that a gang still uses, and that will count as failed once they are freed."""
        return self.tainted_gpus - self.failed_gpus

    def nodes_with_tainted_gpus_in_use(self) -> set[str]:
        """Return the nodes with a tainted GPU that a gang still uses."""
        return {node for node, _ in self.tainted_gpus_in_use()}

    def apply_outages_to_snapshot(self, snapshot: snapshots.Snapshot, nodes: bool = True) -> None:
        """Mark the failed GPUs in `snapshot` and, if `include_node_outages`, the cordoned and failed nodes."""
        rows = snapshot.topology.row
        for node, gpu in sorted(self.failed_gpus):
            snapshot.set_gpu_failed(rows[node], gpu, True)
        for node in sorted(self.down) if nodes else ():
            snapshot.set_schedulable(rows[node], False)

    def translate_to_new_topology(
        self, before: topologies.Topology, after: topologies.Topology, changed_nodes: Set[str]
    ) -> None:
        """Translate the GPU indexes of `changed_nodes` to a new topology, and forget what it no longer has."""
        rows = after.row
        for gpus in (self.failed_gpus, self.tainted_gpus):
            for name in sorted(
                {name for name, _ in gpus if name in changed_nodes and name in before.row and name in rows}
            ):
                place = gang_allocations.map_old_to_new_gpu_indexes(
                    before.nodes[before.row[name]], after.nodes[rows[name]]
                )
                own = {gpu for node, gpu in gpus if node == name}
                gpus -= {(name, gpu) for gpu in own}
                gpus |= {(name, place.get(gpu, gpu)) for gpu in own}
            gpus &= {(node, gpu) for node, gpu in gpus if node in rows and gpu < after.gpus[rows[node]]}
        self.down = {node: why for node, why in self.down.items() if node in rows}
