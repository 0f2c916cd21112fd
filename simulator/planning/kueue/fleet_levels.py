"""Maps the node labels that Kueue's Topologies name to the levels and domains of a fleet."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from scheduler.core.model import fabrics, levels
from scheduler.core.snapshot import topologies
from simulator.planning.kueue import objects


def labels_of(setup: objects.Setup) -> tuple[str, ...]:
    """Return the labels that are levels, coarsest first: those of Topologies, those that pods ask for, and the usual ones."""
    orders = [flavor.levels or () for flavor in setup.flavors.values()]
    known = {label for order in orders for label in order}
    several = (*setup.workloads, *(admitted.workload for admitted in setup.admitted))
    asked = {label for each in several for pods in each.pod_sets for label in pods.levels or ()}
    orders += [(label,) for label in sorted(asked - known)]
    return levels.merge_topology_label_orders(
        [[label for label in order if label != levels.HOSTNAME] for order in orders]
    )


@dataclass(slots=True, eq=False)
class FleetLevels:
    """Looks up a fleet's topology levels and domains by node label.

    Parameters
    ----------
    labels : sequence of str
        Labels by which the fleet was read.

    Attributes
    ----------
    unknown : dict
        Levels that pods asked for and no node has.
    """

    fleet: fabrics.Fabric
    topology: topologies.Topology
    labels: Sequence[str]
    unknown: dict[str, None] = field(default_factory=dict)
    _nodes: dict[str, dict[str, str]] = field(init=False)
    _hosts: dict[str, str] = field(init=False)
    _spelled: dict[str, str] = field(init=False)

    def __post_init__(self) -> None:
        self._nodes = {node.name: dict(node.labels) for node in self.fleet.nodes()}
        self._hosts = {node.get(levels.HOSTNAME, name): name for name, node in self._nodes.items()}
        used = self.used
        if levels.NVLINK_LEVEL in self.fleet.levels:
            used |= {levels.CLIQUE}
        self._spelled = levels.level_names_by_spelling(
            levels.level_names_by_label([label for label in self.labels if label in used])
        )

    @property
    def used(self) -> frozenset[str]:
        """Return the labels that some node has; none where the fleet does not come from a cluster."""
        return frozenset(label for own in self._nodes.values() for label in own)

    def level(self, label: str) -> str:
        """Return the level that a label stands for, "" if the fleet has none."""
        if not label:
            return ""
        plain = label.rpartition("/")[2].removeprefix("topology-")
        level = next((name for name in (self._spelled.get(label), plain) if name in self.fleet.levels), None)
        if level is None:
            self.unknown[label] = None
        return level or ""

    def domain(self, labels: Sequence[tuple[str, str]]) -> str:
        """Return the domain with these labels, "" if the fleet has none."""
        last, value = labels[-1]
        if last == levels.HOSTNAME:
            return self._hosts.get(value, value if value in self._nodes else "")
        index = self.topology.tree.level_index(self.level(last))
        wanted = set(labels)
        for row, node in enumerate(self.topology.nodes):
            if index is not None and wanted <= self._nodes[node.name].items():
                return self.topology.tree.names[int(self.topology.tree.ancestor[index][row])]
        return ""

    def notes(self) -> Iterator[str]:
        """Yield what could not be kept to."""
        for label in self.unknown:
            yield (
                f"the fleet has no level {label}: pods that must share a domain of it may lie apart here; call a level"
                " of the Fleet like it, or give --fleet what kubectl get nodes -o json prints"
            )
