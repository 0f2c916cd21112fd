"""Which nodes have a fault, and which had one lately. Such a node often fails again soon after its repair."""

from collections.abc import Collection
from dataclasses import dataclass, field

from scheduler.core.snapshot import fleet_caches, topologies

REPAIR_MEMORY_S = 30 * 86_400.0
"""How long a node is used last after its repair. In the InfiniteHBD trace, 43 % fail again within this time."""


@fleet_caches.cache_per_topology(1)
def _count_accelerator_nodes(fleet: topologies.Topology) -> int:
    """Return the number of nodes that have GPUs or other accelerators."""
    return sum(bool(node.gpus or node.accelerators) for node in fleet.nodes)


@fleet_caches.cache_per_topology(1)
def _group_nodes_by_gpu_model(fleet: topologies.Topology) -> list[set[str]]:
    """Return the nodes of each GPU model. An agent that misreads a model does so on all of them."""
    by_model: dict[str, set[str]] = {}
    for node in (node for node in fleet.nodes if node.gpus):
        by_model.setdefault(node.gpus[0].model.name, set()).add(node.name)
    return list(by_model.values())


@dataclass(slots=True, eq=False)
class NodeFaults:
    """The health signals that fire on each node, and the times of recent repairs.

    Attributes
    ----------
    _firing : dict of signal to dict of node to bool
        The value says whether the signal has been widespread while it fired there, so that its end is no repair.
    """

    signals: dict[str, tuple[str, ...]] = field(default_factory=dict)
    repaired_at: dict[str, float] = field(default_factory=dict)
    _firing: dict[str, dict[str, bool]] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.signals or self.repaired_at)

    def copy(self) -> NodeFaults:
        firing = {signal: dict(nodes) for signal, nodes in self._firing.items()}
        return NodeFaults(dict(self.signals), dict(self.repaired_at), firing)

    def set_health_signals(
        self,
        node: str,
        signals: tuple[str, ...],
        ended_failure_signals: Collection[str],
        fleet: topologies.Topology,
        now: float,
    ) -> None:
        """Replace a node's active health alerts with `signals`, and record a repair if one of its own failures ended.

        `ended_failure_signals` names the ended signals that were failures.
        """
        if any(self.fires_on_node_and_never_widespread(signal, node) for signal in ended_failure_signals):
            self.repaired_at = self.recent_repair_times(now) | {node: now}
        for signal in set(self.signals.pop(node, ())).difference(signals):
            del self._firing[signal][node]
        if signals:
            self.signals[node] = signals
        for signal in signals:
            nodes, was_widespread = self._firing.setdefault(signal, {}), self.is_signal_widespread(signal, fleet)
            nodes.setdefault(node, was_widespread)
            if not was_widespread and self.is_signal_widespread(signal, fleet):
                self._firing[signal] = dict.fromkeys(nodes, True)

    def set_last_repair_time(self, node: str, at: float | None) -> None:
        """Set the time of a node's last repair, or forget it."""
        if at is None:
            self.repaired_at.pop(node, None)
        else:
            self.repaired_at[node] = at

    def nodes_with_signal(self, signal: str) -> Collection[str]:
        return self._firing.get(signal, {}).keys()

    def fires_on_node_and_never_widespread(self, signal: str, node: str) -> bool:
        """Return whether a health signal fires on a node, and has not been a probable false alarm since it began there.

        A signal is a probable false alarm while it fires on too many nodes; see `is_signal_widespread`.
        """
        return not self._firing.get(signal, {}).get(node, True)

    def is_signal_widespread(self, signal: str, fleet: topologies.Topology) -> bool:
        """Return whether a signal fires on so many nodes that its source is more likely at fault than they are."""
        firing, nodes = self._firing.get(signal, {}).keys(), _count_accelerator_nodes(fleet)
        if len(firing) <= 2:
            return 2 * len(firing) > nodes
        return 3 * len(firing) > nodes or any(
            len(pool) > 2 and firing >= pool for pool in _group_nodes_by_gpu_model(fleet)
        )

    def widespread_signals(self, fleet: topologies.Topology) -> set[str]:
        """Return the health signals that fire on so many nodes that they are probably false alarms."""
        return {signal for signal in self._firing if self.is_signal_widespread(signal, fleet)}

    def non_widespread_signals_of(self, node: str, fleet: topologies.Topology) -> list[str]:
        """Return a node's health signals, except those on so many nodes that they are probably false alarms."""
        return [signal for signal in self.signals.get(node, ()) if not self.is_signal_widespread(signal, fleet)]

    def faulty_nodes(self, fleet: topologies.Topology) -> set[str]:
        """Return the nodes with a health signal, ignoring signals on so many nodes that they are probably false alarms."""
        return {
            node for signal in self._firing.keys() - self.widespread_signals(fleet) for node in self._firing[signal]
        }

    def recent_repair_times(self, now: float) -> dict[str, float]:
        """Return, by node, the times of the repairs within the last `REPAIR_MEMORY_S` seconds."""
        return {node: at for node, at in self.repaired_at.items() if now < at + REPAIR_MEMORY_S}
