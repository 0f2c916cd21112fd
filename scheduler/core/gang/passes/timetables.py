"""Free GPUs over time, for back-fill that delays no gang ahead of it in the queue.

Source: conservative back-fill (Mu'alem and Feitelson, TPDS 2001), planned again in every pass as Slurm's ``sched/backfill``
does. Slurm reserves whole nodes. A timetable counts GPUs, because a placement for every waiting gang in every pass would cost a
hundred times as much.
"""

import bisect
import math
from collections.abc import Iterable
from dataclasses import dataclass, field

from scheduler.core.gang.parts import gang_allocations
from scheduler.core.gang.queries import backfill
from scheduler.core.model import gangs
from scheduler.core.snapshot import snapshots

OVERDUE_S = 1.0
"""The remaining run time that is assumed for a gang which has exceeded its declared run time."""


@dataclass(slots=True, eq=False)
class FreeGpuTimetable:
    """Free milli-GPUs as a step function of time: `free[i]` applies from `times[i]` on, and the first time is now."""

    times: list[float]
    free: list[int]

    def reserve_earliest_slot(self, gang: gangs.Gang, earliest: float = -math.inf) -> None:
        """Reserve GPUs for a gang that can't start now, at the first time that has them for its whole run."""
        start = max(1, bisect.bisect_left(self.times, earliest))
        while start < len(self.times):
            short = self.find_first_shortage(gang, start)
            if short is None:
                self.subtract_gang_gpus(gang, start)
                return
            start = short + 1

    def find_first_shortage(self, gang: gangs.Gang, start_step: int = 0) -> int | None:
        """Return the first time step with too few GPUs for a gang that starts at `start_step`, or None if it fits."""
        needed, stop = (
            requested_gpu_milli(gang),
            bisect.bisect_left(self.times, self._expected_end_time(gang, start_step)),
        )
        return next((step for step in range(start_step, stop) if self.free[step] < needed), None)

    def subtract_gang_gpus(self, gang: gangs.Gang, start_step: int = 0) -> None:
        """Subtract a gang's GPUs from `start_step` on, for its declared run time."""
        needed, end = requested_gpu_milli(gang), self._expected_end_time(gang, start_step)
        stop = bisect.bisect_left(self.times, end)
        if end < math.inf and (stop == len(self.times) or self.times[stop] > end):
            self.times.insert(stop, end)
            self.free.insert(stop, self.free[stop - 1])
        self.free[start_step:stop] = [free - needed for free in self.free[start_step:stop]]

    def _expected_end_time(self, gang: gangs.Gang, start_step: int) -> float:
        return self.times[start_step] + (gang.expected_s or math.inf)


class EasyBackfillPolicy:
    """The backfill policy of mode ``easy``, in which only the head of the queue has a reservation."""

    def allows_overtaking(self, gang: gangs.Gang, head_reservation: backfill.HeadReservation) -> bool:
        """Return whether a gang may overtake the waiting gangs between it and the head. Here it always may."""
        return True

    def record_considered_gang(self, gang: gangs.Gang, started: bool) -> None:
        """Record that a gang was considered for backfill. This policy ignores it."""


@dataclass(slots=True, eq=False)
class ConservativeBackfillPolicy(EasyBackfillPolicy):
    """The backfill policy of mode ``backfill``, in which every waiting gang has GPUs reserved in a timetable."""

    snapshot: snapshots.Snapshot
    placed_gangs: Iterable[gang_allocations.PlacedGang]
    now: float
    _timetable: FreeGpuTimetable | None = None
    _unreserved: list[gangs.Gang] = field(default_factory=list)

    def allows_overtaking(self, gang: gangs.Gang, head_reservation: backfill.HeadReservation) -> bool:
        """Return whether a gang can start now without delaying any waiting gang ahead of it, by GPU count."""
        return self._get_timetable(head_reservation).find_first_shortage(gang) is None

    def _get_timetable(self, head_reservation: backfill.HeadReservation) -> FreeGpuTimetable:
        """Return the timetable with a slot for every skipped gang. It is computed lazily, because few passes need it."""
        if self._timetable is None:
            self._timetable = build_timetable(self.snapshot, self.placed_gangs, self.now)
            self._timetable.reserve_earliest_slot(head_reservation.head, head_reservation.time)
        while self._unreserved:
            self._timetable.reserve_earliest_slot(self._unreserved.pop(0))
        return self._timetable

    def record_considered_gang(self, gang: gangs.Gang, started: bool) -> None:
        """Subtract a started gang's GPUs from the timetable, or list a skipped gang to get a reservation."""
        if started and self._timetable is not None:
            self._timetable.subtract_gang_gpus(gang)
        else:
            self._unreserved.append(gang)


def build_timetable(
    snapshot: snapshots.Snapshot, placed_gangs: Iterable[gang_allocations.PlacedGang], now: float
) -> FreeGpuTimetable:
    """Build the timetable of free GPUs from the running gangs' declared run times. Gangs without one never finish."""
    made = FreeGpuTimetable([now], [int(snapshot.gpu_free[snapshot.up].sum())])
    finishing = (placed for placed in placed_gangs if placed.declared_end_time < math.inf)
    for placed in sorted(finishing, key=lambda placed: placed.declared_end_time):
        end = max(placed.declared_end_time, now + OVERDUE_S)
        if end > made.times[-1]:
            made.times.append(end)
            made.free.append(made.free[-1])
        made.free[-1] += sum(grant.mask.bit_count() * grant.milli for grant in placed.placement.grants)
    return made


def requested_gpu_milli(gang: gangs.Gang) -> int:
    """Return the milli-GPUs that a gang requests, not counting MIG partitions."""
    return sum(role.count * role.request.total_gpu_milli for role in gang.roles if not role.request.mig)
