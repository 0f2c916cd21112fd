"""A replay in which a model of Kueue hands out quota, and Muster's admission check places the gangs that have some."""

import math
from dataclasses import dataclass, field, fields, replace
from typing import Self

from scheduler.controller.kueue import waiting_workloads
from scheduler.controller.messages import reservation_answer
from scheduler.core.gang import events
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.model import gangs
from simulator import clock, faults, replay

ADMISSION = gangs.QueueAdmission("main")


@dataclass(frozen=True, slots=True)
class _Review(faults.Incident):
    """A gang has had its quota for as long as it may wait with it, or its Retry ends."""

    gang: str = ""


@dataclass(slots=True, eq=False)
class BehindKueue(replay.Replay):
    """One ``BestEffortFIFO`` ClusterQueue without priorities, whose quota is `quota_share` times all GPUs.

    As on a live cluster, a gang that does not fit waits in Muster's queue with its quota. After half an hour it gives
    that to others, unless nodes are reserved for it, and goes to the end of Kueue's queue.

    Attributes
    ----------
    _first : dict of gang to (float, GangSubmitted)
        When each gang first had quota, and with which position and estimate it was submitted then.
    _reviews : dict of gang to float
        From when each gang that has quota and has not started may lose it.
    _retrying : dict of gang to GangSubmitted
    """

    quota_share: float = field(default=1.0, kw_only=True)
    _pending: list[events.GangSubmitted] = field(default_factory=list, init=False)
    _reserved_gpus: int = field(default=0, init=False)
    _first: dict[str, tuple[float, events.GangSubmitted]] = field(default_factory=dict, init=False)
    _reviews: dict[str, float] = field(default_factory=dict, init=False)
    _retrying: dict[str, events.GangSubmitted] = field(default_factory=dict, init=False)

    @classmethod
    def before(cls, plain: replay.Replay, quota_share: float) -> Self:
        """Put Kueue in front of a replay that has not begun."""
        given = (each.name for each in fields(plain) if each.init and not each.name.startswith("_"))
        return cls(**{name: getattr(plain, name) for name in given}, quota_share=quota_share)

    def _process_event_and_sample(self, event: events.Event) -> None:
        if isinstance(event, events.GangSubmitted):
            self._reserve_quota([replace(event, gang=replace(event.gang, admitted_by=ADMISSION))])
        elif isinstance(event, events.GangFinished):
            del self._first[event.name]
            self._free_quota(self.machine.placed_gangs[event.name].gang, event)
        else:
            replay.Replay._process_event_and_sample(self, event)
        self._yield_overdue()

    def _can_any_job_progress(self) -> bool:
        return bool(self._retrying) or replay.Replay._can_any_job_progress(self)

    def _handle_incident(self, incident: faults.Incident) -> None:
        if not isinstance(incident, _Review):
            replay.Replay._handle_incident(self, incident)
            return
        if incident.gang in self._retrying:
            self._reserve_quota([self._retrying.pop(incident.gang)])
        self._yield_overdue()

    def _reserve_quota(self, candidates: list[events.GangSubmitted]) -> None:
        """Submit each gang for which quota is left, oldest first, and leave the others pending."""
        now, quota = self._clock.now, self.quota_share * self.scored.topology.total_gpus
        for each in candidates:
            name = each.gang.name
            if self._reserved_gpus + each.gang.gpus > quota:
                self._pending.append(each)
                continue
            self._reserved_gpus += each.gang.gpus
            lasts_s = (
                self.machine.run_time_history.run_time_for_queue_order_s(each.gang) if each.gang.template else None
            )
            since, first = self._first.setdefault(name, (now, replace(each, lasts_s=lasts_s)))
            replay.Replay._process_event_and_sample(self, replace(first, waited_s=now - since))
            if name in self.machine.queue.waiting:
                self._reviews[name] = now + waiting_workloads.HOLDS_QUOTA_S
                self._clock.add(self._reviews[name], clock.Rank.TICK, _Review(()))

    def _free_quota(self, gang: gangs.Gang, event: events.Event) -> None:
        self._reserved_gpus -= gang.gpus
        self._reviews.pop(gang.name, None)
        replay.Replay._process_event_and_sample(self, event)
        pending, self._pending = self._pending, []
        self._reserve_quota(pending)

    def _yield_overdue(self) -> None:
        now, waiting = self._clock.now, self.machine.queue.waiting
        for name in tuple(self._reviews) if self._pending else ():
            if name not in waiting:
                self._reviews.pop(name, None)
            elif self._pending and self._reviews.get(name, math.inf) <= now and not self._has_nodes(name):
                self._retrying[name] = self._first[name][1]
                self._clock.add(now + reservation_answer.Wait("").delay_s, clock.Rank.TICK, _Review((), gang=name))
                self._free_quota(waiting[name].gang, events.GangCancelled(name))

    def _has_nodes(self, name: str) -> bool:
        return name in self.machine.reservations.with_purpose(Purpose.STARVING)
