"""Estimates the end times of thousands of running gangs at once, like `gang_times.expected_end` without time limits."""

import itertools
from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from scheduler.gang import deadlines, holdings, state_views

Floats = NDArray[np.float64]


def of(state: state_views.StateView, held: Sequence[holdings.Holding]) -> Floats:
    """Return the expected end time of each gang in `held`, from the run times of similar gangs."""
    table, rows = state.read_holdings.read(held)
    ran_s, alike = table.earlier_s[rows] + state.now - table.since[rows], table.alike[rows]
    nearest = [state.runs.nearest(gang) for gang in table.asks.values()]
    number = np.array([len(runs or ()) for runs in nearest], dtype=np.int64)
    known = np.full((len(nearest), max(number, default=0) + 1), np.inf)
    for row, runs in enumerate(nearest):
        known[row, : number[row]] = runs or ()
    runs_known, shorter = number[alike], (np.take(known, alike, axis=0) <= ran_s[:, None]).sum(axis=1, dtype=np.int8)
    median = known[alike, (shorter + runs_known) // 2]
    left_s = np.maximum(deadlines.left_s(0.0, 0.0), np.where(shorter < runs_known, median, 2 * ran_s) - ran_s)
    left_s[np.array([runs is None for runs in nearest], dtype=np.bool_)[alike]] = deadlines.left_s(None, 0.0)
    return state.now + left_s


def first(ends: Floats, most: int) -> list[int]:
    """Return the indexes of the `most` earliest end times, earliest first.

    >>> first(np.array([30.0, 10.0, 20.0, 10.0]), 3)
    [1, 3, 2]
    """
    rows = np.arange(len(ends))
    if most < len(ends):
        rows = np.flatnonzero(ends <= np.partition(ends, most - 1)[most - 1])
    return [int(row) for row in rows[np.argsort(ends[rows], kind="stable")][:most]]


def in_order(ends: Floats, held: Sequence[holdings.Holding]) -> Iterator[tuple[float, int, str]]:
    """Lazily yield (end time, start sequence number, name) for each running gang, earliest end first."""
    for end, same in itertools.groupby(np.argsort(ends), ends.__getitem__):
        yield from sorted((float(end), held[row].decision, held[row].gang.name) for row in same)
