"""Finds the rows of a record that are runs of one job, which was evicted and queued again."""

from collections.abc import Sequence
from typing import NamedTuple

from scheduler.programs.observer import records

RECREATED_S = 3600
"""The longest time from an eviction until a controller has recreated the pods."""


class Row(NamedTuple):
    """A run of a gang. `name` is ``NAMESPACE/GANG#NUMBER``."""

    name: str
    outcome: str
    submit_s: float
    end_s: float


def chains(rows: Sequence[Row]) -> list[list[int]]:
    """Return the row numbers of each job, in the order of its runs."""
    found: list[list[int]] = []
    latest: dict[str, list[int]] = {}
    for number in sorted(range(len(rows)), key=lambda number: rows[number].submit_s):
        row, gang = rows[number], gang_of(rows[number].name)
        before = rows[latest[gang][-1]] if gang in latest else None
        if not (before and before.outcome == records.Outcome.EVICTED and row.submit_s <= before.end_s + RECREATED_S):
            found.append([])
            latest[gang] = found[-1]
        latest[gang].append(number)
    return found


def gang_of(name: str) -> str:
    """Return the name of a row without its number."""
    return name.partition("#")[0]
