"""What will become of the gangs that wait: the machine itself decides on, as if every gang ended when it is expected to.

The copy is driven like any machine, so that quotas, the order of the queue, reserved nodes and topology count as they will.
"""

import heapq
import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from scheduler.gang import deadlines, decision_machine, effects, events
from scheduler.model import gangs

Lasts = Callable[[gangs.Gang, float], float | None]
"""For how long a gang is taken to run in all that has run for some seconds, None where nothing tells and infinite for ever."""

Arrival = tuple[float, gangs.Gang]
"""When a gang comes."""

End = tuple[float, int, str]
"""When a gang ends, the number of its start, and its name."""

NO_GANG = -1
"""Stands for the number of the start in the end of another holder."""


@dataclass(slots=True, eq=False)
class Future:
    """A machine that goes on without the outside.

    Parameters
    ----------
    machine : Machine
        A copy: it is changed.
    lasts : callable
        Usually `RunTimes.expected_s`.
    arrivals : iterator of Arrival
        Gangs that will come, in order.
    running : iterator of End, optional
        Gangs that run now and will end, in order; by default `lasts` is asked for each of them.
    leaving : mapping of str to float
        Holders that are no gangs, with the seconds in which they are gone.
    """

    machine: decision_machine.Machine
    lasts: Lasts
    arrivals: Iterator[Arrival] = iter(())
    running: Iterator[End] | None = None
    now: float = field(init=False)
    _ends: list[End] = field(default_factory=list)
    leaving: Mapping[str, float] = field(default_factory=dict, kw_only=True)

    def __post_init__(self) -> None:
        self.now = self.machine.now
        for holding in self.machine.held.expired(math.inf):
            self.machine.held.confirm(holding.gang.name)  # else what is being written now would be taken back
        if self.running is None:
            for holding in self.machine.held:
                self._expect(holding.gang, holding.decision, holding.ran_s(self.now))
        for holder, left_s in self.leaving.items():
            heapq.heappush(self._ends, (self.now + left_s, NO_GANG, holder))
        self._follow()

    def starts(self) -> Iterator[tuple[float, str]]:
        """Yield the gangs that start from now on, with their times, until nothing runs any more."""
        for time, names in self.steps():
            yield from ((time, name) for name in names)

    def steps(self) -> Iterator[tuple[float, list[str]]]:
        """Yield the time of each event from now on, with the gangs that start then, until nothing runs any more."""
        coming = next(self.arrivals, None)
        while self._ends or self.machine.next_deadline() < math.inf:
            tick, arrives = self.machine.next_tick(), math.inf if coming is None else coming[0]
            ends = self._ends[0][0] if self._ends else math.inf
            if tick < min(arrives, ends):
                yield self._handle(events.Tick(), tick)
            elif coming is not None and arrives < ends:
                yield self._handle(events.GangSubmitted(coming[1]), arrives)
                coming = next(self.arrivals, None)
            else:
                time, decision, name = heapq.heappop(self._ends)
                self._follow()
                if decision == NO_GANG:
                    yield self._handle(events.Vacated(name), time)
                elif name in self.machine.held and self.machine.held[name].decision == decision:  # else it was evicted
                    # It is cancelled, not finished: a machine learns from what has finished.
                    yield self._handle(events.GangCancelled(name), time)

    def _handle(self, event: events.Event, time: float) -> tuple[float, list[str]]:
        """Let the machine decide; return the time and who starts."""
        self.now = max(self.now, time)
        names = []
        for effect in self.machine.handle(event, self.now):
            if isinstance(effect, effects.Start):
                self.machine.handle(events.Bound(effect.gang.name), self.now)
                self._expect(effect.gang, effect.decision, 0.0)
                names.append(effect.gang.name)
            elif isinstance(effect, effects.Evict) and effect.reason is effects.Eviction.TIME_LIMIT:
                self.machine.handle(events.GangCancelled(effect.gang.name), self.now)
        return self.now, names

    def _follow(self) -> None:
        """Look at one more of the gangs that ran from the start: one of them that comes next is always among the ends."""
        following = next(self.running, None) if self.running else None
        if following is not None:
            heapq.heappush(self._ends, following)

    def _expect(self, gang: gangs.Gang, decision: int, ran_s: float) -> None:
        left_s = deadlines.left_s(self.lasts(gang, ran_s), ran_s)
        if left_s < math.inf:
            heapq.heappush(self._ends, (self.now + left_s, decision, gang.name))
