"""Parses a pod's inter-pod affinity and topology spread constraints.

Rules that select the pod itself limit how many matching pods a domain may have (`caps`). Rules about other pods become
`AffinityTerm` values, which `node_rules/inter_pod_affinity.py` evaluates against existing pods.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import gangs, levels, node_constraints
from scheduler.inputs.objects import node_selection

BALANCED = "balanced over "
"""The key prefix of a cap that comes from topology spread. The cap is `maxSkew`, and grows if there are too few domains."""


@dataclass(frozen=True, slots=True, order=True)
class PodSelector:
    """Selects pods by label, within namespaces that are selected by name or label.

    Attributes
    ----------
    among : tuple of Requirement or None
        The ``namespaceSelector``, which adds to `namespaces`. () matches all namespaces, and None adds none.
    """

    labels: tuple[node_constraints.Requirement, ...]
    namespaces: tuple[str, ...]
    among: tuple[node_constraints.Requirement, ...] | None = None

    def selects(self, namespace: str, labels: Mapping[str, str], namespace_labels: Mapping[str, str]) -> bool:
        there = namespace in self.namespaces or (self.among is not None and _holds(self.among, namespace_labels))
        return there and _holds(self.labels, labels)


@dataclass(frozen=True, slots=True, order=True)
class AffinityTerm:
    """A pod affinity term, or an anti-affinity term if `apart` is true. `topology` is its ``topologyKey``."""

    topology: str
    pods: PodSelector
    apart: bool = False


def caps(metadata: JsonObject, spec: JsonObject) -> tuple[tuple[str, int], ...]:
    """Return sorted (topology key, maximum pods per domain) limits from anti-affinity and spread that select the pod itself."""
    least: dict[str, int] = {}
    for label, pods in _rules(metadata, spec):
        least[label] = min(pods, least.get(label, pods))
    return tuple(sorted(least.items()))


def shared_rules(metadata: JsonObject, spec: JsonObject, pinned: bool = True) -> tuple[gangs.Balance, ...]:
    """Convert anti-affinity and topology spread that select the pod itself into sorted rules on pods per domain.

    Their levels are node label keys. With `pinned`, include the per-node limit that results from pinning the pod.
    """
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
    """Return the DoNotSchedule spread constraints that do not select the pod itself. It must avoid overfull domains."""
    several = _spreads(metadata, spec, itself=False)
    return tuple((_balance(rule, selector), AffinityTerm(rule["topologyKey"], selector)) for rule, selector in several)


def _balance(rule: JsonObject, selector: PodSelector) -> gangs.Balance:
    return gangs.Balance(
        rule["topologyKey"],
        group(selector),
        skew=int(rule.get("maxSkew") or 1),
        tainted=rule.get("nodeTaintsPolicy") != "Honor",
        counted=(node_constraints.EVERYWHERE,) if rule.get("nodeAffinityPolicy") == "Ignore" else (),
        wanted=int(rule.get("minDomains") or 0),
    )


def _counts_one_node(rule: JsonObject) -> bool:
    """Return whether this spread constraint makes kube-scheduler allow only `maxSkew` matching pods on a pinned pod's node.

    kube-scheduler counts only nodes that match the pod's affinity, so it sees one domain. That is below `minDomains`,
    so the global minimum counts as zero. Where it is equivalent, the webhook makes constraints ignore node affinity
    (`scheduler.endpoints.webhook.pod_rules.pinned_spreads`).
    """
    return int(rule.get("minDomains") or 1) > 1 and rule.get("nodeAffinityPolicy") != "Ignore"


def spread_terms(metadata: JsonObject, spec: JsonObject) -> tuple[AffinityTerm, ...]:
    """Return the topology key and selector of each DoNotSchedule spread constraint that selects the pod itself, in order."""
    return tuple(AffinityTerm(rule["topologyKey"], selector) for rule, selector in _spreads(metadata, spec))


def has_label_keys(spec: JsonObject) -> bool:
    """Return whether a required affinity term or a spread constraint uses ``matchLabelKeys`` or ``mismatchLabelKeys``."""
    fields = ((spec.get("affinity") or {}).get(field) or {} for field in ("podAffinity", "podAntiAffinity"))
    rules = [term for field in fields for term in field.get("requiredDuringSchedulingIgnoredDuringExecution") or ()]
    rules += spec.get("topologySpreadConstraints") or ()
    return any(rule.get("matchLabelKeys") or rule.get("mismatchLabelKeys") for rule in rules)


def as_foreseen(labels: Mapping[str, str], spec: JsonObject, later: Mapping[str, str]) -> tuple[JsonObject, JsonObject]:
    """Return a template's (labels, spec) with only the affinity and spread rules that will be the same for all its pods.

    `later` has the labels that controllers will add. They are added here if a rule uses them as label keys. A rule that
    uses any other missing label is dropped, because it would select too many pods.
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
    """Return a canonical string for a pod selector, so that rules which count the same pods share a group name."""
    labels = ",".join(map(str, selector.labels))
    return f"{labels} in {','.join(selector.namespaces)}"


