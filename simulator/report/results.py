"""Writes a folder of results atomically: under a temporary name, which then replaces the earlier folder."""

import contextlib
import json
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from scheduler.common import bad_input
from scheduler.controller.messages import refusal_messages
from simulator import compare, scenario, whole_files
from simulator.report import figures, page, plots, provenance, series, usage

MARK = "result.json"
"""The file that marks a folder as results of ours, which new ones may replace."""


class ResultError(bad_input.BadInput):
    """The results cannot be written to the given folder."""


def check(folder: Path) -> None:
    """Refuse a place before anything is computed for it.

    Raises
    ------
    ResultError
        A file, or a folder that holds something else than results.
    """
    if folder.exists() and not folder.is_dir():
        raise ResultError("is a file", file=str(folder), remedy="name a folder for --out")
    if folder.is_dir() and any(folder.iterdir()) and not (folder / MARK).is_file():
        raise ResultError("holds other files", file=str(folder), remedy="name a new or empty folder for --out")


@contextlib.contextmanager
def exchanging(folder: Path) -> Iterator[Path]:
    """Give a folder to write into; on success it takes the place of `folder`, on any exception it goes away."""
    check(folder)
    folder.parent.mkdir(parents=True, exist_ok=True)
    fresh, old = (folder.parent / f".{folder.name}.{kind}" for kind in ("part", "old"))
    for left in (fresh, old):
        shutil.rmtree(left, ignore_errors=True)
    fresh.mkdir()
    try:
        yield fresh
        if folder.exists():
            folder.rename(old)
        fresh.rename(folder)
    finally:
        for left in (fresh, old):
            shutil.rmtree(left, ignore_errors=True)


def write_run(folder: Path, run: scenario.Run, prefix: str = "") -> None:
    """Write the jobs, the series and the GPU-hours of a run; a partial one says so in every name."""
    mark = ".partial" if run.outcome.partial else ""
    series.write(series.jobs(run), folder, f"{prefix}jobs{mark}")
    series.write(series.samples(run), folder, f"{prefix}series{mark}")
    series.write(usage.frame(run.outcome), folder, f"{prefix}usage{mark}")


def write_page(folder: Path, text: str, drawings: dict[str, page.Drawing]) -> None:
    """Write the report and its curves."""
    whole_files.write_text(folder / "report.html", text)
    for name, drawing in drawings.items():
        whole_files.write_text(folder / "plots" / f"{name}.svg", plots.standalone(drawing.svg))


def write_mark(folder: Path, result: dict[str, Any]) -> None:
    """Write the figures for programs."""
    whole_files.write_text(folder / MARK, json.dumps(result, indent=2, sort_keys=True, ensure_ascii=False) + "\n")


def of_run(run: scenario.Run, record: provenance.Provenance) -> dict[str, Any]:
    """Return one run's figures for programs."""
    outcome, made = run.outcome, figures.gangs(run.outcome)
    return {
        "partial": outcome.partial,
        "policy": outcome.policy,
        "seed": run.seed,
        "jobs": len(outcome.trace),
        "end_s": outcome.end_s,
        "events": outcome.events,
        "measures": figures.measures(outcome),
        "gangs": {name: getattr(made, name) for name in made.__slots__},
        "waited_for": outcome.waited_for,
        "evictions": outcome.evictions,
        "usage": usage.rows(outcome, ("tenant", "model")),
        "blocked": {
            str(outcome.trace.names[row]): refusal_messages.summary(why)
            for row, why in sorted(outcome.refusals.items())
        },
        "provenance": record.as_json(),
    }


def of_comparison(
    made: compare.Comparison, record: provenance.Provenance, parted: Sequence[dict[str, Any]]
) -> dict[str, Any]:
    """Return a comparison's figures for programs."""
    names = list(made.samples[made.policies[0]][0]) if made.seeds else []
    return {
        "partial": made.partial,
        "policies": list(made.policies),
        "seeds": list(made.seeds),
        "samples": made.samples,
        "differences": {
            other: {name: _interval(made.difference(other, name)) for name in names} for other in made.policies[1:]
        },
        "divergences": list(parted),
        "provenance": record.as_json(),
    }


def _interval(gap: compare.Interval) -> dict[str, float | int | None]:
    """Return an interval; its ends are null when there is only one sample."""
    ends = (gap.low, gap.high) if gap.n > 1 else (None, None)
    return {"mean": gap.mean, "low": ends[0], "high": ends[1], "n": gap.n}
