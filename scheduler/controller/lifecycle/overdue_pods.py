"""Tracks pods with devices that are stuck terminating.

A pod on an unreachable kubelet can hold its devices for days, until an administrator confirms that the node is shut
down.
"""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from scheduler.common.apiserver import timestamps
from scheduler.core.gang import effects
from scheduler.core.model import gangs
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks, topologies
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs

LATE_S = 60.0
"""How long after its grace period a pod counts as overdue. The kubelet needs some time to report the termination."""

VICTIM_S = 600.0
"""How long past its grace period to wait for a preempted pod, provided that its node is Ready.

kube-scheduler waits without limit for a victim on a usable node before it preempts others
(``PodEligibleToPreemptOthers``). Muster sets a limit, because a process that hangs in a GPU driver stays until a
reboot.
"""

FOR_CAPACITY = frozenset(reason.value for reason in effects.Eviction if reason.rule.for_capacity)

ALIKE_S = 2 * VICTIM_S
"""How long a gang or owner is exempt from preemption after its pods got stuck terminating on two or more Ready nodes.

Such pods probably share a cause, such as a file server outage, so the remaining pods would hang too. One stuck pod is
no evidence. The time counts from the latest deletion deadline, and exceeds `VICTIM_S` so that other gangs are preempted
first.
"""


@dataclass(slots=True, eq=False)
class OverduePods:
    """Tracks pods that are still terminating well after their grace period.

    Attributes
    ----------
    next_due : float
        The loop time at which `update` must run next, or infinity.
    hanging : frozenset of str
        Keys of gangs and UIDs of owners whose pods are expected to hang if deleted. See `ALIKE_S`.
    """

    cache: caches.ClusterCache
    next_due: float = math.inf
    _terminating: set[informer_store.Key] = field(default_factory=set)
    _late: dict[informer_store.Key, Cause] = field(default_factory=dict)
    hanging: frozenset[str] = frozenset()
    wall_clock: Callable[[], float] = field(default=timestamps.now, kw_only=True)

    def __post_init__(self) -> None:
        for key, pod in self.cache.store["pods"].items():
            if pod.ends:
                self.take(informer_store.Change("pods", key, None, pod))
        self.cache.listen(self.take)

    def take(self, change: informer_store.Change) -> None:
        """Update the set of terminating pods with devices from a watch event."""
        if change.kind != "pods":
            return
        pod = change.after
        if pod is not None and pod.ends and pod.node and pod.has_devices and not pod.finished:
            self._terminating.add(change.key)
        else:
            self._terminating.discard(change.key)

    def update(self, now: float) -> list[informer_store.Key]:
        """Recompute which pods are stuck terminating and why, and return the keys of the pods for which that changed."""
        before, self._late, self.next_due = self._late, {}, math.inf
        for key in sorted(self._terminating):
            pod = self.cache.store["pods"][key]
            left_s = timestamps.seconds(pod.ends) + LATE_S - self.wall_clock()
            if left_s > 0:
                self.next_due = min(self.next_due, now + left_s)
            else:
                awaited_s = left_s - LATE_S + VICTIM_S if is_victim(self.cache, pod) else 0.0
                self._late[key] = self._cause(pod, is_awaited=awaited_s > 0)
                self.next_due = min(self.next_due, now + awaited_s if awaited_s > 0 else math.inf)
        self._note_hanging(now)
        return sorted(key for key in before.keys() | self._late.keys() if before.get(key) != self._late.get(key))

    def hangs(self, workload: observed_gangs.ObservedGang) -> bool:
        """Return whether the gang's pods are expected to get stuck terminating if they are deleted."""
        if not self.hanging:
            return False
        return any(not self.hanging.isdisjoint(self._kin(member.pod)) for member in workload.members)

    def _note_hanging(self, now: float) -> None:
        alike: dict[str, list[pods.Pod]] = {}
        for pod in (self.cache.store["pods"][key] for key in self._late):
            node = self.cache.live.node(pod.node)
            for kin in self._kin(pod) if node is not None and node.ready else ():
                alike.setdefault(kin, []).append(pod)
        left_s = {
            kin: max(timestamps.seconds(pod.ends) for pod in late) + ALIKE_S - self.wall_clock()
            for kin, late in alike.items()
            if len({pod.node for pod in late}) > 1
        }
        self.hanging = frozenset(kin for kin in left_s if left_s[kin] > 0)
        self.next_due = min([self.next_due, *(now + left_s[kin] for kin in self.hanging)])

    def _kin(self, pod: pods.Pod) -> list[str]:
        """Return the pod's gang key and owner UID, omitting any that it lacks."""
        identity = self.cache.gangs.gang_of((pod.namespace, pod.name))
        return [kin for kin in (identity.key if identity else "", pod.owner.uid) if kin]

    def any_of(self, members: Iterable[pods.Pod]) -> bool:
        """Return whether any of `members` is stuck terminating."""
        return bool(self._late) and any((pod.namespace, pod.name) in self._late for pod in members)

    def causes(self, members: Iterable[pods.Pod] | None = None) -> list[Cause]:
        """Return a cause for each pod that is stuck terminating, among `members` or by default in the whole cluster."""
        keys = self._late if members is None else [(pod.namespace, pod.name) for pod in members]
        return [self._late[key] for key in keys if key in self._late]

    def on_nodes_of(self, gang: gangs.Gang, fleet: topologies.Topology) -> list[pods.Pod]:
        """Return the pods stuck terminating on nodes that the gang selects.

        Taints are ignored, because dead nodes are tainted.
        """
        if not self._late:
            return []
        chosen = node_masks.nodes_eligible_for_any_pod(fleet, gang).selected
        late = filter(None, map(self.cache.pod, self._late))
        return [pod for pod in late if pod.node not in fleet.row or chosen[fleet.row[pod.node]]]

    def _needs_driver(self, pod: pods.Pod) -> bool:
        """Return whether a pod has devices that Muster plans on a node whose driver is down."""
        own = filter(None, (self.cache.claim(pod.namespace, ref.claim) for ref in pod.claims))
        rows = (row for claim in own for row in claim.rows or ())
        return self.cache.live.lacks_driver(pod.node) and any(map(self.cache.options.plans, rows))

    def _cause(self, pod: pods.Pod, is_awaited: bool) -> Cause:
        node = self.cache.live.node(pod.node)
        if node is None or node.silent:
            why = Cause.from_facts("KubeletSilent", node=pod.node)
        elif not node.ready:
            why = Cause.from_facts("KubeletNotReady", node=pod.node)
        elif self._needs_driver(pod):
            why = Cause.from_facts("KubeletLacksDriver", node=pod.node)
        else:
            why = Cause.from_facts("PodHangs", node=pod.node, finalizers=bool(pod.retained))
        until = timestamps.timestamp(timestamps.seconds(pod.ends) + VICTIM_S) if is_awaited else ""
        return Cause.from_facts("PodOverdue", pod=pod.key, ends=pod.ends, causes=(why,), awaited_until=until)


def is_victim(cache: caches.ClusterCache, pod: pods.Pod) -> bool:
    """Return whether the pod was evicted to free capacity and its node is Ready."""
    node = cache.live.node(pod.node)
    return (pod.evicted or pod.disrupted) in FOR_CAPACITY and node is not None and node.ready
