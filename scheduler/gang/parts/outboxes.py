"""Collects the results of the event that the machine is handling."""

from dataclasses import dataclass, field

from scheduler.gang import effects


@dataclass(slots=True, eq=False)
class Outbox:
    """The scheduling decisions that result from one event, and the gangs that it queued. `because` describes the event."""

    because: str = ""
    emitted: list[effects.Effect] = field(default_factory=list)
    queued: list[str] = field(default_factory=list)

    def copy(self) -> "Outbox":
        return Outbox(self.because, list(self.emitted), list(self.queued))

    def emit(self, effect: effects.Effect) -> None:
        self.emitted.append(effect)

    def add_queued(self, name: str) -> None:
        self.queued.append(name)
