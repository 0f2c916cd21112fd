"""Acts on the health of nodes: informs the decision machine, excludes faulty nodes, and records Events."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field

from scheduler.controller.messages import health_messages
from scheduler.controller.writer.kubernetes_events import Reason, Subject
from scheduler.core.gang import events
from scheduler.core.model.advance_reservations import AdvanceReservation
from scheduler.inputs.cluster.fleet import STOPPING
from scheduler.inputs.cluster.health import monitors, returning_nodes
from scheduler.programs.service.loop import decisions

MAINTENANCE_S = 4 * 3600.0
"""How long announced maintenance is taken to last. A notice names no end, and may be left behind."""


@dataclass(slots=True, eq=False)
class HealthUpdates:
    """The leader's step for node health.

    Attributes
    ----------
    unsaved : Event
        Set when the monitor's records may have changed.
    """

    core: decisions.Decisions
    monitor: monitors.HealthMonitor
    unsaved: asyncio.Event = field(default_factory=asyncio.Event)
    _widespread: set[str] = field(default_factory=set)
    _notices: dict[str, int] = field(default_factory=dict)
    _removed: dict[str, returning_nodes.RemovedPods] = field(default_factory=dict)

    def begin(self, records: Mapping[str, monitors.Record], now: float) -> None:
        for event in self.monitor.begin(records):
            self.core.decide(event, now)

    def next_due(self, now: float) -> float:
        next_change = min(self.monitor.next_change, self.core.cache.kubelets.next_change)
        next_change = min(next_change, self.monitor.returning.next_change())
        return now + max(1.0, next_change - self.core.wall_clock())

    def notices(self) -> list[AdvanceReservation]:
        """Return one reservation for each time of announced maintenance. No Reservation object can have such a name."""
        by_time: dict[int, list[str]] = {}
        for node, at in sorted(self._notices.items()):
            by_time.setdefault(at, []).append(node)
        return [
            AdvanceReservation(f"maintenance:{at}", float(at), at + MAINTENANCE_S, domains=tuple(nodes), notice=True)
            for at, nodes in sorted(by_time.items())
        ]

    def excluded(self) -> dict[str, list[str]]:
        """Return the nodes that get no new gang because of their health, each with the evidence."""
        return {node: found for node in sorted(self.core.machine.faults.signals) if (found := self._evidence(node))}

    def hinted(self) -> dict[str, list[str]]:
        """Return the other nodes on which signals fire. They are used last."""
        firing = sorted(self.core.machine.faults.signals.items())
        return {node: list(signals) for node, signals in firing if not self._evidence(node)}

    def update(self, now: float) -> bool:
        """Handle the changes since the last call, and return whether the `notices` are among them."""
        faults, fleet = self.core.machine.faults, self.core.compiled.topology
        self.update_returning_nodes()
        follows, nodes = self.monitor.update(fleet, faults)
        for event in follows:
            self.core.decide(event, now)
        changed = {event.node for event in follows if isinstance(event, events.NodeSignalsChanged)}
        before, self._widespread = self._widespread, faults.widespread_signals(fleet)
        for signal in sorted(before ^ self._widespread):
            changed.update(firing := faults.nodes_with_signal(signal))
            failed = [node for node in firing if self.monitor.has_failed(node, signal)]
            if failed and signal in self._widespread:
                self._record(min(failed), Reason.HEALTH_SIGNAL_IGNORED, health_messages.widespread(signal, firing))
        for node in sorted(changed):
            self._apply(node)
        for row in (fleet.row[node] for node in sorted(nodes | changed) if node in fleet.row):
            for placed in self.core.machine.placed_gangs.on_node(row):
                if gang := self.core.registry.gangs.get(placed.gang.name):
                    self.core.registry.look_again(gang)
        if follows or nodes or self.monitor.misaligned:
            self.unsaved.set()
        while self.monitor.misaligned:
            pod = self.monitor.misaligned.pop()
            self._record(pod.node, Reason.TOPOLOGY_MANAGER_REJECTED, health_messages.misaligned(pod.node))
        if announced := self._notices != self.monitor.notices:
            self._notices = dict(self.monitor.notices)
        return announced

    def update_returning_nodes(self) -> None:
        """Exclude the nodes on which force-deleted pods may still be running, and end that once they have stopped."""
        returning, before = self.monitor.returning, self._removed
        returning.expire(self.core.wall_clock())
        if returning.removed != before:
            self._removed = dict(returning.removed)
            self.unsaved.set()
            for node in sorted(before.keys() ^ self._removed.keys()):
                self._exclude(node)

    def _exclude(self, node: str) -> None:
        why = health_messages.state(self._evidence(node)) or STOPPING * (node in self._removed)
        if self.core.cache.live.set_faulty(node, why):
            self.core.cache.pending.mark_fleet()

    def _evidence(self, node: str) -> list[str]:
        obeyed = self.core.machine.faults.non_widespread_signals_of(node, self.core.compiled.topology)
        return [signal for signal in obeyed if self.monitor.table[signal] == "exclude"]

    def _apply(self, node: str) -> None:
        obeyed = self.core.machine.faults.non_widespread_signals_of(node, self.core.compiled.topology)
        excluding = self._evidence(node)
        self._exclude(node)
        if failed := excluding or [signal for signal in obeyed if self.monitor.has_failed(node, signal)]:
            self._record(node, Reason.NODE_UNHEALTHY, health_messages.node(node, failed, bool(excluding)))

    def _record(self, node: str, reason: Reason, text: str) -> None:
        self.core.executor.recorder.record(Subject("v1", "Node", "", node, node), reason, text)
