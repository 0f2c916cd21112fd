"""Follows Nodes and pods, and turns changes of their health into events for the decision machine."""

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from scheduler.common.apiserver import timestamps
from scheduler.core.gang import events
from scheduler.core.gang.parts import node_faults
from scheduler.core.model import health_signals
from scheduler.core.snapshot import topologies
from scheduler.inputs.cluster import caches, informer_store, subscriptions, topology_managers
from scheduler.inputs.cluster.health import node_signals, returning_nodes, start_failures
from scheduler.inputs.objects import nodes, pod_health, pods

BLIP_S = 20.0
"""A node that is not ready for less than this has not failed. A kubelet's restart takes a few seconds."""

PLUGIN_RESTART_S = 330.0
"""For how long a stopped device plugin looks like the loss of all devices.

After five minutes and its next report, the kubelet has withdrawn the capacity too. That of unhealthy devices stays.
"""

OF_STARTS = (health_signals.START_FAILED, health_signals.STARTS_KEEP_FAILING)


@dataclass(frozen=True, slots=True)
class Record:
    """What the next leader cannot read from a Node. It holds while the Node has this `uid` and `faults_cleared`.

    `failed_at` is the last Unix time at which the node was seen faulty, or 0. `evidence` has the fatal reasons that its
    conditions may no longer show. `rejection` is the last one by its Topology Manager. `removed` is set while pods
    that Muster has force-deleted may still be running.
    """

    uid: str
    faults_cleared: str = ""
    failed_at: float = 0.0
    starts: start_failures.Failures | None = None
    evidence: tuple[str, ...] = ()
    rejection: topology_managers.Rejection | None = None
    removed: returning_nodes.RemovedPods | None = None


