"""What the API server adds to pods when it makes them: limits as requests, defaults of LimitRanges, and their classes.

References
----------
The admission plugins LimitRanger, Priority and RuntimeClass of kube-apiserver.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from scheduler.common.apiserver.json_objects import JsonObject


@dataclass(frozen=True, slots=True)
class PodDefaults:
    """What pods of one namespace get.

    Attributes
    ----------
    requests : tuple of (str, str)
        Of containers that ask for nothing of a resource; quantities as written.
    runtimes : Mapping
        RuntimeClasses by name, as the API has them.
    priorities : Mapping
        PriorityClasses by name, with ``value``, ``preemptionPolicy`` and ``globalDefault``.
    """

    requests: tuple[tuple[str, str], ...]
    runtimes: Mapping[str, JsonObject]
    priorities: Mapping[str, JsonObject] = field(default_factory=dict)


def of(ranges: Iterable[JsonObject], runtimes: Mapping[str, JsonObject]) -> PodDefaults:
    """Return the defaults of the LimitRanges of a namespace; of several the first by name counts."""
    requests: dict[str, str] = {}
    for item in sorted(ranges, key=lambda item: str(item["metadata"]["name"])):
        for limit in (item.get("spec") or {}).get("limits") or ():
            if limit.get("type") == "Container":
                requests = {**(limit.get("default") or {}), **(limit.get("defaultRequest") or {}), **requests}
    return PodDefaults(tuple(sorted(requests.items())), runtimes)


def applied(value: Any, defaults: PodDefaults) -> Any:
    """Return an object with all its pod templates as the API server will complete their pods."""
    if isinstance(value, list | tuple):
        return [applied(entry, defaults) for entry in value]
    if not isinstance(value, Mapping):
        return value
    if isinstance(value.get("containers"), list):
        return {**_priority(value, defaults.priorities), **_pod(value, defaults)}
    return {key: applied(entry, defaults) for key, entry in value.items()}


def _priority(spec: JsonObject, classes: Mapping[str, JsonObject]) -> JsonObject:
    """Return the fields that a pod gets from its PriorityClass; of several default classes the lowest counts."""
    usual = (each for each in classes.values() if each.get("globalDefault"))
    name = spec.get("priorityClassName")
    own = classes.get(name) if name else min(usual, key=lambda each: int(each["value"]), default=None)
    return {"priority": own["value"], "preemptionPolicy": own["preemptionPolicy"]} if own else {}


def _pod(spec: JsonObject, defaults: PodDefaults) -> JsonObject:
    """Return the spec of a pod with its defaults."""
    listed = {
        key: [_container(container, defaults) for container in spec.get(key) or ()]
        for key in ("containers", "initContainers")
        if key in spec
    }
    runtime = defaults.runtimes.get(spec.get("runtimeClassName") or "")
    if runtime is None:
        return {**spec, **listed}
    scheduling, fixed = runtime.get("scheduling") or {}, (runtime.get("overhead") or {}).get("podFixed")
    return {
        **spec,
        **listed,
        **({"overhead": fixed} if fixed else {}),
        "nodeSelector": {**(spec.get("nodeSelector") or {}), **(scheduling.get("nodeSelector") or {})},
        "tolerations": [*(spec.get("tolerations") or ()), *(scheduling.get("tolerations") or ())],
    }


def _container(container: JsonObject, defaults: PodDefaults) -> JsonObject:
    resources = container.get("resources") or {}
    requests = {**dict(defaults.requests), **(resources.get("limits") or {}), **(resources.get("requests") or {})}
    return {**container, "resources": {**resources, "requests": requests}} if requests else container
