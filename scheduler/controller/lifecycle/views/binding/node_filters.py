"""The filters that a pod passes right before Muster binds it, because kube-scheduler does not check it afterwards.

They read the API objects, and not the decision machine, which already counts terminating pods as gone. They repeat
NodeUnschedulable, TaintToleration, NodeAffinity, NodeResourcesFit, NodePorts, InterPodAffinity, and the node affinity
of volumes. Topology spread and the limits of volumes are evaluated only when the node is chosen.
A pod to which another scheduler has promised a node counts there, whatever its priority.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.core.model import requests
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import caches, ownership
from scheduler.inputs.node_rules import inter_pod_affinity, volume_binding
from scheduler.inputs.objects import node_selection, nodes, pods
from scheduler.inputs.objects.pod_spreading import AffinityTerm

type Domains = dict[str | None, list[pods.Pod]]


class Misfit(NamedTuple):
    """Why a pod can't be bound to a node now.

    Attributes
    ----------
    terminating : tuple of Pod
        If not empty, the misfit ends when these pods are gone.
    repeats : bool
        Whether the next plan might choose the same node, unless that is excluded.
    """

    cause: Cause
    terminating: tuple[pods.Pod, ...] = ()
    repeats: bool = False


@dataclass(slots=True, eq=False)
class NodeFilters:
    """One evaluation, during which the cache must not change. `together` has the nodes of the pods being bound, by UID.

    Without `assumes`, the pods that Muster is binding do not count, which is how other schedulers see the nodes.
    """

    cache: caches.ClusterCache
    together: Mapping[str, str] = field(default_factory=dict)
    assumes: bool = True
    _coming: dict[str, list[pods.Pod]] = field(default_factory=dict)
    _domains: dict[object, Domains] = field(default_factory=dict)
    _nodes: dict[str, str] = field(default_factory=dict)
    _settled: dict[object, set[str | None]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        promised = {pod.uid: node for pod in self._queued() if (node := self.cache.promised_node(pod))}
        self._nodes = {**promised, **(self.cache.plans.assumed if self.assumes else {}), **self.together}
        for uid, node in self._nodes.items():
            if (pod := self.cache.pod_of(uid)) is not None and not (pod.node or pod.is_finished_or_abandoned):
                self._coming.setdefault(node, []).append(pod)

    def misfit(self, pod: pods.Pod, name: str) -> Misfit | None:
        """Return why the pod does not fit on the node `name`, preferring a reason that does not end by itself."""
        node = self.cache.live.node(name)
        if node is None or node.deleting or not pod.nodes.tolerates(nodes.barring(node)):
            return Misfit(Cause.from_facts("NodeClosedToPod", state=nodes.closed(node) if node else ""))
        labels = node.current_labels
        if not node_selection.selects(node_selection.asked_by(pod.nodes), name, labels):
            return Misfit(Cause("NodeNotSelected"))
        if pod.volumes and not node_selection.selects(volume_binding.bound(pod, self.cache), name, labels):
            return Misfit(Cause("VolumeOutOfReach"))
        found = (*self._shortages(pod, node), *self._anti_affinity(pod, name), *self._affinity(pod, name))
        return min(found, key=lambda each: bool(each.terminating), default=None)

    def contested_node(self, wall_s: float) -> str:
        """Return a node of `together` that would overflow if another scheduler bound its pending pods now, or ""."""
        cache, alike = self.cache, dict[object, list[pods.Pod]]()
        for pod in self._queued():
            if not (pod.uid in self._nodes or pod.uid in cache.plans.planned) and self._is_schedulable(pod, wall_s):
                alike.setdefault((pod.nodes, pod.affinity, pod.mounts, *_requests([pod]).items()), []).append(pod)
        if not alike:
            return ""
        theirs = NodeFilters(cache, assumes=False)
        for node in filter(None, map(cache.live.node, sorted(set(self.together.values())))):
            able = [pod for some in alike.values() if not theirs.misfit(some[0], node.name) for pod in some]
            own = (pod for pod in self._coming.get(node.name, ()) if able and pod.uid in self.together)
            if any(any(self._shortages(pod, node, able)) for pod in own):
                return node.name
        return ""

    def _queued(self) -> Iterator[pods.Pod]:
        return map(self.cache.store["pods"].__getitem__, self.cache.indexed.queued)

    def _is_schedulable(self, pod: pods.Pod, wall_s: float) -> bool:
        """Return False for a pod that lacks a PersistentVolumeClaim or a scheduler, or waits for devices from Muster."""
        schedulers = self.cache.schedulers
        is_ignored = schedulers.seems_inactive(pod.scheduler, wall_s) and schedulers.is_ignored(pod, wall_s)
        has_claims = all((pod.namespace, each.claim) in self.cache.store["volumeclaims"] for each in pod.volumes)
        return has_claims and not is_ignored and ownership.muster_allocates_no_claim_of_pod(pod, self.cache)

    def _shortages(self, pod: pods.Pod, node: nodes.Node, more: Iterable[pods.Pod] = ()) -> Iterator[Misfit]:
        there = (*self.cache.indexed.on_node(node.name), *self._coming.get(node.name, ()), *more)
        others = [other for other in there if other.uid != pod.uid and not other.finished]
        allocatable = {"cpu": node.cpu_milli, "memory": node.memory_mib, "pods": node.max_pods}
        allocatable.update((*node.extended, *node.resources))
        used = _requests(others)
        for resource, amount in (+_requests([pod])).items():
            if (
                lacking := amount + used[resource] - allocatable.get(resource, requests.default_node_capacity(resource))
            ) > 0:
                leaving = tuple(
                    other for other in others if self.cache.plans.is_leaving(other) and _requests([other])[resource]
                )
                enough = _requests(leaving)[resource] >= lacking
                yield Misfit(Cause.from_facts("NodeLacksResource", resource=resource), leaving if enough else ())

    def _anti_affinity(self, pod: pods.Pod, node: str) -> Iterator[Misfit]:
        cache = self.cache
        rules = [(term, self._matching(term.topology, (term,))) for term in pod.affinity if term.apart]
        for term in cache.repelling.about(pod, cache.namespace_labels(pod)):
            if term not in self._domains:
                self._domains[term] = self._by_domain(term.topology, cache.indexed.of(cache.repelling[term]))
            rules.append((term, self._domains[term]))
        for term, domains in rules:
            for other in domains.get(inter_pod_affinity.label_value(term.topology, node, cache), ()):
                if other.uid != pod.uid:
                    leaving = (other,) if cache.plans.is_leaving(other) else ()
                    yield Misfit(Cause("AntiAffinityUnmet"), leaving, repeats=True)

    def _affinity(self, pod: pods.Pod, node: str) -> Iterator[Misfit]:
        """A pod that matches its own terms may go anywhere while no match is bound. Unbound ones can't vouch for it."""
        terms = tuple(term for term in pod.affinity if not term.apart)
        for term in terms:
            domains = self._matching(term.topology, terms)
            near = domains.get(inter_pod_affinity.label_value(term.topology, node, self.cache), ())
            if inter_pod_affinity.beside(pod, pod, self.cache):
                if (term.topology, terms) not in self._settled:
                    earlier = (
                        value for value, some in domains.items() if any(self._is_earlier(each, pod) for each in some)
                    )
                    self._settled[term.topology, terms] = set(earlier)
                settled = self._settled[term.topology, terms]
                is_met = inter_pod_affinity.label_value(term.topology, node, self.cache) in settled or not settled
            else:
                is_met = bool(near)
            if not is_met:
                yield Misfit(Cause("AffinityUnmet"))

    def _is_earlier(self, other: pods.Pod, pod: pods.Pod) -> bool:
        """Return whether a placed pod has its node regardless of the pods with an affinity that are bound now."""
        return other.uid != pod.uid and (other.uid not in self.together or not other.has_required_affinity)

    def _matching(self, topology: str, terms: tuple[AffinityTerm, ...]) -> Domains:
        """Return the placed pods that match all `terms`, by their node's value of the label `topology`."""
        if (topology, terms) not in self._domains:
            some = self.cache.indexed.selected(terms[0].pods)
            some = (pod for pod in some if all(inter_pod_affinity.selected(term, pod, self.cache) for term in terms))
            self._domains[topology, terms] = self._by_domain(topology, some)
        return self._domains[topology, terms]

    def _by_domain(self, topology: str, some: Iterable[pods.Pod]) -> Domains:
        domains: Domains = {}
        for pod in some:
            node = pod.place or self._nodes.get(pod.uid)
            if node and not (pod.is_finished_or_abandoned or self.cache.live.is_node_deleted(node)):
                domains.setdefault(inter_pod_affinity.label_value(topology, node, self.cache), []).append(pod)
        domains.pop(None, None)
        return domains


def _requests(some: Iterable[pods.Pod]) -> Counter[str]:
    total = Counter[str]()
    for pod in some:
        usual = ("cpu", pod.cpu_milli), ("memory", pod.memory_mib), ("pods", 1)
        for resource, amount in (*usual, *pod.resources, *pod.extended):
            total[resource] += 0 if resource in pod.claimed else amount
    return total
