"""Forecasts the start times of waiting gangs with a Monte Carlo simulation of the decision machine.

Each simulation samples every gang's run time from similar finished gangs, and replays recent submissions as future
arrivals. The sampling is deterministic, so a result depends only on how far the simulation gets in its time.
"""

import hashlib
import itertools
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from scheduler.core.forecast import extrapolation, past_gangs, queue_simulations
from scheduler.core.gang import decision_machine
from scheduler.core.gang.parts import deadlines, run_times
from scheduler.core.gang.queries import gang_times
from scheduler.core.model import gangs

SIMULATIONS_PER_FORECAST = 16
"""The number of simulations in one forecast."""

MAX_SIMULATED_EVENTS = 2000
"""The maximum number of events in one simulation."""

QUANTILES = (0.1, 0.5, 0.9)
"""The quantiles for a forecast's lower bound, median and upper bound."""

MIN_BOUND_RATIO = 1.2
"""The minimum ratio between the median wait and each bound, because no forecast is more precise than that."""

EXTRAPOLATIONS = ((0.6, 0.9), (1.5, 0.9), (0.8, 0.3), (1.25, 0.3), (0.9, 0.6), (1.1, 0.6), (1.0, 1.0), (1.0, 0.75))
"""For each simulation in turn, a factor for the extrapolated part of a wait, and how much small gangs overtake.

An extrapolation knows neither, so the interval has to cover their range.
"""

RESOLUTION_S = 60.0
"""The resolution of a forecast. Smaller differences between waits are insignificant."""

SOON_S = 600.0
"""If a forecast's upper bound is further away than this, its text does not promise a start within a minute."""


@dataclass(frozen=True, slots=True)
class StartForecast:
    """A forecast of a gang's start, on the scheduler's clock: median and 80 % interval. `latest` is infinite if unknown."""

    earliest: float
    median: float
    latest: float

    def with_scaled_interval(self, now: float, early_factor: float, late_factor: float) -> StartForecast:
        """Scale the bounds' distances from the median by `early_factor` and `late_factor`, on a logarithmic scale of the wait.

        >>> StartForecast(40, 940, 1940).with_scaled_interval(0, 1.0, 2.0)
        StartForecast(earliest=40.0, median=940, latest=3940.0)
        """
        wait_s = self.median - now + RESOLUTION_S

        def end(time: float, factor: float) -> float:
            if time == math.inf:
                return time
            farther = math.pow((max(0.0, time - now) + RESOLUTION_S) / wait_s, factor)
            return now + max(0.0, round(wait_s * farther - RESOLUTION_S, 3))

        return StartForecast(end(self.earliest, early_factor), self.median, end(self.latest, late_factor))

    def format_for_users(self, now: float) -> str:
        """Format the forecast for users, relative to `now`.

        >>> StartForecast(700, 2500, 7300).format_for_users(100)
        'starts in about 40 min (80 % chance that it starts in 10 min to 2 h)'
        >>> StartForecast(90, 100, 156).format_for_users(100)
        'starts within a minute if the running jobs finish as expected (80 % chance that it starts in 0 s to 56 s)'
        >>> StartForecast(100, 110, 7300).format_for_users(100)
        'may start within a minute, or take up to 2 h (80 % chance): it depends on when the running jobs finish'
        """
        if self.latest <= now:
            return "was expected to start by now"
        early, late = (
            run_times.format_duration(max(0.0, self.earliest - now)),
            run_times.format_duration(self.latest - now),
        )
        open_end = f"probably not within {early}, and possibly much later"
        until = f"80 % chance that it starts in {early} to {late}" if self.latest < math.inf else open_end
        if self.median - now < RESOLUTION_S and self.latest - now > SOON_S:
            limit = f"up to {late} (80 % chance)" if self.latest < math.inf else "much longer"
            return f"may start within a minute, or take {limit}: it depends on when the running jobs finish"
        if self.median - now < RESOLUTION_S:  # Hedge, since the forecast may come from a few short runs.
            return f"starts within a minute if the running jobs finish as expected ({until})"
        return f"starts in about {run_times.format_duration(max(0.0, self.median - now))} ({until})"


