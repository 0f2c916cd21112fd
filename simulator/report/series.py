"""Writes a replay's jobs and time series as CSV and Parquet tables."""

from pathlib import Path

import numpy as np
import polars as pl

from scheduler.controller.messages import refusal_messages
from simulator import metrics, outcomes, scenario, whole_files
from simulator.trace import spreadsheets

STATES = {state.value: state.name.lower() for state in outcomes.State}


def jobs(run: scenario.Run) -> pl.DataFrame:
    """Return one row per job, in the order of the trace; times in seconds, null where there is none."""
    outcome, trace = run.outcome, run.outcome.trace
    names = trace.names.tolist()
    levels = (*outcome.topology.tree.levels, None)
    refusals = [outcome.refusals.get(row) for row in range(len(trace))]
    waited = [run.waited.get(name) for name in names]
    frame = pl.DataFrame(
        {
            "name": pl.Series(names, dtype=pl.String),
            "tenant": pl.Series([trace.tenants[t] for t in trace.tenant.tolist()], dtype=pl.String),
            "priority": trace.priority,
            "gpus": trace.gpus(),
            "pods": np.array([s.gang.size for s in trace.shapes], dtype=np.int64)[trace.shape],
            "submit_s": trace.submit_s,
            "expected_s": trace.expected_s,
            "state": pl.Series([STATES[s] for s in outcome.jobs.state.tolist()], dtype=pl.String),
            "start_s": outcome.jobs.start_s,
            "end_s": outcome.jobs.end_s,
            "wait_s": outcome.jobs.wait_s,
            "run_s": outcome.jobs.run_s,
            "reference_s": outcome.jobs.reference_s,
            "lost_s": outcome.jobs.lost_s,
            "starts": outcome.jobs.starts,
            "pods_placed": outcome.jobs.placed,
            "nodes": outcome.jobs.nodes,
            "level": pl.Series([levels[level] for level in outcome.jobs.level.tolist()], dtype=pl.String),
            "bandwidth_mb_s": outcome.jobs.bandwidth_mb_s,
            "best_bandwidth_mb_s": outcome.jobs.reference_mb_s,
            "waited_for": pl.Series([w.reason if w else None for w in waited], dtype=pl.String),
            "waited_for_words": pl.Series([w.says if w else None for w in waited], dtype=pl.String),
            "blocked_by": pl.Series([r.reason.value if r else None for r in refusals], dtype=pl.String),
            "blocked_by_words": pl.Series(
                [refusal_messages.summary(r) if r else None for r in refusals], dtype=pl.String
            ),
            "run_time_estimated": trace.backlog(),
            "split": metrics.split(outcome),
        }
    )
    return frame.with_columns(pl.col("start_s", "end_s").fill_nan(None))


def samples(run: scenario.Run) -> pl.DataFrame:
    """Return the fleet over time."""
    series = run.outcome.series
    return pl.DataFrame(
        {
            "time_s": pl.Series(series.time_s, dtype=pl.Float64),
            "allocated_gpus": pl.Series(series.allocated_gpus, dtype=pl.Float64),
            "up_gpus": pl.Series(series.up_gpus, dtype=pl.Float64),
            "fragmented_gpus": pl.Series(series.fragmented_gpus, dtype=pl.Float64),
            "waiting": pl.Series(series.waiting, dtype=pl.Int64),
        }
    )


def write(frame: pl.DataFrame, folder: Path, name: str) -> None:
    """Write a frame as ``name.csv`` and ``name.parquet``."""
    with whole_files.replacing(folder / f"{name}.csv") as partial:
        spreadsheets.write_csv(frame, partial)
    with whole_files.replacing(folder / f"{name}.parquet") as partial:
        frame.write_parquet(partial)
