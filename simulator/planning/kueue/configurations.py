"""Reads Kueue's Configuration object: its admission settings, and how pod requests are converted for quotas."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from typing import Any

from scheduler.core.model import quantities
from simulator.planning.kueue import objects
from simulator.trace import cell_values

type Item = Mapping[str, Any]

FILE = "controller_manager_config.yaml"
"""Key of the ConfigMap ``kueue-manager-config``."""

UNHEEDED = ("featureGates", "waitForPodsReady")
"""Fields that can change who is admitted when, and are not followed."""


@dataclass(frozen=True, slots=True)
class Transformation:
    """Converts one requested resource into others, as an entry of ``resources.transformations`` does.

    Attributes
    ----------
    outputs : tuple of (str, Fraction)
        Amount of other resources for one unit.
    is_kept : bool
        The resource itself is counted too.
    factor : str
        A resource whose amount multiplies this one.
    """

    outputs: tuple[tuple[str, Fraction], ...]
    is_kept: bool = True
    factor: str = ""


@dataclass(frozen=True, slots=True)
class CountedResources:
    """Converts pod requests into the resources that quotas count, by Kueue's exclusions and transformations."""

    excluded: tuple[str, ...] = ()
    transformations: Mapping[str, Transformation] = field(default_factory=dict)

    def of(self, requests: Mapping[str, int]) -> dict[str, int]:
        """Return what quotas count of a pod's requests."""
        kept = {name: value for name, value in requests.items() if not name.startswith(self.excluded)}
        if not self.transformations.keys() & kept.keys():
            return kept
        counted: dict[str, Fraction] = {}
        for name, value in kept.items():
            rule = self.transformations.get(name, Transformation(()))
            plain = _plain(name, value)
            if rule.factor in kept:
                plain *= _plain(rule.factor, kept[rule.factor])
            made = [(output, plain * each) for output, each in rule.outputs]
            for output, more in [*made, *([(name, plain)] if rule.is_kept else [])]:
                counted[output] = counted.get(output, Fraction(0)) + more
        return {name: math.ceil(value * unit(name)) for name, value in counted.items()}


def unit(resource: str) -> int:
    """Return in how many parts quotas count one of a resource."""
    return 1000 if resource == "cpu" else 1


def _plain(resource: str, value: int) -> Fraction:
    return Fraction(value, unit(resource))


def counted_resources(items: Sequence[Item]) -> CountedResources:
    """Return how a Configuration counts resources; as pods ask for them without one."""
    rules: Item = next((each["resources"] for each in items if each.get("resources")), {})
    transformations = {
        str(each["input"]): Transformation(
            tuple((str(name), quantities.parse(value)) for name, value in (each.get("outputs") or {}).items()),
            each.get("strategy") != "Replace",
            str(each.get("multiplyBy") or ""),
        )
        for each in rules.get("transformations") or ()
    }
    return CountedResources(tuple(map(str, rules.get("excludeResourcePrefixes") or ())), transformations)


def configuration(items: Sequence[Item]) -> objects.Configuration:
    """Return what a Configuration says about the order of admission; Kueue's defaults without one."""
    spec = items[0] if items else {}
    sharing = spec.get("fairSharing")
    is_old = str(spec.get("apiVersion")).endswith("/v1beta1")  # where it is off unless `enable` is true
    is_fair = sharing is not None and bool(sharing.get("enable", not is_old))
    strategies = tuple(map(str, (sharing or {}).get("preemptionStrategies") or objects.BOTH_STRATEGIES))
    usage = spec.get("admissionFairSharing")
    ignores = (spec.get("resources") or {}).get("quotaCheckStrategy") == "IgnoreUndeclared"
    return objects.Configuration(is_fair, strategies, None if usage is None else _usage_sharing(usage), ignores)


def _usage_sharing(spec: Item) -> objects.UsageSharing:
    weights = tuple((str(name), float(value)) for name, value in (spec.get("resourceWeights") or {}).items())
    sampling_s = _seconds(spec.get("usageSamplingInterval"))
    return objects.UsageSharing(_seconds(spec.get("usageHalfLifeTime")), sampling_s or 300.0, weights)


def _seconds(words: Any) -> float:
    seconds = 0.0 if words in (None, "", 0, "0") else cell_values.span(str(words))
    if seconds is None:
        raise ValueError(f"{words!r} is no duration")
    return seconds


def notes(items: Sequence[Item]) -> Iterator[str]:
    """Yield what a Configuration says that is not followed."""
    for spec in items[:1]:
        for name in UNHEEDED:
            value = spec.get(name)
            if name == "waitForPodsReady" and not (value or {}).get("blockAdmission"):
                continue
            if value:
                yield f"{name} of Kueue's Configuration isn't followed"
