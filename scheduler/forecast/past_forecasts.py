"""How forecasts ended, and how far the next ones therefore reach.

The futures of a forecast know only what the past was like, so that on one cluster their intervals are too wide and on another too
narrow. Each start before or after its interval moves that end a little away from the median, and each other start moves it a
little nearer. Hence a tenth of the starts comes before the interval and a tenth after it in the long run, whatever cluster it is.

Source: Gibbs and Candès, "Adaptive conformal inference under distribution shift" (NeurIPS 2021).
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from scheduler.forecast import start_times
from scheduler.gang import effects, events

STEP = 0.01
"""By how much a start outside moves the logarithm of an end's distance. Many gangs start at once and say the same: with steps of
0.05, the intervals are too wide after each busy day.
"""

FARTHEST = 4.0
"""The ends are at most so many times farther than the futures say, or nearer. Else hundreds of gangs that wait for the same, and
start at once, would leave intervals that say nothing.
"""


@dataclass(slots=True, eq=False)
class PastForecasts:
    """What was first said of each gang that still waits, and what those that have started tell.

    Attributes
    ----------
    early, late : float
        How many times farther from the median the ends of an interval are than the futures say.
    """

    early: float = 1.0
    late: float = 1.0
    _said: dict[str, start_times.Expected] = field(default_factory=dict)

    def say(self, expected: Mapping[str, start_times.Expected], now: float) -> dict[str, start_times.Expected]:
        """Return what is to be said of gangs that wait, by what futures say of them.

        Parameters
        ----------
        now : float
            When these futures began.
        """
        said = {name: start.stretched(now, self.early, self.late) for name, start in expected.items()}
        for name, start in said.items():
            self._said.setdefault(name, start)
        return said

    def decided(self, event: events.Event, follows: Sequence[effects.Effect], now: float) -> None:
        """Learn from the gangs that start."""
        if isinstance(event, events.GangCancelled | events.GangFinished):
            self._said.pop(event.name, None)
        for effect in follows:
            said = (
                self._said.pop(effect.gang.name, None) if isinstance(effect, effects.Start | effects.Reject) else None
            )
            if said is not None and isinstance(effect, effects.Start):
                self.early = _moved(self.early, now < said.earliest)
                self.late = _moved(self.late, now > said.latest)


def _moved(reach: float, outside: bool) -> float:
    """Return how far an end reaches after one more start."""
    share = start_times.SHARES[0]
    return min(FARTHEST, max(1 / FARTHEST, reach * math.exp(STEP * (outside - share))))
