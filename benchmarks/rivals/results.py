"""Measurements, their medians, and Muster's ratios to its rivals."""

import dataclasses
import functools
import math
import statistics
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from benchmarks import figure
from benchmarks.cluster import product
from benchmarks.rivals import contestants, progress, rows
from simulator.report import sheet

MUSTER, BINDS, STOCK = contestants.Muster.name, contestants.MusterBinds.name, contestants.Stock.name
OF_GATES = contestants.Kueue.name, contestants.Volcano.name
"""The rivals of gated pods on a device plugin. Even a scheduler without any logic only equals native gangs with gates."""


@dataclass(slots=True)
class Measurement:
    """One contestant in one row and round.

    Attributes
    ----------
    seconds : float or None
        Until the last binding; None if it did not finish. `problem` says why, or that pods were deleted.
    pods : int
        Were bound.
    cpu_s : dict of program to float
        Of all programs of the cluster, idle use included.
    memory_mib, idle_cores : float
        Of the contestant's programs: at the end, and on the empty cluster.
    timeline : dict
        As `progress.Progress.timeline` has it.
    """

    row: str
    contestant: str
    round: int
    seconds: float | None = None
    problem: str = ""
    pods: int = 0
    cpu_s: dict[str, float] = field(default_factory=dict)
    memory_mib: float = 0.0
    idle_cores: float = 0.0
    quality: progress.Quality | None = None
    timeline: dict[str, list[float]] = field(default_factory=dict)
    load: float = 0.0

    def cpu_ms(self, *programs: str) -> float:
        """Return the processor milliseconds of some programs for each bound pod; of all where none is named."""
        return 1e3 * sum(self.cpu_s[name] for name in programs or self.cpu_s) / self.pods


@dataclass(frozen=True, slots=True)
class Rounds:
    """All measurements of one contestant in one row."""

    taken: Sequence[Measurement]

    @property
    def times(self) -> list[float]:
        """Return the seconds of each round; an unfinished one is slower than any other."""
        return [math.inf if each.seconds is None else each.seconds for each in self.taken]

    @property
    def seconds(self) -> float:
        return statistics.median(self.times)

    @property
    def placed(self) -> list[Measurement]:
        """Return the rounds in which pods were bound."""
        return [each for each in self.taken if each.pods]

    def median(self, value: Callable[[Measurement], float]) -> float:
        return statistics.median(value(each) for each in self.placed)

    def quality(self) -> dict[str, float]:
        """Return the median of each measure."""
        judged = [dataclasses.asdict(each.quality) for each in self.placed if each.quality]
        return {name: statistics.median(each[name] for each in judged) for name in judged[0]}


def by_contestant(taken: Sequence[Measurement], row: str) -> dict[str, Rounds]:
    """Return the rounds of those who were measured in a row."""
    own = {name: [each for each in taken if (each.row, each.contestant) == (row, name)] for name in contestants.ALL}
    return {name: Rounds(rounds) for name, rounds in own.items() if rounds}


def times_fastest(row: Mapping[str, Rounds], way: str, rivals: Sequence[str] = contestants.RIVALS) -> tuple[float, str]:
    """Return how many times as fast Muster is, as the contestant `way`, as the fastest of some rivals."""
    _require(row, way)
    rival = _fastest_rival(row, rivals)
    ours, theirs = row[way].seconds, row[rival].seconds
    return theirs / ours, f"{way} {ours:.3g} s, {rival} {theirs:.3g} s"


def worse_measures(row: Mapping[str, Rounds], way: str) -> tuple[float, str]:
    """Return in how many measures of quality Muster is behind the fastest rival."""
    _require(row, way)
    rival = _fastest_rival(row, contestants.RIVALS)
    ours, theirs = row[way].quality(), row[rival].quality()
    worse = [f"{name} {ours[name]:g}, {rival} {theirs[name]:g}" for name in ours if ours[name] > theirs[name]]
    return len(worse), "; ".join(worse)


def cpu_times_stock(row: Mapping[str, Rounds]) -> tuple[float, str]:
    """Return the processor time of Muster's own processes for a pod, as a multiple of stock kube-scheduler's."""
    _require(row, MUSTER, STOCK)
    ours = row[MUSTER].median(lambda each: each.cpu_ms(product.NAME))
    stock = row[STOCK].median(lambda each: each.cpu_ms(contestants.KUBE_SCHEDULER))
    return ours / stock, f"{ours:.3g} ms, stock {stock:.3g} ms"


def _fastest_rival(row: Mapping[str, Rounds], rivals: Sequence[str]) -> str:
    finished = [name for name in rivals if name in row and math.isfinite(row[name].seconds)]
    if not finished:
        raise figure.Missing("no rival has finished this row")
    return min(finished, key=lambda name: row[name].seconds)


def _require(row: Mapping[str, Rounds], *wanted: str) -> None:
    for name in wanted:
        if name not in row or not math.isfinite(row[name].seconds):
            raise figure.Missing(f"{name} has not finished this row")


def measurements(taken: Sequence[Measurement]) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures of the rows that were measured."""
    for name, kind in rows.rows().items():
        row = by_contestant(taken, name)
        ways = {way: row[way].seconds for way in (MUSTER, BINDS) if way in row}
        if kind.gang.claims and ways:
            better = min(ways, key=ways.__getitem__)
            yield f"claims, times the fastest rival: {name}", functools.partial(times_fastest, row, better)
        if BINDS in ways and not kind.gang.claims:
            yield f"schedulerName, times the fastest rival: {name}", functools.partial(times_fastest, row, BINDS)
        if MUSTER in ways and not (kind.gang.claims or kind.limited):  # the limit would be measured, and not Muster
            yield f"gates, times Kueue and Volcano: {name}", functools.partial(times_fastest, row, MUSTER, OF_GATES)
        for way in ways:
            yield f"worse measures of quality: {name}, {way}", functools.partial(worse_measures, row, way)
        if STOCK in row:
            yield "CPU per pod, times stock", functools.partial(cpu_times_stock, row)


def table(taken: Sequence[Measurement], nodes: int) -> sheet.Sheet:
    """Return the medians of every row and contestant."""
    lines = [
        (row.name, name, str(len(rounds.taken)), *_cells(rounds, contestants.ALL[name].programs))
        for row in rows.rows(nodes).values()
        for name, rounds in by_contestant(taken, row.name).items()
    ]
    columns = "<row|<contestant|rounds|s|range|CPU|all CPU|idle|MiB|racks crossed|nodes used|half placed"
    units = "CPU: ms for each pod, of the contestant and of all programs. Idle: cores on the empty cluster."
    problems = [f"{each.row}, {each.contestant}, round {each.round}: {each.problem}" for each in taken if each.problem]
    return sheet.sheet(f"medians on {nodes} nodes", columns, lines, "\n".join((units, *problems)))


def _cells(rounds: Rounds, programs: Sequence[str]) -> tuple[str, ...]:
    times = _time(rounds.seconds), " to ".join(map(_time, sorted({min(rounds.times), max(rounds.times)})))
    if not rounds.placed:
        return *times, *["-"] * 7
    return (
        *times,
        f"{rounds.median(lambda each: each.cpu_ms(*programs)):.1f}",
        f"{rounds.median(Measurement.cpu_ms):.1f}",
        f"{rounds.median(lambda each: each.idle_cores):.2f}",
        f"{rounds.median(lambda each: each.memory_mib):.0f}",
        *(f"{value:g}" for value in rounds.quality().values()),
    )


def _time(seconds: float) -> str:
    return f"{seconds:.1f}" if math.isfinite(seconds) else "unfinished"
