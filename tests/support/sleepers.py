"""Time that goes on only while all tasks of a test sleep, so that no load on the machine changes what happens."""

import asyncio
import heapq
import itertools
from collections.abc import Coroutine
from typing import Any


class VirtualTime:
    """A clock with its own `sleep`. The test itself counts as busy, except while it sleeps or waits for a task.

    Who wakes somebody else hands its own place among the busy over, so that time stands still until that one has resumed.
    """

    def __init__(self) -> None:
        self.now = 0.0
        self._busy = 1
        self._sleeping: list[tuple[float, int, asyncio.Future[None]]] = []
        self._awaited: set[asyncio.Task[Any]] = set()
        self._numbers = itertools.count()

    def clock(self) -> float:
        return self.now

    async def sleep(self, seconds: float) -> None:
        """Sleep in this time."""
        woken = asyncio.get_running_loop().create_future()
        heapq.heappush(self._sleeping, (self.now + seconds, next(self._numbers), woken))
        self._rest()
        try:
            await woken
        except asyncio.CancelledError:
            self._busy += woken.cancelled()
            raise

    def start[Result](self, job: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
        """Run something beside the test."""
        self._busy += 1

        async def run() -> Result:
            try:
                return await job
            finally:
                task = asyncio.current_task()
                if task in self._awaited:
                    self._awaited.discard(task)
                else:
                    self._rest()

        return asyncio.create_task(run())

    async def until[Result](self, task: asyncio.Task[Result]) -> Result:
        """Let time go on until a task that was started here has ended."""
        self._awaited.add(task)
        self._rest()
        try:
            return await task
        finally:
            if task in self._awaited:
                self._awaited.discard(task)
                self._busy += 1

    def _rest(self) -> None:
        self._busy -= 1
        asyncio.get_running_loop().call_soon(self._go_on)

    def _go_on(self) -> None:
        """Wake the next sleeper if nothing is busy."""
        while self._sleeping and not self._busy:
            due, _, woken = heapq.heappop(self._sleeping)
            if not woken.done():
                self.now = max(self.now, due)
                self._busy += 1
                woken.set_result(None)
