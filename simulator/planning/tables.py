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

LOST, MONTHLY, POWER = "GPU-hours lost", "cost of the fleet a month", "power of the fleet (kW)"

TODAY = "today"
"""The name of the first case, if it has the recorded demand."""

ESTIMATE = "is an estimate"
"""Set among the figures of a resampled demand if they are those of `cases.Case.simplified`."""

CHANGES = {
    NEVER: "{} jobs never start",
    "wait, mean": "jobs wait {} on average",
    "completion time, mean": "jobs take {} from submission to end on average",
    "wait, p90": "nine of ten jobs wait {} at most",
    "wait, p50": "half of the jobs wait {} at most",
}
"""A case is evaluated by the first of these figures that differs from the baseline."""

MONTH_H = 730.0

type Values = Mapping[str, float]


@dataclass(frozen=True, slots=True)
class Row:
    """One row of a plan's table: its name, the function that computes its value, and the one that formats it."""

    name: str
    value: Callable[[cases.Result], float]
    write: Callable[[float], str]


@dataclass(frozen=True, slots=True)
class Extras:
    """The optional rows of a plan's table: the goal's measure, lost work, and power."""

    goal: goals.Goal | None = None
    lost: bool = False
    power: bool = False


def goal_row(goal: goals.Goal) -> str:
    """Return the name of the row with the measure of a goal."""
    return f"goal: {goal.measure}"


def goal_format(goal: goals.Goal) -> Callable[[float], str]:
    """Return the function that writes the measure of a goal."""
    return units.percent if goal.measure.kind == "utilisation" else _time


def baseline(name: str) -> str:
    """Return how a sentence refers to the first case. Only the recorded demand is today's."""
    return name if name == TODAY else f"at {name}"


def unchanged(name: str, first: str) -> str:
    """Say that a case does not differ from the first one."""
    return f"{name}: jobs wait and take as long as {baseline(first)}."


def mean_wait(tenant: str) -> str:
    """Return the name of the figure with a tenant's mean wait."""
    return f"wait mean, {tenant}"


def mean_waits(result: cases.Result) -> dict[str, float]:
    """Return the mean wait of every tenant, also of those that are too small for a row."""
    trace = result.trace
    sums, counts = (np.bincount(trace.tenant, weights, len(trace.tenants)) for weights in (result.wait_s, None))
    return dict(zip(map(mean_wait, trace.tenants), (sums / np.maximum(counts, 1)).tolist(), strict=True))


def rows(trace: jobs.Trace, price: float, extras: Extras = Extras()) -> list[Row]:
    """Return the figures that managers ask for: waits, completion, what never starts, GPU-hours and their cost."""
    made = [_of(goals.Measure("wait", statistic), f"wait, {statistic}") for statistic in ("mean", "p50", "p90", "p99")]
    if extras.goal:
        measure = extras.goal.measure
        made.insert(0, Row(goal_row(extras.goal), lambda result: result.for_goal(measure), goal_format(extras.goal)))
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
        Row("GPU-hours", lambda result: float((result.gpu_hours() - result.lost_gpu_hours()).sum()), _whole),
    ]
    if extras.lost:
        made.append(Row(LOST, lambda result: float(result.lost_gpu_hours().sum()), amount))
    if len(tenants) > 1:
        made += [Row(f"GPU-hours, {tenant}", _hours_of(tenant), _whole) for tenant in tenants]
    if extras.power:
        made.append(Row(POWER, lambda result: result.power_kw, amount))
    return made + (_costs(price, tenants) if price else [])


def _costs(price: float, tenants: Sequence[str]) -> list[Row]:
    """Return the rows of costs; `price` is for results that have none of their own."""

    def row(name: str, hours: Callable[[cases.Result], float], write: Callable[[float], str]) -> Row:
        return Row(name, lambda result: (result.gpu_price or price) * hours(result), write)

    return [
        row(MONTHLY, lambda result: result.fleet_gpus * MONTH_H, _whole),
        row("cost of a GPU-hour used", _paid_per_used, _price),
        row("cost of a job, mean", lambda result: float(result.gpu_hours().mean()), _price),
        *(row(f"cost, {tenant}", _hours_of(tenant, with_lost=True), _whole) for tenant in tenants),
    ]


