"""Indexes the pods of a cluster by namespace, node and label."""

import bisect
from collections.abc import Container, Iterator, Sequence, Set
from dataclasses import dataclass, field, replace

from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import pod_spreading, pods

type Sets = dict[str, set[informer_store.Key]]

NONE: Set[informer_store.Key] = frozenset()


@dataclass(slots=True, eq=False)
class PodSets:
    """Incrementally maintained indexes of pods by namespace, node, label and DaemonSet.

    Attributes
    ----------
    waiting : set of key
        Unbound pods that can still be scheduled.
    queued : set of key
        The `waiting` pods without a gate, which another scheduler may bind at any moment.
    of_daemons : dict of UID to list of key
        The pods of each DaemonSet, sorted.
    unbound_daemons : set of key
        The DaemonSet pods in `waiting`.
    _by_label : dict of label to dict of value to set of key
        Covers only labels that a selector has used, because many other labels have a unique value per pod.
    """

    store: informer_store.InformerStore
    waiting: set[informer_store.Key] = field(default_factory=set)
    of_daemons: dict[str, list[informer_store.Key]] = field(default_factory=dict)
    unbound_daemons: set[informer_store.Key] = field(default_factory=set)
    _by_namespace: Sets = field(default_factory=dict)
    _by_node: Sets = field(default_factory=dict)
    _by_label: dict[str, Sets] = field(default_factory=dict)
    _readable: Container[str] | None = None
    queued: set[informer_store.Key] = field(default_factory=set)

    def for_question(self, readable: Container[str] | None) -> PodSets:
        """Return a copy for what-if queries whose selectors match only pods in the `readable` namespaces (None for all).

        The copy must not be fed watch events.
        """
        return replace(self, _by_label=dict(self._by_label), _readable=readable)

    def change(self, change: informer_store.Change) -> None:
        """Update the indexes for an added, modified or deleted pod."""
        key = change.key
        for pod, there in ((change.before, False), (change.after, True)):
            if pod is None:
                continue
            enter(self._by_namespace, pod.namespace, key, there)
            enter(self._by_node, pod.node, key, there)
            for label, value in pod.labels.items():
                if label in self._by_label:
                    enter(self._by_label[label], value, key, there)
            if not (pod.node or pod.is_finished_or_abandoned):
                (self.waiting.add if there else self.waiting.discard)(key)
                (self.queued.add if there and not pod.gates else self.queued.discard)(key)
            if pod.owner.kind == "DaemonSet":
                self._enter_daemon(pod.owner.uid, key, there)

    def _enter_daemon(self, owner: str, key: informer_store.Key, there: bool) -> None:
        (self.unbound_daemons.add if there and key in self.waiting else self.unbound_daemons.discard)(key)
        keys = self.of_daemons.setdefault(owner, [])
        place = bisect.bisect_left(keys, key)
        if keys[place : place + 1] == [key]:
            del keys[place]
        if there:
            keys.insert(place, key)
        if not keys:
            del self.of_daemons[owner]

    def of(self, keys: Set[informer_store.Key]) -> list[pods.Pod]:
        """Return the pods with the given keys, sorted by key."""
        every = self.store["pods"]
        return [every[key] for key in sorted(keys)]

    def namespaces(self) -> set[str]:
        """Return the namespaces that have pods."""
        return set(self._by_namespace)

    def in_namespace(self, namespace: str) -> list[pods.Pod]:
        """Return the pods in a namespace, sorted by name."""
        return self.of(self._by_namespace.get(namespace, NONE))

    def on_node(self, node: str) -> list[pods.Pod]:
        """Return the pods that are bound to a node, sorted by key."""
        return self.of(self._by_node.get(node, NONE))

    def with_label(self, label: str, value: str) -> list[pods.Pod]:
        """Return the pods in all namespaces that have the label `label=value`, sorted by key."""
        return self.of(self._labelled(label).get(value, NONE))

    def selected(
        self, selector: pod_spreading.PodSelector, among: Set[informer_store.Key] | None = None
    ) -> Iterator[pods.Pod]:
        """Yield the pods that match a selector, in no particular order. `among` restricts the search to the given keys."""
        every, namespaces = self.store["pods"], self.store["namespaces"]
        fewest = min(self._supersets(selector, among), key=lambda sets: sum(map(len, sets)))
        for key in (key for keys in fewest for key in keys if among is None or key in among):
            pod = every[key]
            if self._readable is not None and pod.namespace not in self._readable:
                continue
            if selector.selects(pod.namespace, pod.labels, namespaces.get(("", pod.namespace)) or {}):
                yield pod

    def _supersets(
        self, selector: pod_spreading.PodSelector, among: Set[informer_store.Key] | None
    ) -> Iterator[Sequence[Set[informer_store.Key]]]:
        """Yield alternative index lookups for a selector. Each is a list of disjoint sets that contain all matching pods."""
        yield [self.store["pods"].keys() if among is None else among]
        if selector.among is None:
            yield [self._by_namespace.get(name, NONE) for name in set(selector.namespaces)]
        for wanted in selector.labels:
            if wanted.operator == "In":
                yield [self._labelled(wanted.key).get(value, NONE) for value in set(wanted.values)]
            elif wanted.operator == "Exists" and among is None:
                yield list(self._labelled(wanted.key).values())

    def _labelled(self, label: str) -> Sets:
        """Return pod keys grouped by their value of a label. The index is built on first use by scanning all pods."""
        if label not in self._by_label:
            sets = self._by_label[label] = {}
            for key, pod in self.store["pods"].items():
                if label in pod.labels:
                    enter(sets, pod.labels[label], key, True)
        return self._by_label[label]


def enter[Name, Key](sets: dict[Name, set[Key]], name: Name, key: Key, there: bool) -> None:
    """Add `key` to `sets[name]` if `there` is true, and remove it otherwise. Empty sets are deleted."""
    if there:
        sets.setdefault(name, set()).add(key)
    elif name in sets:
        sets[name].discard(key)
        if not sets[name]:
            del sets[name]
