"""The pods of a cluster by namespace, node and label."""

import bisect
from collections.abc import Container, Iterator, Sequence, Set
from dataclasses import dataclass, field, replace
from typing import TypeVar

from scheduler.cluster import mirror
from scheduler.objects import pod_spreading, pods

Name = TypeVar("Name")
Sets = dict[str, set[mirror.Key]]

NONE: Set[mirror.Key] = frozenset()


@dataclass(slots=True, eq=False)
class PodSets:
    """Sets of pods that follow each change.

    Attributes
    ----------
    waiting : set of key
        Pods without a node that may still get one.
    of_daemons : dict of UID to list of key
        The pods of each DaemonSet, sorted.
    unbound_daemons : set of key
        Those of them that are `waiting`.
    _by_label : dict of label to dict of value to set of key
        Only for labels that a selector has asked for: many others have a value for each pod.
    """

    store: mirror.Mirror
    waiting: set[mirror.Key] = field(default_factory=set)
    of_daemons: dict[str, list[mirror.Key]] = field(default_factory=dict)
    unbound_daemons: set[mirror.Key] = field(default_factory=set)
    _by_namespace: Sets = field(default_factory=dict)
    _by_node: Sets = field(default_factory=dict)
    _by_label: dict[str, Sets] = field(default_factory=dict)
    _readable: Container[str] | None = None

    def for_question(self, readable: Container[str] | None) -> "PodSets":
        """Return a copy in which selectors find only pods of some namespaces, None for all; it can't follow changes."""
        return replace(self, _by_label=dict(self._by_label), _readable=readable)

    def change(self, change: mirror.Change) -> None:
        """Take note of a pod that is new, different or gone."""
        key = change.key
        for pod, there in ((change.before, False), (change.after, True)):
            if pod is None:
                continue
            enter(self._by_namespace, pod.namespace, key, there)
            enter(self._by_node, pod.node, key, there)
            for label, value in pod.labels.items():
                if label in self._by_label:
                    enter(self._by_label[label], value, key, there)
            if not (pod.node or pod.gone):
                (self.waiting.add if there else self.waiting.discard)(key)
            if pod.owner.kind == "DaemonSet":
                self._enter_daemon(pod.owner.uid, key, there)

    def _enter_daemon(self, owner: str, key: mirror.Key, there: bool) -> None:
        (self.unbound_daemons.add if there and key in self.waiting else self.unbound_daemons.discard)(key)
        keys = self.of_daemons.setdefault(owner, [])
        place = bisect.bisect_left(keys, key)
        if keys[place : place + 1] == [key]:
            del keys[place]
        if there:
            keys.insert(place, key)
        if not keys:
            del self.of_daemons[owner]

    def of(self, keys: Set[mirror.Key]) -> list[pods.Pod]:
        """Return some pods, by name."""
        every = self.store["pods"]
        return [every[key] for key in sorted(keys)]

    def namespaces(self) -> set[str]:
        """Return the namespaces that have pods."""
        return set(self._by_namespace)

    def in_namespace(self, namespace: str) -> list[pods.Pod]:
        """Return the pods of a namespace, by name."""
        return self.of(self._by_namespace.get(namespace, NONE))

    def on_node(self, node: str) -> list[pods.Pod]:
        """Return the pods that are bound to a node, by name."""
        return self.of(self._by_node.get(node, NONE))

    def with_label(self, label: str, value: str) -> list[pods.Pod]:
        """Return the pods of all namespaces that have a label with a value, by name."""
        return self.of(self._labelled(label).get(value, NONE))

    def selected(self, selector: pod_spreading.PodSelector, among: Set[mirror.Key] | None = None) -> Iterator[pods.Pod]:
        """Yield the pods that a selector means, in no order; of all pods, or `among` some."""
        every, namespaces = self.store["pods"], self.store["namespaces"]
        fewest = min(self._supersets(selector, among), key=lambda sets: sum(map(len, sets)))
        for key in (key for keys in fewest for key in keys if among is None or key in among):
            pod = every[key]
            if self._readable is not None and pod.namespace not in self._readable:
                continue
            if selector.selects(pod.namespace, pod.labels, namespaces.get(("", pod.namespace)) or {}):
                yield pod

    def _supersets(
        self, selector: pod_spreading.PodSelector, among: Set[mirror.Key] | None
    ) -> Iterator[Sequence[Set[mirror.Key]]]:
        """Yield ways to cover all pods that a selector means with sets that share no pod."""
        yield [self.store["pods"].keys() if among is None else among]
        if selector.among is None:
            yield [self._by_namespace.get(name, NONE) for name in set(selector.namespaces)]
        for wanted in selector.labels:
            if wanted.operator == "In":
                yield [self._labelled(wanted.key).get(value, NONE) for value in set(wanted.values)]
            elif wanted.operator == "Exists" and among is None:
                yield list(self._labelled(wanted.key).values())

    def _labelled(self, label: str) -> Sets:
        """Return the pods by their values of a label; only the first question for a label reads all pods."""
        if label not in self._by_label:
            sets = self._by_label[label] = {}
            for key, pod in self.store["pods"].items():
                if label in pod.labels:
                    enter(sets, pod.labels[label], key, True)
        return self._by_label[label]


def enter(sets: dict[Name, set[mirror.Key]], name: Name, key: mirror.Key, there: bool) -> None:
    """Put a pod into a set or take it out; no set stays empty."""
    if there:
        sets.setdefault(name, set()).add(key)
    elif name in sets:
        sets[name].discard(key)
        if not sets[name]:
            del sets[name]
