"""Finds nodes for the first of several pods with mutual affinity, such that peers with volumes can join it.

Volumes can't move. If the first pod started in another zone, a peer with a volume would wait forever, and no autoscaler
could help.
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from scheduler.core.model import levels, node_constraints
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import volume_binding
from scheduler.inputs.objects import node_selection, nodes, pods, volumes


@dataclass(slots=True, eq=False)
class _Nodes:
    """An index of the existing nodes by label value. Each local volume names a different node, so scans would be slow."""

    labels: Mapping[str, Mapping[str, str]]
    _by_key: dict[str, dict[str | None, set[str]]] = field(default_factory=dict)

    def having(self, key: str, value: str | None) -> set[str]:
        """Return the nodes on which a label has a value."""
        if key not in self._by_key:
            self._by_key[key] = defaultdict(set)
            for name, own in self.labels.items():
                self._by_key[key][own.get(key)].add(name)
        return self._by_key[key].get(value, set())

    def selected(self, terms: volumes.Terms) -> set[str]:
        """Return the nodes that match any of the node selector `terms`, or all nodes if there are no terms."""
        fit = set() if terms else set(self.labels)
        for term in terms:
            near = min((self._listed(each) for each in term if each.operator == "In"), key=len, default=self.labels)
            fit.update(name for name in near if node_selection.selects((term,), name, self.labels[name]))
        return fit

    def beside(self, names: Iterable[str], keys: list[str]) -> set[str]:
        """Return the nodes that share the values of all labels `keys` with any node in `names`."""
        domains = {tuple(self.labels[name].get(key) for key in keys) for name in names}
        whole = (map(self.having, keys, domain, strict=False) for domain in domains if None not in domain)
        return set().union(*(set.intersection(*each) for each in whole))

    def _listed(self, listing: node_constraints.Requirement) -> set[str]:
        if listing.field:
            return {name for name in listing.values if name in self.labels}
        return set().union(*(self.having(listing.key, value) for value in listing.values))


def reached(pod: pods.Pod, peers: Iterable[pods.Pod], cache: caches.ClusterCache) -> tuple[tuple[str, ...], str] | None:
    """Return the nodes for `pod` at which the most peers can join it, and one such peer's name.

    None means any node. Peers are pods with volumes that must be co-located with `pod`. The nodes are empty if most
    peers have their volumes in a domain that currently has no node. A peer is ignored if it can't run anyway, because
    of a selector, a claim, or the single node of its volume. If `pod` has a bound volume, a peer counts only if its
    nodes are a proper subset of the pod's, so that no two pods wait for each other.
    """
    tied: dict[tuple[volumes.Terms, volumes.Terms, tuple[str, ...]], list[str]] = defaultdict(list)
    for other in peers:
        if (places := volume_binding.bound(other, cache)) and _can_mount(other, places, cache):
            keys = tuple(term.topology for term in other.affinity if not term.apart)
            tied[places, _usable(other, places), keys].append(other.name)
    if not tied:
        return None
    present = _present(cache)
    fixed = volume_binding.bound(pod, cache)
    own = _usable(pod, fixed)
    able, served, reach_by_peer = present.selected(own), Counter[str](), []
    awaited: list[str] = []
    for (places, usable, keys), names in tied.items():
        theirs = present.selected(usable)
        if fixed and not (theirs and theirs < able):
            continue
        if around := present.beside(theirs, list(keys)) & able:
            served.update(dict.fromkeys(around, len(names)))
            reach_by_peer.append((around, min(names)))
        elif len(names) > len(awaited) and not present.selected(places) and _may_come(usable, own):
            awaited = names
    most = max(served.values(), default=0)
    if len(awaited) > most:
        return (), min(awaited)
    best = {name for name, count in served.items() if count == most}
    narrowing = [name for around, name in reach_by_peer if around != able and not around.isdisjoint(best)]
    return (tuple(sorted(best)), min(narrowing)) if narrowing and best != able else None


def _present(cache: caches.ClusterCache) -> _Nodes:
    there = ((name, node) for (_, name), node in cache.store["nodes"].items() if not cache.live.is_node_deleted(name))
    return cache.once(_Nodes, lambda: _Nodes({name: dict(node.labels) for name, node in there}))


def _can_mount(pod: pods.Pod, places: volumes.Terms, cache: caches.ClusterCache) -> bool:
    """Return whether the pod's PersistentVolumeClaims are usable, and it tolerates the node of any node-local volumes."""
    claims = (cache.store["volumeclaims"].get((pod.namespace, volume.claim)) for volume in pod.volumes)
    if any(claim is not None and (claim.deleting or (claim.volume and not claim.bound)) for claim in claims):
        return False
    if not all(map(_names_node, places)):
        return True
    named = _present(cache).selected(places)
    return any(pod.nodes.tolerates(nodes.barring(cache.store["nodes"]["", name])) for name in named)


def _names_node(term: Iterable[node_constraints.Requirement]) -> bool:
    return any(each.field or each.key == levels.HOSTNAME for each in term)


def _usable(pod: pods.Pod, places: volumes.Terms) -> volumes.Terms:
    """Return the node selector terms of a pod combined with those of its volumes. Empty means unconstrained."""
    return node_selection.asked_by(volumes.joined(pod.nodes, [places]))


def _may_come(usable: volumes.Terms, own: volumes.Terms) -> bool:
    """Return whether a new node could suit both the first pod and a pod that must be co-located with it."""
    return any(
        not _names_node(term) and not volume_binding.exclude(term, (*term, *other))
        for term, other in itertools.product(usable, own or ((),))
    )