def _preferred_anti_affinity(metadata: JsonObject, spec: JsonObject) -> Iterator[AffinityTerm]:
    """Yield the preferred anti-affinity terms that select the pod itself."""
    return (term for _, term in _preferred(metadata, spec) if _is_apart_from_like(metadata, term))


def wishes(metadata: JsonObject, spec: JsonObject) -> tuple[tuple[int, AffinityTerm], ...]:
    """Return (weight, term) for preferred pod affinity and anti-affinity, except anti-affinity that selects the pod itself."""
    return tuple(
        (weight, term) for weight, term in _preferred(metadata, spec) if not _is_apart_from_like(metadata, term)
    )


def prefers_apart(metadata: JsonObject, spec: JsonObject) -> tuple[tuple[int, AffinityTerm], ...]:
    """Return (weight, term) for preferred anti-affinity that selects the pod itself. `shared_rules` includes these too."""
    return tuple((weight, term) for weight, term in _preferred(metadata, spec) if _is_apart_from_like(metadata, term))


def soft_spreads(metadata: JsonObject, spec: JsonObject) -> tuple[AffinityTerm, ...]:
    """Return the pod's ScheduleAnyway spread constraints as anti-affinity terms."""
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
    """Yield (constraint, selector) for the spread constraints whose ``whenUnsatisfiable`` equals `otherwise`.

    `itself` chooses between constraints that do and do not select the pod itself. Empty selectors are skipped, because
    kube-scheduler counts no pods for them.
    """
    for rule in spec.get("topologySpreadConstraints") or ():
        selector = _selector(metadata, rule)
        alike = (rule.get("whenUnsatisfiable") or "DoNotSchedule") == otherwise
        if alike and selector and selector.labels and _holds(selector.labels, metadata.get("labels") or {}) is itself:
            yield rule, selector


def labels(metadata: JsonObject, spec: JsonObject) -> tuple[node_constraints.Requirement, ...]:
    """Return sorted `Exists` requirements for the topology keys of a pod's required affinity and DoNotSchedule spread."""
    keys = {
        rule["topologyKey"]
        for rule in spec.get("topologySpreadConstraints") or ()
        if (rule.get("whenUnsatisfiable") or "DoNotSchedule") == "DoNotSchedule"
    }
    keys |= {term.topology for term in terms(metadata, spec) if not term.apart}
    return tuple(node_constraints.Requirement(key, "Exists") for key in sorted(keys - {levels.HOSTNAME}))


def terms(metadata: JsonObject, spec: JsonObject) -> tuple[AffinityTerm, ...]:
    """Return a pod's required pod affinity and anti-affinity terms, sorted."""
    affinity = spec.get("affinity") or {}
    required = set()
    for field, apart in (("podAffinity", False), ("podAntiAffinity", True)):
        for term in (affinity.get(field) or {}).get("requiredDuringSchedulingIgnoredDuringExecution") or ():
            selector = _selector(metadata, term)
            if selector is not None:
                required.add(AffinityTerm(term["topologyKey"], selector, apart))
    return tuple(sorted(required, key=repr))


def _rules(metadata: JsonObject, spec: JsonObject) -> Iterator[tuple[str, int]]:
    """Yield (topology key, pod limit) for each required anti-affinity or spread rule that selects the pod itself."""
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
    """Build the pod selector of an affinity term or spread constraint. Return None if it has no ``labelSelector``.

    ``matchLabelKeys`` and ``mismatchLabelKeys`` are resolved against the pod's own labels.
    """
    selector, own = rule.get("labelSelector"), metadata.get("labels") or {}
    if selector is None:
        return None
    wanted = list(node_selection.label_requirements(selector))
    for field, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")):
        wanted += [
            node_constraints.Requirement(key, operator, (own[key],)) for key in rule.get(field) or () if key in own
        ]
    among = rule.get("namespaceSelector")
    listed = tuple(sorted(rule.get("namespaces") or ()))
    return PodSelector(
        labels=tuple(sorted(set(wanted))),
        namespaces=listed if listed or among is not None else (metadata.get("namespace", ""),),
        among=None if among is None else tuple(node_selection.label_requirements(among)),
    )


def _holds(requirements: tuple[node_constraints.Requirement, ...], labels: Mapping[str, str]) -> bool:
    return all(requirement.matches_value(labels.get(requirement.key)) for requirement in requirements)
