"""Clusters that have the machine in short turns, each with a clock that runs only in its own turns.

A shared machine changes its speed by a factor of two within seconds. Two bursts one after the other then differ by a
third for no reason. Bursts that take turns meet the same speeds, and neither takes processor time from the other.
"""

import asyncio
import contextlib
import itertools
import signal
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass

from tests.testbed.machine import process

TURN_S = 0.25
"""Far below every lease and time limit of the programs, and far above what the change of turn costs."""


@dataclass(slots=True, eq=False)
class Side:
    """The programs of one cluster."""

    parts: process.Group
    _paused_s: float = 0.0
    _paused_at: float | None = None

    def now(self) -> float:
        """Return the time without the turns of others."""
        return (time.monotonic() if self._paused_at is None else self._paused_at) - self._paused_s

    def pause(self) -> None:
        self._signal(signal.SIGSTOP)
        self._paused_at = time.monotonic()

    def resume(self) -> None:
        if self._paused_at is not None:
            self._paused_s, self._paused_at = self._paused_s + time.monotonic() - self._paused_at, None
            self._signal(signal.SIGCONT)

    def _signal(self, number: signal.Signals) -> None:
        for part in self.parts.parts.values():
            part.popen.send_signal(number)


@contextlib.asynccontextmanager
async def taken(sides: Sequence[Side]) -> AsyncIterator[None]:
    """Let one side run at a time; afterwards all run again."""
    for side in sides:
        side.pause()
    changing = asyncio.create_task(_change(sides))
    try:
        yield
    finally:
        changing.cancel()
        for side in sides:
            side.resume()


async def _change(sides: Sequence[Side]) -> None:
    for side in itertools.cycle(sides):
        side.resume()
        await asyncio.sleep(TURN_S)
        side.pause()
