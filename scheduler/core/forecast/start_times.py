"""Forecasts the start times of waiting gangs with a Monte Carlo simulation of the decision machine.

Each simulation samples every gang's run time from similar finished gangs, and replays recent submissions as future
arrivals. The sampling is deterministic, so a result depends only on how far the simulation gets in its time.
"""

import hashlib
import itertools
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from scheduler.core.forecast import extrapolation, futures, past_gangs
from scheduler.core.gang import decision_machine
from scheduler.core.gang.parts import deadlines, run_times
from scheduler.core.gang.queries import gang_times
from scheduler.core.model import gangs

FUTURES = 16
"""The number of simulations in one forecast."""

STEPS = 2000
"""The maximum number of events in one simulation."""

SHARES = (0.1, 0.5, 0.9)
"""The quantiles for a forecast's lower bound, median and upper bound."""

LEAST = 1.2
"""The minimum ratio between the median wait and each bound, because no forecast is more precise than that."""

EXTRAPOLATIONS = ((0.6, 0.9), (1.5, 0.9), (0.8, 0.3), (1.25, 0.3), (0.9, 0.6), (1.1, 0.6), (1.0, 1.0), (1.0, 0.75))
"""For each simulation in turn, a factor for the extrapolated part of a wait, and how much small gangs overtake.

An extrapolation knows neither, so the interval has to cover their range.
"""

GRAIN_S = 60.0
"""The resolution of a forecast. Smaller differences between waits are insignificant."""

SOON_S = 600.0
"""If a forecast's upper bound is further away than this, its text does not promise a start within a minute."""


@dataclass(frozen=True, slots=True)
class Expected:
    """A forecast of a gang's start, on the scheduler's clock: median and 80 % interval. `latest` is infinite if unknown."""

    earliest: float
    median: float
    latest: float

    def stretched(self, now: float, early: float, late: float) -> Expected:
        """Scale the bounds' distances from the median by `early` and `late`, on a logarithmic scale of the wait.

        >>> Expected(40, 940, 1940).stretched(0, 1.0, 2.0)
        Expected(earliest=40.0, median=940, latest=3940.0)
        """
        wait_s = self.median - now + GRAIN_S

        def end(time: float, factor: float) -> float:
            if time == math.inf:
                return time
            farther = math.pow((max(0.0, time - now) + GRAIN_S) / wait_s, factor)
            return now + max(0.0, round(wait_s * farther - GRAIN_S, 3))

        return Expected(end(self.earliest, early), self.median, end(self.latest, late))

    def in_words(self, now: float) -> str:
        """Format the forecast for users, relative to `now`.

        >>> Expected(700, 2500, 7300).in_words(100)
        'starts in about 40 min (80 % chance that it starts in 10 min to 2 h)'
        >>> Expected(90, 100, 156).in_words(100)
        'starts within a minute if the running jobs finish as expected (80 % chance that it starts in 0 s to 56 s)'
        >>> Expected(100, 110, 7300).in_words(100)
        'may start within a minute, or take up to 2 h (80 % chance): it depends on when the running jobs finish'
        """
        if self.latest <= now:
            return "was expected to start by now"
        early, late = run_times.span(max(0.0, self.earliest - now)), run_times.span(self.latest - now)
        open_end = f"probably not within {early}, and possibly much later"
        until = f"80 % chance that it starts in {early} to {late}" if self.latest < math.inf else open_end
        if self.median - now < GRAIN_S and self.latest - now > SOON_S:
            limit = f"up to {late} (80 % chance)" if self.latest < math.inf else "much longer"
            return f"may start within a minute, or take {limit}: it depends on when the running jobs finish"
        if self.median - now < GRAIN_S:  # Hedge, since the forecast may come from a few short runs.
            return f"starts within a minute if the running jobs finish as expected ({until})"
        return f"starts in about {run_times.span(max(0.0, self.median - now))} ({until})"


