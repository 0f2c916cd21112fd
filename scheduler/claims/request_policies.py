"""What a request takes of a device that allows several allocations, by the policies of its capacities (KEP-5075)."""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

from scheduler.model import quantities


@dataclass(frozen=True, slots=True)
class Capacity:
    """One capacity of a device with its ``requestPolicy``.

    Attributes
    ----------
    default : Fraction
        What a request takes that does not name it: everything, unless the policy says otherwise.
    sizes : tuple of Fraction
        The only amounts that are given out, ascending; none where a range holds.
    least, most, step : Fraction
        The range; a step of 0 allows every amount.
    """

    value: Fraction
    default: Fraction
    sizes: tuple[Fraction, ...]
    least: Fraction
    most: Fraction
    step: Fraction

    def taken(self, asked: Fraction | None) -> Fraction | None:
        """Return the least valid amount that serves a request, None if there is none."""
        if asked is None:
            return self.default
        if self.sizes:
            return next((size for size in self.sizes if asked <= size <= self.value), None)
        above = max(Fraction(0), asked - self.least)
        amount = self.least + (math.ceil(above / self.step) * self.step if self.step else above)
        return amount if amount <= min(self.most, self.value) else None


Capacities = Mapping[str, Capacity]
"""By name, without the domain of the device's driver."""


def read(driver: str, entry: Mapping[str, Any]) -> Capacities:
    """Return what is divided of a device of a slice; nothing of one that is given out whole, or can't be understood."""
    body = entry.get("basic", entry)
    published = (body.get("capacity") or {}) if body.get("allowMultipleAllocations") else {}
    try:
        return {name.removeprefix(f"{driver}/"): _capacity(item) for name, item in published.items()}
    except (AttributeError, KeyError, TypeError, ValueError):
        return {}


def _capacity(item: Mapping[str, Any]) -> Capacity:
    policy, whole = item.get("requestPolicy") or {}, item["value"]
    limits = policy.get("validRange") or {}
    return Capacity(
        value=quantities.parse(whole),
        default=quantities.parse(policy.get("default", whole)),
        sizes=tuple(sorted(map(quantities.parse, policy.get("validValues") or ()))),
        least=quantities.parse(limits.get("min", 0)),
        most=quantities.parse(limits.get("max", whole)),
        step=quantities.parse(limits.get("step", 0)),
    )


def consumed(capacities: Capacities, asked: Iterable[tuple[str, Fraction]]) -> dict[str, Fraction] | None:
    """Return what a request takes of each capacity; None where a policy has no amount for it."""
    amounts = {name if name in capacities else name.rpartition("/")[2]: amount for name, amount in asked}
    taken: dict[str, Fraction] = {}
    for name, capacity in capacities.items():
        amount = capacity.taken(amounts.get(name))
        if amount is None:
            return None
        taken[name] = amount
    return taken


def largest_part(capacities: Capacities, asked: Iterable[tuple[str, Fraction]]) -> Fraction:
    """Return the largest part of any capacity that a request takes; 1 of a device that is not divided for it."""
    taken = consumed(capacities, asked) or {}
    parts = (amount / capacities[name].value for name, amount in taken.items() if capacities[name].value)
    return max(parts, default=Fraction(1))
