"""How many replicas of a workload fit: the running replicas, plus those that could start as whole gangs.

An autoscaler that requests more gets pending pods. One that follows every free device starts replicas on capacity that
other workloads need a moment later. So capacity counts only after it has been free for a while.
"""

from __future__ import annotations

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

HELD = ("Reserved", "Allocating", "Running")
"""States of gangs that have their devices, in the order in which a gang comes to them: read so, none is missed."""

LISTED = 5000
"""Gangs of a state that the scheduler lists at most."""

TRIES = 3
"""Counts until one during which no replica started or ended."""


@dataclass(frozen=True, slots=True)
class Count:
    """Replicas that run, and those that could start now; `why` says what the next one lacks, and when it could start."""

    running: int
    startable: int
    why: str = ""

    @property
    def room(self) -> int:
        """Return how many replicas fit, including the running ones."""
        return self.running + self.startable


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
    autoscaler would take it back at once. Where replicas come and go all the time, it counts so, but never twice.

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
        return Count(len(before), MOST, "it asks for no device of Muster's")
    least = min(counted, key=lambda gang: int(gang["now"]))
    refusal = (least["refusal"] or {}).get("text", "")
    return Count(len(before), int(least["now"]), refusal)


async def _running(
    asked: scheduler_client.Scheduler, workload: scaled_workloads.Reference, members: frozenset[str] | None
) -> frozenset[str]:
    """Return the replicas that have their devices, by the names of their gangs.

    Gangs that wait are not asked for: a long queue would push replicas off the list, and an autoscaler would end them.

    Raises
    ------
    Unreachable
    Refused
        Even so there are more than are listed.
    """
    held: list[dict[str, Any]] = []
    for state in HELD:
        answer = await asked.ask("/explain/gangs", namespace=workload.namespace, state=state, limit=str(LISTED))
        if answer["total"] > len(answer["gangs"]):
            raise scheduler_client.Refused(
                f"namespace {workload.namespace} has {answer['total']} gangs, too many to count"
            )
        held += filter(workload.has, answer["gangs"])
    return frozenset(gang["name"] for gang in held if members is None or gang["owner"] in members)
