"""Decides when the pods of gangs on an unreachable node are given up, so that their controllers can replace them.

No kubelet confirms the end of such a pod, and most controllers create no replacement before that. The evidence is the
NoExecute taint of Kubernetes' node lifecycle controller. The node may only be cut off, so the pod needs consent and
another place, unless the machine is known to be off. Every deadline follows from timestamps on the nodes, so a new
leader keeps to it.
"""

import enum
import math
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.actions import Decide, Step, WakeAt
from scheduler.controller.lifecycle.views.eviction import second_copies
from scheduler.controller.lifecycle.views.planning import plan_members
from scheduler.core.gang import effects, events
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.cluster.health import returning_nodes
from scheduler.inputs.objects import node_selection, nodes, pods, volumes
from scheduler.inputs.workloads import identities, observed_gangs, operators

REASON = effects.Eviction.NODE_UNREACHABLE

REMOVAL_LEAD_TIME_S = 3.0
"""How long before the end of its own toleration a pod is removed. Kubernetes' eviction would cost its Job a retry."""

OUTAGE_SHARE, OUTAGE_NODES = 0.55, 3
"""With this share and this number of unready nodes, Kubernetes by default takes a zone's failures for a network fault."""

EXCLUDE_DISRUPTION_LABEL = "node.kubernetes.io/exclude-disruption"
"""The label of nodes that Kubernetes leaves out of that count."""

RECENT_RETURN_S = 60.0
"""How long a node that has returned still counts towards an outage. The others need a moment to reconnect too."""

type HasPlace = Callable[[str, float, bool], bool]
"""See `spare_capacity.SpareCapacity`."""


class RemovalDelay(enum.Enum):
    """Why Muster has not removed a pod on an unreachable node."""

    DISABLED = enum.auto()
    """`--dead-node-after` is 0."""
    NO_CONSENT = enum.auto()
    """Kubernetes would start no second copy of it, and nobody has agreed to one."""
    UNDECLARED = enum.auto()
    """Kubernetes has not tainted the node for eviction."""
    TOLERATED = enum.auto()
    """Its own toleration for an unreachable node replaces the timeout."""
    OUTAGE = enum.auto()
    """So many nodes are not ready that Kubernetes has to evict it first."""
    IRREPLACEABLE = enum.auto()
    """Its work would be lost, so Kubernetes has to evict it first."""
    NO_PLACE = enum.auto()
    """Its replacement would not fit on free capacity, so it gets all the time that Kubernetes allows."""
    TIMEOUT = enum.auto()
    """The node has not been unreachable for long enough."""


@dataclass(frozen=True, slots=True)
class RemovalSchedule:
    """When a pod is removed, in Unix time, and why not sooner."""

    delay: RemovalDelay
    at: float = math.inf


