"""A columnar cache of the data from which the end times of running gangs are estimated.

Reading it from thousands of gangs for each forecast would take longer than the rest of the forecast.
"""

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang.parts import holdings
from scheduler.core.model import gangs

Floats = NDArray[np.float64]
Ints = NDArray[np.int64]

GONE = 8
"""A table is compacted once it has more than one stale row for every `LIVE_ROWS_PER_STALE_ROW` live rows."""

Asks = tuple[str, str, float, int, bool]
"""Tenant, template, declared run time, GPU count and whether it has no end, which determine the estimate."""


@dataclass(frozen=True, slots=True, eq=False)
class Table:
    """An immutable table of running gangs, with the columns that are needed to estimate their end times.

    `rows` maps each gang's allocation, by identity, to its row. `example_gangs` has one example for each group of gangs
    with the same run time estimate, and `estimate_indexes` is each row's index into it.
    """

    rows: Mapping[holdings.Holding, int] = field(default_factory=dict)
    since: Floats = field(default_factory=lambda: np.empty(0))
    earlier_s: Floats = field(default_factory=lambda: np.empty(0))
    alike: Ints = field(default_factory=lambda: np.empty(0, dtype=np.int64))
    asks: Mapping[Asks, gangs.Gang] = field(default_factory=dict)

    def find(self, held: Sequence[holdings.Holding]) -> Ints:
        """Return the row of each running gang, -1 for those that the table lacks."""
        return np.fromiter(map(self.rows.get, held, itertools.repeat(-1)), np.int64, len(held))

    def with_all(self, new: Sequence[holdings.Holding]) -> Table:
        """Return a new table with rows appended for the running gangs in `new`."""
        own = [_asks(holding.gang) for holding in new]
        asks = {
            **self.asks,
            **dict(zip(own, (holding.gang for holding in new), strict=True)),
        }  # Existing keys keep their indexes.
        numbers = {each: number for number, each in enumerate(asks)}
        return Table(
            {**self.rows, **{holding: row for row, holding in enumerate(new, len(self.rows))}},
            np.append(self.since, [holding.since for holding in new]),
            np.append(self.earlier_s, [holding.earlier_s for holding in new]),
            np.append(self.alike, [numbers[each] for each in own]),
            asks,
        )

    def only(self, held: Sequence[holdings.Holding], rows: Ints) -> Table:
        """Return a table with only the rows of `placed_gangs`, which are `rows` in this table."""
        numbers, alike = np.unique(self.alike[rows], return_inverse=True)
        every = list(self.asks.items())
        asks = dict(every[number] for number in numbers.tolist())
        order = {holding: row for row, holding in enumerate(held)}
        return Table(order, self.since[rows], self.earlier_s[rows], alike, asks)


@dataclass(slots=True, eq=False)
class Memory:
    """Caches the table from which the end times of running gangs are estimated.

    Copies of the scheduler state share it, so the table is replaced, never mutated, for thread safety.
    """

    table: Table = field(default_factory=Table)

    def read(self, held: Sequence[holdings.Holding]) -> tuple[Table, Ints]:
        """Update the cached table to include `placed_gangs`, and return it with the row of each."""
        table = self.table
        rows = table.find(held)
        new = np.flatnonzero(rows < 0)
        if len(new):
            rows[new] = np.arange(len(table.rows), len(table.rows) + len(new))
            table = table.with_all([held[row] for row in new.tolist()])
        if GONE * (len(table.rows) - len(held)) > len(held):
            table, rows = table.only(held, rows), np.arange(len(held))
        self.table = table
        return table, rows


def _asks(gang: gangs.Gang) -> Asks:
    """Return the fields that determine a gang's run time estimate, so that similar gangs can share one."""
    return gang.tenant, gang.template, gang.expected_s, gang.gpus, gang.serves or gang.resident
