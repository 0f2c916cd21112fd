"""Free GPUs over time, for back-fill that delays no gang ahead of it in the queue.

Source: conservative back-fill (Mu'alem and Feitelson, TPDS 2001), planned again in every pass as Slurm's ``sched/backfill``
does. Slurm reserves whole nodes. A timetable counts GPUs, because a placement for every waiting gang in every pass would cost a
hundred times as much.
"""

import bisect
import math
from collections.abc import Iterable
from dataclasses import dataclass, field

from scheduler.gang import backfill, holdings
from scheduler.model import gangs
from scheduler.snapshot import snapshots

OVERDUE_S = 1.0
"""A gang that has outlived its declaration is expected to end so soon."""


@dataclass(slots=True, eq=False)
class Timetable:
    """The GPU milli that are free from each time until the next; the first time is now."""

    times: list[float]
    free: list[int]

    def reserve(self, gang: gangs.Gang, earliest: float = -math.inf) -> None:
        """Reserve GPUs for a gang that can't start now, at the first time that has them for its whole run."""
        start = max(1, bisect.bisect_left(self.times, earliest))
        while start < len(self.times):
            short = self.shortage(gang, start)
            if short is None:
                self.take(gang, start)
                return
            start = short + 1

    def shortage(self, gang: gangs.Gang, start: int = 0) -> int | None:
        """Return the first step that has too few GPUs for a gang which starts at a step; None if there is none."""
        needed, stop = gpu_milli(gang), bisect.bisect_left(self.times, self._end(gang, start))
        return next((step for step in range(start, stop) if self.free[step] < needed), None)

    def take(self, gang: gangs.Gang, start: int = 0) -> None:
        """Subtract the GPUs of a gang which starts at a step."""
        needed, end = gpu_milli(gang), self._end(gang, start)
        stop = bisect.bisect_left(self.times, end)
        if end < math.inf and (stop == len(self.times) or self.times[stop] > end):
            self.times.insert(stop, end)
            self.free.insert(stop, self.free[stop - 1])
        self.free[start:stop] = [free - needed for free in self.free[start:stop]]

    def _end(self, gang: gangs.Gang, start: int) -> float:
        return self.times[start] + (gang.expected_s or math.inf)


class Easy:
    """The gangs behind the head of the queue in mode ``easy``: none has a reservation."""

    def allows(self, gang: gangs.Gang, ahead: backfill.Shadow) -> bool:
        """Return whether a gang may start before those that were added."""
        return True

    def add(self, gang: gangs.Gang, started: bool) -> None:
        """Take note of the next gang in the queue."""


@dataclass(slots=True, eq=False)
class Conservative(Easy):
    """The same in mode ``backfill``: each that waits has a reservation."""

    snapshot: snapshots.Snapshot
    held: Iterable[holdings.Holding]
    now: float
    _timetable: Timetable | None = None
    _unreserved: list[gangs.Gang] = field(default_factory=list)

    def allows(self, gang: gangs.Gang, ahead: backfill.Shadow) -> bool:
        """Return whether a gang may start before those that were added."""
        if self._timetable is None:
            self._timetable = of_running(self.snapshot, self.held, self.now)
            self._timetable.reserve(ahead.head, ahead.time)
        while self._unreserved:
            self._timetable.reserve(self._unreserved.pop(0))
        return self._timetable.shortage(gang) is None

    def add(self, gang: gangs.Gang, started: bool) -> None:
        """Take note of the next gang in the queue."""
        if started and self._timetable is not None:
            self._timetable.take(gang)
        else:
            self._unreserved.append(gang)


def of_running(snapshot: snapshots.Snapshot, held: Iterable[holdings.Holding], now: float) -> Timetable:
    """Return the timetable without reservations; gangs that declared no run time never end in it."""
    made = Timetable([now], [int(snapshot.gpu_free[snapshot.up].sum())])
    ending = (holding for holding in held if holding.expected_end < math.inf)
    for holding in sorted(ending, key=lambda holding: holding.expected_end):
        end = max(holding.expected_end, now + OVERDUE_S)
        if end > made.times[-1]:
            made.times.append(end)
            made.free.append(made.free[-1])
        made.free[-1] += sum(grant.mask.bit_count() * grant.milli for grant in holding.placement.grants)
    return made


def gpu_milli(gang: gangs.Gang) -> int:
    """Return the whole GPUs and shares of a gang; a timetable does not count MIG partitions."""
    return sum(role.count * role.request.total_gpu_milli for role in gang.roles if not role.request.mig)
