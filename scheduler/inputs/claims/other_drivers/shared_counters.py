"""Finds other drivers' devices that cannot be allocated because allocated devices have used up their shared counters.

Each device is evaluated on its own, so none counts as blocked that kube-scheduler could still allocate. A device
consumes its counters once, however many claims share it.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from fractions import Fraction
from functools import lru_cache
from typing import Any

from scheduler.core.model import quantities
from scheduler.inputs.objects import resource_slices

type Amounts = Mapping[tuple[str, str], Fraction]
"""Counter values, keyed by counter set and counter name."""


@dataclass(frozen=True, slots=True, eq=False)
class Layout:
    """A pool's shared counters on one node, and the amounts that each device consumes. Identical nodes share one object."""

    counters: Amounts
    takes: Mapping[str, Amounts]


def layouts(slices: Iterable[resource_slices.ResourceSlice]) -> dict[tuple[str, str, str], Layout]:
    """Return the shared counters and their use by each device, for every ``(node, driver, pool)`` that has counters."""
    pools: dict[tuple[str, str, str], list[resource_slices.ResourceSlice]] = {}
    for part in (part for part in slices if part.node and not part.problem):
        pools.setdefault((part.node, part.driver, part.pool), []).append(part)
    return {
        key: layout_of(frozenset(part.content for part in parts), counters)
        for key, parts in pools.items()
        if (counters := frozenset(part.counters for part in parts if part.counters))
    }


@lru_cache(maxsize=16384)
def blocked(layout: Layout, allocated: frozenset[str]) -> frozenset[str]:
    """Return the pool's unallocated devices that need more of a shared counter than the `allocated` devices leave."""
    left = dict(layout.counters)
    for name in allocated:
        for key, amount in layout.takes.get(name, {}).items():
            if key in left:
                left[key] -= amount
    free = ((name, takes) for name, takes in layout.takes.items() if name not in allocated)
    return frozenset(
        name for name, takes in free if any(amount > left.get(key, amount) for key, amount in takes.items())
    )


@lru_cache(maxsize=4096)
def layout_of(contents: frozenset[resource_slices.Content], counters: frozenset[resource_slices.Content]) -> Layout:
    """Decode the shared counters of a pool, and their use by the devices in `contents`."""
    sets = (entry for content in counters for entry in content.entries())
    takes = {
        entry["name"]: _amounts(entry.get("basic", entry).get("consumesCounters") or (), "counterSet")
        for content in contents
        for entry in content.entries()
    }
    return Layout(_amounts(sets, "name"), takes)


def _amounts(sets: Iterable[Mapping[str, Any]], named_by: str) -> Amounts:
    """Parse the values of counter sets. If any is malformed, return {}, which leaves the check to kube-scheduler."""
    try:
        return {
            (each[named_by], name): quantities.parse(counter["value"])
            for each in sets
            for name, counter in (each.get("counters") or {}).items()
        }
    except AttributeError, KeyError, TypeError, ValueError:
        return {}
