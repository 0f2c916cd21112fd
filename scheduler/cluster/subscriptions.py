"""Which gangs have to be evaluated again after a change that is not of their own pods, claims or owners.

Code that reads other objects for a gang subscribes the gang to a `Topic`, which names the changes that may alter what it read.
A topic also has a cache, which the same changes empty. Topics are declared where they are used; none is registered here.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from scheduler.cluster import mirror
from scheduler.cluster.indexes import pod_terms
from scheduler.objects import pods

PUBLISHED_DEVICES, UNSCHEDULABLE_NODES, RESERVED_VOLUMES = "devices", "unschedulable nodes", "reserved volumes"
"""Kinds of changes that no watch reports: the scheduler derives them, and calls `GangIndex.announce`."""


@dataclass(frozen=True, slots=True, eq=False)
class Topic:
    """Changes that may alter an answer.

    Attributes
    ----------
    kinds : tuple of str
        Any change of an object of these kinds does.
    of_pod : callable, optional
        Returns what matters of any pod: a change of that does too. It is false for a pod that does not count.
    only_unbound : bool
        Gangs whose pods are all bound are not woken.
    """

    kinds: tuple[str, ...] = ()
    of_pod: Callable[[pods.Pod], object] | None = None
    only_unbound: bool = False

    def matches(self, change: mirror.Change) -> bool:
        """Return whether a change is one of them."""
        if change.kind != "pods" or self.of_pod is None:
            return change.kind in self.kinds and (change.after is None or change.before != change.after)
        before, after = ((pod and self.of_pod(pod)) or None for pod in (change.before, change.after))
        return before != after


def placement(pod: pods.Pod) -> object:
    """Return what decides whether, and on which node, a pod counts for other pods."""
    return pod.node or pod.pinned, pod.gone, pod.finished, pod.deleting, pod.labels


DEVICES = Topic((PUBLISHED_DEVICES,), only_unbound=True)
"""Which node has which devices, and whether they are Muster's."""

POD_TERMS = Topic(("nodes", "namespaces", UNSCHEDULABLE_NODES))
"""What terms of affinity and spread read beside pods: the labels of nodes and namespaces. Pods are followed term by term."""


@dataclass(slots=True, eq=False)
class Subscriptions:
    """Gangs, by key, by the topics and the terms to which they subscribe."""

    _gangs: dict[Topic, set[str]] = field(default_factory=dict)
    _caches: dict[Topic, dict[Hashable, Any]] = field(default_factory=dict)
    _terms: dict[str, set[pod_terms.Term]] = field(default_factory=dict)
    _by_term: pod_terms.PodTerms = field(default_factory=pod_terms.PodTerms)  # a gang has the key ("", gang)

    def __bool__(self) -> bool:
        return any(self._gangs.values()) or any(self._caches.values()) or bool(self._by_term)

    def __contains__(self, gang: str) -> bool:
        return any(gang in gangs for gangs in self._gangs.values())

    def subscribers(self, topic: Topic) -> set[str]:
        """Return the gangs of a topic: the set itself, to which they are added."""
        return self._gangs.setdefault(topic, set())

    def cache(self, topic: Topic) -> dict[Hashable, Any]:
        """Return the answers that were stored since a topic last changed."""
        return self._caches.setdefault(topic, {})

    def add_terms(self, gang: str, terms: Iterable[pod_terms.Term]) -> None:
        """Subscribe a gang to the pods that some terms select, and to those that have these terms."""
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

    def notify(self, change: mirror.Change) -> Iterator[tuple[Topic, set[str]]]:
        """Empty the caches that a change outdates, and yield the topics that it matches with their gangs."""
        for topic, cache in self._caches.items():
            if cache and topic.matches(change):
                cache.clear()
        return ((topic, gangs) for topic, gangs in self._gangs.items() if gangs and topic.matches(change))

    def following(self, pod: pods.Pod, namespace_labels: Mapping[str, str]) -> list[str]:
        """Return the gangs that subscribe to a pod by a term, sorted."""
        terms = self._by_term.about(pod, namespace_labels) | pod_terms.of(pod) if self._by_term else ()
        return sorted({gang for term in terms for _, gang in self._by_term.get(term, ())})