def table(made: Sequence[Row], names: Sequence[str], values: Sequence[Sequence[Values]]) -> sheet.Sheet:
    """Return the table; each cell has the value for the demand as recorded and the middle four fifths of the draws.

    Parameters
    ----------
    values : sequence of sequence of Values
        By case, then by draw; the first of each is the demand as recorded.
    """
    lines = [(row.name, *(_cell(row, of_case) for of_case in values)) for row in made]
    draws = max(map(len, values), default=1) - 1
    note = ONE_HISTORY
    if draws:
        note = f"All {draws} resamplings of the trace's weeks or days give the same figures."
    if any("[" in cell for line in lines for cell in line[1:]):
        note = f"Brackets show the range of the middle 80 % of {draws} resamplings of the trace's weeks or days."
    if any(ESTIMATE in draw for of_case in values for draw in of_case):
        note += " Ranges with ~ are estimated by compiled code, without preemption. --exact replays them in full."
    if lacking := [name for name, of_case in zip(names, values, strict=True) if len(of_case) <= draws]:
        note += f" To save time, the resamplings were not replayed for {units.listing(lacking, 10)}; --exact does that."
    return sheet.sheet("Plan", "|".join(["<figure", *names]), lines, note)


def answers(made: Sequence[Row], names: Sequence[str], values: Sequence[Sequence[Values]]) -> list[str]:
    """Say how today's jobs fare, and what each further case changes."""
    write = {row.name: row for row in made}
    today = {name: _cell(write[name], values[0]) for name in (*CHANGES, IN_USE)}
    never = f"{today[NEVER]} jobs never start; " if values[0][0][NEVER] else ""
    waits = "never start" if today["wait, p90"] == "never" else f"wait {today['wait, p90']} at most"
    base = baseline(names[0])
    opening = base.capitalize() + "," * (base != TODAY)
    said = [f"{opening} {never}nine of ten jobs {waits}, and {today[IN_USE]} of the GPUs are in use while jobs arrive."]
    for name, of_case in zip(names[1:], values[1:], strict=True):
        changed = next((figure for figure in CHANGES if of_case[0][figure] != values[0][0][figure]), "")
        if not changed:
            said.append(unchanged(name, names[0]))
            continue
        cell = _cell(write[changed], of_case)
        said.append(f"{name}: {CHANGES[changed].format(cell)}, {base}{' it is' * (base != TODAY)} {today[changed]}.")
    return said


ONE_HISTORY = "These figures are for one period. Another month may differ."


def _cell(row: Row, of_case: Sequence[Values]) -> str:
    drawn, mark = [draw[row.name] for draw in of_case], "~" * any(ESTIMATE in draw for draw in of_case)
    recorded = row.write(drawn[0])
    if len(drawn) < 3:
        return recorded
    low, high = (row.write(float(end)) for end in np.percentile(drawn[1:], (10, 90), method="nearest"))
    return recorded if low == high == recorded else f"{recorded} {mark}[{low} .. {high}]"


def _of(measure: goals.Measure, name: str) -> Row:
    return Row(name, lambda result: result.value(measure), _time)


def _sized(low: int, high: int) -> Callable[[cases.Result], float]:
    def value(result: cases.Result) -> float:
        size = figures.sizes(result.trace)
        return goals.Measure("wait", "p90").of(result.wait_s[(size >= low) & (size <= high)])

    return value


def _size(low: int, high: int) -> str:
    if low == high:
        return f"{low} GPU{'s' * (low > 1)}"
    return f"{low} to {high} GPUs" if high < 1 << 20 else f"{low} GPUs and more"


def _hours_of(tenant: str, with_lost: bool = False) -> Callable[[cases.Result], float]:
    def value(result: cases.Result) -> float:
        rows = goals.Measure(tenant=tenant).rows(result.trace)
        return float((result.gpu_hours() - (0.0 if with_lost else result.lost_gpu_hours()))[rows].sum())

    return value


def _paid_per_used(result: cases.Result) -> float:
    used = result.utilisation() if result.useful is None else result.useful
    return 1 / used if used > 0 else math.inf


def _largest(trace: jobs.Trace) -> list[str]:
    """Return the tenants with most GPU time, the largest first."""
    weight = np.bincount(trace.tenant, trace.gpus() * trace.duration_s, len(trace.tenants))
    return [trace.tenants[tenant] for tenant in np.argsort(-weight, kind="stable")[:MAX_TENANTS].tolist()]


def _time(seconds: float) -> str:
    return "never" if math.isinf(seconds) else units.duration(seconds)


def _price(number: float) -> str:
    return "-" if math.isinf(number) else f"{number:.2f}"


def _whole(number: float) -> str:
    return units.count(round(number))


def amount(number: float) -> str:
    """Write a number with three figures, or whole if it is larger."""
    return _whole(number) if number >= 100 else f"{number:.3g}"
