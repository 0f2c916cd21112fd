"""Which devices of another driver can't be allocated, since devices that claims have use up their counters.

Each device is judged by itself, so none counts as blocked that kube-scheduler could still give out. A device takes its counters
once, however many claims share it.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from fractions import Fraction
from functools import lru_cache
from typing import Any

from scheduler.model import quantities
from scheduler.objects import resource_slices

Amounts = Mapping[tuple[str, str], Fraction]
"""By counter set and counter."""


@dataclass(frozen=True, slots=True, eq=False)
class Layout:
    """The counters of a pool on one node, and what each device `takes`; the same object for nodes that publish the same."""

    counters: Amounts
    takes: Mapping[str, Amounts]


def layouts(slices: Iterable[resource_slices.ResourceSlice]) -> dict[tuple[str, str, str], Layout]:
    """Return the layouts of the pools that have counters, by node, driver and pool."""
    pools: dict[tuple[str, str, str], list[resource_slices.ResourceSlice]] = {}
    for part in (part for part in slices if part.node and not part.problem):
        pools.setdefault((part.node, part.driver, part.pool), []).append(part)
    return {
        key: _layout(frozenset(part.content for part in parts), counters)
        for key, parts in pools.items()
        if (counters := frozenset(part.counters for part in parts if part.counters))
    }


@lru_cache(maxsize=16384)
def blocked(layout: Layout, held: frozenset[str]) -> frozenset[str]:
    """Return the other devices of a pool for which the `held` ones leave too little."""
    left = dict(layout.counters)
    for name in held:
        for key, amount in layout.takes.get(name, {}).items():
            if key in left:
                left[key] -= amount
    free = ((name, takes) for name, takes in layout.takes.items() if name not in held)
    return frozenset(
        name for name, takes in free if any(amount > left.get(key, amount) for key, amount in takes.items())
    )


@lru_cache(maxsize=4096)
def _layout(contents: frozenset[resource_slices.Content], counters: frozenset[resource_slices.Content]) -> Layout:
    sets = (entry for content in counters for entry in content.entries())
    takes = {
        entry["name"]: _amounts(entry.get("basic", entry).get("consumesCounters") or (), "counterSet")
        for content in contents
        for entry in content.entries()
    }
    return Layout(_amounts(sets, "name"), takes)


def _amounts(sets: Iterable[Mapping[str, Any]], named_by: str) -> Amounts:
    """Return the counters of some sets; none where one can't be understood, which leaves all to kube-scheduler."""
    try:
        return {
            (each[named_by], name): quantities.parse(counter["value"])
            for each in sets
            for name, counter in (each.get("counters") or {}).items()
        }
    except (AttributeError, KeyError, TypeError, ValueError):
        return {}
