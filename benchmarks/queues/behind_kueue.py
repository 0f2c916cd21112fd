"""A replay in which a model of Kueue orders the queue, and Muster places the gangs that it admits."""

from dataclasses import dataclass, field, replace

from scheduler.gang import events
from scheduler.model import gangs
from simulator import replay


@dataclass(slots=True, eq=False)
class BehindKueue(replay.Replay):
    """One ``BestEffortFIFO`` ClusterQueue whose quota is all GPUs, without priorities and ``waitForPodsReady``.

    An admitted gang that does not fit keeps its quota and its turn, as on a live cluster.
    """

    _pending: list[gangs.Gang] = field(default_factory=list, init=False)
    _admitted_gpus: int = field(default=0, init=False)

    def _handle(self, event: events.Event) -> None:
        if isinstance(event, events.GangSubmitted):
            self._admit([event.gang])
        elif isinstance(event, events.GangFinished):
            self._admitted_gpus -= self.machine.held[event.name].gang.gpus
            replay.Replay._handle(self, event)
            pending, self._pending = self._pending, []
            self._admit(pending)
        else:
            replay.Replay._handle(self, event)

    def _admit(self, candidates: list[gangs.Gang]) -> None:
        """Submit each gang for which quota is left, oldest first, and leave the others pending."""
        quota = self.scored.topology.total_gpus
        for gang in candidates:
            if self._admitted_gpus + gang.gpus <= quota:
                self._admitted_gpus += gang.gpus
                replay.Replay._handle(self, events.GangSubmitted(replace(gang, keeps_order=True)))
            else:
                self._pending.append(gang)
