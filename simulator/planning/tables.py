"""A plan's answers as one table: a row for each figure, a column for each case, with the spread over draws of demand."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from simulator.planning import cases, goals
from simulator.report import figures, sheet, units
from simulator.trace import jobs

MAX_TENANTS = 8

NEVER, IN_USE = "jobs that never start", "utilisation while jobs arrive"

CHANGES = {
    NEVER: "{} jobs never start",
    "wait, mean": "jobs wait {} in the mean",
    "completion time, mean": "jobs take {} from submission to end in the mean",
    "wait, p90": "nine of ten jobs wait {} at most",
    "wait, p50": "half of the jobs wait {} at most",
}
"""What a case is judged by: the first of these figures that is not today's."""

MONTH_H = 730.0

Values = Mapping[str, float]


@dataclass(frozen=True, slots=True)
class Row:
    """One figure of a plan: its name, how it is had from a result, and how it is written."""

    name: str
    value: Callable[[cases.Result], float]
    write: Callable[[float], str]


def rows(trace: jobs.Trace, price: float) -> list[Row]:
    """Return the figures that managers ask for: waits, completion, what never starts, GPU-hours and their cost."""
    made = [_of(goals.Measure("wait", statistic), f"wait, {statistic}") for statistic in ("mean", "p50", "p90", "p99")]
    for low, high in cases.sizes(trace):
        made.append(Row(f"wait p90, {_size(low, high)}", _sized(low, high), _time))
    tenants = _largest(trace)
    if len(tenants) > 1:
        made += [_of(goals.Measure("wait", "p90", tenant=tenant), f"wait p90, {tenant}") for tenant in tenants]
    made += [
        _of(goals.Measure("completion", "mean"), "completion time, mean"),
        Row(NEVER, lambda result: float(result.never()), _whole),
        Row("GPUs of the fleet", lambda result: float(result.fleet_gpus), _whole),
        Row(IN_USE, lambda result: result.utilisation(), units.percent),
        Row("GPU-hours", lambda result: float(result.gpu_hours().sum()), _whole),
    ]
    if len(tenants) > 1:
        made += [Row(f"GPU-hours, {tenant}", _hours_of(tenant), _whole) for tenant in tenants]
    if price:
        made.append(Row("cost of the fleet a month", lambda result: result.fleet_gpus * MONTH_H * price, _whole))
        made.append(Row("cost of a GPU-hour used", lambda result: _used(result, price), _price))
        made.append(Row("cost of a job, mean", lambda result: price * float(result.gpu_hours().mean()), _price))
        made += [Row(f"cost, {tenant}", _hours_of(tenant, price), _whole) for tenant in tenants]
    return made


def table(made: Sequence[Row], names: Sequence[str], values: Sequence[Sequence[Values]]) -> sheet.Sheet:
    """Return the table; each cell has the value for the demand as recorded and the middle four fifths of the draws.

    Parameters
    ----------
    values : sequence of sequence of Values
        By case, then by draw; the first of each is the demand as recorded.
    """
    lines = [(row.name, *(_cell(row, [draw[row.name] for draw in of_case]) for of_case in values)) for row in made]
    draws = len(values[0]) - 1 if values else 0
    note = ONE_HISTORY
    if draws:
        note = f"All {draws} draws of the trace's weeks or days say the same."
    if any("[" in cell for line in lines for cell in line[1:]):
        note = f"In brackets: four fifths of {draws} draws of the trace's weeks or days."
    return sheet.sheet("Plan", "|".join(["<figure", *names]), lines, note)


def answers(made: Sequence[Row], names: Sequence[str], values: Sequence[Sequence[Values]]) -> list[str]:
    """Say how today's jobs fare, and what each further case changes."""
    write = {row.name: row for row in made}
    today = {name: _cell(write[name], [draw[name] for draw in values[0]]) for name in (*CHANGES, IN_USE)}
    never = f"{today[NEVER]} jobs never start; " if values[0][0][NEVER] else ""
    waits = "never start" if today["wait, p90"] == "never" else f"wait {today['wait, p90']} at most"
    said = [f"Today {never}nine of ten jobs {waits}, and {today[IN_USE]} of the GPUs are in use while jobs arrive."]
    for name, of_case in zip(names[1:], values[1:], strict=True):
        changed = next((figure for figure in CHANGES if of_case[0][figure] != values[0][0][figure]), "")
        if not changed:
            said.append(f"{name}: jobs wait and take as long as today.")
            continue
        cell = _cell(write[changed], [draw[changed] for draw in of_case])
        said.append(f"{name}: {CHANGES[changed].format(cell)}, today {today[changed]}.")
    return said


ONE_HISTORY = "One history of demand: another month may differ."


def _cell(row: Row, drawn: list[float]) -> str:
    recorded = row.write(drawn[0])
    if len(drawn) < 3:
        return recorded
    low, high = (row.write(float(end)) for end in np.percentile(drawn[1:], (10, 90), method="nearest"))
    return recorded if low == high == recorded else f"{recorded} [{low} .. {high}]"


def _of(measure: goals.Measure, name: str) -> Row:
    return Row(name, lambda result: result.value(measure), _time)


def _sized(low: int, high: int) -> Callable[[cases.Result], float]:
    def value(result: cases.Result) -> float:
        size = figures.sizes(result.trace)
        return goals.Measure("wait", "p90").of(result.wait_s[(size >= low) & (size <= high)])

    return value


def _size(low: int, high: int) -> str:
    return (
        f"{low} GPU{'s' * (low > 1)}"
        if low == high
        else f"{low} to {high} GPUs"
        if high < 1 << 20
        else f"{low} GPUs and more"
    )


def _hours_of(tenant: str, price: float = 1.0) -> Callable[[cases.Result], float]:
    def value(result: cases.Result) -> float:
        rows = goals.Measure(tenant=tenant).rows(result.trace)
        return price * float(result.gpu_hours()[rows].sum())

    return value


def _used(result: cases.Result, price: float) -> float:
    used = result.utilisation()
    return price / used if used else math.inf


def _largest(trace: jobs.Trace) -> list[str]:
    """Return the tenants with most GPU time, the largest first."""
    weight = np.bincount(trace.tenant, trace.gpus() * trace.duration_s, len(trace.tenants))
    return [trace.tenants[tenant] for tenant in np.argsort(-weight, kind="stable")[:MAX_TENANTS].tolist()]


def _time(seconds: float) -> str:
    return "never" if math.isinf(seconds) else units.duration(seconds)


def _price(amount: float) -> str:
    return "-" if math.isinf(amount) else f"{amount:.2f}"


def _whole(amount: float) -> str:
    return units.count(round(amount))