def simulate_start_times_once(
    machine: decision_machine.MachineView,
    history: past_gangs.GangHistory,
    seed: int,
    max_events: int = MAX_SIMULATED_EVENTS,
    is_out_of_time: Callable[[], bool] = lambda: False,
) -> dict[str, float]:
    """Run one simulation with the given `seed`, and return each waiting gang's start time.

    The time is infinite for a gang that does not start within `max_events` events. Once `is_out_of_time` returns True,
    the remaining starts are extrapolated.
    """

    def lasts(gang: gangs.Gang, ran_s: float) -> float:
        return run_time_at_quantile_s(
            machine, history, gang, ran_s, hash_to_unit_interval(f"{seed}/{history.batch_id(gang.name)}")
        )

    coming = history.replay_submissions_as_arrivals(machine.now, hash_to_unit_interval(f"{seed}"))
    future = queue_simulations.QueueSimulation(
        machine.copy(), lasts, coming, terminating_holders=history.terminating_holders
    )
    return run_until_waiting_gangs_start(future, max_events, is_out_of_time, EXTRAPOLATIONS[seed % len(EXTRAPOLATIONS)])


def run_time_at_quantile_s(
    machine: decision_machine.MachineView,
    history: past_gangs.GangHistory,
    gang: gangs.Gang,
    ran_s: float,
    quantile: float,
) -> float:
    """Estimate a quantile of the total run time, in seconds, of a gang that has already run for `ran_s`."""
    if ran_s and gang.name in history.terminating_gangs:
        return ran_s + history.terminating_gangs[gang.name]
    if ran_s >= gang_times.run_time_considered_endless_s(gang):
        return math.inf
    if runs := history.sample_run_times_s(gang, ran_s):
        return run_times.estimate_quantile(runs, ran_s, quantile)
    drawn_s = machine.run_time_history.run_time_at_quantile_s(gang, ran_s, quantile)
    return (
        run_times.estimate_quantile([ran_s + deadlines.DEFAULT_RUN_TIME_S], ran_s, quantile)
        if drawn_s is None
        else drawn_s
    )


def run_until_waiting_gangs_start(
    simulation: queue_simulations.QueueSimulation,
    max_events: int,
    is_out_of_time: Callable[[], bool],
    extrapolation_settings: tuple[float, float],
) -> dict[str, float]:
    """Run a simulation until all gangs that are waiting now have started, and return their start times.

    A time is infinite if the gang does not start within `max_events` events. Once `is_out_of_time` returns True, the
    remaining starts are extrapolated with `extrapolation_settings`, a row of `EXTRAPOLATIONS`.
    """
    starts = dict.fromkeys(simulation.machine.queue.waiting, math.inf)
    missing = len(starts)
    for time, names in itertools.islice(simulation.simulate_events(), max_events):
        for name in names:
            if starts.get(name) == math.inf:
                starts[name] = time
                missing -= 1
        if not missing:
            break
        if is_out_of_time():
            factor, overtaking = extrapolation_settings
            for name, start in extrapolation.extrapolate_start_times(simulation, overtaking):
                if starts.get(name) == math.inf:
                    starts[name] = time + (start - time) * factor
            break
    return starts


def combine_simulations_into_forecasts(
    simulations: Sequence[Mapping[str, float]], now: float
) -> dict[str, StartForecast]:
    """Combine several simulations into a median and an 80 % interval per gang, omitting gangs with an infinite median."""
    expected = {}
    for name in simulations[0] if simulations else ():
        times = sorted(look[name] for look in simulations)
        early, median, late = (_estimate_quantile(times, part) for part in QUANTILES)
        if median < math.inf:
            wait_s = median - now + RESOLUTION_S
            early = min(early, now + max(0.0, wait_s / MIN_BOUND_RATIO - RESOLUTION_S))
            expected[name] = StartForecast(early, median, max(late, now + wait_s * MIN_BOUND_RATIO - RESOLUTION_S))
    return expected


def _estimate_quantile(times: Sequence[float], quantile: float) -> float:
    """Estimate a quantile from a small sorted sample of simulated start times.

    The real start is one more sample, so it precedes the k-th of n with probability k / (n + 1). Plain sample quantiles
    are too narrow: with 12 samples, they cover 62 % of the starts instead of 80 %.

    >>> _estimate_quantile([10, 20, 30, 40], 0.1)
    10
    >>> _estimate_quantile([10, 20, 30, 40], 0.5)
    25.0
    >>> _estimate_quantile([10, 20, 30, math.inf], 0.7)
    inf
    """
    place = min(max(quantile * (len(times) + 1), 1.0), len(times))
    before = int(place)
    early, late = times[before - 1], times[min(before, len(times) - 1)]
    return early if place == before or early == late else early + (place - before) * (late - early)


def hash_to_unit_interval(text: str) -> float:
    """Hash text to a deterministic pseudo-random number in (0, 1), because the core has no random source."""
    return (int.from_bytes(hashlib.blake2b(text.encode(), digest_size=6).digest()) + 0.5) / 2**48
