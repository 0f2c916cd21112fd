"""Drives the machine in virtual time, and keeps its own books from the effects alone: who is where since when."""

import math
from dataclasses import dataclass, field

from scheduler.core.gang import effects, events
from scheduler.core.gang.reservations import endless_gangs
from scheduler.core.model import gangs
from tests.support import small_core

Eviction = effects.Eviction


@dataclass
class Run:
    gang: gangs.Gang
    nodes: set[str]
    start: float
    end: float = math.inf
    eviction: Eviction | None = None
    detail: str = ""
    waiting: frozenset[str] = frozenset()
    """Who waited when it was evicted."""


@dataclass
class Days:
    """A gang needs its whole run time in one piece, so gangs that evict each other for ever never finish."""

    machine: object
    now: float = 0.0
    lasts_s: dict[str, float] = field(default_factory=dict)
    running: dict[str, Run] = field(default_factory=dict)
    waiting: set[str] = field(default_factory=set)
    runs: list[Run] = field(default_factory=list)

    def submit(self, gang, lasts_s=math.inf):
        self.lasts_s[gang.name] = lasts_s
        self.waiting.add(gang.name)
        self.send(events.GangSubmitted(gang))

    def book(self, *reservations):
        self.send(events.CalendarChanged(reservations))
        self.until(self.now)

    def send(self, event):
        waited = frozenset(self.waiting)
        for effect in self.machine.handle(event, self.now):
            name = effect.gang.name
            if isinstance(effect, effects.Start):
                self.waiting.remove(name)
                self.running[name] = Run(
                    effect.gang, set(small_core.nodes_of(effect.placement, self.machine)), self.now
                )
                self.runs.append(self.running[name])
            elif isinstance(effect, effects.Evict):
                run = self.running.pop(name)
                run.end, run.eviction, run.detail, run.waiting = self.now, effect.reason, effect.detail, waited
                if effect.reason is Eviction.TIME_LIMIT:
                    assert not self.machine.handle(events.GangCancelled(name), self.now)
                else:
                    self.waiting.add(name)
            elif isinstance(effect, effects.Reject):
                self.waiting.remove(name)
        self.machine.check_invariants()

    def until(self, time):
        """Let gangs finish and the machine tick up to a time, or until nothing happens any more."""
        for _ in range(500):
            ends = [(run.start + self.lasts_s[name], name) for name, run in self.running.items()]
            (end, name), tick = min(ends, default=(math.inf, "")), self.machine.next_timer_at()
            if min(end, tick) > time or min(end, tick) == math.inf:
                self.now = self.now if time == math.inf else time
                return
            self.now = max(self.now, min(end, tick))
            if end <= tick:
                self.running.pop(name).end = self.now
                self.send(events.GangFinished(name))
            else:
                self.send(events.Tick())
        raise AssertionError(f"no end: {[(run.gang.name, run.eviction) for run in self.runs[-6:]]}")

    def history(self):
        return [(run.gang.name, run.start, run.end, run.eviction) for run in self.runs]


class AgingDays(Days):
    """Also lets the queue age, as the live scheduler does."""

    def until(self, time):
        while self.now < time:
            ends = [run.start + self.lasts_s[name] for name, run in self.running.items()]
            ages = self.machine.next_change_due_to_waiting_at(self.now)
            super().until(min(time, ages, *ends))
            if self.now == ages:
                self.send(events.QueueAged())

    def job(self, name, pods, lasts_s, gpus=4, **fields):
        self.submit(small_core.gang(name, pods, gpus, **{"expected_s": lasts_s, **fields}), lasts_s)

    def start(self, name):
        return next((run.start for run in self.runs if run.gang.name == name), math.inf)

    def reserved_for(self):
        return " ".join(sorted(each.owner.name for each in self.machine.reservations.of_starving_gangs)) or None

    def blockers(self, name):
        return endless_gangs.EndlessGangs(self.machine).find_blockers_preventing_reservation(
            self.machine.queue.waiting[name]
        )
