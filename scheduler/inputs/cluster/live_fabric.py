"""Keeps the fabric's graph up to date while nodes join, change and leave."""

from collections.abc import Mapping, Sequence

from scheduler.core.model import fabrics
from scheduler.core.model.nodes import NodeTopology
from scheduler.core.snapshot import trees


class LiveFabric(fabrics.Fabric):
    """A fabric in which a changed node touches only its own vertex and the domains above it.

    It always equals what `fabrics.build_from_domain_paths` builds from the nodes in name order, whatever the order of
    the changes.

    Attributes
    ----------
    tree : CompiledTree
        The compiled graph. It stays the same object until a node joins, leaves or changes its domains.
    """

    def __init__(self, levels: Sequence[str]) -> None:
        self._machines: dict[str, NodeTopology] = {}
        self._paths: Mapping[str, tuple[str, ...]] = {}
        self._first_node: dict[str, str] = {}
        self._parts: dict[str, trees.FlatSubtree] = {}
        empty = fabrics.build_from_domain_paths({}, {}, levels)
        super().__init__(empty.graph, empty.levels)
        self.tree = trees.compile_tree(self)

    def children(self, domain: str) -> list[str]:
        """Return the child domains, ordered by the lowest node name in each."""
        return sorted(self.graph.successors(domain), key=self._first_node.__getitem__)

    def follow(self, machines: Mapping[str, NodeTopology], paths: Mapping[str, tuple[str, ...]]) -> None:
        """Update the graph to hold the nodes of `paths`, whose names and domains must not conflict."""
        known, before = self._machines, self._paths
        changed = [
            name for name, path in paths.items() if known.get(name) is not machines[name] or before[name] != path
        ]
        moved = [
            name
            for name in changed
            if before.get(name) != paths[name]
            or fabrics.nvlink_domain_of_node(known[name]) != fabrics.nvlink_domain_of_node(machines[name])
        ]
        left = [known.pop(name) for name in (before.keys() - paths.keys()) | (before.keys() & moved)]
        touched = {domain for machine in left for domain in self._detach(machine.name)}
        for name in moved:
            touched.update(
                fabrics.add_node_under_domains(self.graph, name, machines[name], paths[name], self.levels[1:-1])
            )
        for name in changed:
            known[name] = self.graph.nodes[name]["topology"] = machines[name]
        self._paths = paths
        if left or moved:
            for domain in self._non_root_domains_finest_first(touched):
                below = map(self._first_node.__getitem__, self.graph.successors(domain))
                self._first_node[domain] = min(below, default=domain)
            for domain in self._update_edge_costs(touched, [machines[name] for name in moved], left):
                self._parts.pop(domain, None)
            self.tree = trees.compile_tree(self, self._parts)

    def _detach(self, node: str) -> tuple[str, ...]:
        """Remove a node and the domains that it leaves empty, and return its former path."""
        path = self.path_from_root(node)
        for vertex in reversed(path[1:]):
            if not self.graph.succ[vertex]:
                self.graph.remove_node(vertex)
                del self._first_node[vertex]
        return path
