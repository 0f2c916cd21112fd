"""Simulates the future of the queue by running a copy of the machine, with every gang finishing when expected.

The copy handles ordinary events, so quotas, queue order, reservations and topology all apply.
"""

import heapq
import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.gang.parts import deadlines
from scheduler.core.gang.queries import node_pools
from scheduler.core.model import gangs

type RunTimeEstimator = Callable[[gangs.Gang, float], float | None]
"""Estimates a gang's total run time from the time it has already run. None means unknown, and infinity never ending."""

type Arrival = tuple[float, gangs.Gang]
"""A submission time and the gang."""


class End(NamedTuple):
    """A gang's end time, the number of the decision that started it, and its name. Ends sort in that order."""

    time: float
    decision: int
    name: str


NO_GANG = -1
"""The decision number in the `End` of a foreign holder, which no decision started."""


@dataclass(slots=True, eq=False)
class QueueSimulation:
    """A discrete-event simulation that runs the scheduler's decision logic forward in virtual time.

    Parameters
    ----------
    machine : Machine
        It is modified, so pass a copy.
    estimate_run_time_s : callable
        The run time estimator, usually `RunTimes.estimate_total_run_time_s`.
    arrivals : iterator of Arrival
        The future submissions, in time order.
    running : iterator of End, optional
        The ends of the currently running gangs, in time order. By default they are from `estimate_run_time_s`.
    terminating_holders : mapping of str to float
        Pods and claims outside Muster's gangs, each with the seconds until it has terminated.
    """

    machine: decision_machine.Machine
    estimate_run_time_s: RunTimeEstimator
    arrivals: Iterator[Arrival] = iter(())
    running: Iterator[End] | None = None
    now: float = field(init=False)
    _ends: list[End] = field(default_factory=list)
    terminating_holders: Mapping[str, float] = field(default_factory=dict, kw_only=True)

    def __post_init__(self) -> None:
        self.now = self.machine.now
        self.machine.notices.assume_idle_gangs_stay_idle(self.now)
        for placed in self.machine.placed_gangs.expired_allocations(math.inf):
            self.machine.placed_gangs.confirm_allocation(
                placed.gang.name
            )  # Otherwise plans still being written would expire.
        if self.running is None:
            for placed in self.machine.placed_gangs:
                self._schedule_gang_end(placed.gang, placed.decision, placed.elapsed_run_time_s(self.now))
        for holder, left_s in self.terminating_holders.items():
            heapq.heappush(self._ends, End(self.now + left_s, NO_GANG, holder))
        self._schedule_next_running_gang_end()

    def simulate_gang_starts(self) -> Iterator[tuple[float, str]]:
        """Run the simulation, and yield the time and name of each gang that starts."""
        for time, names in self.simulate_events():
            yield from ((time, name) for name in names)

    def simulate_events(self) -> Iterator[tuple[float, list[str]]]:
        """Run the simulation until no gang is left to finish, yielding each event's time and the gangs that it starts."""
        arrives, arriving = next(self.arrivals, (math.inf, None))
        while self._ends or self.machine.next_eviction_check_at() < math.inf:
            tick = self.machine.next_timer_at()
            ends = self._ends[0].time if self._ends else math.inf
            # The debt counts from the moment at which a reservation begins.
            reserved = self.machine.reservations.of_starving_gangs
            may_begin = not reserved or node_pools.request_groups_unaffected_by(self.machine, reserved)
            ages = self.machine.next_change_due_to_waiting_at(self.now) if may_begin else math.inf
            if ages < min(tick, arrives, ends):
                yield self._simulate_event(events.QueueAged(), ages)
            elif tick < min(arrives, ends):
                yield self._simulate_event(events.Tick(), tick)
            elif arriving is not None and arrives < ends:
                yield self._simulate_event(events.GangSubmitted(arriving), arrives)
                arrives, arriving = next(self.arrivals, (math.inf, None))
            else:
                time, decision, name = heapq.heappop(self._ends)
                self._schedule_next_running_gang_end()
                if decision == NO_GANG:
                    yield self._simulate_event(events.Vacated(name), time)
                # Skip gangs that were evicted meanwhile.
                elif name in self.machine.placed_gangs and self.machine.placed_gangs[name].decision == decision:
                    # Cancel it, because `GangFinished` would add the simulated run to the run time history.
                    yield self._simulate_event(events.GangCancelled(name), time)

    def end_times_of_running_gangs(self) -> dict[str, float]:
        """Return the simulated end of each running gang that has one."""
        placed_gangs = self.machine.placed_gangs
        return {
            name: time
            for time, decision, name in self._ends
            if name in placed_gangs and placed_gangs[name].decision == decision
        }

    def _simulate_event(self, event: events.Event, time: float) -> tuple[float, list[str]]:
        """Simulate one event, confirm the gang starts and schedule their ends; return the time and the started gangs."""
        self.now = max(self.now, time)
        names = []
        for effect in self.machine.handle(event, self.now):
            if isinstance(effect, effects.Start):
                self.machine.handle(events.Bound(effect.gang.name), self.now)
                self._schedule_gang_end(effect.gang, effect.decision, 0.0)
                names.append(effect.gang.name)
            elif isinstance(effect, effects.Evict) and not effect.reason.rule.requeues:
                self.machine.handle(events.GangCancelled(effect.gang.name), self.now)
        return self.now, names

    def _schedule_next_running_gang_end(self) -> None:
        """Move the next entry of `running` to the heap of ends, so that the heap always has the earliest pending one."""
        following = next(self.running, None) if self.running else None
        if following is not None:
            heapq.heappush(self._ends, following)

    def _schedule_gang_end(self, gang: gangs.Gang, decision_number: int, ran_s: float) -> None:
        """Estimate when a running gang will finish, and add that end to the simulation unless it never finishes."""
        left_s = deadlines.expected_remaining_s(self.estimate_run_time_s(gang, ran_s), ran_s)
        if left_s < math.inf:
            heapq.heappush(self._ends, End(self.now + left_s, decision_number, gang.name))
