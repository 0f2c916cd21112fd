"""Builds the HTML report of a plan: answers, calibration, assumptions, the table of cases, plots and the fleet map."""

import math
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from simulator import scenario, workers
from simulator.fleet import machines
from simulator.planning import cases, goals, searches
from simulator.report import calls, fleetmap, page, plots, sheet, units
from simulator.trace import jobs, summary

SLICES = 60
"""Stretches of time of a plot, at most; none is shorter than an hour."""

HOUR_S, DAY_S = 3600.0, 86_400.0

MAP_JOBS = 20_000
"""With more jobs the map is left to ``muster-sim replay``: the engine takes about a millisecond for each."""

SHOWN = 5
"""Tenants with a colour of their own."""


@dataclass(frozen=True, slots=True, eq=False)
class Sweep:
    """The data of the plot that shows a measure against the number of added machines.

    Attributes
    ----------
    gpus : list of int
        Of the whole fleet, for each point.
    values : list of list of float
        By point, then by draw of demand; the first is the demand as recorded.
    """

    kind: str
    gpus: list[int]
    values: list[list[float]]


@dataclass(frozen=True, slots=True, eq=False)
class Months:
    """A measure while demand grows by a share every month; `values` are by month, then by draw as in `Sweep`."""

    monthly: float
    months: list[int]
    values: list[list[float]]


@dataclass(frozen=True, slots=True, eq=False)
class Plan:
    """The contents of a plan's report. `grounds` has the sections on calibration and assumptions."""

    case: cases.Case
    answers: Sequence[str]
    table: sheet.Sheet
    result: cases.Result
    call: calls.Call
    goal: goals.Goal | None = None
    sweep: Sweep | None = None
    run: scenario.Run | None = field(default=None)
    months: Months | None = None
    grounds: tuple[page.Section, ...] = ()


def write(made: Plan) -> str:
    """Return the page."""
    trace = made.result.trace
    drawings = [hours(made)]
    if made.sweep is not None:
        drawings.insert(0, waits(made.sweep, made.goal, str(made.call)))
    if made.months is not None:
        drawings.insert(0, by_month(made.months, made.goal, str(made.call)))
    blocks: list[page.Block] = [*drawings]
    if made.run is not None:
        blocks.append(_map(made.run, str(made.call)))
    else:
        blocks.append(page.Paragraph(f"A map of more than {MAP_JOBS} jobs is drawn by muster-sim replay."))
    fleet = f"{units.count(sum(1 for _ in made.case.fleet.nodes()))} nodes, {units.count(made.result.fleet_gpus)} GPUs"
    sections = [*made.grounds, page.Section("Plan", (made.table,)), page.Section("Figures", tuple(blocks))]
    subtitle = f"{units.count(len(trace))} jobs on {fleet}"
    return page.write(f"Plan for {trace.name}", subtitle, [], sections, made.answers)


def waits(sweep: Sweep, goal: goals.Goal | None, command: str) -> page.Drawing:
    """Draw a time against the size of the fleet, with four fifths of the resampled demands around it."""
    axis = f"GPUs of the fleet (more {sweep.kind})", sweep.gpus
    return replace(_curve("the size of the fleet", axis, sweep.values, goal), command=command)


def by_month(grown: Months, goal: goals.Goal | None, command: str) -> page.Drawing:
    """Draw the measure of a goal against the months of growing demand."""
    axis = f"months after the trace, at {100 * grown.monthly:g} % more jobs a month", grown.months
    return replace(_curve("month", axis, grown.values, goal), command=command)


def _curve(by: str, axis: tuple[str, list[int]], values: list[list[float]], goal: goals.Goal | None) -> page.Drawing:
    """Draw a measure for the demand as recorded, with four fifths of the resampled demands around it."""
    finite = [value for own in values for value in own if math.isfinite(value)]
    limit = goal.limit if goal is not None else None
    unit = units.time_unit(max([*finite, limit or 0.0]))
    size, name = (0.01, "%") if goal is not None and goal.measure.kind == "utilisation" else (unit.seconds, unit.name)

    def scaled(value: float) -> float:
        return value / size if math.isfinite(value) else math.nan

    ends = [np.percentile(own[1:], (10, 90), method="nearest") for own in values if len(own) > 3]
    drawn = plots.Band(
        axis[1],
        [scaled(own[0]) for own in values],
        [scaled(float(low)) for low, _ in ends],
        [scaled(float(high)) for _, high in ends],
    )
    measure = str(goal.measure) if goal is not None else "wait p90"
    labels = axis[0], f"{measure} ({name})"
    svg = plots.band(f"waits-by-{by.replace(' ', '-')}", drawn, labels, None if limit is None else scaled(limit))
    caption = "The line shows the recorded demand"
    caption += f", and the band covers 80 % of {len(values[0]) - 1} resampled demands." if ends else "."
    caption += " The dashed line is the goal." if goal is not None else ""
    return page.Drawing(
        f"{measure[0].upper()}{measure[1:]}{',' if goal and goal.measure.by else ''} by {by}", svg, caption
    )


def hours(made: Plan) -> page.Drawing:
    """Draw the GPU-hours of the largest tenants over the calendar."""
    result = made.result
    edges, amounts = gpu_hours(result)
    order = np.array([result.trace.tenants.index(name) for name in summary.largest_tenants(result.trace)])
    series = [(result.trace.tenants[tenant], amounts[tenant]) for tenant in order[:SHOWN].tolist()]
    if len(order) > SHOWN:
        series.append((f"{len(order) - SHOWN} others", amounts[order[SHOWN:]].sum(axis=0)))
    began = result.trace.began_s
    length = units.duration(float(edges[1] - edges[0])) if len(edges) > 1 else "-"
    svg = plots.stacked("hours-by-tenant", edges + began, series, f"GPU-hours per {length}")
    caption = "" if began else "The trace has no dates: days count from its beginning."
    return page.Drawing("GPU-hours by tenant", svg, caption, command=str(made.call))


