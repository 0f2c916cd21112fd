"""Collects the results of the event that the machine is handling."""

from dataclasses import dataclass, field, replace
from typing import NamedTuple

from scheduler.core.gang import effects
from scheduler.core.gang.parts import gang_memory, holdings
from scheduler.core.model import gangs


class Waited(NamedTuple):
    """The fields of `queues.Waiting` that a gang gets back if its start is withdrawn."""

    since: float
    absent: bool


@dataclass(slots=True, eq=False)
class Outbox:
    """The scheduling decisions that result from one event, and the gangs that it queued. `because` describes the event.

    `started` has the gangs that the event has started, and `victims` the allocations of those it has preempted.
    """

    because: str = ""
    emitted: list[effects.Effect] = field(default_factory=list)
    queued: list[str] = field(default_factory=list)
    started: dict[str, Waited] = field(default_factory=dict)
    victims: dict[str, tuple[holdings.Holding, gang_memory.Record]] = field(default_factory=dict)

    def copy(self) -> Outbox:
        return Outbox(self.because, list(self.emitted), list(self.queued), dict(self.started), dict(self.victims))

    def emit(self, effect: effects.Effect) -> None:
        self.emitted.append(effect)

    def refilled(self) -> set[str]:
        """Return the running gangs that this event has given other pods. Which pod has which rank is only known after it."""
        return {each.gang.name for each in self.emitted if isinstance(each, effects.Refill) and not each.keeps}

    def has_shrunk(self, name: str) -> bool:
        """Return whether this event has preempted some pods of a gang."""
        return any(isinstance(each, effects.Refill) and each.shrunk and each.gang.name == name for each in self.emitted)

    def add_queued(self, name: str) -> None:
        self.queued.append(name)

    def add_start(self, start: effects.Start, waited: Waited) -> None:
        self.started[start.gang.name] = waited
        self.emit(start)

    def withdraw_start(self, gang: gangs.Gang, why: effects.Eviction, by: effects.Claimant) -> Waited:
        """Take back a gang's `Start` in favour of `by`, which inherits its victims; return how it had waited."""

        def reason(victim: gangs.Gang, before: effects.Eviction) -> effects.Eviction:
            return why if before is effects.Eviction.PREEMPTED and victim.tenant != by.tenant else before

        starts = (
            row
            for row, each in enumerate(self.emitted)
            if isinstance(each, effects.Start) and each.gang.name == gang.name
        )
        del self.emitted[max(starts)]
        for row, each in enumerate(self.emitted):
            if isinstance(each, effects.Evict | effects.Refill) and each.by == effects.Claimant.of(gang):
                if isinstance(each, effects.Evict):
                    self.emitted[row] = replace(each, by=by, reason=reason(each.gang, each.reason))
                elif each.shrunk:
                    self.emitted[row] = replace(each, by=by, shrunk=reason(each.gang, each.shrunk))
        return self.started.pop(gang.name)

    def add_victim(self, holding: holdings.Holding, record: gang_memory.Record) -> None:
        self.victims[holding.gang.name] = holding, record

    def withdraw_eviction(self, name: str) -> None:
        """Take back the `Evict` of one of the `victims`, and the reasons for its wait."""
        del self.victims[name]
        outdated = effects.Evict | effects.Wait
        self.emitted = [each for each in self.emitted if not (isinstance(each, outdated) and each.gang.name == name)]