@dataclass(slots=True, eq=False)
class HealthMonitor:
    """Reads the health signals of the GPU nodes that have changed.

    Attributes
    ----------
    notices : dict of node to Unix time
        The announced maintenance that acts as a Reservation.
    misaligned : list of Pod
        The pods that a Topology Manager has rejected, until they are reported.
    _all_lost_at : dict of node to Unix time
        The nodes on which no device of some resource is allocatable, and from when on that is a fault.
    _counts_from : dict of node to dict of signal to Unix time
        The signals that fire, and from when on each is a failure. It never is if it began on a node out of service.
    _dirty : dict of node to Node or None
        The nodes to read again, with their earlier state.
    _without_gpus : set of node
        Nodes whose signals matter once they have GPUs.
    """

    cache: caches.ClusterCache
    table: health_signals.SignalActions
    wall_clock: Callable[[], float]
    notices: dict[str, int] = field(default_factory=dict)
    starts: start_failures.StartFailures = field(default_factory=start_failures.StartFailures)
    next_change: float = math.inf
    misaligned: list[pods.Pod] = field(default_factory=list)
    _counts_from: dict[str, dict[str, float]] = field(default_factory=dict)
    _all_lost_at: dict[str, float] = field(default_factory=dict)
    _evidence: dict[str, tuple[str, ...]] = field(default_factory=dict)
    _dirty: dict[str, nodes.Node | None] = field(default_factory=dict)
    _without_gpus: set[str] = field(default_factory=set)
    _fleet: topologies.Topology | None = None
    returning: returning_nodes.ReturningNodes = field(init=False)

    def __post_init__(self) -> None:
        self.returning = returning_nodes.ReturningNodes(self.cache)

    def begin(self, records: Mapping[str, Record]) -> Iterator[events.Event]:
        """Start to follow the cluster, and yield the events that restore an earlier leader's records."""
        self.cache.listen(self._take)
        self._touch(*(name for _, name in self.cache.store["nodes"]))
        for pod in filter(_has_started, self.cache.store["pods"].values()):
            self.starts.add_start(pod.node, pod.template_digest)
        for name, record in sorted(records.items()):
            node = self.cache.live.node(name)
            if node is not None and (node.uid, node.faults_cleared) == (record.uid, record.faults_cleared):
                self._evidence[name] = record.evidence
                if record.starts:
                    self.starts.restore(name, record.starts)
                if record.removed:
                    self.returning.removed[name] = record.removed
                if record.rejection:
                    self._remember(name, record.rejection)
                if record.failed_at:
                    yield events.LastRepairChanged(name, max(0.0, self.wall_clock() - record.failed_at))
        for pod in (pod for pod in self.cache.store["pods"].values() if pod.is_misaligned):
            last, at = self.cache.kubelets.rejections.get(pod.node), timestamps.seconds(pod.started or pod.created)
            if at > max(last.at if last else 0.0, self.wall_clock() - topology_managers.CAUTION_S):
                self._follow_rejection(pod, at)  # No leader has seen it.

    def records(self, faults: node_faults.NodeFaults, now: float) -> dict[str, Record]:
        """Return what to save for the next leader. `now` is on the machine's clock."""
        today = self.wall_clock()
        failed_at = {name: at - now + today for name, at in faults.recent_repair_times(now).items()}
        for name, signals in self._counts_from.items():
            if any(
                since < math.inf and faults.fires_on_node_and_never_widespread(signal, name)
                for signal, since in signals.items()
            ):
                failed_at[name] = today
        rejections = self.cache.kubelets.rejections
        names = sorted({*failed_at, *self.starts.nodes, *self._evidence, *rejections, *self.returning.removed})
        return {
            node.name: Record(
                node.uid,
                node.faults_cleared,
                round(failed_at.get(node.name, 0)),
                self.starts.nodes.get(node.name),
                self._evidence.get(node.name, ()),
                rejections.get(node.name),
                self.returning.removed.get(node.name),
            )
            for node in filter(None, map(self.cache.live.node, names))
        }

    def has_failed(self, node: str, signal: str) -> bool:
        """Return whether a signal fires on a node, and is no part of its start or of planned work."""
        return signal in OF_STARTS or self._counts_from.get(node, {}).get(signal, math.inf) < math.inf

    def update(self, fleet: topologies.Topology, faults: node_faults.NodeFaults) -> tuple[list[events.Event], set[str]]:
        """Return the events since the last call, and the nodes with a present or ended signal that were read again."""
        today, earlier, self._fleet = self.wall_clock(), self._fleet or fleet, fleet
        if earlier is not fleet:
            self._touch(*self._without_gpus)
        if self.next_change <= today:
            self._touch(*self.starts.nodes, *self._all_lost_at)
            self.starts.expire(today)
        if self.cache.kubelets.next_change <= today:
            self.cache.kubelets.advance(today)
            self.cache.gangs.announce(subscriptions.KUBELET_REJECTIONS)
        dirty, self._dirty = self._dirty, {}
        follows, unwell = list[events.Event](), {name for name in dirty if name in self._counts_from}
        for name, before in sorted(dirty.items()):
            node = self.cache.live.node(name)
            if node is None or (before and (before.uid, before.faults_cleared) != (node.uid, node.faults_cleared)):
                self.starts.forget(name)
                self._evidence.pop(name, None)
                if name in self.cache.kubelets.rejections:
                    self._remember(name, None)
                if name in self._counts_from:
                    self._counts_from[name] = dict.fromkeys(self._counts_from[name], math.inf)
                if name in faults.repaired_at:
                    follows.append(events.LastRepairChanged(name))
            # A new leader finds a node already down or cordoned for the fault that its predecessor has recorded.
            resumed = before is node and name in faults.repaired_at
            served = bool(
                before and before.ready and not node_signals.is_worked_on(before) and _has_gpus(earlier, name)
            )
            follows += self._changes(name, self._read(name, fleet, today), resumed or served, today)
        if dirty:
            losses = (at for at in self._all_lost_at.values() if at > today)
            self.next_change = min([self.starts.next_change(today), *losses])
        return follows, unwell | {name for name in dirty if name in self._counts_from or name in self.starts.nodes}

    def _read(self, name: str, fleet: topologies.Topology, today: float) -> list[str]:
        """Return the signals of a node, and update its notice."""
        self._without_gpus.discard(name)
        self.notices.pop(name, None)
        all_lost_at = self._all_lost_at.pop(name, today + PLUGIN_RESTART_S)
        if (node := self.cache.live.node(name)) is None:
            return []
        found = {
            *node_signals.of(node, self.cache.indexed.on_node(name), self.table),
            *self.starts.signals(name, today),
        }
        if evidence := node_signals.lasting_evidence(node, self.table, sorted({*found, *self._evidence.pop(name, ())})):
            self._evidence[name] = evidence
            found.update(evidence)
        if node.ready and 0 in node_signals.degraded(node).values():
            self._all_lost_at[name] = all_lost_at
            if all_lost_at <= today:
                found.add(health_signals.UNHEALTHY_GPUS)
        notice = min(node_signals.announced_times(node, self.table, ("maintenance",)).values(), default=0)
        if (found or notice) and not (_has_gpus(fleet, name) or name in self._counts_from):
            self._without_gpus.add(name)
            return []
        if notice and name in fleet.row:
            self.notices[name] = notice
        return node_signals.in_force(node, self.table, found)

    def _changes(self, name: str, signals: list[str], in_service: bool, today: float) -> Iterator[events.Event]:
        before, node = self._counts_from.pop(name, {}), self.cache.live.node(name)

        def counts_from(signal: str) -> float:
            if (
                node is None
                or not in_service
                or signal in OF_STARTS
                or self.table[signal] in health_signals.PLANNED_WORK_ACTIONS
            ):
                return math.inf
            if signal != health_signals.NOT_READY:
                return today
            planned = {each: 0 for each in signals if self.table[each] in health_signals.PLANNED_WORK_ACTIONS}
            planned |= node_signals.announced_times(node, self.table, health_signals.PLANNED_WORK_ACTIONS)
            announced = any(at <= today for at in planned.values())
            return math.inf if announced or node_signals.is_worked_on(node) else today + BLIP_S

        if signals:
            self._counts_from[name] = {each: before[each] if each in before else counts_from(each) for each in signals}
        if signals != list(before):
            ended = (signal for signal, since in before.items() if signal not in signals and since <= today)
            repaired = node_signals.in_force(node, self.table, ended) if node else []
            yield events.NodeSignalsChanged(name, tuple(signals), tuple(repaired))

    def _touch(self, *names: str) -> None:
        for name in names:
            self._dirty.setdefault(name, self.cache.live.node(name))

    def _take(self, change: informer_store.Change) -> None:
        before, after = change.before, change.after
        if change.kind == "nodes":
            self._dirty.setdefault(change.key[1], before)
            if before and after and after.name in self.starts.nodes and node_signals.has_recovered(before, after):
                self._end_failed_starts(after.name)
        elif change.kind == "pods":
            if (before.unhealthy if before else ()) != (after.unhealthy if after else ()):
                self._touch(*(pod.node for pod in (before, after) if pod and pod.node))
            elif (
                before
                and before.plugin_devices
                and before.node in self._counts_from
                and (not after or after.is_finished_or_abandoned)
            ):
                self._touch(before.node)  # The healthy GPUs may now suffice for the other pods.
            if before and after and after.template_digest:
                self._follow_start(before, after)
            if after and after.is_misaligned and not (before and before.is_misaligned):
                self._follow_rejection(after, self.wall_clock())

    def _follow_rejection(self, pod: pods.Pod, at: float) -> None:
        if rejection := self.cache.kubelets.rejection_of(pod, at):
            self._remember(pod.node, rejection)
            self.misaligned.append(pod)

    def _remember(self, node: str, rejection: topology_managers.Rejection | None) -> None:
        self.cache.kubelets.remember(node, rejection, self.wall_clock())
        self.cache.gangs.announce(subscriptions.KUBELET_REJECTIONS)
        self.cache.gangs.mark_all()  # Before the first rejection, no gang has subscribed.

    def _follow_start(self, before: pods.Pod, pod: pods.Pod) -> None:
        """Record whether a fresh pod or container has started. Only Muster's own pods count against a node."""
        # A kubelet that restarts before its device plugin rejects the pods that were running.
        is_fresh = before.phase == "Pending" or before.start_error or pod.start_error in pod_health.NOT_STARTED
        if not is_fresh:
            return
        if _has_started(pod):
            self._end_failed_starts(pod.node)
            self._touch(*self.starts.add_start(pod.node, pod.template_digest))
        elif pod.start_error and not before.start_error and pod.ungated and not pod.deleting:
            node = self.cache.live.node(pod.node)
            if node is not None and not node_signals.is_worked_on(node):
                self._touch(*self.starts.add_failure(pod.node, pod.template_digest, self.wall_clock()))

    def _end_failed_starts(self, name: str) -> None:
        if name in self.starts.nodes:
            self._touch(name)
            if self.starts.forget(name) and health_signals.START_FAILED in self._counts_from.get(name, ()):
                self._counts_from[name][health_signals.START_FAILED] = 0.0


def _has_started(pod: pods.Pod) -> bool:
    return bool(pod.template_digest) and pod.phase in ("Running", "Succeeded") and not pod.start_error


def _has_gpus(fleet: topologies.Topology, name: str) -> bool:
    row = fleet.row.get(name)
    return row is not None and bool(fleet.nodes[row].gpus or fleet.nodes[row].accelerators)
