"""Bounds the time that one request of the explain API takes, on the event loop and in a thread."""

import asyncio
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from scheduler.common import bad_input

ON_LOOP_S = 0.5
"""The processor time for deriving a manifest's gangs, during which the event loop does nothing else."""

IN_THREAD_S = 20.0
"""The time for the search of a what-if, a capacity query or a policy preview. `kubectl muster` waits for 30 s."""

SLICE_S = 0.01
"""The processor time after which interruptible work lets the event loop serve others."""


@dataclass(slots=True)
class TimeBudget:
    """A limit on the time from now on. The work calls `check` between its steps."""

    limit_s: float
    remedy: str
    clock: Callable[[], float] = time.monotonic
    _began: float = field(init=False)

    def __post_init__(self) -> None:
        self._began = self.clock()

    def check(self) -> None:
        """Raise `BadInput` if the time is up."""
        if self.clock() - self._began >= self.limit_s:
            raise bad_input.BadInput(
                f"needs more than {self.limit_s:g} s of the scheduler's time", file="the request", remedy=self.remedy
            )


def for_reading() -> TimeBudget:
    """Start the budget for deriving a manifest's gangs on the event loop."""
    return TimeBudget(ON_LOOP_S, "send fewer workloads at a time", time.thread_time)


def for_searching() -> TimeBudget:
    """Start the budget of a thread that searches for the placements of a manifest's gangs."""
    return TimeBudget(IN_THREAD_S, "send fewer or smaller workloads at a time")


async def in_slices(steps: Iterable[None]) -> None:
    """Run a generator on the event loop, and let other tasks run in between."""
    began = time.thread_time()
    for _ in steps:
        if time.thread_time() - began >= SLICE_S:
            await asyncio.sleep(0)
            began = time.thread_time()
