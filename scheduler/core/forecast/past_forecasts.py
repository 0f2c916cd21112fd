"""Calibrates the width of start time intervals against the actual starts.

Simulated intervals are too wide on some clusters and too narrow on others. A start outside its interval moves that
bound slightly away from the median, and any other start moves it slightly closer. In the long run, a tenth of the
starts then fall before the interval and a tenth after it.

Source: Gibbs and Candès, "Adaptive conformal inference under distribution shift" (NeurIPS 2021).
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from scheduler.core.forecast import start_times
from scheduler.core.gang import effects, events

LEARNING_RATE = 0.01
"""The learning rate for the logarithm of a stretch factor.

Gangs that start together give correlated samples, so 0.05 makes the intervals too wide after each busy day.
"""

MAX_INTERVAL_FACTOR = 4.0
"""The maximum factor by which an interval is widened or narrowed.

Without it, hundreds of gangs that start at the same moment would make the intervals useless.
"""


@dataclass(slots=True, eq=False)
class ForecastCalibrator:
    """Calibrates start time intervals by comparing each gang's first forecast with its actual start.

    `early` and `late` are the learned stretch factors for the lower and the upper bound.
    """

    early: float = 1.0
    late: float = 1.0
    _reported: dict[str, start_times.StartForecast] = field(default_factory=dict)

    def calibrate_and_record_forecasts(
        self, raw_forecasts: Mapping[str, start_times.StartForecast], now: float
    ) -> dict[str, start_times.StartForecast]:
        """Return the calibrated forecasts to report, and store each gang's first one. `now` is when the simulations began."""
        calibrated = {
            name: start.with_scaled_interval(now, self.early, self.late) for name, start in raw_forecasts.items()
        }
        for name, start in calibrated.items():
            self._reported.setdefault(name, start)
        return calibrated

    def learn_from_actual_starts(
        self, event: events.Event, resulting_effects: Sequence[effects.Effect], now: float
    ) -> None:
        """Adjust the interval factors with each start, and drop the forecasts of gangs that have left the queue."""
        if isinstance(event, events.GangCancelled | events.GangFinished):
            self._reported.pop(event.name, None)
        for name in event.names if isinstance(event, events.GangsWithheld) else ():
            self._reported.pop(name, None)
        for effect in resulting_effects:
            reported = (
                self._reported.pop(effect.gang.name, None)
                if isinstance(effect, effects.Start | effects.Reject)
                else None
            )
            if reported is not None and isinstance(effect, effects.Start):
                self.early = _adjusted_interval_factor(self.early, now < reported.earliest)
                self.late = _adjusted_interval_factor(self.late, now > reported.latest)


def _adjusted_interval_factor(factor: float, was_outside_bound: bool) -> float:
    """Return the new factor that widens one bound of start time forecasts.

    It is larger if a gang has started outside that bound, and otherwise smaller.
    """
    share = start_times.QUANTILES[0]
    return min(
        MAX_INTERVAL_FACTOR,
        max(1 / MAX_INTERVAL_FACTOR, factor * math.exp(LEARNING_RATE * (was_outside_bound - share))),
    )
