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

STEP = 0.01
"""The learning rate for the logarithm of a stretch factor.

Gangs that start together give correlated samples, so 0.05 makes the intervals too wide after each busy day.
"""

FARTHEST = 4.0
"""The maximum factor by which an interval is widened or narrowed.

Without it, hundreds of gangs that start at the same moment would make the intervals useless.
"""


@dataclass(slots=True, eq=False)
class PastForecasts:
    """Calibrates start time intervals by comparing each gang's first forecast with its actual start.

    `early` and `late` are the learned stretch factors for the lower and the upper bound.
    """

    early: float = 1.0
    late: float = 1.0
    _reported: dict[str, start_times.Expected] = field(default_factory=dict)

    def calibrate(self, expected: Mapping[str, start_times.Expected], now: float) -> dict[str, start_times.Expected]:
        """Return the calibrated forecasts to report, and store each gang's first one. `now` is when the simulations began."""
        calibrated = {name: start.stretched(now, self.early, self.late) for name, start in expected.items()}
        for name, start in calibrated.items():
            self._reported.setdefault(name, start)
        return calibrated

    def decided(self, event: events.Event, follows: Sequence[effects.Effect], now: float) -> None:
        """Adjust the interval factors with each start, and drop the forecasts of gangs that have left the queue."""
        if isinstance(event, events.GangCancelled | events.GangFinished):
            self._reported.pop(event.name, None)
        for name in event.names if isinstance(event, events.GangsWithheld) else ():
            self._reported.pop(name, None)
        for effect in follows:
            reported = (
                self._reported.pop(effect.gang.name, None)
                if isinstance(effect, effects.Start | effects.Reject)
                else None
            )
            if reported is not None and isinstance(effect, effects.Start):
                self.early = _moved(self.early, now < reported.earliest)
                self.late = _moved(self.late, now > reported.latest)


def _moved(reach: float, outside: bool) -> float:
    """Update the factor that widens one bound of start time forecasts: up if a start was outside it, otherwise down."""
    share = start_times.SHARES[0]
    return min(FARTHEST, max(1 / FARTHEST, reach * math.exp(STEP * (outside - share))))
