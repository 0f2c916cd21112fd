"""Which jobs of a trace were submitted together: the tasks of an array, or the equal jobs of a sweep."""

from dataclasses import replace

import numpy as np
import polars as pl

from simulator.trace import jobs

ARRAY = r"^(\d+)(?:_\d+|\[\d*\][^#]*)(?:#\d+)?$"
"""The name of a task in Slurm or PBS, with the id of its array. A requeued task has the number of its run at the end."""

GAP_S = 2.0
"""A script submits its next job within this time, and a person does not."""

SLOW_JOBS, SLOW_GAP_S, DENSER = 20, 60.0, 10
"""A script that pauses shows by its many jobs. They must also be denser than is usual for such jobs in the trace."""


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
    kind, gap_s = (*alike, "array"), pl.col("time").diff().fill_null(np.inf)
    span_s = float(np.ptp(trace.submit_s)) if len(trace) else 0.0
    slow_gap_s = (span_s / pl.len() / DENSER).clip(GAP_S, SLOW_GAP_S)
    frame = frame.with_columns(
        fast=pl.when(gap_s > GAP_S).then(row).forward_fill().over(kind),
        slow=pl.when(gap_s > slow_gap_s).then(row).forward_fill().over(kind),
    )
    # Two fast sweeps in one minute remain two submissions.
    sweep = pl.when(pl.col("fast").n_unique().over("slow") >= SLOW_JOBS).then("slow").otherwise("fast")
    first = pl.when(array.is_null()).then(sweep).otherwise(row.min().over("tenant", "array"))
    return frame.select(first.cast(pl.Int32)).to_series().to_numpy()


def name(trace: jobs.Trace) -> str:
    """Return what people call the submission of which a trace consists."""
    first = str(trace.names[0])
    if len(trace) == 1:
        return f"job {first}"
    array = pl.Series([first]).str.extract(ARRAY)[0]
    return f"array {array} of {len(trace)} tasks" if array else f"the {len(trace)} jobs {first} to {trace.names[-1]}"
