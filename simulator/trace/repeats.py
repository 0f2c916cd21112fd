"""Removes duplicate records from joined exports. An export lists a job in every period in which it ran."""

import numpy as np
import polars as pl

from simulator.trace import jobs, tables

REPEATED = "left out: another row has the same run of the same job"


def identical_once(source: tables.Table, name: str) -> tables.Table:
    """Return a table without the rows that equal an earlier one in every cell. `name` is the column of the names."""
    if source.frame[name].n_unique() == len(source):
        return source
    repeated = ~source.frame.select(pl.struct(pl.all()).is_first_distinct()).to_series()
    source.note(repeated, REPEATED)
    return source.without(repeated)


def runs_once(
    source: tables.Table, ids: pl.Series, submit_s: jobs.Floats, start_s: jobs.Floats, *progress: jobs.Floats
) -> tables.Table:
    """Return a table with the newest record of each run, in the place of its first record.

    A run is an id with a start. A record without one, where `start_s` is NaN, belongs to the run of the same
    submission. `progress` has values that only grow from one export to the next, the most telling first.
    """
    if ids.n_unique() == len(ids):
        return source
    ranks = {f"rank {number}": values for number, values in enumerate((start_s, *progress))}
    start = pl.col("start")
    newest = (
        pl.DataFrame({"id": ids, "submit": submit_s, "start": start_s, **ranks})
        .fill_nan(None)
        .with_row_index("row")
        .with_columns(start.fill_null(start.min().over("id", "submit")))
        .with_columns(pl.when(start.is_null()).then(pl.col("submit")).alias("submit"))
        .group_by("id", "start", "submit", maintain_order=True)
        .agg(pl.col("row").sort_by(*ranks, "row").last())
    )
    rows = newest["row"].to_numpy().astype(np.int64)
    source.note(~np.isin(np.arange(len(source)), rows), REPEATED)
    return source.take(rows)
