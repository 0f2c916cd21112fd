"""Remembers the nodes on which a gang's pods were not bound or not admitted, so that its next plan avoids them.

Only kube-scheduler fully evaluates volumes, pod affinity and other rules. A node is excluded for the gang until one of
its pods, which may have been the obstacle, goes away, and for `FORGET_S` at most. For pods with volumes, the exclusion
also ends when the volumes, their classes or the node's labels change.

Several pods of the gang on one node may conflict with each other, so they are first tried on separate nodes if the
cluster allows that. The first node that accepts none of them is simply excluded. A kubelet's rejection is always
attributed to the node.
"""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

from scheduler.common.apiserver import backoffs, timestamps
from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views import gang_views
from scheduler.controller.lifecycle.views.binding import storage_inputs
from scheduler.core.model import gangs, requests
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs
from scheduler.inputs.workloads.groups import batch_pod_groups

FORGET_S = 1800.0

REJECTED_S = 60.0
REJECTED = backoffs.Backoff(REJECTED_S, FORGET_S)
"""How long a node is excluded after its kubelet rejected a pod.

The time starts short because the node may recover soon, and grows because each attempt leaves a failed pod.
"""

REFUSING = 2
"""A gang stops preempting once this many kubelets rejected it. Its pods may be at fault, and would drain node after node."""

FAILURES = 3
"""A gang stops preempting after this many consecutive failed writes."""

OUT_OF_ORDER = 12
"""How often a pod with a topology spread may lose its claim on one node before that is blamed on the node."""

type Node = str


@dataclass(frozen=True, slots=True)
class ClosedNode:
    """A node that is excluded for a gang because a pod was not bound or not admitted there.

    Attributes
    ----------
    until : float
        The loop time at which the exclusion ends.
    beside : frozenset of str
        UIDs of the other pods that were on the node.
    rejected : bool
        Whether the kubelet rejected the pod.
    again : bool
        Whether the kubelet also rejected the previous pod.
    reopens : str
        `until` as a timestamp for messages.
    storage : Grounds or None
        The state of the pods' volumes at the time of the refusal, or None if they have no volumes.
    """

    until: float
    beside: frozenset[str]
    rejected: bool = False
    again: bool = False
    reopens: str = ""
    storage: storage_inputs.Grounds | None = None


