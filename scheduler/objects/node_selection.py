"""What a pod's spec says about its nodes, as `scheduler.model.node_admission` has it."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import node_admission

Terms = tuple[tuple[node_admission.Requirement, ...], ...]

LIFECYCLE = node_admission.LIFECYCLE
"""Nothing new is planned on a node with such a taint, but for pods that name it. The API server makes all pods tolerate the
effect NoExecute of some of them for a while, so that running ones are not deleted at once: that does not count."""

BARRING = ("NoSchedule", "NoExecute")

ASKING = "PreferNoSchedule"
"""Effect of taints that ask pods to go elsewhere if they can."""


def read(spec: JsonObject, pinned: bool = False) -> node_admission.Admission:
    """Read node selector, required node affinity and tolerations.

    Parameters
    ----------
    pinned : bool
        The last field of every term of the affinity is the pin that a plan wrote, which is left out.
    """
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}
    terms = [tuple(_term(term, pinned)) for term in required.get("nodeSelectorTerms") or ()]
    if pinned and terms == [()]:
        terms = []  # there was no affinity before the pin
    preferred = affinity.get("preferredDuringSchedulingIgnoredDuringExecution") or ()
    return node_admission.Admission(
        selector(spec.get("nodeSelector") or {}),
        tuple(sorted(set(terms))),
        tolerations(spec.get("tolerations") or ()),
        preferred=tuple(sorted((term["weight"], tuple(_term(term["preference"], False))) for term in preferred)),
    )


def terms(node_selector: JsonObject | None) -> Terms:
    """Return the terms of a NodeSelector of the API, of which a node has to fulfil one; none for all nodes."""
    return tuple(sorted(tuple(_term(term, False)) for term in (node_selector or {}).get("nodeSelectorTerms") or ()))


def asked_by(nodes: node_admission.Admission) -> Terms:
    """Return the selector and the terms of an admission as terms alone; () where it asks for nothing."""
    several = tuple((*nodes.selector, *term) for term in nodes.terms or ((),))
    return several if any(several) else ()


def selects(several: Terms, name: str, labels: Mapping[str, str]) -> bool:
    """Return whether a node is among those of some `terms`."""
    return not several or any(
        term and all(each.holds(name if each.field else labels.get(each.key)) for each in term) for term in several
    )


def selector(labels: Mapping[str, str]) -> tuple[node_admission.Requirement, ...]:
    """Return what a node selector requires."""
    return tuple(node_admission.Requirement(key, "In", (value,)) for key, value in sorted(labels.items()))


def label_requirements(selector: JsonObject) -> Iterator[node_admission.Requirement]:
    """Yield what a label selector of the API requires; an empty one requires nothing."""
    for key, value in (selector.get("matchLabels") or {}).items():
        yield node_admission.Requirement(key, "In", (value,))
    for expression in selector.get("matchExpressions") or ():
        values = tuple(sorted(expression.get("values") or ()))
        yield node_admission.Requirement(expression["key"], expression["operator"], values)


def tolerations(items: Any) -> tuple[node_admission.Toleration, ...]:
    """Return the tolerations that let a pod start on a node, or have it like one no less."""
    kept: list[node_admission.Toleration] = []
    fleeting: list[node_admission.Toleration] = []
    for item in filter(_counts, items):
        toleration = replace(_toleration(item), timed=_is_timed(item))
        # The first toleration that matches a taint says how long the pod stays.
        if toleration.timed and any(earlier.includes(toleration) for earlier in kept):
            continue
        if toleration.timed and item["tolerationSeconds"] <= 0:
            fleeting.append(toleration)
        else:
            kept += [toleration, *_cut_short(toleration, fleeting)]
    return tuple(sorted(set(kept)))


def _cut_short(
    toleration: node_admission.Toleration, fleeting: list[node_admission.Toleration]
) -> Iterator[node_admission.Toleration]:
    """Yield what a toleration shares with earlier ones of 0 seconds. Those open no node, but evict from those that it opens."""
    for earlier in fleeting:
        if toleration.includes(earlier):
            yield earlier
        elif not toleration.effect or toleration.effect == earlier.effect:
            own = replace(toleration, effect=earlier.effect, timed=True)
            yield from [own] if earlier.includes(own) else []


def device_tolerations(items: Any) -> tuple[node_admission.Toleration, ...]:
    """Return the tolerations with which a request may get a tainted device and keep it.

    Kubernetes evicts for a device's taint of effect NoExecute unless a toleration names that effect. It counts
    ``tolerationSeconds`` from when the taint was added, so each successor of an evicted pod would be evicted at once.
    """
    lasting = (_toleration(item) for item in items if not _is_timed(item))
    return tuple(sorted({replace(each, effect=each.effect or "NoSchedule") for each in lasting}))


def both(admission: node_admission.Admission, other: node_admission.Admission) -> node_admission.Admission:
    """Return what two objects ask of one pod together; the second has only a selector and tolerations."""
    return replace(
        admission,
        selector=tuple(sorted({*admission.selector, *other.selector})),
        tolerations=tuple(sorted({*admission.tolerations, *other.tolerations})),
    )


def _counts(item: JsonObject) -> bool:
    lifecycle, effect = (item.get("key") or "").startswith(LIFECYCLE), item.get("effect")
    return effect in (None, "", ASKING, *BARRING) and not (lifecycle and effect == "NoExecute")


def _is_timed(item: JsonObject) -> bool:
    return item.get("effect") == "NoExecute" and isinstance(item.get("tolerationSeconds"), int)


def _toleration(item: JsonObject) -> node_admission.Toleration:
    value, effect = item.get("value") or "", item.get("effect") or ""
    return node_admission.Toleration(item.get("key") or "", item.get("operator") or "Equal", value, effect)


def _term(item: JsonObject, pinned: bool) -> Iterator[node_admission.Requirement]:
    fields = list(item.get("matchFields") or ())
    for expression in item.get("matchExpressions") or ():
        yield node_admission.Requirement(
            expression["key"], expression["operator"], tuple(sorted(expression.get("values") or ()))
        )
    for expression in fields[:-1] if pinned else fields:
        yield node_admission.Requirement(
            expression["key"], expression["operator"], tuple(sorted(expression.get("values") or ())), field=True
        )


def unpinned(admission: node_admission.Admission) -> node_admission.Admission:
    """Return what a pod asked of its nodes before a plan wrote its pin, the last requirement of every term."""
    terms = tuple(sorted({term[:-1] for term in admission.terms}))
    return replace(admission, terms=() if terms == ((),) else terms)


def only(node: str) -> node_admission.Admission:
    """Return the admission of a pod that is on a node already, whatever it says of nodes."""
    name = node_admission.Requirement(node_admission.NAME, "In", (node,), field=True)
    return node_admission.Admission((name,), tolerations=node_admission.ANYTHING)
