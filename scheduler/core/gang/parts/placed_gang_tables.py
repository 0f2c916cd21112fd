"""A columnar cache of the data from which the end times of running gangs are estimated.

Reading it from thousands of gangs for each forecast would take longer than the rest of the forecast.
"""

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs

type Floats = NDArray[np.float64]
type Ints = NDArray[np.int64]

LIVE_ROWS_PER_STALE_ROW = 8
"""A table is compacted once it has more than one stale row for every `LIVE_ROWS_PER_STALE_ROW` live rows."""

type EstimateKey = tuple[str, str, float, int, bool]
"""Tenant, template, declared run time, GPU count and whether it has no end, which determine the estimate."""


@dataclass(frozen=True, slots=True, eq=False)
class PlacedGangTable:
    """An immutable table of running gangs, with the columns that are needed to estimate their end times.

    `rows` maps each gang's allocation, by identity, to its row. `example_gangs` has one example for each group of gangs
    with the same run time estimate, and `estimate_indexes` is each row's index into it.
    """

    rows: Mapping[gang_allocations.PlacedGang, int] = field(default_factory=dict)
    since: Floats = field(default_factory=lambda: np.empty(0))
    earlier_s: Floats = field(default_factory=lambda: np.empty(0))
    estimate_indexes: Ints = field(default_factory=lambda: np.empty(0, dtype=np.int64))
    example_gangs: Mapping[EstimateKey, gangs.Gang] = field(default_factory=dict)

    def find_rows(self, placed_gangs: Sequence[gang_allocations.PlacedGang]) -> Ints:
        """Return the row of each running gang, -1 for those that the table lacks."""
        return np.fromiter(map(self.rows.get, placed_gangs, itertools.repeat(-1)), np.int64, len(placed_gangs))

    def with_gangs_appended(self, new: Sequence[gang_allocations.PlacedGang]) -> PlacedGangTable:
        """Return a new table with rows appended for the running gangs in `new`."""
        own = [_run_time_estimate_key(placed.gang) for placed in new]
        asks = {
            **self.example_gangs,
            **dict(zip(own, (placed.gang for placed in new), strict=True)),
        }  # Existing keys keep their indexes.
        numbers = {each: number for number, each in enumerate(asks)}
        return PlacedGangTable(
            {**self.rows, **{placed: row for row, placed in enumerate(new, len(self.rows))}},
            np.append(self.since, [placed.since for placed in new]),
            np.append(self.earlier_s, [placed.earlier_s for placed in new]),
            np.append(self.estimate_indexes, [numbers[each] for each in own]),
            asks,
        )

    def compacted_to_gangs(self, placed_gangs: Sequence[gang_allocations.PlacedGang], rows: Ints) -> PlacedGangTable:
        """Return a table with only the rows of `placed_gangs`, which are `rows` in this table."""
        numbers, alike = np.unique(self.estimate_indexes[rows], return_inverse=True)
        every = list(self.example_gangs.items())
        asks = dict(every[number] for number in numbers.tolist())
        order = {placed: row for row, placed in enumerate(placed_gangs)}
        return PlacedGangTable(order, self.since[rows], self.earlier_s[rows], alike, asks)


@dataclass(slots=True, eq=False)
class TableCache:
    """Caches the table from which the end times of running gangs are estimated.

    Copies of the scheduler state share it, so the table is replaced, never mutated, for thread safety.
    """

    table: PlacedGangTable = field(default_factory=PlacedGangTable)

    def refresh_and_find_rows(
        self, placed_gangs: Sequence[gang_allocations.PlacedGang]
    ) -> tuple[PlacedGangTable, Ints]:
        """Update the cached table to include `placed_gangs`, and return it with the row of each."""
        table = self.table
        rows = table.find_rows(placed_gangs)
        new = np.flatnonzero(rows < 0)
        if len(new):
            rows[new] = np.arange(len(table.rows), len(table.rows) + len(new))
            table = table.with_gangs_appended([placed_gangs[row] for row in new.tolist()])
        if LIVE_ROWS_PER_STALE_ROW * (len(table.rows) - len(placed_gangs)) > len(placed_gangs):
            table, rows = table.compacted_to_gangs(placed_gangs, rows), np.arange(len(placed_gangs))
        self.table = table
        return table, rows


def _run_time_estimate_key(gang: gangs.Gang) -> EstimateKey:
    """Return the fields that determine a gang's run time estimate, so that similar gangs can share one."""
    return gang.tenant, gang.template, gang.expected_s, gang.gpus, gang.serves or gang.resident
