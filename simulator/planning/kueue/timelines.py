"""Simulates Kueue over time: when each workload is admitted, on which devices, and which are still pending at the end."""

import heapq
import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from scheduler.core.model import reasons
from scheduler.core.placement import placements
from simulator.planning.kueue import admissions, device_places, objects


@dataclass(frozen=True, slots=True, eq=False)
class Happening:
    """An event of the simulation: a workload is admitted, is preempted, or ends.

    Attributes
    ----------
    what : str
        ``admitted``, ``evicted`` or ``finished``.
    for_whom : str
        Who needed the quota of an evicted workload.
    nodes : tuple of str
        Where the pods of an admitted workload started at once.
    """

    time_s: float
    what: str
    admitted: objects.Admitted
    for_whom: str = ""
    nodes: tuple[str, ...] = ()


@dataclass(slots=True, eq=False)
class Timeline:
    """Runs a scheduler until nothing can change any more.

    Attributes
    ----------
    without_devices : dict
        Workloads with quota whose pods can't start, with the reason.
    """

    scheduler: admissions.Scheduler
    places: device_places.DevicePlaces | None = None
    happenings: list[Happening] = field(default_factory=list)
    without_devices: dict[str, reasons.Rejection] = field(default_factory=dict)
    _running: dict[str, objects.Admitted] = field(default_factory=dict)
    _ends: list[tuple[float, int, objects.Admitted]] = field(default_factory=list)
    _started: int = 0

    def run(self, workloads: tuple[objects.Workload, ...], stopped: Callable[[], bool] = lambda: False) -> None:
        """Queue all workloads; then let those that have an end go, one after the other."""
        for admitted in sorted(self.scheduler.setup.admitted, key=lambda admitted: not any(admitted.domains)):
            self._begin(admitted)  # those first of whom it is known where they are
        for workload in workloads:
            self.scheduler.add(workload)
        self._settle()
        while self._ends and not stopped():
            self.scheduler.now = self._ends[0][0]
            while self._ends and self._ends[0][0] == self.scheduler.now:
                admitted = heapq.heappop(self._ends)[2]
                if self._running.get(admitted.workload.name) is admitted:
                    self._end(admitted)
                    self.scheduler.finish(admitted)
                    self.happenings.append(Happening(self.scheduler.now, "finished", admitted))
            self._settle()

    def waiting(self) -> dict[str, str]:
        """Return who has no quota at the end, and why."""
        return self.scheduler.waiting()

    def _settle(self) -> None:
        for decision in self.scheduler.settle():
            if decision.for_whom:
                self._end(decision.admitted)
                self.happenings.append(Happening(self.scheduler.now, "evicted", decision.admitted, decision.for_whom))
            elif decision.is_replaced:
                self._end(decision.admitted)
                self.happenings.append(Happening(self.scheduler.now, "finished", decision.admitted))
            else:
                self._begin(decision.admitted)
                nodes = self.places.nodes(decision.admitted.workload.name) if self.places else []
                self.happenings.append(Happening(self.scheduler.now, "admitted", decision.admitted, nodes=tuple(nodes)))
        for name in list(self.without_devices):  # in the order of their admission
            self._start(self._running[name])

    def _begin(self, admitted: objects.Admitted) -> None:
        self._running[admitted.workload.name] = admitted
        self._start(admitted)

    def _start(self, admitted: objects.Admitted) -> None:
        """Start the pods, if there are devices for them."""
        name = admitted.workload.name
        if self.places is not None:
            answer = self.places.place(admitted)
            if not isinstance(answer, placements.Placement):
                self.without_devices[name] = answer
                return
        self.without_devices.pop(name, None)
        if math.isfinite(admitted.workload.lasts_s):
            self._started += 1
            heapq.heappush(self._ends, (self.scheduler.now + admitted.workload.lasts_s, self._started, admitted))

    def _end(self, admitted: objects.Admitted) -> None:
        name = admitted.workload.name
        self._running.pop(name, None)
        self.without_devices.pop(name, None)
        if self.places is not None:
            self.places.release(name)


def lasting(setup: objects.Setup, run_s: float) -> objects.Setup:
    """Return a setup whose workloads end: those that do not say how long they run get this time, from now on."""

    def with_run_time(workload: objects.Workload) -> objects.Workload:
        return workload if math.isfinite(workload.lasts_s) else replace(workload, lasts_s=run_s)

    return replace(
        setup,
        workloads=tuple(with_run_time(each) for each in setup.workloads),
        admitted=tuple(replace(admitted, workload=with_run_time(admitted.workload)) for admitted in setup.admitted),
    )
