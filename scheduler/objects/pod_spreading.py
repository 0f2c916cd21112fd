"""What a pod's required affinity and topology spread say about other pods.

Rules that are for the pod itself too bound how many pods like it a domain may have: `caps`. Rules about other pods are
`AffinityTerm` values, judged against the pods that exist by `node_rules/inter_pod_affinity.py`.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import gangs, levels, node_admission
from scheduler.objects import node_selection

BALANCED = "balanced over "
"""Before the label of a topology spread: its cap is the skew, and grows with the gang where there are too few domains."""


@dataclass(frozen=True, slots=True, order=True)
class PodSelector:
    """Pods by their labels, and namespaces by name or label.

    Attributes
    ----------
    namespaces : tuple of str
    among : tuple of Requirement or None
        Labels of further namespaces; () for all of them, None for no further.
    """

    labels: tuple[node_admission.Requirement, ...]
    namespaces: tuple[str, ...]
    among: tuple[node_admission.Requirement, ...] | None = None

    def selects(self, namespace: str, labels: Mapping[str, str], namespace_labels: Mapping[str, str]) -> bool:
        """Return whether a pod is meant."""
        there = namespace in self.namespaces or (self.among is not None and _holds(self.among, namespace_labels))
        return there and _holds(self.labels, labels)


@dataclass(frozen=True, slots=True, order=True)
class AffinityTerm:
    """A term of an affinity: the pod runs beside a selected pod, or, where `apart` is true, beside none.

    "Beside" means on a node with the same value of the label `topology`.
    """

    topology: str
    pods: PodSelector
    apart: bool = False


def caps(metadata: JsonObject, spec: JsonObject) -> tuple[tuple[str, int], ...]:
    """Return node labels with the number of pods like this one that nodes with one value of it may have, sorted."""
    least: dict[str, int] = {}
    for label, pods in _rules(metadata, spec):
        least[label] = min(pods, least.get(label, pods))
    return tuple(sorted(least.items()))


def shared_rules(metadata: JsonObject, spec: JsonObject, pinned: bool = True) -> tuple[gangs.Balance, ...]:
    """Return the rules that a pod shares with others, sorted; their levels are labels of nodes."""
    namespace, labels = metadata.get("namespace", ""), metadata.get("labels") or {}
    rules = {
        gangs.Balance(term.topology, group(term.pods), most=1)
        for term in terms(metadata, spec)
        if term.apart and namespace in term.pods.namespaces and _holds(term.pods.labels, labels)
    }
    for term in _preferred_anti_affinity(metadata, spec):
        rules.add(gangs.Balance(term.topology, group(term.pods), most=1, soft=True))
    for rule, selector in _spreads(metadata, spec, "ScheduleAnyway"):
        rules.add(gangs.Balance(rule["topologyKey"], group(selector), skew=int(rule.get("maxSkew") or 1), soft=True))
    for rule, selector in _spreads(metadata, spec):
        balance, limited = _balance(rule, selector), pinned and _counts_one_node(rule)
        if limited:
            rules.add(replace(balance, level=levels.HOSTNAME, most=balance.skew, wanted=0))
        if not (limited and balance.level == levels.HOSTNAME):
            rules.add(balance)
    return tuple(sorted(rules))


def spreads_of_others(metadata: JsonObject, spec: JsonObject) -> tuple[tuple[gangs.Balance, AffinityTerm], ...]:
    """Return the binding topology spreads that count only other pods: the pod keeps off domains that have too many."""
    several = _spreads(metadata, spec, itself=False)
    return tuple((_balance(rule, selector), AffinityTerm(rule["topologyKey"], selector)) for rule, selector in several)


def _balance(rule: JsonObject, selector: PodSelector) -> gangs.Balance:
    return gangs.Balance(
        rule["topologyKey"],
        group(selector),
        skew=int(rule.get("maxSkew") or 1),
        tainted=rule.get("nodeTaintsPolicy") != "Honor",
        counted=(node_admission.EVERYWHERE,) if rule.get("nodeAffinityPolicy") == "Ignore" else (),
        wanted=int(rule.get("minDomains") or 0),
    )


def _counts_one_node(rule: JsonObject) -> bool:
    """Return whether kube-scheduler allows a pinned pod no more than `maxSkew` pods on its node, beside what the rule means.

    It counts the pods on nodes that the affinity of the pod admits, which is the one to which it is pinned. That is one domain,
    fewer than the rule asks for, so that the emptiest counts as one without pods. The webhook has rules ignore node affinity
    where that means the same (`scheduler.web.pod_rules.pinned_spreads`).
    """
    return int(rule.get("minDomains") or 1) > 1 and rule.get("nodeAffinityPolicy") != "Ignore"


def spread_terms(metadata: JsonObject, spec: JsonObject) -> tuple[AffinityTerm, ...]:
    """Return which pods each binding topology spread of a pod counts, in the order of its rules."""
    return tuple(AffinityTerm(rule["topologyKey"], selector) for rule, selector in _spreads(metadata, spec))


def has_label_keys(spec: JsonObject) -> bool:
    """Return whether a rule of a template selects by labels of the pod itself, so that its pods may select different ones."""
    fields = ((spec.get("affinity") or {}).get(field) or {} for field in ("podAffinity", "podAntiAffinity"))
    rules = [term for field in fields for term in field.get("requiredDuringSchedulingIgnoredDuringExecution") or ()]
    rules += spec.get("topologySpreadConstraints") or ()
    return any(rule.get("matchLabelKeys") or rule.get("mismatchLabelKeys") for rule in rules)


def as_foreseen(labels: Mapping[str, str], spec: JsonObject, later: Mapping[str, str]) -> tuple[JsonObject, JsonObject]:
    """Return labels and spec of a template with only the rules that are the same for all of its pods.

    It gets those of the `later` labels that its rules name as keys. A rule with any other key that it lacks is left out:
    without that label the rule would select more pods than it will.
    """
    own, required = dict(labels), "requiredDuringSchedulingIgnoredDuringExecution"

    def is_known(rule: JsonObject) -> bool:
        keys = {*(rule.get("matchLabelKeys") or ()), *(rule.get("mismatchLabelKeys") or ())} - own.keys()
        # In a spec that was copied from a pod, the API server has written the values into the selector.
        keys -= {each.key for each in node_selection.label_requirements(rule.get("labelSelector") or {}) if each.values}
        own.update({key: later[key] for key in keys & later.keys()})
        return keys <= later.keys()

    affinity = dict(spec.get("affinity") or {})
    for field in filter(affinity.get, ("podAffinity", "podAntiAffinity")):
        affinity[field] = {**affinity[field], required: list(filter(is_known, affinity[field].get(required) or ()))}
    spreads = list(filter(is_known, spec.get("topologySpreadConstraints") or ()))
    return own, {**spec, "affinity": affinity, "topologySpreadConstraints": spreads}


def group(selector: PodSelector) -> str:
    """Return the name that pods which count the same pods share."""
    labels = ",".join(map(str, selector.labels))
    return f"{labels} in {','.join(selector.namespaces)}"


def _preferred_anti_affinity(metadata: JsonObject, spec: JsonObject) -> Iterator[AffinityTerm]:
    """Yield the preferred anti-affinity of a pod to its like."""
    return (term for _, term in _preferred(metadata, spec) if _is_apart_from_like(metadata, term))


def wishes(metadata: JsonObject, spec: JsonObject) -> tuple[tuple[int, AffinityTerm], ...]:
    """Return the preferred affinity of a pod to others with its weights, without what `shared_rules` has."""
    return tuple(
        (weight, term) for weight, term in _preferred(metadata, spec) if not _is_apart_from_like(metadata, term)
    )


def prefers_apart(metadata: JsonObject, spec: JsonObject) -> tuple[tuple[int, AffinityTerm], ...]:
    """Return the preferred anti-affinity of a pod to its like with its weights, which `shared_rules` has too."""
    return tuple((weight, term) for weight, term in _preferred(metadata, spec) if _is_apart_from_like(metadata, term))


def soft_spreads(metadata: JsonObject, spec: JsonObject) -> tuple[AffinityTerm, ...]:
    """Return which pods each topology spread of a pod counts that does not bind."""
    spreads = (each for itself in (True, False) for each in _spreads(metadata, spec, "ScheduleAnyway", itself))
    return tuple(AffinityTerm(rule["topologyKey"], selector, apart=True) for rule, selector in spreads)


def _is_apart_from_like(metadata: JsonObject, term: AffinityTerm) -> bool:
    namespace, labels = metadata.get("namespace", ""), metadata.get("labels") or {}
    return (
        term.apart and (namespace in term.pods.namespaces or term.pods.among == ()) and _holds(term.pods.labels, labels)
    )


def _preferred(metadata: JsonObject, spec: JsonObject) -> Iterator[tuple[int, AffinityTerm]]:
    affinity = spec.get("affinity") or {}
    for field, apart in (("podAffinity", False), ("podAntiAffinity", True)):
        for weighted in (affinity.get(field) or {}).get("preferredDuringSchedulingIgnoredDuringExecution") or ():
            term = weighted["podAffinityTerm"]
            if (selector := _selector(metadata, term)) is not None:
                yield int(weighted.get("weight") or 1), AffinityTerm(term["topologyKey"], selector, apart)


def _spreads(
    metadata: JsonObject, spec: JsonObject, otherwise: str = "DoNotSchedule", itself: bool = True
) -> Iterator[tuple[JsonObject, PodSelector]]:
    """Yield the constraints of one kind that count the pod itself, or those that don't, with the pods that they count.

    kube-scheduler counts no pod for an empty selector.
    """
    for rule in spec.get("topologySpreadConstraints") or ():
        selector = _selector(metadata, rule)
        alike = (rule.get("whenUnsatisfiable") or "DoNotSchedule") == otherwise
        if alike and selector and selector.labels and _holds(selector.labels, metadata.get("labels") or {}) is itself:
            yield rule, selector


def labels(metadata: JsonObject, spec: JsonObject) -> tuple[node_admission.Requirement, ...]:
    """Return the labels that a node needs because the rules of a pod compare them, whichever pods they are about; sorted."""
    keys = {
        rule["topologyKey"]
        for rule in spec.get("topologySpreadConstraints") or ()
        if (rule.get("whenUnsatisfiable") or "DoNotSchedule") == "DoNotSchedule"
    }
    keys |= {term.topology for term in terms(metadata, spec) if not term.apart}
    return tuple(node_admission.Requirement(key, "Exists") for key in sorted(keys - {levels.HOSTNAME}))


def terms(metadata: JsonObject, spec: JsonObject) -> tuple[AffinityTerm, ...]:
    """Return the required affinity of a pod to others, sorted."""
    affinity = spec.get("affinity") or {}
    required = set()
    for field, apart in (("podAffinity", False), ("podAntiAffinity", True)):
        for term in (affinity.get(field) or {}).get("requiredDuringSchedulingIgnoredDuringExecution") or ():
            selector = _selector(metadata, term)
            if selector is not None:
                required.add(AffinityTerm(term["topologyKey"], selector, apart))
    return tuple(sorted(required, key=repr))


def _rules(metadata: JsonObject, spec: JsonObject) -> Iterator[tuple[str, int]]:
    """Yield the rules that are for the pod itself too."""
    namespace, labels = metadata.get("namespace", ""), metadata.get("labels") or {}
    for term in terms(metadata, spec):
        if term.apart and namespace in term.pods.namespaces and _holds(term.pods.labels, labels):
            yield term.topology, 1
    for rule, _ in _spreads(metadata, spec):
        skew = int(rule.get("maxSkew") or 1)
        if _counts_one_node(rule):
            yield levels.HOSTNAME, skew
        yield f"{BALANCED}{rule['topologyKey']}", skew


def _selector(metadata: JsonObject, rule: JsonObject) -> PodSelector | None:
    """Return the pods that a rule is about; None for a rule without ``labelSelector``, which is about none.

    ``matchLabelKeys`` narrow it to pods with the values that the pod itself has, ``mismatchLabelKeys`` to others.
    """
    selector, own = rule.get("labelSelector"), metadata.get("labels") or {}
    if selector is None:
        return None
    wanted = list(node_selection.label_requirements(selector))
    for field, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")):
        wanted += [
            node_admission.Requirement(key, operator, (own[key],)) for key in rule.get(field) or () if key in own
        ]
    among = rule.get("namespaceSelector")
    listed = tuple(sorted(rule.get("namespaces") or ()))
    return PodSelector(
        labels=tuple(sorted(set(wanted))),
        namespaces=listed if listed or among is not None else (metadata.get("namespace", ""),),
        among=None if among is None else tuple(node_selection.label_requirements(among)),
    )


def _holds(requirements: tuple[node_admission.Requirement, ...], labels: Mapping[str, str]) -> bool:
    return all(requirement.holds(labels.get(requirement.key)) for requirement in requirements)
