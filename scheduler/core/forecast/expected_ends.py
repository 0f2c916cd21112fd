"""Estimates the end times of thousands of running gangs at once, like `gang_times.estimate_end_time` without time limits."""

import itertools
from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from scheduler.core.forecast import queue_simulations
from scheduler.core.gang import state_views
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.gang.queries import gang_times

type Floats = NDArray[np.float64]


def estimate_end_times(state: state_views.StateView, placed_gangs: Sequence[gang_allocations.PlacedGang]) -> Floats:
    """Return the expected end time of each placed gang, from the run times of similar gangs."""
    return gang_times.estimate_end_times_ignoring_limits(state, placed_gangs)


def indices_of_earliest_ends(ends: Floats, limit: int) -> list[int]:
    """Return the indexes of the `limit` earliest end times, earliest first.

    >>> indices_of_earliest_ends(np.array([30.0, 10.0, 20.0, 10.0]), 3)
    [1, 3, 2]
    """
    rows = np.arange(len(ends))
    if limit < len(ends):
        rows = np.flatnonzero(ends <= np.partition(ends, limit - 1)[limit - 1])
    return [int(row) for row in rows[np.argsort(ends[rows], kind="stable")][:limit]]


def iterate_ends_earliest_first(
    ends: Floats, placed_gangs: Sequence[gang_allocations.PlacedGang]
) -> Iterator[queue_simulations.End]:
    """Lazily yield the end of each placed gang whose time in `ends` is finite, earliest first."""
    for end, same in itertools.groupby(np.argsort(ends)[: np.isfinite(ends).sum()], ends.__getitem__):
        yield from sorted(
            queue_simulations.End(float(end), placed_gangs[row].decision, placed_gangs[row].gang.name) for row in same
        )
