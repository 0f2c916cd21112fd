"""Searches, for each resampled demand, how many machines meet a goal, or for how many months of growth it holds."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.core.model import fabrics
from simulator import workers
from simulator.planning import cases, goals, purchases

MOST_FOLD = 4
"""Machines to add are looked for up to so many times the fleet's GPUs."""

LEAST_GPUS = 512
"""For a small fleet, up to so many GPUs."""

MOST_MONTHS = 120

FIRST_REPLAYS, NEAR_REPLAYS = 8, 4
"""About so many replays find the answer for the recorded demand, and then that for each redrawn one."""

POINTS = 6
"""Larger fleets that a report plots."""

MOST_LOAD, MOST_JOBS = 99, 5_000_000
"""Growth is followed up to so many times the recorded jobs, and up to so many jobs."""


def most_units(fleet: fabrics.Fabric, kind: str) -> int:
    """Return up to how many machines of a kind are tried, or racks where it is sold by the rack."""
    gpus = max(LEAST_GPUS, MOST_FOLD * sum(len(machine.gpus) for machine in fleet.nodes()))
    return math.ceil(gpus / (purchases.gpus(kind) * purchases.unit(kind)))


@dataclass(frozen=True, slots=True)
class Answer:
    """One result for each demand, beginning with the recorded one. None means that no number is enough.

    Examples
    --------
    >>> Answer((12, 11, 14, 12, 13)).machines("hgx-h100")
    '12 more hgx-h100 for the demand as recorded; enough for 2 of 4 resampled demands, which need 11 to 14'
    >>> Answer((8, 5, None)).span("ten years")
    '5 to ten years'
    """

    numbers: tuple[int | None, ...]

    @property
    def recorded(self) -> int | None:
        """Return the number for the demand as recorded."""
        return self.numbers[0]

    @property
    def drawn(self) -> list[float]:
        """Return the numbers of the resampled demands, the least first; infinite where no number is enough."""
        return sorted(np.inf if number is None else number for number in self.numbers[1:])

    def span(self, endless: str) -> str:
        """Write the least and the greatest number of the resampled demands."""
        ends = dict.fromkeys(endless if np.isinf(end) else f"{end:g}" for end in (self.drawn[0], self.drawn[-1]))
        return " to ".join(ends)

    def machines(self, kind: str) -> str:
        """Say how many more machines are enough, and for how many of the resampled demands they are."""
        needed = f"{self.recorded} more {kind}"
        if self.recorded is None:
            needed = f"no number of {kind} that was tried is enough"
        if not self.drawn:
            return needed
        enough = sum(number <= (self.recorded or 0) for number in self.drawn)
        also = f"enough for {enough} of {len(self.drawn)} resampled demands, which need"
        if self.recorded is None:
            also = f"{len(self.drawn)} resampled demands need"
        return f"{needed} for the demand as recorded; {also} {self.span('more than was tried')}"


