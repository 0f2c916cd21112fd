"""Remembers on which nodes the pods of a gang were not bound, or not admitted, so that the next plan is another one.

Volumes, pod affinity and other rules are judged by kube-scheduler alone. A node is closed to the gang until a pod leaves it,
which may be what was in the way, and for `FORGET_S` at most. If the node was to host several pods of the gang, they may be
in each other's way: then they get nodes of their own first, where the fleet allows that. The first node that takes none of
them is only closed. It opens to pods with volumes when these, their classes or its labels change. What a kubelet refuses
is always blamed on its node.
"""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

from scheduler.cluster import world
from scheduler.common.apiserver import backoffs, timestamps
from scheduler.lifecycle import tracked_gangs
from scheduler.lifecycle.views import gang_views, storage_inputs
from scheduler.model import gangs, requests
from scheduler.model.causes import Cause
from scheduler.objects import pods
from scheduler.workloads import observed_gangs
from scheduler.workloads.groups import batch_pod_groups

FORGET_S = 1800.0

REJECTED_S = 60.0
REJECTED = backoffs.Backoff(REJECTED_S, FORGET_S)
"""The same for a node whose kubelet did not admit a pod: what it lacks may come back soon. If not, the pauses grow, since
each try leaves a failed pod.
"""

REFUSING = 2
"""Nodes whose kubelets refuse a gang, from which on its pods may be to blame: they would empty one node after the other."""

FAILURES = 3
"""Writes of a gang that failed one after the other, from which on no gang is evicted for it."""

OUT_OF_ORDER = 12
"""How often a pod with a topology spread may lose its claim on one node before that is blamed on the node."""

Node = str


@dataclass(frozen=True, slots=True)
class ClosedNode:
    """A node on which kube-scheduler did not bind a pod.

    Attributes
    ----------
    until : float
        By the loop's clock.
    beside : frozenset of str
        UIDs of the pods that were on the node.
    rejected : bool
        Whether its kubelet did not admit a pod.
    again : bool
        It had not admitted the pod before that one either.
    reopens : str
        When `until` is, for people.
    storage : Grounds or None
        What decided whether the pods could have their volumes there; None for pods without any.
    """

    until: float
    beside: frozenset[str]
    rejected: bool = False
    again: bool = False
    reopens: str = ""
    storage: storage_inputs.Grounds | None = None


