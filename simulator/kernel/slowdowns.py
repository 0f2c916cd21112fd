"""Run time factors by placement: a table that Python extends whenever compiled code meets a new placement.

A trace has few shapes and a fleet few bandwidths, so the table stays small. Any model of run times can fill it,
whereas a compiled twin of one model would have to round as Python does.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from simulator.kernel import jit, tree

type Ints = NDArray[np.int64]

UNKNOWN = -1.0

SPEEDS = 64
"""Different speeds that the nodes of a fleet may have."""


class Slowdowns(NamedTuple):
    """The `shape` of every job, and for each shape the run time factors of the `known` placements so far.

    A `place` is a number for a bandwidth, whether a network joins the nodes, and the least `cost_rank`, `link_rank` and
    `speed_rank` of their rows. `cost_rank` has all rows for each level in turn. A table without jobs leaves all run
    times as they were recorded.
    """

    shape: Ints
    known: Ints
    place: Ints
    factor: NDArray[np.float64]
    speed_rank: Ints = tree.NOTHING
    cost_rank: Ints = tree.NOTHING
    link_rank: Ints = tree.NOTHING


def new_slowdowns(shape_index: Ints) -> Slowdowns:
    """Allocate an empty table."""
    shape_count = int(shape_index.max(initial=-1)) + 1
    return Slowdowns(
        shape_index,
        np.zeros(shape_count, dtype=np.int64),
        np.zeros((shape_count, 1), dtype=np.int64),
        np.zeros((shape_count, 1)),
    )


def with_factor(table: Slowdowns, job: int, place: int, factor: float) -> Slowdowns:
    """Return the table with the factor of a job's shape on a place; its arrays are used again."""
    shape_index = table.shape[job]
    column = table.known[shape_index]
    if column == table.place.shape[1]:
        table = table._replace(place=np.tile(table.place, 2), factor=np.tile(table.factor, 2))
    table.place[shape_index, column], table.factor[shape_index, column] = place, factor
    table.known[shape_index] += 1
    return table


@jit.inner
def factor_of(table, job, place):  # type: ignore[no-untyped-def]
    """Return the ratio of a job's run time on a placement to its recorded run time, or `UNKNOWN`."""
    if len(table.shape) == 0:
        return 1.0
    shape_index = table.shape[job]
    for column in range(table.known[shape_index]):
        if table.place[shape_index, column] == place:
            return table.factor[shape_index, column]
    return UNKNOWN
