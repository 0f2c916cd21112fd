"""How many replicas of a workload to allow: those that run, those that could start, and those that gain by waiting.

A pending replica is the only way to get the GPUs of a job that ends, or a node from an autoscaler. Any further replica
would stay pending. Capacity counts only after a while, since other services may need it again a moment later.
"""

from collections import deque
from dataclasses import dataclass, field
from typing import Any

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    from muster_gateway.scaling import scaled_workloads
    from scheduler.common import scheduler_client

STEADY_S = 60.0
"""How long capacity must be free before it counts."""

MOST = 100
"""The maximum number of replicas counted beyond the running ones."""

TRIES = 3
"""Counts until one during which no replica started or ended."""


@dataclass(frozen=True, slots=True)
class Count:
    """Replicas that run, that could start now, and that would start by waiting. `why` is what the next one lacks."""

    running: int
    startable: int
    why: str = ""
    queueable: int = 0

    @property
    def room(self) -> int:
        """Return how many replicas fit, including the running ones."""
        return self.running + self.startable + self.queueable


@dataclass(slots=True, eq=False)
class SteadyRoom:
    """The recent history of how many replicas of one workload fit."""

    steady_s: float = STEADY_S
    _counts: deque[tuple[float, int]] = field(default_factory=deque)

    def after(self, count: Count, now: float) -> int:
        """Record a count, and return how many replicas fitted throughout `steady_s`. Running replicas always count.

        >>> steady = SteadyRoom(60)
        >>> [steady.after(Count(2, startable), now) for now, startable in ((0, 1), (30, 4), (70, 4), (95, 4), (96, 0))]
        [3, 3, 3, 6, 2]
        """
        self._counts.append((now, count.room))
        while len(self._counts) > 1 and self._counts[1][0] <= now - self.steady_s:
            self._counts.popleft()  # the first that is left says what there was when the time began
        return max(count.running, min(room for _, room in self._counts))


async def count(
    asked: scheduler_client.Scheduler,
    workload: scaled_workloads.Reference,
    replica: bytes,
    members: frozenset[str] | None = None,
) -> Count:
    """Ask the scheduler.

    What runs is read before and after what could start. A replica that starts in between would be in neither number, and an
    autoscaler would take it back at once. Where replicas come and go all the time, the higher number counts.

    Raises
    ------
    Unreachable, Refused
    """
    running = await _running(asked, workload, members)
    for _ in range(TRIES):
        before = running
        answer = await asked.ask("/explain/capacity", replica, namespace=workload.namespace, replicas=str(MOST))
        running = await _running(asked, workload, members)
        if running == before:
            break
    counted: list[dict[str, Any]] = answer["gangs"]
    if not counted:
        return Count(max(before, running), MOST, "it asks for no device of Muster's")
    least = min(counted, key=lambda gang: int(gang["now"]))
    refusal = (least["refusal"] or {}).get("text", "")
    in_all = min(int(gang["now"] + gang["byWaiting"]) for gang in counted)
    return Count(max(before, running), int(least["now"]), refusal, in_all - int(least["now"]))


async def _running(
    asked: scheduler_client.Scheduler, workload: scaled_workloads.Reference, members: frozenset[str] | None
) -> int:
    """Count the replicas that have their devices, or whose devices are reserved while they are replaced.

    Raises
    ------
    Unreachable, Refused
    """
    kind, names = (workload.kind, [workload.name]) if members is None else ("LeaderWorkerSet", sorted(members))
    answers = [await asked.ask(f"/explain/services/{workload.namespace}/{kind}/{name}") for name in names]
    return sum(int(each["placed"] + each["reserved"]) for each in answers)
