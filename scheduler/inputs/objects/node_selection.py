"""Parses node selectors, node affinity and tolerations into the types of `scheduler.core.model.node_constraints`."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names, node_constraints, other_owners

type Terms = tuple[tuple[node_constraints.Requirement, ...], ...]

LIFECYCLE = node_constraints.LIFECYCLE_TAINT_PREFIX
"""The key prefix of node lifecycle taints. Only pods that tolerate such a taint by key are placed on the node.

The API server gives all pods a temporary NoExecute toleration for some of them, to delay eviction. Muster ignores it.
"""

UNREACHABLE, NOT_READY = ((f"{LIFECYCLE}{key}", "", "NoExecute") for key in ("unreachable", "not-ready"))
"""The taints with which Kubernetes evicts the pods of a node that has stopped reporting, or reports a fault."""

DEFAULT_TOLERATION_S = 300
"""How long the API server by default lets a pod tolerate those two taints."""

OUT_OF_SERVICE = (f"{LIFECYCLE}out-of-service", "nodeshutdown", "NoExecute")
"""The taint with which an administrator confirms that a machine is off. Kubernetes recognises it by its key."""

BARRING = ("NoSchedule", "NoExecute")

ASKING = "PreferNoSchedule"
"""The effect of taints that pods should avoid if possible."""

PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"

HINT = {"key": names.SCALE_UP_HINT, "operator": "DoesNotExist"}
"""The last expression of each preferred term that Muster has added for an autoscaler. It matches every node."""


def read(spec: JsonObject, pinned: bool = False) -> node_constraints.NodeConstraints:
    """Parse a pod spec's node selector, node affinity and tolerations.

    Parameters
    ----------
    pinned : bool
        Omit the last ``matchFields`` entry of each required term, which Muster added to pin the pod to a node.
    """
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}
    terms = [tuple(_term(term, pinned)) for term in required.get("nodeSelectorTerms") or ()]
    if pinned and terms == [()]:
        terms = []  # there was no affinity before the pin
    preferred = (term for term in affinity.get(PREFERRED) or () if not is_hint(term))
    return node_constraints.NodeConstraints(
        selector(spec.get("nodeSelector") or {}),
        tuple(sorted(set(terms))),
        tolerations(spec.get("tolerations") or ()),
        preferred=tuple(sorted((term["weight"], tuple(_term(term["preference"], False))) for term in preferred)),
    )


def is_hint(preferred: JsonObject) -> bool:
    """Return whether Muster has added a term of a preferred node affinity for an autoscaler."""
    return HINT in (preferred["preference"].get("matchExpressions") or ())


def hints(spec: JsonObject) -> Terms:
    """Parse, in order, the preferred terms that Muster has added to a pod spec for an autoscaler."""
    preferred = ((spec.get("affinity") or {}).get("nodeAffinity") or {}).get(PREFERRED) or ()
    return tuple(tuple(_term(term["preference"], False))[:-1] for term in preferred if is_hint(term))


def terms(node_selector: JsonObject | None) -> Terms:
    """Parse a NodeSelector into terms, any one of which a node must match. An empty result matches all nodes."""
    return tuple(sorted(tuple(_term(term, False)) for term in (node_selector or {}).get("nodeSelectorTerms") or ()))


def asked_by(nodes: node_constraints.NodeConstraints) -> Terms:
    """Merge a pod's node selector into each of its required node affinity terms. Return () if it has neither."""
    several = tuple((*nodes.selector, *term) for term in nodes.terms or ((),))
    return several if any(several) else ()


def selects(several: Terms, name: str, labels: Mapping[str, str]) -> bool:
    """Return whether a node matches any of the node selector terms. An empty tuple matches every node."""
    return not several or any(
        term and all(each.matches_value(name if each.field else labels.get(each.key)) for each in term)
        for term in several
    )


def selector(labels: Mapping[str, str]) -> tuple[node_constraints.Requirement, ...]:
    """Convert a ``nodeSelector`` map to `In` requirements."""
    return tuple(node_constraints.Requirement(key, "In", (value,)) for key, value in sorted(labels.items()))


def label_requirements(selector: JsonObject) -> Iterator[node_constraints.Requirement]:
    """Yield the requirements of a LabelSelector. An empty selector yields none."""
    for key, value in (selector.get("matchLabels") or {}).items():
        yield node_constraints.Requirement(key, "In", (value,))
    for expression in selector.get("matchExpressions") or ():
        values = tuple(sorted(expression.get("values") or ()))
        yield node_constraints.Requirement(expression["key"], expression["operator"], values)


def tolerations(items: Any) -> tuple[node_constraints.Toleration, ...]:
    """Parse a pod's tolerations, keeping only the ones that affect which nodes it can use or prefers."""
    kept: list[node_constraints.Toleration] = []
    fleeting: list[node_constraints.Toleration] = []
    for item in filter(_counts, items):
        toleration = replace(_toleration(item), timed=_is_timed(item))
        # The first toleration that matches a taint determines how long the pod may stay.
        if toleration.timed and any(earlier.is_at_least_as_broad_as(toleration) for earlier in kept):
            continue
        if toleration.timed and item["tolerationSeconds"] <= 0:
            fleeting.append(toleration)
        else:
            kept += [toleration, *_cut_short(toleration, fleeting)]
    return tuple(sorted(set(kept)))


