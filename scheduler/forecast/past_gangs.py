"""What gangs did lately: which came, which of them belong together, and for how long they ran.

The first of a batch to end say most about the others. Before that a batch counts once, however many gangs it had.
"""

import functools
import statistics
from collections import OrderedDict, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from scheduler.forecast import batches, futures
from scheduler.gang import effects, events, holdings, run_times
from scheduler.model import gangs

LATEST = 500
"""Gangs that are expected to come again."""

LONGEST_S = 86_400.0
"""Those that came longer ago than this are not expected again."""

LEAST_S = 1800.0
"""What has been seen for less time says nothing yet."""

BATCHES = 50
"""Batches of a kind that are remembered."""

ENOUGH = 5
"""Batches of a kind that say how long its gangs run."""

AGAIN = "/again-"
"""Between the name of a gang and the number of its return; no object of the API has such a name."""


@dataclass(slots=True, eq=False)
class PastGangs:
    """The latest gangs with the times of their submission, and the run times of those that have ended.

    Its values are never changed but replaced, so that copies can share them.

    Parameters
    ----------
    since : float
        From when on everything was seen.
    ending : dict of str to float
        Gangs whose pods are being deleted for good, with the seconds in which the last of them has to be gone; infinite for
        gangs that run until somebody removes them.
    leaving : dict of str to float
        The same for holders that are no gangs, as pods become whose gang has ended.
    """

    since: float
    _latest: deque[futures.Arrival] = field(default_factory=deque)
    _batches: batches.Batches = field(default_factory=batches.Batches)
    _ran_s: OrderedDict[str, tuple[float, ...]] = field(default_factory=OrderedDict)
    _kinds: OrderedDict[run_times.Kind, tuple[str, ...]] = field(default_factory=OrderedDict)
    _running: dict[str, tuple[gangs.Gang, float]] = field(default_factory=dict)
    ending: Mapping[str, float] = field(default_factory=dict)
    leaving: Mapping[str, float] = field(default_factory=dict)

    def copy(self) -> "PastGangs":
        """Return a memory of its own."""
        memories = self._latest, self._batches, self._ran_s, self._kinds, self._running, dict(self.ending)
        copies = (memory.copy() for memory in (*memories, dict(self.leaving)))
        return PastGangs(self.since, *copies)  # type: ignore[arg-type]

    def adopt(self, held: holdings.Holdings, now: float) -> None:
        """Take note of the gangs that run already."""
        for holding in held:
            self._running[holding.gang.name] = holding.gang, now - holding.ran_s(now)

    def decided(self, event: events.Event, follows: Sequence[effects.Effect], now: float) -> None:
        """Remember an event of the machine, and what followed."""
        match event:
            case events.GangSubmitted(gang):
                self._submitted(gang, now)
            case events.GangFinished(name) if name in self._running:
                gang, since = self._running.pop(name)
                self._ended(gang, now - since)
            case events.GangCancelled(name):
                self._running.pop(name, None)
        for effect in follows:
            if isinstance(effect, effects.Start):
                self._running[effect.gang.name] = effect.gang, now
            elif isinstance(effect, effects.Evict):
                self._running.pop(effect.gang.name, None)

    def _submitted(self, gang: gangs.Gang, now: float) -> None:
        """Remember a gang that comes."""
        self._latest.append((now, gang))
        while len(self._latest) > LATEST or self._latest[0][0] < now - LONGEST_S:
            self.since = self._latest.popleft()[0]
        self._batches.submitted(gang, now)

    def _ended(self, gang: gangs.Gang, ran_s: float) -> None:
        """Learn from a gang that has ended."""
        batch, ran_s = self.batch(gang.name), max(1.0, ran_s)
        self._batches.ended(gang, ran_s)
        batches.remember(self._ran_s, batch, (*self._ran_s.pop(batch, ()), ran_s))
        for kind in (*run_times.own_kinds(gang), *run_times.other_kinds(gang)):
            others = (other for other in self._kinds.pop(kind, ()) if other != batch)
            batches.remember(self._kinds, kind, (*others, batch)[-BATCHES:])

    def batch(self, name: str) -> str:
        """Return a name for all gangs that came together with one and run for about as long."""
        first, again, number = name.partition(AGAIN)
        return f"{self._batches.of(first)}{again}{number}"

    def runs(self, gang: gangs.Gang, ran_s: float) -> list[float]:
        """Return run times that a gang may have that has run for some seconds, in order; none where nothing tells."""
        own = [seconds for seconds in self._ran_s.get(self.batch(gang.name), ()) if seconds > ran_s]
        if own:
            return sorted(own)
        others = () if gang.expected_s else run_times.other_kinds(gang)  # a declaration says more than other work
        for kind in (*run_times.own_kinds(gang), *others):
            known = self._kinds.get(kind, ())
            if len(known) >= ENOUGH:
                runs = (_median(self._ran_s[batch]) for batch in known if batch in self._ran_s)
                return sorted(seconds for seconds in runs if seconds > ran_s) or [2 * ran_s]
        return []

    def again(self, now: float, begin: float) -> Iterator[futures.Arrival]:
        """Yield the gangs that are expected from now on, without end: the latest once more, at the same distances.

        Nothing else says how many small gangs will overtake a large one.

        Parameters
        ----------
        begin : float
            Where in the past the repetition begins, from 0 to below 1.
        """
        since = max(self.since, now - LONGEST_S)
        span_s = now - since
        past = [(time - since, gang) for time, gang in self._latest if time > since]
        if span_s < LEAST_S or not past:
            return
        skipped_s, turn = begin * span_s, 0
        while True:
            for after_s, gang in past:
                if after_s >= skipped_s:
                    yield now + after_s - skipped_s, replace(gang, name=f"{gang.name}{AGAIN}{turn}")
            skipped_s, turn = skipped_s - span_s, turn + 1


@functools.lru_cache(maxsize=batches.KNOWN)
def _median(runs: tuple[float, ...]) -> float:
    """Return the median of the run times of a batch; a forecast asks for it thousands of times."""
    return statistics.median_high(runs)