@dataclass(slots=True, eq=False)
class Growing:
    """Looks for the least number of machines with which a case meets a goal.

    `after` returns the case after a purchase, where other searches share it or the machines need smaller pods.
    """

    case: cases.Case
    goal: goals.Goal
    kind: str
    near: int = 1
    ready: dict[int, cases.Ready] = field(default_factory=dict)
    after: Callable[[dict[str, int]], cases.Case] | None = None

    def __call__(self, seed: int, stopped: workers.Stopped) -> int | None:
        """Return the machines that the demand of a seed asks for."""
        unit, most = purchases.unit(self.kind), most_units(self.case.fleet, self.kind)

        def enough(number: int) -> bool:
            result = self.ready_with(number * unit).run(seed, stopped)
            return result is None or self.goal.met(result.for_goal(self.goal.measure))

        number = goals.least(enough, most, self.near // unit) if seed else goals.fewest(enough, most)
        return None if number is None else number * unit

    def ready_with(self, machines: int) -> cases.Ready:
        """Return the case with so many more machines."""
        if machines not in self.ready:
            case = self.after({self.kind: machines}) if self.after else replace(self.case, fleet=self.fleet(machines))
            self.ready[machines] = cases.Ready(case, cases.OFTEN)
        return self.ready[machines]

    def fleet(self, machines: int) -> fabrics.Fabric:
        """Return the fleet with so many more machines."""
        return purchases.with_machines(self.case.fleet, {self.kind: machines}) if machines else self.case.fleet


@dataclass(slots=True, eq=False)
class Lasting:
    """Looks for the first month in which a case misses a goal while demand grows by a share every month."""

    case: cases.Case
    goal: goals.Goal
    monthly: float
    near: int = 1
    ready: list[cases.Ready] = field(default_factory=list)

    def __call__(self, seed: int, stopped: workers.Stopped) -> int | None:
        """Return the first month, from 0 on, in which the goal is missed; None if it is met up to `last_month`."""

        def missed(month: int) -> bool:
            value = self.measured((month, seed), stopped)
            return value is None or not self.goal.met(value)

        return goals.least(missed, self.last_month, self.near)

    @property
    def last_month(self) -> int:
        """Return the last month that is tried."""
        most = min(MOST_LOAD, MOST_JOBS / len(self.case.trace)) / self.case.load
        return min(MOST_MONTHS, max(0, math.floor(math.log(most) / math.log1p(self.monthly))))

    def measured(self, item: tuple[int, int], stopped: workers.Stopped) -> float | None:
        """Return the measure in a month, for the demand of a seed."""
        month, seed = item
        if not self.ready:
            self.ready.append(cases.Ready(self.case, cases.OFTEN))
        self.ready[0].case = replace(self.case, load=self.case.load * (1 + self.monthly) ** month)
        result = self.ready[0].run(seed, stopped)
        return None if result is None else result.for_goal(self.goal.measure)

    def months(self, answer: int | None, points: int = 8) -> list[int]:
        """Return months to show: up to a little after the answer, with it and the one before."""
        last = min(self.last_month, 12 if answer is None else max(3, answer + 1 + answer // 4))
        around = set() if answer is None else {max(0, answer - 1), answer}
        return sorted({round(last * number / points) for number in range(points + 1)} | around)


@dataclass(slots=True, eq=False)
class Sized:
    """Evaluates the goal's measure for a number of added machines, on the demand that a seed generates."""

    growing: Growing

    def __call__(self, item: tuple[int, int], stopped: workers.Stopped) -> float | None:
        """Return the measure for a number of machines and a seed."""
        machines, seed = item
        result = self.growing.ready_with(machines).run(seed, stopped)
        return None if result is None else result.for_goal(self.growing.goal.measure)


def sizes(growing: Growing, answer: int | None, points: int = POINTS) -> list[int]:
    """Return numbers of machines to show: from none to half more than the answer, or than a quarter of the fleet."""
    unit = purchases.unit(growing.kind)
    nodes = sum(1 for _ in growing.case.fleet.nodes())
    most = max(points * unit, 3 * (answer or nodes // 4) // 2)
    return sorted({round(most * number / (points * unit)) * unit for number in range(points + 1)} | {answer or 0})


def search(
    looking: Growing | Lasting,
    draws: int,
    processes: workers.Processes,
    stopped: workers.Stopped = workers.never,
    progress: Callable[[int, int], None] = lambda done, count: None,
) -> Answer:
    """Answer for the demand as recorded, then for others near that answer."""
    first = looking(0, stopped)
    near = replace(looking, near=1 if first is None else first)
    if not workers.is_alone(processes, draws):
        near.ready.clear()  # cheaper to make again than to send to every process
    seeds: Sequence[int] = range(1, draws + 1)
    numbers = [first]
    for number in workers.answers(near, seeds, processes, stopped):
        numbers.append(number)
        progress(len(numbers), draws + 1)
    return Answer(tuple(numbers))
