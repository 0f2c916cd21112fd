"""Tracks which gangs must be reconciled after changes to objects other than their own pods, claims and owners.

Code that reads other objects for a gang subscribes the gang to a `Topic`, which lists the changes that may affect the
result. Each topic also has a cache, which those changes clear. Topics are declared where they are used and need no
registration.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from scheduler.inputs.cluster import informer_store
from scheduler.inputs.cluster.indexes import pod_terms
from scheduler.inputs.objects import pods

PUBLISHED_DEVICES, UNSCHEDULABLE_NODES, RESERVED_VOLUMES = "devices", "unschedulable nodes", "reserved volumes"
KUBELET_REJECTIONS = "kubelet rejections"
"""Kinds of changes that no watch reports: the scheduler derives them, and calls `GangIndex.announce`."""


@dataclass(frozen=True, slots=True, eq=False)
class Topic:
    """A class of cluster changes that triggers the reconciliation of subscribed gangs and clears a cache.

    Attributes
    ----------
    kinds : tuple of str
        Any change to an object of these kinds matches.
    of_pod : callable, optional
        Extracts the relevant state of a pod, or a false value for an irrelevant pod. A change in the result matches.
    only_unbound : bool
        Skip gangs whose pods are all bound.
    """

    kinds: tuple[str, ...] = ()
    of_pod: Callable[[pods.Pod], object] | None = None
    only_unbound: bool = False

    def matches(self, change: informer_store.Change) -> bool:
        if change.kind != "pods" or self.of_pod is None:
            return change.kind in self.kinds and (change.after is None or change.before != change.after)
        before, after = ((pod and self.of_pod(pod)) or None for pod in (change.before, change.after))
        return before != after


def placement(pod: pods.Pod) -> object:
    """Return the pod state that affects the scheduling of other pods: its node, termination state and labels."""
    return pod.node or pod.pinned, pod.is_finished_or_abandoned, pod.finished, pod.deleting, pod.labels


DEVICES = Topic((PUBLISHED_DEVICES,), only_unbound=True)
"""Changes in which devices each node publishes, and in whether Muster owns them."""

POD_TERMS = Topic(("nodes", "namespaces", UNSCHEDULABLE_NODES))
"""Node and namespace changes that affect pod affinity and topology spread. Pod changes are tracked per term."""


@dataclass(slots=True, eq=False)
class Subscriptions:
    """Records which cluster changes (topics) and pod affinity terms requeue each gang, and keeps a cache per topic."""

    _gangs: dict[Topic, set[str]] = field(default_factory=dict)
    _caches: dict[Topic, dict[Hashable, Any]] = field(default_factory=dict)
    _terms: dict[str, set[pod_terms.Term]] = field(default_factory=dict)
    _by_term: pod_terms.PodTerms = field(default_factory=pod_terms.PodTerms)  # a gang has the key ("", gang)

    def __bool__(self) -> bool:
        return any(self._gangs.values()) or any(self._caches.values()) or bool(self._by_term)

    def __contains__(self, gang: str) -> bool:
        return any(gang in gangs for gangs in self._gangs.values())

    def subscribers(self, topic: Topic) -> set[str]:
        """Return the mutable set of gang keys that subscribe to a class of cluster changes.

        Callers subscribe a gang by adding to it.
        """
        return self._gangs.setdefault(topic, set())

    def cache(self, topic: Topic) -> dict[Hashable, Any]:
        """Return the mutable cache that is cleared whenever a cluster change matches `topic`."""
        return self._caches.setdefault(topic, {})

    def add_terms(self, gang: str, terms: Iterable[pod_terms.Term]) -> None:
        """Subscribe a gang to changes of the pods that the given affinity terms select, and of pods that declare these terms."""
        self.subscribers(POD_TERMS).add(gang)
        own = self._terms.setdefault(gang, set())
        new = set(terms) - own
        self._by_term.change(("", gang), set(), new)
        own |= new

    def remove(self, gang: str) -> None:
        """End all subscriptions of a gang."""
        for gangs in self._gangs.values():
            gangs.discard(gang)
        if terms := self._terms.pop(gang, None):
            self._by_term.change(("", gang), terms, set())

    def notify(self, change: informer_store.Change) -> Iterator[tuple[Topic, set[str]]]:
        """Clear the caches that a change invalidates, and return each matching topic with its subscribed gangs."""
        for topic, cache in self._caches.items():
            if cache and topic.matches(change):
                cache.clear()
        return ((topic, gangs) for topic, gangs in self._gangs.items() if gangs and topic.matches(change))

    def following(self, pod: pods.Pod, namespace_labels: Mapping[str, str]) -> list[str]:
        """Return the sorted keys of gangs subscribed to an affinity term that selects this pod or that this pod declares."""
        terms = self._by_term.about(pod, namespace_labels) | pod_terms.of(pod) if self._by_term else ()
        return sorted({gang for term in terms for _, gang in self._by_term.get(term, ())})
