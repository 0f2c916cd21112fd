"""Methods of lists, and lists as sets.

References
----------
github.com/google/cel-go/ext: lists, of which Kubernetes has version 3, and sets. k8s.io/apiserver/pkg/cel/library: lists.
"""

import functools
import itertools
from collections.abc import Callable, Iterator
from typing import Any

from scheduler.inputs.claims.selectors import cel_device
from scheduler.inputs.claims.selectors.cel_device import CelError, Duration, Optional


def numbers(count: int) -> list[int]:
    """Return the integers from 0 to ``count - 1``, for CEL's ``lists.range``."""
    if count < 0:
        raise CelError(f"no list has {count} items")
    cel_device.check_size(count)
    return list(range(count))


def contains(values: Any, others: Any) -> bool:
    """Return whether `values` contains every item of `others`, for CEL's ``sets.contains``."""
    cel_device.listed(values)
    return all(cel_device.holds(other, values) for other in cel_device.listed(others))


def intersects(values: Any, others: Any) -> bool:
    """Return whether the two lists have an item in common, for CEL's ``sets.intersects``."""
    cel_device.listed(values)
    return any(cel_device.holds(other, values) for other in cel_device.listed(others))


def sorted_by(values: list[Any], keys: list[Any]) -> list[Any]:
    """Sort `values` by the parallel list `keys`, which must all have the same orderable type."""
    if len(set(map(type, keys))) > 1:
        raise CelError("what is sorted has to be of one type")
    for key in keys:
        cel_device.compare(key, key)  # Raises if the key is not orderable.
    return [values[at] for at in sorted(range(len(keys)), key=keys.__getitem__)]


def unwrapped(values: Any) -> list[Any]:
    """Return the values of the non-empty optionals in a list, for CEL's ``optional.unwrap``."""
    return [value for optional in cel_device.listed(values) for value in cel_device.content(optional)]


def _joined(items: list[Any], separator: str = "") -> str:
    cel_device.check_size(len(items) * len(separator))
    return separator.join(map(cel_device.string, items))


def _places(values: list[Any], item: Any) -> list[int]:
    return [place for place, other in enumerate(values) if cel_device.same(other, item)]


def _sum(values: list[Any]) -> Any:
    kind, *others = set(map(type, values)) or {int}
    if others or kind not in (*cel_device.NUMBERS, Duration):
        raise CelError("sum() is for numbers of one type, or for durations")
    if kind is Duration:
        return Duration(cel_device.integer(sum(value.ns for value in values)))
    if kind is not float:
        return cel_device.integer(sum(values), int if kind is int else cel_device.Uint)
    return functools.reduce(float.__add__, values)  # In newer Python versions, `sum` rounds differently from Go.


def _extreme(pick: Callable[..., Any]) -> cel_device.Function:
    def run(values: list[Any]) -> Any:
        if not values:
            raise CelError("the list is empty")
        cel_device.compare(values[0], values[0])  # Even a single value must be orderable.
        return pick(values, key=functools.cmp_to_key(cel_device.compare))

    return 0, run


def _slice(values: list[Any], start: int, end: int) -> list[Any]:
    if not 0 <= start <= end <= len(values):
        raise CelError(f"slice({start}, {end}) of a list of {len(values)}")
    return values[start:end]


def _flat(values: list[Any], depth: int) -> Iterator[Any]:
    if depth < 0:
        raise CelError(f"flatten({depth}): the depth is negative")
    for value in values:
        yield from _flat(value, depth - 1) if depth and isinstance(value, list) else (value,)


def _distinct(values: list[Any]) -> list[Any]:
    kept: list[Any] = []
    for value in values:
        if not cel_device.holds(value, kept):
            kept.append(value)
    return kept


METHODS: dict[str, cel_device.Function] = {
    "join": ((0, 1), _joined),
    "indexOf": (1, lambda values, item: min(_places(values, item), default=-1)),
    "lastIndexOf": (1, lambda values, item: max(_places(values, item), default=-1)),
    "isSorted": (0, lambda values: all(cel_device.compare(a, b) <= 0 for a, b in itertools.pairwise(values))),
    "sum": (0, _sum),
    "min": _extreme(min),
    "max": _extreme(max),
    "slice": (2, _slice),
    "flatten": ((0, 1), lambda values, depth=1: list(_flat(values, depth))),
    "sort": (0, lambda values: sorted_by(values, values)),
    "reverse": (0, lambda values: values[::-1]),
    "distinct": (0, _distinct),
    "first": (0, lambda values: Optional(tuple(values[:1]))),
    "last": (0, lambda values: Optional(tuple(values[-1:]))),
    "unwrapOpt": (0, unwrapped),
}
