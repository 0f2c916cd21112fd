"""Estimates the end times of thousands of running gangs at once, like `gang_times.expected_end` without time limits."""

import itertools
from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from scheduler.core.forecast import futures
from scheduler.core.gang import state_views
from scheduler.core.gang.parts import holdings
from scheduler.core.gang.queries import gang_times

Floats = NDArray[np.float64]


def of(state: state_views.StateView, held: Sequence[holdings.Holding]) -> Floats:
    """Return the expected end time of each placed gang, from the run times of similar gangs."""
    return gang_times.ends_without_limits(state, held)


def first(ends: Floats, most: int) -> list[int]:
    """Return the indexes of the `limit` earliest end times, earliest first.

    >>> first(np.array([30.0, 10.0, 20.0, 10.0]), 3)
    [1, 3, 2]
    """
    rows = np.arange(len(ends))
    if most < len(ends):
        rows = np.flatnonzero(ends <= np.partition(ends, most - 1)[most - 1])
    return [int(row) for row in rows[np.argsort(ends[rows], kind="stable")][:most]]


def in_order(ends: Floats, held: Sequence[holdings.Holding]) -> Iterator[futures.End]:
    """Lazily yield the end of each placed gang whose time in `ends` is finite, earliest first."""
    for end, same in itertools.groupby(np.argsort(ends)[: np.isfinite(ends).sum()], ends.__getitem__):
        yield from sorted(futures.End(float(end), held[row].decision, held[row].gang.name) for row in same)
