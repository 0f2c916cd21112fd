"""Translates pod affinity and anti-affinity between gangs into requirements and preferences on node labels.

Like kube-scheduler, it evaluates both the pending pod's terms and the anti-affinity of existing pods. LeaderWorkerSet
and JobSet implement exclusive placement with such terms. Pinned pods count as running on their node.
"""

import functools
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.core.model import gangs, levels, node_constraints
from scheduler.core.model.causes import Source
from scheduler.inputs.cluster import caches, informer_store, subscriptions
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import pod_spreading, pods
from scheduler.inputs.workloads import observed_gangs, operators

Requirement = node_constraints.Requirement
Term = pod_spreading.AffinityTerm
type Gang = observed_gangs.Identity | None
type Preference = tuple[int, tuple[Requirement, ...]]
type There = Mapping[str, tuple[str, ...]]

SPREAD_WEIGHT = 100
"""The penalty for each pod that a soft topology spread counts. It equals the highest weight of an affinity term."""

DRAWN = "its podAffinity"
"""The prefix of the explanation for a requirement that comes from pod affinity."""

EXCLUSIVE = {key: rule for each in operators.registry().all for key, rule in each.exclusive_labels.items()}
"""Maps the labels that operators add for exclusive placement to ``(annotation, kind, unit)``, for messages.

Such a label's value is a hash, and users have written only the annotation.
"""


