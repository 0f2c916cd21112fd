"""Which jobs of a trace were submitted together: the tasks of an array, or the equal jobs of a sweep."""

from dataclasses import replace

import numpy as np
import polars as pl

from simulator.trace import jobs

ARRAY = r"^(\d+)(?:_\d+|\[\d*\][^#]*)(?:#\d+)?$"
"""The name of a task in Slurm or PBS, with the id of its array. A requeued task has the number of its run at the end."""

GAP_S = 2.0
"""A script submits its next job within this time, and a person does not."""


def numbered(trace: jobs.Trace) -> jobs.Trace:
    """Return a trace whose submissions stay whole when its jobs are copied, renamed or shifted."""
    return replace(trace, submission=of(trace))


def of(trace: jobs.Trace) -> jobs.Ints:
    """Return a number for each job, which the jobs of one submission share."""
    if trace.submission is not None:
        return trace.submission
    alike = {"tenant": trace.tenant, "gpus": trace.gpus(), "declared": trace.expected_s}
    names = pl.Series(trace.names.tolist(), dtype=pl.String)
    frame = pl.DataFrame({**alike, "time": trace.submit_s, "array": names.str.extract(ARRAY)}).with_row_index("row")
    row, array = pl.col("row"), pl.col("array")
    sweep = pl.when(pl.col("time").diff().fill_null(np.inf) > GAP_S).then(row).forward_fill().over(*alike, "array")
    first = pl.when(array.is_null()).then(sweep).otherwise(row.min().over("tenant", "array"))
    return frame.select(first.cast(pl.Int32)).to_series().to_numpy()


def name(trace: jobs.Trace) -> str:
    """Return what people call the submission of which a trace consists."""
    first = str(trace.names[0])
    if len(trace) == 1:
        return f"job {first}"
    array = pl.Series([first]).str.extract(ARRAY)[0]
    return f"array {array} of {len(trace)} tasks" if array else f"the {len(trace)} jobs {first} to {trace.names[-1]}"
