"""Adds the implicit requests of pods: the defaults of LimitRanges, and the overhead of their RuntimeClass."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from simulator.planning.kueue.inputs import applied_objects

type Item = Mapping[str, Any]

CONTAINERS = ("initContainers", "containers")


@dataclass(slots=True, eq=False)
class PodDefaults:
    """Fills in pod templates as Kueue does before it counts them."""

    limit_ranges: Sequence[Item] = ()
    runtime_classes: Sequence[Item] = ()
    missing: set[str] = field(default_factory=set)

    def notes(self) -> Iterator[str]:
        """Yield what could not be counted."""
        for name in sorted(self.missing):
            yield f"RuntimeClass {name} isn't there: the overhead of its pods isn't counted; add it with kubectl get"

    def completed(self, template: Item, space: str) -> Item:
        """Return a pod template with everything that its pods ask for."""
        spec = dict(template["spec"])
        limits, requests = self._of_containers(space)
        if limits or requests:
            for name in CONTAINERS:
                if spec.get(name):
                    spec[name] = [_filled(container, limits, requests) for container in spec[name]]
        runtime = spec.get("runtimeClassName")
        if runtime and not spec.get("overhead"):
            classes = {str(each["metadata"]["name"]): each for each in self.runtime_classes}
            if runtime in classes:
                spec["overhead"] = (classes[runtime].get("overhead") or {}).get("podFixed") or {}
            else:
                self.missing.add(str(runtime))
        return {**template, "spec": spec}

    def _of_containers(self, space: str) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the limits and the requests of containers that say none; the first LimitRange wins."""
        limits: dict[str, Any] = {}
        requests: dict[str, Any] = {}
        for each in self.limit_ranges:
            for row in each["spec"].get("limits") or () if applied_objects.space(each) == space else ():
                if row.get("type") == "Container":
                    limits = (row.get("default") or {}) | limits
                    requests = (row.get("defaultRequest") or {}) | requests
        return limits, requests


def _filled(container: Item, limits: Item, requests: Item) -> Item:
    own = container.get("resources") or {}
    merged = {
        "limits": {**limits, **(own.get("limits") or {})},
        "requests": {**requests, **(own.get("requests") or {})},
    }
    return {**container, "resources": {**own, **merged}}
