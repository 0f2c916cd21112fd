"""Collects the results of the event that the machine is handling."""

from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.core.gang import effects


class WaitBeforeStart(NamedTuple):
    """The fields of a gang's queue entry that are restored if its start is withdrawn."""

    since: float
    awaits_new_pods: bool


@dataclass(slots=True, eq=False)
class Outbox:
    """The scheduling decisions that result from one event, and the gangs that it queued. `because` describes the event.

    `started` has the gangs that the event has started. `has_regrouped_units` is whether `unit_starts` has queued gangs
    again since the present round of a pass began.
    """

    because: str = ""
    emitted: list[effects.Effect] = field(default_factory=list)
    queued: list[str] = field(default_factory=list)
    started: dict[str, WaitBeforeStart] = field(default_factory=dict)
    has_regrouped_units: bool = False

    def copy(self) -> Outbox:
        return Outbox(self.because, list(self.emitted), list(self.queued), dict(self.started))

    def emit(self, effect: effects.Effect) -> None:
        self.emitted.append(effect)

    def gangs_given_new_pods(self) -> set[str]:
        """Return the running gangs that have got new pods during this event. Their ranks are only known after it."""
        return {each.gang.name for each in self.emitted if isinstance(each, effects.Refill) and not each.keeps}

    def has_shrunk_gang(self, name: str) -> bool:
        """Return whether this event has preempted some pods of a gang."""
        return any(isinstance(each, effects.Refill) and each.shrunk and each.gang.name == name for each in self.emitted)

    def record_queued_gang(self, name: str) -> None:
        self.queued.append(name)

    def emit_start(self, start: effects.Start, waited: WaitBeforeStart) -> None:
        """Emit a `Start`, and remember how the gang has waited in case the start is withdrawn."""
        self.started[start.gang.name] = waited
        self.emit(start)

    def withdraw_start(self, name: str) -> WaitBeforeStart:
        """Take back a gang's `Start`, and return how it had waited."""
        starts = (row for row, each in enumerate(self.emitted) if isinstance(each, effects.Start))
        del self.emitted[max(row for row in starts if self.emitted[row].gang.name == name)]
        return self.started.pop(name)
