"""Learns the pod mix from the gangs that the leader submits or adopts, and passes its updates to the decision machine."""

import asyncio
from collections import OrderedDict
from dataclasses import dataclass, field

from scheduler.controller.lifecycle import queue_places
from scheduler.core.gang import events
from scheduler.core.placement import learned_mixes
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import topologies

QUICK_SIZES = 8
"""Prices for up to this many sizes of GPU request take some 20 ms. More are computed outside the control loop."""

MAX_COUNTED = 20_000
"""The number of recent gangs that are recognised if they are submitted again."""


@dataclass(frozen=True, slots=True)
class Record:
    """What a leader saves for the next. Gangs with queue positions before `counted_until_us` are in the history."""

    history: learned_mixes.History = learned_mixes.History()
    counted_until_us: int = 0


@dataclass(slots=True, eq=False)
class MixUpdates:
    """Counts each gang once. It is recognised by its queue position, which outlasts an eviction and a failover.

    Attributes
    ----------
    pending : TargetWorkload or None
        The latest mix, while a background task has yet to price it and send it. `unpriced` wakes that task.
    """

    learner: learned_mixes.PodMixLearner = field(default_factory=learned_mixes.PodMixLearner)
    pending: targets.TargetWorkload | None = None
    unpriced: asyncio.Event = field(default_factory=asyncio.Event)
    _inherited_us: int = 0
    _counted: OrderedDict[int, None] = field(default_factory=OrderedDict)

    def restore(self, past: Record, wall_s: float) -> events.PodMixChanged | None:
        """Continue from an earlier leader's record, and return the event to send now, if any."""
        self.learner = learned_mixes.PodMixLearner.from_history(past.history)
        self._inherited_us = min(past.counted_until_us, int(wall_s * queue_places.MICROS))
        return self._update(self.learner.last_published_mix()) if past.history.published else None

    def record(self) -> Record:
        # The next leader knows only the second in which a standalone pod was created.
        until_s = max(self._counted, default=0) // queue_places.MICROS + 1
        return Record(self.learner.export_history(), max(self._inherited_us, until_s * queue_places.MICROS))

    def after(self, event: events.Event, fleet: topologies.Topology) -> events.PodMixChanged | None:
        """Learn from an event that the machine has handled, and return the event to send now, if any."""
        match event:
            case events.PodMixChanged(mix) if mix is self.pending:
                self.pending = None
            case events.GangSubmitted(gang, queued_us=at_us, instead_of="") | events.Adopted(gang, queued_us=at_us):
                if self._is_new(at_us) and (learned := self.learner.observe_submitted_gang(gang, fleet)):
                    return self._update(learned)
        return None

    def _is_new(self, queued_us: int) -> bool:
        if queued_us < self._inherited_us or queued_us in self._counted:
            return False
        self._counted[queued_us] = None
        if len(self._counted) > MAX_COUNTED:
            self._counted.popitem(last=False)
        return True

    def _update(self, mix: targets.TargetWorkload) -> events.PodMixChanged | None:
        """Return the event for a mix, unless it is slow to price or would overtake one that is."""
        if self.pending is None and len({item.pod.gpu_milli for item in mix.items}) <= QUICK_SIZES:
            return events.PodMixChanged(mix)
        self.pending = mix
        self.unpriced.set()
        return None