def tolerates_unreachable_s(items: Sequence[JsonObject]) -> float | None:
    """Return for how many seconds a pod's own tolerations keep it on an unreachable node, which may be infinity.

    The first toleration that matches counts. The API server's default gives None. It is recognised by its fields, and
    by its position: the API server never adds it before the toleration for `NOT_READY`.
    """
    unreachable, not_ready = (
        next((index for index, item in enumerate(items) if _toleration(item).tolerates(taint)), -1)
        for taint in (UNREACHABLE, NOT_READY)
    )
    if unreachable < 0:
        return None
    item, default = items[unreachable], node_constraints.Toleration(UNREACHABLE[0], "Exists", "", "NoExecute")
    if not _is_timed(item):
        return math.inf
    is_default = _toleration(item) == default and item["tolerationSeconds"] == DEFAULT_TOLERATION_S
    return None if is_default and not_ready < unreachable else float(max(0, item["tolerationSeconds"]))


def tolerates_out_of_service(items: Sequence[JsonObject]) -> bool:
    """Return whether a pod's tolerations keep Kubernetes from evicting it at once for `OUT_OF_SERVICE`."""
    candidates = (item for item in items if item.get("key") in (None, "", OUT_OF_SERVICE[0]))
    return any(_toleration(item).tolerates(OUT_OF_SERVICE) for item in candidates)


def _cut_short(
    toleration: node_constraints.Toleration, fleeting: list[node_constraints.Toleration]
) -> Iterator[node_constraints.Toleration]:
    """Yield the overlap of a toleration with earlier zero-second tolerations, as timed tolerations.

    A zero-second toleration admits the pod to no node, but still causes eviction from nodes that the later toleration
    admits.
    """
    for earlier in fleeting:
        if toleration.is_at_least_as_broad_as(earlier):
            yield earlier
        elif not toleration.effect or toleration.effect == earlier.effect:
            own = replace(toleration, effect=earlier.effect, timed=True)
            yield from [own] if earlier.is_at_least_as_broad_as(own) else []


def device_tolerations(items: Any) -> tuple[node_constraints.Toleration, ...]:
    """Parse the tolerations with which a device request can get a tainted device without being evicted later.

    Kubernetes evicts for a NoExecute device taint unless a toleration names that effect. Timed tolerations are dropped:
    ``tolerationSeconds`` counts from when the taint was added, so every replacement pod would be evicted at once.
    """
    lasting = (_toleration(item) for item in items if not _is_timed(item))
    return tuple(sorted({replace(each, effect=each.effect or "NoSchedule") for each in lasting}))


def both(
    constraints: node_constraints.NodeConstraints, other: node_constraints.NodeConstraints
) -> node_constraints.NodeConstraints:
    """Return the first node constraints with the node selector and tolerations of `other` added."""
    return replace(
        constraints,
        selector=tuple(sorted({*constraints.selector, *other.selector})),
        tolerations=tuple(sorted({*constraints.tolerations, *other.tolerations})),
    )


def _counts(item: JsonObject) -> bool:
    if item.get("key") == other_owners.UPGRADE_MARKER:  # from the admission plugin ExtendedResourceToleration
        return False
    lifecycle, effect = (item.get("key") or "").startswith(LIFECYCLE), item.get("effect")
    return effect in (None, "", ASKING, *BARRING) and not (lifecycle and effect == "NoExecute")


def _is_timed(item: JsonObject) -> bool:
    return item.get("effect") == "NoExecute" and isinstance(item.get("tolerationSeconds"), int)


def _toleration(item: JsonObject) -> node_constraints.Toleration:
    value, effect = item.get("value") or "", item.get("effect") or ""
    return node_constraints.Toleration(item.get("key") or "", item.get("operator") or "Equal", value, effect)


def _term(item: JsonObject, pinned: bool) -> Iterator[node_constraints.Requirement]:
    fields = list(item.get("matchFields") or ())
    for expression in item.get("matchExpressions") or ():
        yield node_constraints.Requirement(
            expression["key"], expression["operator"], tuple(sorted(expression.get("values") or ()))
        )
    for expression in fields[:-1] if pinned else fields:
        yield node_constraints.Requirement(
            expression["key"], expression["operator"], tuple(sorted(expression.get("values") or ())), field=True
        )


def unpinned(constraints: node_constraints.NodeConstraints) -> node_constraints.NodeConstraints:
    """Return node constraints without Muster's node pin, which is the last requirement of every affinity term."""
    terms = tuple(sorted({term[:-1] for term in constraints.terms}))
    return replace(constraints, terms=() if terms == ((),) else terms)


def only(node: str) -> node_constraints.NodeConstraints:
    """Return node constraints that match only `node` and tolerate every taint, for a pod that is already bound there."""
    name = node_constraints.Requirement(node_constraints.NODE_NAME_FIELD, "In", (node,), field=True)
    return node_constraints.NodeConstraints((name,), tolerations=node_constraints.TOLERATE_ALL_TAINTS)
