"""Computes how much of a shareable device a request consumes under each capacity's `requestPolicy` (KEP-5075)."""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

from scheduler.core.model import quantities


@dataclass(frozen=True, slots=True)
class Capacity:
    """One capacity of a device with its ``requestPolicy``.

    Attributes
    ----------
    default : Fraction
        The amount consumed by a request that omits this capacity. Without a default in the policy, it is all of it.
    sizes : tuple of Fraction
        The policy's `validValues`, ascending, or empty if a range applies.
    least, most, step : Fraction
        The policy's `validRange`. A step of 0 allows any amount.
    spelling : str
        The name as it is published. Up to Kubernetes 1.37, an allocation counts only under that name.
    """

    value: Fraction
    default: Fraction
    sizes: tuple[Fraction, ...]
    least: Fraction
    most: Fraction
    step: Fraction
    spelling: str

    def taken(self, asked: Fraction | None) -> Fraction | None:
        """Round a requested amount up to a valid one, or return None if there is none. No amount gets the default."""
        if asked is None:
            return self.default
        if self.sizes:
            return next((size for size in self.sizes if asked <= size <= self.value), None)
        above = max(Fraction(0), asked - self.least)
        amount = self.least + (math.ceil(above / self.step) * self.step if self.step else above)
        return amount if amount <= min(self.most, self.value) else None


type Capacities = Mapping[str, Capacity]
"""A device's capacities by name, without the driver's domain prefix."""


def read(driver: str, entry: Mapping[str, Any]) -> Capacities:
    """Parse the consumable capacities of a ResourceSlice device. Return {} if it is not shareable or is malformed."""
    body = entry.get("basic", entry)
    published = (body.get("capacity") or {}) if body.get("allowMultipleAllocations") else {}
    try:
        return {name.removeprefix(f"{driver}/"): _capacity(name, item) for name, item in published.items()}
    except AttributeError, KeyError, TypeError, ValueError:
        return {}


def _capacity(name: str, item: Mapping[str, Any]) -> Capacity:
    policy, whole = item.get("requestPolicy") or {}, item["value"]
    limits = policy.get("validRange") or {}
    return Capacity(
        value=quantities.parse(whole),
        default=quantities.parse(policy.get("default", whole)),
        sizes=tuple(sorted(map(quantities.parse, policy.get("validValues") or ()))),
        least=quantities.parse(limits.get("min", 0)),
        most=quantities.parse(limits.get("max", whole)),
        step=quantities.parse(limits.get("step", 0)),
        spelling=name,
    )


def consumed(capacities: Capacities, asked: Iterable[tuple[str, Fraction]]) -> dict[str, Fraction] | None:
    """Return how much of each capacity a request consumes, or None if a request policy allows no such amount."""
    amounts = {name if name in capacities else name.rpartition("/")[2]: amount for name, amount in asked}
    taken: dict[str, Fraction] = {}
    for name, capacity in capacities.items():
        amount = capacity.taken(amounts.get(name))
        if amount is None:
            return None
        taken[name] = amount
    return taken


def largest_part(capacities: Capacities, asked: Iterable[tuple[str, Fraction]]) -> Fraction:
    """Return the largest fraction of any capacity that a request consumes, or 1 if it cannot share the device."""
    taken = consumed(capacities, asked) or {}
    parts = (amount / capacities[name].value for name, amount in taken.items() if capacities[name].value)
    return max(parts, default=Fraction(1))