@dataclass(slots=True, eq=False)
class LostPods:
    """Tracks the pods on unreachable nodes. It works by node, because a gang that has ended may still have such a pod.

    Attributes
    ----------
    after_s : float
        How long a node must have been unreachable, or 0 if no pod is ever removed.
    deletes_all : bool
        Whether the administrator has agreed to second copies.
    silent : set of str
        The nodes that have stopped reporting, or whose Node object is missing.
    _deleted : set of str
        Nodes that were deleted while they were silent, until their pods are gone. A ready node may register again, so
        its pods are left to Kubernetes' garbage collector, as are those that a new leader finds.
    next_due : float
        The loop time at which `request_due_removals` must run next, or infinity.
    """

    cache: caches.ClusterCache
    after_s: float
    deletes_all: bool
    wall_clock: Callable[[], float]
    next_due: float = field(default=-math.inf, init=False)
    silent: set[str] = field(default_factory=set, init=False)
    _deleted: set[str] = field(default_factory=set, init=False)
    _unreachable: set[str] = field(default_factory=set, init=False)
    _verdicts: dict[str, RemovalSchedule] = field(default_factory=dict, init=False)
    _requested: set[str] = field(default_factory=set, init=False)
    _interrupted: list[str] = field(default_factory=list, init=False)

    def __post_init__(self) -> None:
        store = self.cache.store
        self.silent = {node.name for node in store["nodes"].values() if node.silent or node.is_deleted}
        self._unreachable = {node.name for node in store["nodes"].values() if _is_unreachable_or_off(node)}
        self._interrupted = [pod.uid for pod in store["pods"].values() if pod.disrupted == REASON.value]
        self.cache.listen(self.handle_watch_event)

    def handle_watch_event(self, change: informer_store.Change) -> None:
        """Update the sets of unreachable nodes from a watch event, and evaluate their pods again if necessary."""
        if change.kind == "nodes":
            name, node = change.key[1], change.after
            is_deleted = node is None and ("nodes", change.key) not in self.cache.store.left_out
            if is_deleted and self.after_s and change.before is not None and change.before.silent:
                self._deleted.add(name)
                self.next_due = -math.inf
            elif node is not None:
                self._deleted.discard(name)
            (self.silent.add if node is not None and (node.silent or node.is_deleted) else self.silent.discard)(name)
            if change.after is not None and _is_unreachable_or_off(change.after):
                self._unreachable.add(name)
                self.next_due = -math.inf
            elif name in self._unreachable:
                self._unreachable.remove(name)
                self._requested.difference_update(pod.uid for pod in self.cache.indexed.on_node(name))
                self.next_due = -math.inf
        elif change.kind == "pods" and change.after is not None and change.after.node in self._unreachable:
            self.next_due = -math.inf

    def removal_schedule_of(self, pod: pods.Pod) -> RemovalSchedule:
        """Return when Muster will remove a pod whose node has stopped reporting, and why it does not do so sooner."""
        return (
            self._verdicts.get(pod.uid) or self._find_removal_exemption(pod) or RemovalSchedule(RemovalDelay.UNDECLARED)
        )

    def may_remove_when_node_is_off(self, pod: pods.Pod) -> bool:
        """Return whether Muster would remove a pod, regardless of its tolerations, once its node is out of service."""
        return bool(self.after_s) and self._is_pod_in_managed_gang(pod)

    def pods_awaiting_removal_consent(self) -> list[pods.Pod]:
        """Return the pods that stay on unreachable nodes until somebody agrees to their removal."""
        waiting = (uid for uid, each in self._verdicts.items() if each.delay is RemovalDelay.NO_CONSENT)
        return list(filter(None, map(self.cache.pod_of, waiting)))

    def request_due_removals(
        self, now: float, replacement_fits: HasPlace, returning_node_tracker: returning_nodes.ReturningNodes
    ) -> Step[None]:
        """Request the eviction of the lost pods that are due, and have the other gangs report why they are waiting."""
        if now < self.next_due:
            return
        today, before, lost = self.wall_clock(), self._verdicts, list(self._pods_on_unreachable_nodes())
        outages = self._zones_in_outage(today) if lost else set()
        self._verdicts, places = {}, dict[tuple[str, bool], bool]()
        for pod, node in lost:
            verdict = self._compute_removal_schedule(pod, node, _zone_of_node(node) in outages, today)
            has_begun = pod.deleting or pod.disrupted == REASON.value or pod.uid in self._requested
            if verdict.delay is RemovalDelay.TIMEOUT and not (node.is_off or has_begun):
                key, is_due = self._gang_key_of_pod(pod), verdict.at <= today
                if (key, is_due) not in places:
                    places[key, is_due] = replacement_fits(key, now, is_due)
                verdict = verdict if places[key, is_due] else self._removal_time_if_no_node_fits(node)
            if verdict.at <= today and not node.is_off:
                returning_node_tracker.note_removal(pod, node)
            self._verdicts[pod.uid] = verdict
        orphans = self._pods_on_deleted_nodes()
        self._deleted = {pod.node for pod in orphans}
        self._requested &= {*self._verdicts, *(pod.uid for pod in orphans)}
        due: dict[str, list[str]] = {}
        for pod in [*self._pop_interrupted_removals(), *orphans, *(pod for pod, _ in lost)]:
            gang, own = self.cache.gang_of(pod), self._verdicts.get(pod.uid)
            if gang is None or pod.uid in self._requested:
                continue
            if own is None or own.at <= today:
                self._requested.add(pod.uid)
                due.setdefault(gang.key, []).append(pod.uid)
            elif own != before.get(pod.uid):
                yield WakeAt(gang, now)
        # Consent, free capacity and the end of an outage change nothing on these nodes, so they have to be polled for.
        waits = [min(each.at - today, patience.RENEW_S) for each in self._verdicts.values() if each.at > today]
        self.next_due = now + min(waits, default=math.inf)
        for key, uids in due.items():
            yield Decide(events.EvictionRequested(key, REASON, pods=tuple(uids)))

    def _pods_on_unreachable_nodes(self) -> Iterator[tuple[pods.Pod, nodes.Node]]:
        for node in (self.cache.store["nodes"]["", name] for name in sorted(self._unreachable)):
            left = (pod for pod in self.cache.indexed.on_node(node.name) if pod.deleting or not pod.finished)
            yield from ((pod, node) for pod in left if self._is_pod_in_managed_gang(pod))

    def _pods_on_deleted_nodes(self) -> list[pods.Pod]:
        there = (pod for name in sorted(self._deleted) for pod in self.cache.indexed.on_node(name))
        return [pod for pod in there if (pod.deleting or not pod.finished) and self._is_pod_in_managed_gang(pod)]

    def _gang_key_of_pod(self, pod: pods.Pod) -> str:
        """Return the key of the gang that holds a pod's devices, which may be one stage of its workload."""
        gang = self.cache.gang_of(pod)
        return self.cache.plans.holders.get(pod.uid) or (gang.key if gang else "")

    def _pop_interrupted_removals(self) -> list[pods.Pod]:
        """Return, once, the pods that an earlier leader began to remove before their node returned.

        Their Job may have stopped tracking them, and would not see them finish.
        """
        begun, self._interrupted = filter(None, map(self.cache.pod_of, self._interrupted)), []
        return [pod for pod in begun if self.after_s and not (pod.deleting or pod.node in self._unreachable)]

    def _is_pod_in_managed_gang(self, pod: pods.Pod) -> bool:
        """Return whether Muster has placed a pod, or schedules the devices of its workload, as for a launcher."""
        if pod.ungated:
            return True
        gang = self.cache.gang_of(pod)
        return (
            gang is not None
            and self.cache.managed(pod.namespace)
            and self._gang_uses_muster_devices(identities.base(gang))
        )

    def _gang_uses_muster_devices(self, gang: observed_gangs.Identity) -> bool:
        """Return whether Muster has placed a pod of the gang, or has yet to place the devices of its templates."""
        members = self.cache.gangs.members(gang.key)
        if any(pod.ungated or pod.uid in self.cache.plans.planned for pod in members):
            return True
        if not operators.of(gang).has_templates or all(pod.has_devices for pod in members):
            return False
        try:  # A JobSet that restarts deletes its other pods, and then waits for this one.
            stages = operators.of(gang).build_gang_specs(gang, members, self.cache.gangs.objects)
        except ValueError:
            return False
        return any(part.claims for stage in stages for part in stage.parts)

    def _find_removal_exemption(self, pod: pods.Pod) -> RemovalSchedule | None:
        """Return why a pod is never removed from an unreachable node, or None if it may be removed."""
        if pod.tolerates_unreachable_s == math.inf:
            return RemovalSchedule(RemovalDelay.TOLERATED)
        if not self.after_s:
            return RemovalSchedule(RemovalDelay.DISABLED)
        has_begun = pod.disrupted == REASON.value
        if has_begun or second_copies.are_allowed(pod, self.cache, self.deletes_all):
            return None
        return RemovalSchedule(RemovalDelay.NO_CONSENT)

    def _removal_time_if_no_node_fits(self, node: nodes.Node) -> RemovalSchedule:
        """Return the postponed removal time for a pod whose replacement would not fit anywhere else."""
        wait_s = max(self.after_s, node_selection.DEFAULT_TOLERATION_S - REMOVAL_LEAD_TIME_S)
        return RemovalSchedule(RemovalDelay.NO_PLACE, timestamps.seconds(node.unreachable_since) + wait_s)

    def _compute_removal_schedule(
        self, pod: pods.Pod, node: nodes.Node, is_outage: bool, wall_time: float
    ) -> RemovalSchedule:
        """Return when a pod on an unreachable node is to be removed, and why not sooner. `wall_time` is the Unix time."""
        is_irreplaceable = plan_members.is_lost_for_good(pod) and not pod.deleting
        if node.is_off and self.may_remove_when_node_is_off(
            pod
        ):  # A machine that was only shut down may restart an irreplaceable pod.
            waits = is_irreplaceable and not node.out_of_service
            return (
                RemovalSchedule(RemovalDelay.IRREPLACEABLE)
                if waits
                else RemovalSchedule(RemovalDelay.TIMEOUT, wall_time)
            )
        if exemption := self._find_removal_exemption(pod):
            return exemption
        since, tolerated_s = timestamps.seconds(node.unreachable_since), pod.tolerates_unreachable_s
        if is_outage:
            wait_s = max(self.after_s, node_selection.DEFAULT_TOLERATION_S if tolerated_s is None else tolerated_s)
            return RemovalSchedule(RemovalDelay.OUTAGE, since + wait_s if pod.deleting else math.inf)
        if is_irreplaceable:
            return RemovalSchedule(RemovalDelay.IRREPLACEABLE)
        if tolerated_s is not None:
            return RemovalSchedule(RemovalDelay.TOLERATED, since + max(0.0, tolerated_s - REMOVAL_LEAD_TIME_S))
        return RemovalSchedule(RemovalDelay.TIMEOUT, since + self.after_s)

    def _zones_in_outage(self, wall_time: float) -> set[tuple[str, ...]]:
        """Return the zones in which so many nodes are unready that they are more likely cut off than dead.

        Kubernetes then taints no more nodes, or only slowly. It keeps the taints of the first ones, but their pods
        survive if the fault ends within their toleration.
        """
        every = self.cache.store["nodes"].values()
        counted = [node for node in every if EXCLUDE_DISRUPTION_LABEL not in dict(node.labels)]
        sizes = Counter(map(_zone_of_node, counted))
        unready = Counter(
            _zone_of_node(node) for node in counted if not node.ready or _has_recently_recovered(node, wall_time)
        )
        if not any(node.ready for node in counted):
            return set(map(_zone_of_node, every))
        return {zone for zone, count in unready.items() if count >= max(OUTAGE_NODES, OUTAGE_SHARE * sizes[zone])}


def _is_unreachable_or_off(node: nodes.Node) -> bool:
    return bool(node.unreachable_since) or node.is_off


def _zone_of_node(node: nodes.Node) -> tuple[str, ...]:
    labels = {volumes.ZONE_LABELS[key]: value for key, value in node.labels if key in volumes.ZONE_LABELS}
    return tuple(labels.get(key, "") for key in volumes.ZONES)


def _has_recently_recovered(node: nodes.Node, wall_time: float) -> bool:
    """Return whether a node has recently become ready again.

    A new node that is ready for the first time does not count.
    """
    if not node.ready_since or wall_time >= timestamps.seconds(node.ready_since) + RECENT_RETURN_S:
        return False
    return not node.created or timestamps.seconds(node.created) + patience.NODE_S < wall_time