def look_ahead(
    machine: decision_machine.MachineView,
    past: past_gangs.PastGangs,
    number: int,
    steps: int = STEPS,
    is_late: Callable[[], bool] = lambda: False,
) -> dict[str, float]:
    """Run one simulation with the given `seed`, and return each waiting gang's start time.

    The time is infinite for a gang that does not start within `steps` events. Once `is_out_of_time` returns True, the
    remaining starts are extrapolated.
    """

    def lasts(gang: gangs.Gang, ran_s: float) -> float:
        return run_time_s(machine, past, gang, ran_s, share(f"{number}/{past.batch(gang.name)}"))

    coming = past.again(machine.now, share(f"{number}"))
    future = futures.Future(machine.copy(), lasts, coming, leaving=past.leaving)
    return starts_in(future, steps, is_late, EXTRAPOLATIONS[number % len(EXTRAPOLATIONS)])


def run_time_s(
    machine: decision_machine.MachineView, past: past_gangs.PastGangs, gang: gangs.Gang, ran_s: float, drawn: float
) -> float:
    """Estimate a quantile of the total run time, in seconds, of a gang that has already run for `ran_s`."""
    if ran_s and gang.name in past.ending:
        return ran_s + past.ending[gang.name]
    if ran_s >= gang_times.endless_after_s(gang):
        return math.inf
    if runs := past.runs(gang, ran_s):
        return run_times.quantile(runs, ran_s, drawn)
    drawn_s = machine.runs.drawn_s(gang, ran_s, drawn)
    return run_times.quantile([ran_s + deadlines.UNKNOWN_S], ran_s, drawn) if drawn_s is None else drawn_s


def starts_in(
    future: futures.Future, steps: int, is_late: Callable[[], bool], extrapolated: tuple[float, float]
) -> dict[str, float]:
    """Run a simulation until all gangs that are waiting now have started, and return their start times.

    A time is infinite if the gang does not start within `steps` events. Once `is_out_of_time` returns True, the
    remaining starts are extrapolated with `extrapolated`, a row of `EXTRAPOLATIONS`.
    """
    starts = dict.fromkeys(future.machine.queue.waiting, math.inf)
    missing = len(starts)
    for time, names in itertools.islice(future.steps(), steps):
        for name in names:
            if starts.get(name) == math.inf:
                starts[name] = time
                missing -= 1
        if not missing:
            break
        if is_late():
            factor, overtaking = extrapolated
            for name, start in extrapolation.starts(future, overtaking):
                if starts.get(name) == math.inf:
                    starts[name] = time + (start - time) * factor
            break
    return starts


def summary(looks: Sequence[Mapping[str, float]], now: float) -> dict[str, Expected]:
    """Combine several simulations into a median and an 80 % interval per gang, omitting gangs with an infinite median."""
    expected = {}
    for name in looks[0] if looks else ():
        times = sorted(look[name] for look in looks)
        early, median, late = (_reached(times, part) for part in SHARES)
        if median < math.inf:
            wait_s = median - now + GRAIN_S
            early = min(early, now + max(0.0, wait_s / LEAST - GRAIN_S))
            expected[name] = Expected(early, median, max(late, now + wait_s * LEAST - GRAIN_S))
    return expected


def _reached(times: Sequence[float], part: float) -> float:
    """Estimate a quantile from a small sorted sample of simulated start times.

    The real start is one more sample, so it precedes the k-th of n with probability k / (n + 1). Plain sample quantiles
    are too narrow: with 12 samples, they cover 62 % of the starts instead of 80 %.

    >>> _reached([10, 20, 30, 40], 0.1), _reached([10, 20, 30, 40], 0.5), _reached([10, 20, 30, math.inf], 0.7)
    (10, 25.0, inf)
    """
    place = min(max(part * (len(times) + 1), 1.0), len(times))
    before = int(place)
    early, late = times[before - 1], times[min(before, len(times) - 1)]
    return early if place == before or early == late else early + (place - before) * (late - early)


def share(text: str) -> float:
    """Hash text to a deterministic pseudo-random number in (0, 1), because the core has no random source."""
    return (int.from_bytes(hashlib.blake2b(text.encode(), digest_size=6).digest()) + 0.5) / 2**48