@dataclass(slots=True, eq=False)
class RefusedNodes:
    """The temporarily excluded nodes of each gang. Standalone pods with the same owner share one entry."""

    cache: caches.ClusterCache
    _closed_nodes: dict[str, dict[Node, ClosedNode]] = field(default_factory=dict)
    _apart: dict[str, tuple[float, str]] = field(default_factory=dict)
    _held_back_until: dict[str, float] = field(default_factory=dict)
    _rejected: set[str] = field(default_factory=set)
    _rejections: dict[tuple[str, Node], tuple[int, float]] = field(default_factory=dict)
    wall_clock: Callable[[], float] = field(default=timestamps.now, kw_only=True)

    def learn_rejected(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Exclude the nodes whose kubelets rejected pods of the gang.

        Controllers would otherwise recreate the pods endlessly.
        """
        planned = gang.plan.pods if gang.plan else ()
        keys = [self.cache.by_uid[pod.uid] for pod in planned if pod.uid in self.cache.by_uid]
        uids = {pod.uid for pod in map(self.cache.pod, keys) if pod is not None and pod.rejected}
        uids |= self.cache.plans.rejected_and_deleted.intersection(pod.uid for pod in planned)
        if uids := uids - self._rejected:
            rejected_and_deleted = self._rejected & self.cache.plans.rejected_and_deleted
            self._rejected = uids | rejected_and_deleted | {uid for uid in self._rejected if uid in self.cache.by_uid}
            self.learn(gang, uids, now, REJECTED_S, faulty=True)

    def learn(
        self,
        gang: tracked_gangs.TrackedGang,
        unbound: Iterable[str],
        now: float,
        for_s: float = FORGET_S,
        faulty: bool = False,
    ) -> None:
        """Exclude the planned nodes of the `unbound` pods (UIDs) for the gang, or put its pods on separate nodes.

        Parameters
        ----------
        for_s : float
            The duration. Pass `REJECTED_S` if the pods were bound and their kubelets rejected them.
        faulty : bool
            Always exclude the nodes, because the pods did not conflict or can't have separate nodes.
        """
        key, late, rejected = _key(gang.workload), set(unbound), for_s == REJECTED_S
        planned = gang.plan.pods if gang.plan else ()
        refused = [] if rejected else [member.pod for member in gang.workload.members if member.pod.uid in late]
        may_part = not faulty and key not in self._apart
        again = any(not node.rejected for node in self._closed_nodes.get(key, {}).values())
        for name in dict.fromkeys(pod.node for pod in planned if pod.uid in late and pod.node):
            there = {pod.uid for pod in planned if pod.node == name}
            storage = storage_inputs.of([pod for pod in refused if pod.uid in there], name, self.cache)
            if may_part and not (storage and storage.unmade) and len(there) > 1 and (again or not there <= late):
                self._apart[key] = now + for_s, timestamps.timestamp(self.wall_clock() + for_s)
                if len(there & late) == 1:
                    continue
            node = self._closed_nodes.get(key, {}).get(name)
            if node is None or now >= node.until or node.beside.isdisjoint(late):  # else it is the same attempt
                count = self._rejected_again(key, name, now) if rejected else 0
                closed_s = REJECTED.pause_s(count) if rejected else for_s
                reopens = timestamps.timestamp(self.wall_clock() + closed_s)
                node = ClosedNode(now + closed_s, frozenset(), rejected, count > 1, reopens)
            beside = self._pods_on(name) - late
            self._closed_nodes.setdefault(key, {})[name] = replace(node, beside=beside, storage=storage)

    def learn_displaced(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Exclude a standalone pod's node once kube-scheduler has deallocated its claim there more than once.

        The first time, kube-scheduler's cache may just have been stale. Pods with topology spread get `OUT_OF_ORDER`
        attempts, because kube-scheduler refuses them whenever it tries them out of the planned order.
        """
        tries = OUT_OF_ORDER if any(member.pod.spread for member in gang.workload.members) else 1
        for pod in gang.plan.pods if gang.plan else ():
            if self._rejected_again(pod.uid, pod.node, now) > tries:
                self.learn(gang, (pod.uid,), now)

    def is_first_disorder(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Record that kube-scheduler tried the gang's pods out of the planned order, and return whether it is the first time.

        The same may happen to their replacements.
        """
        return self._rejected_again(f"{_key(gang.workload)}/unpinned", "", now) == 1

    def _rejected_again(self, key: str, node: Node, now: float) -> int:
        """Count one more rejection of `key` on `node` and return the total. The count resets after a long quiet period."""
        self._rejections = {row: last for row, last in self._rejections.items() if now < last[1] + 2 * FORGET_S}
        count = self._rejections.get((key, node), (0, now))[0] + 1
        self._rejections[key, node] = count, now
        return count

    def expire(self, now: float) -> None:
        """Drop the node exclusions and other restrictions that ended long ago, because their gangs may never return."""
        old = now - 2 * FORGET_S
        self._closed_nodes = {
            key: nodes for key, nodes in self._closed_nodes.items() if any(old < node.until for node in nodes.values())
        }
        self._apart = {key: entry for key, entry in self._apart.items() if old < entry[0]}
        self._held_back_until = {key: until for key, until in self._held_back_until.items() if old < until}
        recent = {key for (key, _), (_, at) in self._rejections.items() if old < at}
        self._rejections = {row: last for row, last in self._rejections.items() if row[0] in recent}

    def hold_back(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Disable preemption for `FORGET_S` for a gang whose pods can't be ungated. A policy may deny that permanently."""
        self._held_back_until[_key(gang.workload)] = now + FORGET_S

    def mark_ungated(self, gang: tracked_gangs.TrackedGang) -> None:
        """Allow the gang to preempt again, now that its pods could be ungated."""
        self._held_back_until.pop(_key(gang.workload), None)

    def _spares_until(self, key: str) -> float:
        """Return until when a gang that several kubelets rejected may not preempt. It can retry their nodes before then."""
        rows = [last for (gang, _), last in self._rejections.items() if gang == key]
        if len(rows) < REFUSING:
            return -math.inf
        return max(at + REJECTED.pause_s(count) for count, at in rows) + REJECTED_S

    def _stalled_like(self, workload: observed_gangs.ObservedGang) -> pods.Pod | None:
        """Return a bound pod of the same gang or controller that can't start, if the gang has pending pods.

        The pending pods would probably fail in the same way.
        """
        members = [member.pod for member in workload.members]
        owners = {pod.owner.uid for pod in members if not pod.place}
        own = (pod for pod in members if owners and pod.stalled)
        like = (self.cache.pod(min(self.cache.stalled[uid])) for uid in sorted(owners & self.cache.stalled.keys()))
        return next(own, None) or next(like, None)

    def delay_s(self, workload: observed_gangs.ObservedGang) -> float:
        """Return the remaining seconds before the gang may preempt, or 0."""
        members = (member.pod for member in workload.members)
        return max(
            0.0, batch_pod_groups.evicts_from(members, gang_views.GangView(self.cache).objects) - self.wall_clock()
        )

    def apply(self, workload: observed_gangs.ObservedGang, now: float) -> observed_gangs.ObservedGang:
        """Return the gang with its current restrictions applied: excluded nodes, one pod per node, or no preemption."""
        key = _key(workload)
        if workload.gang is None:
            return workload
        if self.evicts_at(workload, now) < math.inf or self._stalled_like(workload) or self.delay_s(workload):
            workload = replace(workload, gang=replace(workload.gang, preempts=False))
        if workload.gang is None or (key not in self._closed_nodes and key not in self._apart):
            return workload
        closed = self._closed(key, now)
        gang = gangs.with_excluded_domains(workload.gang, closed)
        if self._is_apart(key, now):
            gang = apart(gang, key)
        else:
            self._apart.pop(key, None)
        return replace(workload, gang=gang)

    def closed(self, workload: observed_gangs.ObservedGang, now: float) -> tuple[Node, ...]:
        """Return the nodes that are currently excluded for the gang."""
        return self._closed(_key(workload), now)

    def has_learned(self, workload: observed_gangs.ObservedGang, now: float) -> bool:
        """Return whether an earlier refusal by kube-scheduler or a kubelet still restricts the gang's placement."""
        return bool(self.closed(workload, now)) or self._is_apart(_key(workload), now)

    def restrictions(self, workload: observed_gangs.ObservedGang, now: float) -> tuple[tuple[Cause, ...], float]:
        """Return causes that describe the gang's excluded nodes and suspended preemption, and a retry time.

        The time is when the first node that a kubelet rejected only once is tried again, or 0. No nodes are requested
        from autoscalers before then.
        """
        closed = self._closed_nodes.get(_key(workload), {})
        nodes = {name: closed[name] for name in self._closed(_key(workload), now)}
        found = []
        for by_kubelet in (True, False):
            if until := tuple((name, node.reopens) for name, node in nodes.items() if node.rejected is by_kubelet):
                found.append(Cause.from_facts("NodesRefused", by_kubelet=by_kubelet, until=until))
        if unmade := {claim for node in nodes.values() if node.storage for claim in node.storage.unmade}:
            found.append(Cause.from_facts("VolumeNotProvisioned", claim=min(unmade)))
        if self._is_apart(_key(workload), now):
            found.append(Cause.from_facts("PodsKeptApart", until=self._apart[_key(workload)][1]))
        if self._spares_until(_key(workload)) > now:
            found.append(Cause("NoPreemptionBeforeRetry"))
        if stalled := self._stalled_like(workload):
            found.append(Cause.from_facts("NoPreemptionWhileStalled", pod=stalled.name, state=stalled.stalled))
        first_tries = (node.until for node in nodes.values() if node.rejected and not node.again)
        return tuple(found), min(first_tries, default=0.0)

    def opens_at(self, workload: observed_gangs.ObservedGang) -> float:
        """Return when the gang's next node exclusion or its one-pod-per-node restriction expires, or infinity."""
        key = _key(workload)
        return min([self._apart_until(key), *(node.until for node in self._closed_nodes.get(key, {}).values())])

    def evicts_at(self, workload: observed_gangs.ObservedGang, now: float) -> float:
        """Return when the gang may preempt again, or infinity if its preemption is not suspended."""
        until = max(self._held_back_until.get(_key(workload), now), self._spares_until(_key(workload)))
        return until if until > now else math.inf

    def _is_apart(self, key: str, now: float) -> bool:
        return now < self._apart_until(key) < math.inf

    def _apart_until(self, key: str) -> float:
        """Return when the gang's one-pod-per-node restriction expires, or infinity if it has none."""
        return self._apart[key][0] if key in self._apart else math.inf

    def _closed(self, key: str, now: float) -> tuple[Node, ...]:
        nodes = self._closed_nodes.get(key, {})
        left = {name: node for name, node in nodes.items() if self._is_closed(name, node, now)}
        if left:
            self._closed_nodes[key] = left
        else:
            self._closed_nodes.pop(key, None)
        return tuple(sorted(left))

    def _is_closed(self, name: Node, node: ClosedNode, now: float) -> bool:
        mended = node.storage is not None and node.storage.have_changed(self.cache)
        return now < node.until and not mended and node.beside <= self._pods_on(name)

    def _pods_on(self, node: Node) -> frozenset[str]:
        return frozenset(pod.uid for pod in self.cache.indexed.on_node(node) if not pod.finished)


def _key(workload: observed_gangs.ObservedGang) -> str:
    owner = workload.members[0].pod.owner.uid if workload.identity.kind == "Pod" and workload.members else ""
    return owner or workload.identity.key


def apart(gang: gangs.Gang, key: str) -> gangs.Gang:
    """Return the gang restricted to one pod per node."""
    return replace(gang, roles=tuple(_alone(role, key) for role in gang.roles))


def _alone(role: gangs.Role, key: str) -> gangs.Role:
    """Return a role whose pods share no node with others of the gang."""
    own = (f"{requests.OWN_NODE}{key}", 1)
    resources = tuple(sorted({*role.request.resources, own}))
    return replace(role, request=replace(role.request, resources=resources))
