"""Indexes pod affinity terms, so that the terms which select a given pod can be found quickly."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from scheduler.inputs.cluster import informer_store
from scheduler.inputs.cluster.indexes import pod_sets
from scheduler.inputs.objects import pod_spreading, pods

Term = pod_spreading.AffinityTerm

type Mark = tuple[str, ...]
"""An index key: `(label, value)`, `(label,)` for any value, or `()` for every pod."""


@dataclass(slots=True, eq=False)
class PodTerms(Mapping[Term, set[informer_store.Key]]):
    """Maps each affinity term to the pods that declare it.

    Attributes
    ----------
    _by_mark : dict of Mark to set of AffinityTerm
        Terms by required label. A term can only select pods that match one of its index keys.
    """

    _pods: dict[Term, set[informer_store.Key]] = field(default_factory=dict)
    _by_mark: dict[Mark, set[Term]] = field(default_factory=dict)

    def __getitem__(self, term: Term) -> set[informer_store.Key]:
        return self._pods[term]

    def __iter__(self) -> Iterator[Term]:
        return iter(self._pods)

    def __len__(self) -> int:
        return len(self._pods)

    def change(self, key: informer_store.Key, before: set[Term], after: set[Term]) -> list[Term]:
        """Update the terms that a pod declares, and return the terms that no pod declared before."""
        new = [term for term in after if term not in self._pods]
        for term in before ^ after:
            pod_sets.enter(self._pods, term, key, term in after)
        for term in new:
            for mark in _marks(term):
                self._by_mark.setdefault(mark, set()).add(term)
        for term in (term for term in before if term not in self._pods):
            for mark in _marks(term):
                self._by_mark[mark].remove(term)
                if not self._by_mark[mark]:
                    del self._by_mark[mark]
        return new

    def about(self, pod: pods.Pod, namespace_labels: Mapping[str, str]) -> frozenset[Term]:
        """Return the terms that select a pod."""
        marks: tuple[Mark, ...] = ((), *zip(pod.labels), *pod.labels.items()) if self._pods else ()
        terms = (term for mark in marks for term in self._by_mark.get(mark, ()))
        return frozenset(term for term in terms if term.pods.selects(pod.namespace, pod.labels, namespace_labels))


def of(pod: pods.Pod) -> set[Term]:
    """Return all of a pod's affinity, anti-affinity and topology spread terms, both required and preferred."""
    paired = (*pod.wishes, *pod.prefers_apart, *pod.spreads_of_others)
    return {*pod.affinity, *pod.spread, *pod.soft_spreads, *(term for _, term in paired)}


def _marks(term: Term) -> set[Mark]:
    for wanted in term.pods.labels:
        if wanted.operator == "In":
            return {(wanted.key, value) for value in wanted.values}
    return {next(((wanted.key,) for wanted in term.pods.labels if wanted.operator == "Exists"), ())}
