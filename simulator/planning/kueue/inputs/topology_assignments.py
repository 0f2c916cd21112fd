"""Reads the domains that Kueue has assigned to a workload's pods, in both versions of its API."""

from collections.abc import Iterator, Mapping
from typing import Any

from simulator.planning.kueue import objects

type Item = Mapping[str, Any]


def read(assigned: Item) -> tuple[objects.Domain, ...]:
    """Return the domains of a pod set, () if Kueue has chosen none."""
    item = assigned.get("topologyAssignment")
    if not item:
        return ()
    levels = tuple(map(str, item["levels"]))
    pairs = _of_slices(item["slices"]) if "slices" in item else ((d["values"], d["count"]) for d in item["domains"])
    return tuple(
        objects.Domain(tuple(zip(levels, map(str, values), strict=True)), int(count)) for values, count in pairs
    )


def _of_slices(slices: Any) -> Iterator[tuple[Any, Any]]:
    """Yield the values of all levels and the number of pods, domain by domain."""
    for part in slices:
        size = int(part["domainCount"])
        columns = [_values(level, size) for level in part["valuesPerLevel"]]
        pods = part["podCounts"]
        counts = [pods["universal"]] * size if pods.get("universal") is not None else pods["individual"]
        yield from zip(zip(*columns, strict=True), counts, strict=True)


def _values(level: Item, size: int) -> list[str]:
    if level.get("universal") is not None:
        return [str(level["universal"])] * size
    each = level["individual"]
    return [f"{each.get('prefix') or ''}{root}{each.get('suffix') or ''}" for root in each["roots"]]
