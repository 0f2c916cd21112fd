"""Predicts the pod that API admission will produce from a template, for decisions that are made before pods exist.

The steps follow the API server's order: limits as requests, LimitRange defaults, the PriorityClass, tolerations for
extended resources, the RuntimeClass, and finally Muster's conversion of extended resources to claims. They are
idempotent, so a template may also be a copy of a pod.

References
----------
The admission plugins LimitRanger, Priority, ExtendedResourceToleration and RuntimeClass of kube-apiserver.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import extended_claims

CONTAINERS = ("containers", "initContainers")


def unclaimed(resource: str, node: str) -> str:
    """Return no DeviceClass (""), for namespaces where the webhook converts no extended resources to claims."""
    return ""


@dataclass(frozen=True, slots=True)
class PodDefaults:
    """The defaults and rewrites that API admission applies to new pods in one namespace.

    Attributes
    ----------
    requests : tuple of (str, str)
        Default container requests from LimitRanges, as unparsed quantities.
    runtimes : Mapping
        Unparsed RuntimeClasses by name.
    priorities : Mapping
        PriorityClasses by name, with ``value``, ``preemptionPolicy`` and ``globalDefault``.
    adds_tolerations : bool
        Whether the API server runs the ExtendedResourceToleration admission plugin.
    claim_class : callable
        Maps (resource, ``spec.nodeName``) to the DeviceClass of the claim that replaces the resource, or to "".
    applicable : callable
        Maps a pod spec and those conversions to the ones that the webhook applies to it.
    """

    requests: tuple[tuple[str, str], ...]
    runtimes: Mapping[str, JsonObject]
    priorities: Mapping[str, JsonObject] = field(default_factory=dict)
    adds_tolerations: bool = False
    claim_class: Callable[[str, str], str] = unclaimed
    applicable: Callable[[JsonObject, Mapping[str, str]], Mapping[str, str]] = lambda _, classes: classes


def of(ranges: Iterable[JsonObject], runtimes: Mapping[str, JsonObject]) -> PodDefaults:
    """Build the pod defaults from a namespace's LimitRanges. If they conflict, the first by name wins."""
    requests: dict[str, str] = {}
    for item in sorted(ranges, key=lambda item: str(item["metadata"]["name"])):
        for limit in (item.get("spec") or {}).get("limits") or ():
            if limit.get("type") == "Container":
                requests = {**(limit.get("default") or {}), **(limit.get("defaultRequest") or {}), **requests}
    return PodDefaults(tuple(sorted(requests.items())), runtimes)


def applied(value: Any, defaults: PodDefaults) -> Any:
    """Return a copy of a JSON value with the admission defaults applied to every pod spec nested in it.

    Raises
    ------
    Unclaimable
        The webhook would reject the pods.
    """
    if isinstance(value, list | tuple):
        return [applied(entry, defaults) for entry in value]
    if not isinstance(value, Mapping):
        return value
    if isinstance(value.get("containers"), list):
        return {**_priority(value, defaults.priorities), **_pod(value, defaults)}
    return {key: applied(entry, defaults) for key, entry in value.items()}


def _priority(spec: JsonObject, classes: Mapping[str, JsonObject]) -> JsonObject:
    """Return the fields that a pod gets from its PriorityClass. Among several default classes, the lowest value wins."""
    usual = (each for each in classes.values() if each.get("globalDefault"))
    name = spec.get("priorityClassName")
    own = classes.get(name) if name else min(usual, key=lambda each: int(each["value"]), default=None)
    return {"priority": own["value"], "preemptionPolicy": own["preemptionPolicy"]} if own else {}


def _pod(spec: JsonObject, defaults: PodDefaults) -> JsonObject:
    """Return a pod spec with default requests, tolerations, its RuntimeClass and the webhook's claims applied."""
    listed = {
        key: [_container(container, defaults) for container in spec.get(key) or ()] for key in CONTAINERS if key in spec
    }
    spec = {**spec, **listed}
    asked = (name for each in listed.values() for container in each for name in _requests(container))
    extended = sorted({name for name in asked if "/" in name})
    if defaults.adds_tolerations:  # runs before the webhook, so it also covers resources that become claims
        vendors = (name for name in extended if "kubernetes.io/" not in name)
        spec = _tolerating(spec, [{"key": name, "operator": "Exists", "effect": "NoSchedule"} for name in vendors])
    spec = _with_runtime(spec, defaults.runtimes.get(spec.get("runtimeClassName") or ""))
    classes = {name: own for name in extended if (own := defaults.claim_class(name, spec.get("nodeName") or ""))}
    converted = defaults.applicable(spec, classes)
    return extended_claims.rewritten(dict(spec), converted, dict(defaults.requests))[0] if converted else spec


def _requests(container: JsonObject) -> JsonObject:
    return (container.get("resources") or {}).get("requests") or {}


def _tolerating(spec: JsonObject, tolerations: Iterable[JsonObject]) -> JsonObject:
    own = spec.get("tolerations") or ()
    new = [toleration for toleration in tolerations if toleration not in own]
    return {**spec, "tolerations": [*own, *new]} if new else spec


def _with_runtime(spec: JsonObject, runtime: JsonObject | None) -> JsonObject:
    if runtime is None:
        return spec
    scheduling, fixed = runtime.get("scheduling") or {}, (runtime.get("overhead") or {}).get("podFixed")
    return {
        **_tolerating(spec, scheduling.get("tolerations") or ()),
        **({"overhead": fixed} if fixed else {}),
        "nodeSelector": {**(spec.get("nodeSelector") or {}), **(scheduling.get("nodeSelector") or {})},
    }


def _container(container: JsonObject, defaults: PodDefaults) -> JsonObject:
    resources = container.get("resources") or {}
    requests = {**dict(defaults.requests), **(resources.get("limits") or {}), **(resources.get("requests") or {})}
    return {**container, "resources": {**resources, "requests": requests}} if requests else container
