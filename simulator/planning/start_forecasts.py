"""Measures the accuracy of start forecasts, by comparing those made during a replay with the actual starts.

A forecast knows only what a live scheduler would: run times come from the jobs that have ended, and future arrivals
repeat those of the last day.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from scheduler.core.forecast import past_forecasts, past_gangs, start_times
from scheduler.core.gang import effects, events
from simulator import replay


@dataclass(frozen=True, slots=True)
class Judged:
    """The first forecast for a gang, and the time at which it actually started."""

    gang: str
    made_s: float
    expected: start_times.StartForecast
    started_s: float

    @property
    def is_inside(self) -> bool:
        """Return whether the start is in the interval."""
        return self.expected.earliest <= self.started_s <= self.expected.latest


@dataclass(slots=True, eq=False)
class Forecasts:
    """Runs a replay, and forecasts the starts of the waiting gangs at regular intervals.

    Parameters
    ----------
    running : Replay
        Not begun yet.
    every_s : float
        Virtual time between two looks.
    futures : int
        Futures of each forecast.
    """

    running: replay.Replay
    every_s: float = 3600.0
    futures: int = start_times.SIMULATIONS_PER_FORECAST
    judged: list[Judged] = field(default_factory=list)
    _first: dict[str, tuple[float, start_times.StartForecast]] = field(default_factory=dict)
    _past: past_gangs.GangHistory = field(init=False)
    _ended: past_forecasts.ForecastCalibrator = field(default_factory=past_forecasts.ForecastCalibrator)

    def __post_init__(self) -> None:
        submits = self.running.trace.submit_s
        self._past = past_gangs.GangHistory(float(submits[0]) if len(submits) else 0.0)
        self.running.answered = self._answered

    def run(self) -> list[Judged]:
        """Replay to the end; return what became of the gangs that had a forecast and have started."""
        machine = self.running.machine
        due = machine.now + self.every_s
        while self.running.advance(1):
            if machine.now >= due:
                due = machine.now + self.every_s
                if not machine.queue.waiting.keys() <= self._first.keys():
                    self._look()
        return self.judged

    def _look(self) -> None:
        """Say of each gang when it starts."""
        machine = self.running.machine
        looks = [start_times.simulate_start_times_once(machine, self._past, number) for number in range(self.futures)]
        for name, expected in self._ended.calibrate_and_record_forecasts(
            start_times.combine_simulations_into_forecasts(looks, machine.now), machine.now
        ).items():
            self._first.setdefault(name, (machine.now, expected))

    def _answered(self, event: events.Event, follows: Sequence[effects.Effect], now: float) -> None:
        self._past.record_decision(event, follows, now)
        self._ended.learn_from_actual_starts(event, follows, now)
        for effect in follows:
            if isinstance(effect, effects.Start) and effect.gang.name in self._first:
                self.judged.append(Judged(effect.gang.name, *self._first.pop(effect.gang.name), now))