@dataclass(slots=True, eq=False)
class RefusedNodes:
    """The closed nodes of each gang; a pod that its owner recreates under another name is the same gang here."""

    known: world.World
    _closed_nodes: dict[str, dict[Node, ClosedNode]] = field(default_factory=dict)
    _apart: dict[str, tuple[float, str]] = field(default_factory=dict)
    _held_back: dict[str, float] = field(default_factory=dict)
    _rejected: set[str] = field(default_factory=set)
    _rejections: dict[tuple[str, Node], tuple[int, float]] = field(default_factory=dict)
    wall_clock: Callable[[], float] = field(default=timestamps.now, kw_only=True)

    def learn_rejected(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Remember the nodes whose kubelets did not admit pods of a gang: controllers make others at once, without end."""
        planned = gang.plan.pods if gang.plan else ()
        keys = [self.known.by_uid[pod.uid] for pod in planned if pod.uid in self.known.by_uid]
        uids = {pod.uid for pod in map(self.known.pod, keys) if pod is not None and pod.rejected}
        uids |= self.known.rejected_gone.intersection(pod.uid for pod in planned)
        if uids := uids - self._rejected:
            gone = self._rejected & self.known.rejected_gone
            self._rejected = uids | gone | {uid for uid in self._rejected if uid in self.known.by_uid}
            self.learn(gang, uids, now, REJECTED_S, faulty=True)

    def learn(
        self,
        gang: tracked_gangs.TrackedGang,
        unbound: Iterable[str],
        now: float,
        for_s: float = FORGET_S,
        faulty: bool = False,
    ) -> None:
        """Remember the planned nodes of some pods, by UID, that were not bound.

        Parameters
        ----------
        for_s : float
            `REJECTED_S` where they were bound, and their kubelets did not admit them.
        faulty : bool
            No pod was in another's way, or the pods can't have nodes of their own.
        """
        key, late, rejected = _key(gang.workload), set(unbound), for_s == REJECTED_S
        planned = gang.plan.pods if gang.plan else ()
        refused = [] if rejected else [member.pod for member in gang.workload.members if member.pod.uid in late]
        may_part = not faulty and key not in self._apart
        again = any(not node.rejected for node in self._closed_nodes.get(key, {}).values())
        for name in dict.fromkeys(pod.node for pod in planned if pod.uid in late and pod.node):
            there = {pod.uid for pod in planned if pod.node == name}
            storage = storage_inputs.of([pod for pod in refused if pod.uid in there], name, self.known)
            if may_part and not (storage and storage.unmade) and len(there) > 1 and (again or not there <= late):
                self._apart[key] = now + for_s, timestamps.timestamp(self.wall_clock() + for_s)
                if len(there & late) == 1:
                    continue
            node = self._closed_nodes.get(key, {}).get(name)
            if node is None or now >= node.until or node.beside.isdisjoint(late):  # else these are of the same try
                count = self._rejected_again(key, name, now) if rejected else 0
                closed_s = REJECTED.pause_s(count) if rejected else for_s
                reopens = timestamps.timestamp(self.wall_clock() + closed_s)
                node = ClosedNode(now + closed_s, frozenset(), rejected, count > 1, reopens)
            beside = self._pods_on(name) - late
            self._closed_nodes.setdefault(key, {})[name] = replace(node, beside=beside, storage=storage)

    def learn_displaced(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Remember the node of a lone pod whose claim kube-scheduler has freed, from the second time on.

        The first time, kube-scheduler may only have been late to see that the node has room. It also refuses a pod
        with a topology spread that it takes before others which were planned earlier, and that can happen again.
        """
        tries = OUT_OF_ORDER if any(member.pod.spread for member in gang.workload.members) else 1
        for pod in gang.plan.pods if gang.plan else ():
            if self._rejected_again(pod.uid, pod.node, now) > tries:
                self.learn(gang, (pod.uid,), now)

    def is_first_disorder(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Note that pods without a pin were taken out of their order; return whether that is new: successors may fare alike."""
        return self._rejected_again(f"{_key(gang.workload)}/unpinned", "", now) == 1

    def _rejected_again(self, key: str, node: Node, now: float) -> int:
        """Return how often in a row the kubelet of a node did not admit a pod of a gang; a long rest ends the row."""
        self._rejections = {row: last for row, last in self._rejections.items() if now < last[1] + 2 * FORGET_S}
        count = self._rejections.get((key, node), (0, now))[0] + 1
        self._rejections[key, node] = count, now
        return count

    def hold_back(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Let no gang be evicted for one whose pods can't be released: a policy may refuse that for good."""
        self._held_back[_key(gang.workload)] = now + FORGET_S

    def released(self, gang: tracked_gangs.TrackedGang) -> None:
        """Treat a gang as any other, whose pods were released."""
        self._held_back.pop(_key(gang.workload), None)

    def _spares_until(self, key: str) -> float:
        """Return until when nobody is evicted for a gang that kubelets keep refusing; it can try their nodes before."""
        rows = [last for (gang, _), last in self._rejections.items() if gang == key]
        if len(rows) < REFUSING:
            return -math.inf
        return max(at + REJECTED.pause_s(count) for count, at in rows) + REJECTED_S

    def _stalled_like(self, workload: observed_gangs.ObservedGang) -> pods.Pod | None:
        """Return a pod that can't start, of a gang with pods that wait or of their controller: these would fare no better."""
        members = [member.pod for member in workload.members]
        owners = {pod.owner.uid for pod in members if not pod.place}
        own = (pod for pod in members if owners and pod.stalled)
        like = (self.known.pod(min(self.known.stalled[uid])) for uid in sorted(owners & self.known.stalled.keys()))
        return next(own, None) or next(like, None)

    def delay_s(self, workload: observed_gangs.ObservedGang) -> float:
        """Return what is left of a gang's preemption delay; 0 for nothing."""
        members = (member.pod for member in workload.members)
        return max(
            0.0, batch_pod_groups.evicts_from(members, gang_views.GangView(self.known).objects) - self.wall_clock()
        )

    def apply(self, workload: observed_gangs.ObservedGang, now: float) -> observed_gangs.ObservedGang:
        """Return a gang as it is to be planned: without nodes that are closed to it; maybe no gang may be evicted for it."""
        key = _key(workload)
        if workload.gang is None:
            return workload
        if self.evicts_at(workload, now) < math.inf or self._stalled_like(workload) or self.delay_s(workload):
            workload = replace(workload, gang=replace(workload.gang, preempts=False))
        if workload.gang is None or (key not in self._closed_nodes and key not in self._apart):
            return workload
        closed = self._closed(key, now)
        gang = gangs.closed_to(workload.gang, closed)
        if self._is_apart(key, now):
            gang = apart(gang, key)
        else:
            self._apart.pop(key, None)
        return replace(workload, gang=gang)

    def closed(self, workload: observed_gangs.ObservedGang, now: float) -> tuple[Node, ...]:
        """Return the nodes that are closed to a gang."""
        return self._closed(_key(workload), now)

    def has_learned(self, workload: observed_gangs.ObservedGang, now: float) -> bool:
        """Return whether a refusal still decides where the pods of a gang go."""
        return bool(self.closed(workload, now)) or self._is_apart(_key(workload), now)

    def restrictions(self, workload: observed_gangs.ObservedGang, now: float) -> tuple[tuple[Cause, ...], float]:
        """Return which nodes are not tried for a gang, why and how long, and for which pod nobody is evicted for it.

        Also return when the first is tried again that a kubelet closed only once: until then no other nodes are asked for.
        """
        closed = self._closed_nodes.get(_key(workload), {})
        nodes = {name: closed[name] for name in self._closed(_key(workload), now)}
        found = []
        for by_kubelet in (True, False):
            if until := tuple((name, node.reopens) for name, node in nodes.items() if node.rejected is by_kubelet):
                found.append(Cause.of("NodesRefused", by_kubelet=by_kubelet, until=until))
        if unmade := {claim for node in nodes.values() if node.storage for claim in node.storage.unmade}:
            found.append(Cause.of("VolumeNotProvisioned", claim=min(unmade)))
        if self._is_apart(_key(workload), now):
            found.append(Cause.of("PodsKeptApart", until=self._apart[_key(workload)][1]))
        if self._spares_until(_key(workload)) > now:
            found.append(Cause("NoPreemptionBeforeRetry"))
        if stalled := self._stalled_like(workload):
            found.append(Cause.of("NoPreemptionWhileStalled", pod=stalled.name, state=stalled.stalled))
        first_tries = (node.until for node in nodes.values() if node.rejected and not node.again)
        return tuple(found), min(first_tries, default=0.0)

    def opens_at(self, workload: observed_gangs.ObservedGang) -> float:
        """Return when the next node is open to a gang again, or its pods may share one; infinite for never."""
        key = _key(workload)
        return min([self._apart_until(key), *(node.until for node in self._closed_nodes.get(key, {}).values())])

    def evicts_at(self, workload: observed_gangs.ObservedGang, now: float) -> float:
        """Return when others may be evicted again for a gang that is held back; infinite for another one."""
        until = max(self._held_back.get(_key(workload), now), self._spares_until(_key(workload)))
        return until if until > now else math.inf

    def _is_apart(self, key: str, now: float) -> bool:
        return now < self._apart_until(key) < math.inf

    def _apart_until(self, key: str) -> float:
        """Return until when the pods of a gang get nodes of their own; infinite where they don't."""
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
        mended = node.storage is not None and node.storage.have_changed(self.known)
        return now < node.until and not mended and node.beside <= self._pods_on(name)

    def _pods_on(self, node: Node) -> frozenset[str]:
        return frozenset(pod.uid for pod in self.known.indexed.on_node(node) if not pod.finished)


def _key(workload: observed_gangs.ObservedGang) -> str:
    owner = workload.members[0].pod.owner.uid if workload.identity.kind == "Pod" and workload.members else ""
    return owner or workload.identity.key


def apart(gang: gangs.Gang, key: str) -> gangs.Gang:
    """Return a gang whose pods have nodes of their own."""
    return replace(gang, roles=tuple(_alone(role, key) for role in gang.roles))


def _alone(role: gangs.Role, key: str) -> gangs.Role:
    """Return a role whose pods share no node with others of the gang."""
    own = (f"{requests.OWN_NODE}{key}", 1)
    resources = tuple(sorted({*role.request.resources, own}))
    return replace(role, request=replace(role.request, resources=resources))