class InterPodAffinity(framework.NodeRule):
    """Applies pod affinity and anti-affinity between a pod and the pods of other gangs."""

    wake_ups = subscriptions.POD_TERMS

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        """Return whether the pod has inter-pod terms or soft spreads to evaluate, or another pod's terms select it."""
        labels = cache.namespace_labels(pod)
        own = pod.affinity or own_preferences(pod, cache) or _own_spreads(pod, cache)
        return bool(own or cache.repelling.about(pod, labels) or _preferences_of_others(pod, cache))

    def amend(
        self, pod: pods.Pod, nodes: node_constraints.NodeConstraints, cache: caches.ClusterCache
    ) -> node_constraints.NodeConstraints:
        """Add node preferences for the preferred affinity between the pod and the placed pods of other gangs.

        As in kube-scheduler, they together weigh as much as all of the pod's preferred node affinity.
        """
        gang, terms = cache.gang_of(pod), _preferences_of_others(pod, cache)
        own, spreads = own_preferences(pod, cache), _own_spreads(pod, cache)
        if not (own or spreads or terms):
            return nodes
        weighted, span = cache.once(
            ("preferred", own, spreads, terms, gang),
            lambda: _preferences(_scores(own, spreads, terms, gang, cache), spreads),
        )
        if not weighted:
            return nodes
        whole = sum(weight for weight, _ in nodes.preferred) or 1
        preferred = [(weight * span, term) for weight, term in nodes.preferred]
        preferred += [(weight * whole, term) for weight, term in weighted]
        # Normalise the weights, so that a new pod which does not change the ranking does not change the request.
        unit = math.gcd(*(weight for weight, _ in preferred))
        return replace(nodes, preferred=tuple(sorted((weight // unit, term) for weight, term in preferred)))

    def filter(self, pod: pods.Pod, context: framework.Context) -> Iterable[node_constraints.Requirement]:
        """Return the node requirements from required (anti-)affinity, and watch the pods that the pod's terms select."""
        context.cache.follow_terms(pod)
        return requirements(pod, context.cache)


def requirements(pod: pods.Pod, cache: caches.ClusterCache) -> tuple[Requirement, ...]:
    """Return the sorted node requirements from the pod's required terms and from other gangs' anti-affinity to it."""
    gang, terms = cache.gang_of(pod), cache.repelling.about(pod, cache.namespace_labels(pod))
    others = cache.once(("repelled", terms, gang), lambda: tuple(_of_others(terms, gang, cache))) if terms else ()
    own = set(_own(pod, cache))
    # A term that both sides have excludes the same nodes twice. Report only one reason.
    alike = {(each.key, each.operator, each.values): each for each in sorted(own)}
    pairs = ((each, alike.get((each.key, each.operator, each.values), each)) for each in others)
    return tuple(sorted({*own, *(replace(each, passing=like.passing, source=like.source) for each, like in pairs)}))


def own_preferences(pod: pods.Pod, cache: caches.ClusterCache) -> tuple[tuple[int, Term], ...]:
    """Return the pod's weighted preferred pod (anti-)affinity terms, except self-anti-affinity over a topology level.

    The decision machine handles that by spreading the pods when it places them.
    """
    return (*pod.wishes, *(each for each in pod.prefers_apart if not cache.live.is_level(each[1].topology)))


def _own_spreads(pod: pods.Pod, cache: caches.ClusterCache) -> tuple[Term, ...]:
    """Return the pod's soft topology spreads that the decision machine does not handle.

    Their key is not a topology level, or their selector does not match the pod itself.
    """
    spreads = pod.soft_spreads
    return tuple(term for term in spreads if not (cache.live.is_level(term.topology) and selected(term, pod, cache)))


def _preferences_of_others(pod: pods.Pod, cache: caches.ClusterCache) -> frozenset[Term]:
    """Return other pods' preferred terms that select this pod, except anti-affinity terms that it also has itself."""
    return cache.wishing.about(pod, cache.namespace_labels(pod)) - {term for _, term in pod.prefers_apart}


def _scores(
    own: Iterable[tuple[int, Term]],
    spreads: Iterable[Term],
    of_others: Iterable[Term],
    gang: Gang,
    cache: caches.ClusterCache,
) -> Mapping[str, Counter[str]]:
    """Sum the weights of preferred terms by topology key and value. Anti-affinity counts negatively.

    The pod's own terms count once per placed pod that they select, and `of_others` once per placed pod that has them.
    """
    pairs = [(weight, term, other) for weight, term in own for other in _selected_pods((term,), gang, cache)]
    for term in spreads:  # Unlike affinity, a spread does not count terminating pods.
        pairs += ((SPREAD_WEIGHT, term, other) for other in _selected_pods((term,), gang, cache) if not other.deleting)
    for term in of_others:
        for other in _placed(cache.indexed.of(cache.wishing[term]), gang, cache):
            pairs += ((weight, term, other) for weight, its in (*other.wishes, *other.prefers_apart) if its == term)
    scores: dict[str, Counter[str]] = defaultdict(Counter)
    for weight, term, other in pairs:
        if (value := label_value(term.topology, cache.node_of(other), cache)) is not None:
            scores[term.topology][value] += -weight if term.apart else weight
    return scores


def _preferences(scores: Mapping[str, Counter[str]], spreads: Iterable[Term]) -> tuple[list[Preference], int]:
    """Convert scores per label value into weighted node preferences. Also return the largest possible score difference."""
    weighted: list[Preference] = []
    span = 0
    # A node without the label ranks below the fullest domain.
    for topology in sorted({term.topology for term in spreads}):
        worst = min((0, *scores.get(topology, Counter()).values()))
        weighted.append((SPREAD_WEIGHT - worst, (Requirement(topology, "Exists"),)))
        span += SPREAD_WEIGHT
    for topology, by_value in scores.items():
        alike = defaultdict(list)
        for value, score in sorted(by_value.items()):
            alike[score].append(value)
        span += max(0, *alike) - min(0, *alike)
        weighted += (
            (abs(score), (framework.on_label(topology, "In" if score > 0 else "NotIn", values, "", Source.NONE),))
            for score, values in alike.items()
            if score
        )
    return weighted, span


def beside(pod: pods.Pod, other: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether `other` satisfies the pod's required affinity. As in kube-scheduler, it must match every term."""
    terms = _required_affinity(pod)
    return bool(terms) and all(selected(term, other, cache) for term in terms)


def are_apart(pod: pods.Pod, other: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether the anti-affinity of either of two pods selects the other."""
    directions = (pod, other), (other, pod)
    return any(term.apart and selected(term, meant, cache) for own, meant in directions for term in own.affinity)


def keeping_off(
    others: Iterable[pods.Pod], places: Sequence[tuple[pods.Pod, str]], cache: caches.ClusterCache
) -> Iterator[pods.Pod]:
    """Yield the bound pods in `others` that conflict with a ``(pod, node)`` of `places`, by either pod's anti-affinity."""

    @functools.cache
    def meant(term: Term) -> set[str | None]:
        return {label_value(term.topology, node, cache) for pod, node in places if selected(term, pod, cache)} - {None}

    own: dict[Term, set[str | None]] = defaultdict(set)
    for term, node in ((term, node) for pod, node in places for term in pod.affinity if term.apart):
        own[term] |= {label_value(term.topology, node, cache)} - {None}
    for other in others:
        rules = [(term, values) for term, values in own.items() if selected(term, other, cache)]
        rules += ((term, meant(term)) for term in other.affinity if term.apart)
        if any(label_value(term.topology, other.node, cache) in values for term, values in rules):
            yield other


def has_targets(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether any placed pod of another gang satisfies the pod's required affinity."""
    return bool(targets(pod, cache))


def targets(pod: pods.Pod, cache: caches.ClusterCache) -> list[pods.Pod]:
    """Return the placed pods of other gangs that satisfy the pod's required affinity."""
    return _selected_pods(_required_affinity(pod), cache.gang_of(pod), cache) if pod.has_required_affinity else []


def follows_waiting(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether the pod's required affinity matches an unbound pod, possibly the pod itself."""
    terms = _required_affinity(pod)
    others = cache.indexed.selected(terms[0].pods) if terms else ()
    return any(not (other.node or other.is_finished_or_abandoned) and beside(pod, other, cache) for other in others)


def with_near_nodes(pod: pods.Pod, cache: caches.ClusterCache) -> pods.Pod:
    """Return the pod restricted to the nodes that satisfy its required pod affinity, which no eviction can extend."""
    if not pod.has_required_affinity:
        return pod
    cache.follow_terms(pod)
    return replace(pod, nodes=framework.requiring(pod.nodes, _near(pod, cache)))


def without_affinity(gang: gangs.Gang) -> gangs.Gang:
    """Return the gang without the node requirements that were derived from required pod affinity."""

    def free(nodes: node_constraints.NodeConstraints) -> node_constraints.NodeConstraints:
        return replace(nodes, selector=tuple(each for each in nodes.selector if each.source is not Source.POD_AFFINITY))

    return gangs.map_node_constraints(gang, free)


def _required_affinity(pod: pods.Pod) -> tuple[Term, ...]:
    return tuple(term for term in pod.affinity if not term.apart)


def _own(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[Requirement]:
    """Yield the node requirements from the pod's own required affinity and anti-affinity."""
    for term in (term for term in pod.affinity if term.apart):
        if there := _taken(term, cache.gang_of(pod), cache):
            rule, unit = _exclusive(term, pod)
            why = f"the {rule}, which rules out domains with another {unit}"
            why = why if rule else f"its podAntiAffinity to pods with {_labels(term)}"
            yield _apart(term.topology, there, why, Source.EXCLUSIVE_PLACEMENT if rule else Source.POD_ANTI_AFFINITY)
    if pod.has_required_affinity:
        yield from _near(pod, cache)


def _taken(term: Term, gang: Gang, cache: caches.ClusterCache) -> There:
    """Return the topology values of the matching pods outside the plan of `gang`, each with their gangs."""

    def others() -> Iterator[pods.Pod]:
        return _placed(cache.indexed.selected(term.pods), gang, cache, with_companions=True)

    return cache.once(("taken", term, gang), lambda: _values(term.topology, others(), cache))


def _near(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[Requirement]:
    """Yield requirements that confine a pod to the domains of the pods that its required affinity matches.

    Nothing is yielded if no such pod runs yet and the pod or a member of its gang will be the first. A template may
    always be the first, because its controller adds labels to the real pods.
    """
    gang, terms = cache.gang_of(pod), _required_affinity(pod)

    def find() -> tuple[bool, bool, list[There]]:
        members = cache.gangs.members(gang.key) if gang is not None else []
        living = [member for member in members if not member.is_finished_or_abandoned and beside(pod, member, cache)]
        running = [*_selected_pods(terms, gang, cache), *(member for member in living if member.node)]
        return bool(living), bool(running), [_values(term.topology, running, cache) for term in terms]

    of_gang, meant, there = cache.once(("near", terms, gang), find)
    first = not pod.uid or of_gang or (not pod.is_finished_or_abandoned and beside(pod, pod, cache))
    if first and not any(there):
        return
    wanted = " and ".join(dict.fromkeys(map(_labels, terms)))
    none_running = "" if meant else f", of which none runs in {' and in '.join(dict.fromkeys(map(_namespaces, terms)))}"
    for term, values in zip(terms, there, strict=True):
        rule, unit = _exclusive(term, pod)
        whom = f"the pods of its {unit} by the {rule}" if rule and len(terms) == 1 else f"pods with {wanted}"
        yield framework.on_label(term.topology, "In", values, f"{DRAWN} to {whom}{none_running}", Source.POD_AFFINITY)


def _exclusive(term: pod_spreading.AffinityTerm, pod: pods.Pod | None) -> tuple[str, str]:
    """If an operator generated the term for exclusive placement, return a description and the unit that gets a domain.

    Return two empty strings for any other term.
    """
    keys = {each.key for each in term.pods.labels}
    for key, (annotation, kind, unit) in EXCLUSIVE.items():
        if keys == {key} and pod is not None and annotation in pod.annotations:
            return f"{annotation.rpartition('/')[2]} of a {kind}", unit
    return "", ""


def _labels(term: pod_spreading.AffinityTerm) -> str:
    return ", ".join(map(str, term.pods.labels)) or "any label"


def _namespaces(term: pod_spreading.AffinityTerm) -> str:
    """Describe the namespaces that a term searches, because pods with matching labels may run in others."""
    among, named = term.pods.among, [f"namespace {name}" for name in term.pods.namespaces]
    if among is None:
        return " or ".join(named)
    return " or ".join([*named, f"a namespace with {', '.join(map(str, among))}"]) if among else "any namespace"


def _of_others(terms: Iterable[Term], gang: Gang, cache: caches.ClusterCache) -> Iterator[Requirement]:
    """Yield requirements that exclude the domains of other gangs' placed pods which have these anti-affinity terms."""
    apart: dict[tuple[str, str], set[informer_store.Key]] = {}
    for term in terms:
        keys = cache.repelling[term]
        rule, _ = _exclusive(term, cache.pod(min(keys)))
        apart.setdefault((term.topology, rule), set()).update(keys)
    for (topology, rule), keys in apart.items():
        there = _values(topology, _placed(cache.indexed.of(keys), gang, cache, with_companions=True), cache)
        if there:
            where = "there" if topology == levels.HOSTNAME else f"on any node with the same {topology}"
            whose = f"the {rule} that runs" if rule else "the podAntiAffinity of running pods"
            yield _apart(topology, there, f"{whose} {where}", Source.EXISTING_ANTI_AFFINITY)


def _selected_pods(terms: tuple[Term, ...], gang: Gang, cache: caches.ClusterCache) -> list[pods.Pod]:
    """Return the placed pods of other gangs that match all of `terms`."""

    def find() -> list[pods.Pod]:
        placed = _placed(cache.indexed.selected(terms[0].pods), gang, cache)
        return [other for other in placed if all(selected(term, other, cache) for term in terms[1:])]

    return cache.once(("meant", terms, gang), find)


def _placed(
    others: Iterable[pods.Pod], gang: Gang, cache: caches.ClusterCache, with_companions: bool = False
) -> Iterator[pods.Pod]:
    """Yield the pods that have a node and either belong to another gang than `gang` or are terminating.

    Pods being evicted for `gang` are skipped, because its plan is written only once they are gone. Pods on a deleted
    Node are skipped too, as in kube-scheduler. `with_companions` adds the gang's own bound pods without devices.
    """
    for other in others:
        if other.finished or not cache.node_of(other) or cache.live.is_node_deleted(cache.node_of(other)):
            continue
        if gang is not None and cache.plans.leaving.get(other.uid) == gang:
            continue
        is_companion = with_companions and other.node and not other.has_devices
        if is_companion or other.deleting or gang is None or cache.gang_of(other) != gang:
            yield other


def selected(term: pod_spreading.AffinityTerm, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether the term's label selector and namespaces match the pod."""
    return term.pods.selects(pod.namespace, pod.labels, cache.namespace_labels(pod))


def label_value(topology: str, name: str, cache: caches.ClusterCache) -> str | None:
    """Return the node's value of a topology key, or None if it has none. For the hostname key, return the node's name."""
    if topology == levels.HOSTNAME:
        return name
    node = cache.live.node(name)
    return dict(node.labels).get(topology) if node is not None else None


def _values(topology: str, beside: Iterable[pods.Pod], cache: caches.ClusterCache) -> There:
    """Map the topology values of the pods' nodes, in sorted order, to the gangs whose eviction would clear each.

    The tuple is empty if a pod there belongs to no gang.
    """
    there: dict[str, set[str]] = {}
    for pod in beside:
        if (value := label_value(topology, cache.node_of(pod), cache)) is not None:
            there.setdefault(value, set()).add(cache.plans.holders.get(pod.uid, ""))
    return {value: () if "" in gangs else tuple(sorted(gangs)) for value, gangs in sorted(there.items())}


def _apart(topology: str, there: There, why: str, source: Source) -> Requirement:
    """Build a `NotIn` requirement for the values in `there`, recording which gangs' eviction would free each value."""
    requirement = framework.on_label(topology, "NotIn", there, why, source)
    return replace(requirement, kept_by=tuple(there.values())) if any(there.values()) else requirement