def gpu_hours(result: cases.Result) -> tuple[jobs.Floats, jobs.Floats]:
    """Return the edges of stretches of time, and the GPU-hours of each tenant in each."""
    trace = result.trace
    started = np.isfinite(result.start_s) & np.isfinite(result.end_s)
    end = float(result.end_s[started].max()) if started.any() else HOUR_S
    length = next((unit for unit in (HOUR_S, 6 * HOUR_S, DAY_S, 7 * DAY_S) if end / unit <= SLICES), 30 * DAY_S)
    edges = np.arange(math.ceil(end / length) + 1, dtype=np.float64) * length
    gpus, tenant = trace.gpus()[started], trace.tenant[started]
    start, stop = result.start_s[started], result.end_s[started]
    until = [np.bincount(tenant, gpus * np.clip(edge - start, 0, stop - start), len(trace.tenants)) for edge in edges]
    return edges, np.diff(np.array(until).T, axis=1) / HOUR_S


def _map(run: scenario.Run, command: str) -> page.Drawing:
    title = f"GPU allocation at the busiest moment, after {units.duration(run.busiest_s)}"
    return page.Drawing(
        title,
        fleetmap.draw(
            run.busiest, holders=fleetmap.holders(run.holds), tenants=summary.largest_tenants(run.outcome.trace)[:SHOWN]
        ),
        wide=True,
        command=command,
    )


@dataclass(frozen=True, slots=True, eq=False)
class Question:
    """A plan's base case and goal, with the results of its searches for a purchase and for growth.

    Attributes
    ----------
    grow : str
        Machine of which more are bought, "" if none was named.
    answer : int or None
        How many of them reach the goal.
    draws : int
        Redrawn demands.
    growing, lasting : optional
        The searches for machines and for the month, if they were made.
    month : int or None
        In which growing demand misses the goal.
    grounds : tuple of Section
        Calibration and assumptions.
    """

    case: cases.Case
    goal: goals.Goal | None
    grow: str
    answer: int | None
    draws: int
    growing: searches.Growing | None = None
    lasting: searches.Lasting | None = None
    month: int | None = None
    grounds: tuple[page.Section, ...] = ()

    @property
    def kind(self) -> str:
        """Return the machine by which the fleet is made larger: the one that was named, or that of which it has most."""
        kinds = Counter(machines.kind_of(node) for node in self.case.fleet.nodes() if node.gpus)
        return self.grow or max((kind for kind in kinds if kind), key=lambda kind: kinds[kind], default="")

    @property
    def is_about_time(self) -> bool:
        """Return whether a time can be shown by the size of the fleet."""
        return bool(self.kind) and (self.goal is None or self.goal.measure.kind != "utilisation")


def page_of(
    question: Question,
    answered: tuple[Sequence[str], sheet.Sheet, calls.Call],
    running: tuple[workers.Processes, workers.Stopped],
    progress: Callable[[int, int], None],
) -> str | None:
    """Replay what only the page shows, and return it; None if it was stopped."""
    answers, table, call = answered
    ready = cases.Ready(question.case, cases.OFTEN)
    today = ready.run(0, running[1])
    quick = not ready.refusal or len(question.case.trace) * cases.OFTEN < cases.FAST_JOBS
    shown = question if quick else replace(question, draws=0)  # the engine would take a minute for each draw and size
    by_size = question.is_about_time and (question.grow or question.lasting is None)
    swept = _swept(shown, running, progress) if by_size else None
    months = None
    if question.lasting is not None:
        points = question.lasting.months(question.month)
        values = _measured(replace(question.lasting, ready=[]).measured, points, shown.draws, running, progress)
        months = Months(question.lasting.monthly, points, values)
    small = len(question.case.trace) <= MAP_JOBS
    run = scenario.run(ready.as_scenario(), stopped=running[1]) if small else None
    if today is None or running[1]():
        return None
    return write(Plan(question.case, answers, table, today, call, question.goal, swept, run, months, question.grounds))


def _swept(
    question: Question,
    running: tuple[workers.Processes, workers.Stopped],
    progress: Callable[[int, int], None],
) -> Sweep:
    """Measure fleets of several sizes; a figure that was not had in time is missing in the drawing."""
    goal = question.goal or goals.Goal(goals.Measure("wait", "p90"), 0.0, "")
    growing = replace(question.growing or searches.Growing(question.case, goal, question.kind), ready={})
    sizes = searches.sizes(growing, question.answer)
    values = _measured(searches.Sized(growing), sizes, question.draws, running, progress)
    return Sweep(question.kind, [sum(len(node.gpus) for node in growing.fleet(size).nodes()) for size in sizes], values)


def _measured(
    work: workers.Work[tuple[int, int], float | None],
    points: Sequence[int],
    draws: int,
    running: tuple[workers.Processes, workers.Stopped],
    progress: Callable[[int, int], None],
) -> list[list[float]]:
    """Return a measure by point, then by draw."""
    items = [(point, seed) for point in points for seed in range(draws + 1)]
    values: list[float] = []
    for value in workers.answers(work, items, *running):
        values.append(math.inf if value is None else value)
        progress(len(values), len(items))
    return [values[first : first + draws + 1] for first in range(0, len(items), draws + 1)]
