"""What the expected ends of gangs rest on, read once from each gang that holds devices.

Reading it anew from thousands of gangs would take longer than all the rest of an answer.
"""

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from scheduler.gang import holdings
from scheduler.model import gangs

Floats = NDArray[np.float64]
Ints = NDArray[np.int64]

GONE = 8
"""A table drops the holdings that are gone once they are more than one for so many that are held."""

Asks = tuple[str, str, float, int]
"""Tenant, template, declared run time and GPUs: gangs that have these in common have one run time."""


@dataclass(frozen=True, slots=True, eq=False)
class Table:
    """What was read of holdings: a column for each of their fields that counts.

    Attributes
    ----------
    rows : mapping of Holding to int
        They are told apart by identity.
    alike : ndarray of int64
        Number of what the gang asks for.
    asks : mapping of Asks to Gang
        One gang for each of these numbers, in their order.
    """

    rows: Mapping[holdings.Holding, int] = field(default_factory=dict)
    since: Floats = field(default_factory=lambda: np.empty(0))
    earlier_s: Floats = field(default_factory=lambda: np.empty(0))
    alike: Ints = field(default_factory=lambda: np.empty(0, dtype=np.int64))
    asks: Mapping[Asks, gangs.Gang] = field(default_factory=dict)

    def find(self, held: Sequence[holdings.Holding]) -> Ints:
        """Return the row of each holding, -1 for those that the table lacks."""
        return np.fromiter(map(self.rows.get, held, itertools.repeat(-1)), np.int64, len(held))

    def with_all(self, new: Sequence[holdings.Holding]) -> "Table":
        """Return a table that has some more holdings."""
        own = [_asks(holding.gang) for holding in new]
        asks = {
            **self.asks,
            **dict(zip(own, (holding.gang for holding in new), strict=True)),
        }  # earlier ones keep their numbers
        numbers = {each: number for number, each in enumerate(asks)}
        return Table(
            {**self.rows, **{holding: row for row, holding in enumerate(new, len(self.rows))}},
            np.append(self.since, [holding.since for holding in new]),
            np.append(self.earlier_s, [holding.earlier_s for holding in new]),
            np.append(self.alike, [numbers[each] for each in own]),
            asks,
        )

    def only(self, held: Sequence[holdings.Holding], rows: Ints) -> "Table":
        """Return a table of some of its holdings, which are in these rows."""
        numbers, alike = np.unique(self.alike[rows], return_inverse=True)
        every = list(self.asks.items())
        asks = dict(every[number] for number in numbers.tolist())
        order = {holding: row for row, holding in enumerate(held)}
        return Table(order, self.since[rows], self.earlier_s[rows], alike, asks)


@dataclass(slots=True, eq=False)
class Memory:
    """The table of the latest question to a machine or its copies, which share it.

    It is replaced, never changed, so that several threads may ask.
    """

    table: Table = field(default_factory=Table)

    def read(self, held: Sequence[holdings.Holding]) -> tuple[Table, Ints]:
        """Return a table that has some holdings, and their rows."""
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
    return gang.tenant, gang.template, gang.expected_s, gang.gpus
