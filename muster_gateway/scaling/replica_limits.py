"""How many replicas an autoscaler should request: as many as the load needs, limited by capacity."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from muster_gateway.scaling import room_counts, scaled_workloads
from scheduler.common import scheduler_client
from scheduler.common.apiserver import client

KEPT_S = 5.0
"""How long an answer is cached. An autoscaler repeats the same query several times in a row."""

TOKEN_S = scheduler_client.TOKEN_S / 2
"""A token for the scheduler's answers is used so long: this program runs for longer than any holds."""

MOST = 1000
"""Workloads that are remembered; the one that was not asked for longest goes first."""


@dataclass(frozen=True, slots=True)
class Limit:
    """The replica limit of a workload.

    Attributes
    ----------
    replicas : int
        The number to request: never more than `room`.
    room : int
        Replicas that run, and those for which there has been capacity for a while.
    wanted : int or None
        What the load calls for, None where the workload does not say.
    """

    replicas: int
    room: int
    count: room_counts.Count
    wanted: int | None = None


@dataclass(slots=True, eq=False)
class _Memory:
    """What is known of one workload."""

    steady: room_counts.SteadyRoom
    asking: asyncio.Lock = field(default_factory=asyncio.Lock)
    until: float = 0.0
    limit: Limit | None = None


@dataclass(slots=True, eq=False)
class ReplicaLimits:
    """Counts for workloads, one question at a time for each."""

    api: client.Client
    scheduler: scheduler_client.Scheduler
    steady_s: float = room_counts.STEADY_S
    clock: Callable[[], float] = time.monotonic
    _known: dict[scaled_workloads.Reference, _Memory] = field(default_factory=dict)
    _renew_at: float = 0.0

    async def of(self, asked: scaled_workloads.Reference) -> Limit:
        """Return how many replicas of a workload fit, and how many to request.

        Raises
        ------
        ApiError, BadInput, Unreachable, Refused
        """
        memory = self._known.pop(asked, None) or _Memory(room_counts.SteadyRoom(self.steady_s))
        self._known[asked] = memory
        if len(self._known) > MOST:
            del self._known[next(iter(self._known))]
        async with memory.asking:
            if memory.limit is None or self.clock() >= memory.until:
                self._drop_old_token()
                workload = await scaled_workloads.read(self.api, asked)
                count = await room_counts.count(self.scheduler, asked, workload.replica, workload.members)
                now = self.clock()
                room = memory.steady.after(count, now)
                wanted = workload.wanted
                memory.limit = Limit(room if wanted is None else min(wanted, room), room, count, wanted)
                memory.until = now + min(KEPT_S, self.steady_s)
            return memory.limit

    def _drop_old_token(self) -> None:
        """Have the next question fetch a token if it needs one."""
        if self.clock() >= self._renew_at:
            self._renew_at = self.clock() + TOKEN_S
            self.scheduler.api.added_headers.pop(scheduler_client.TOKEN, None)
