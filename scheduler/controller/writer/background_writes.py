"""Runs API writes as background tasks, which end with the leader's term."""

import asyncio
import collections
import functools
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any

import structlog

from scheduler.common.apiserver import errors
from scheduler.controller.writer import (
    fenced_client,
)

AGAIN_S = 5.0
"""The delay before a write is retried after a transient error."""

type Job = Callable[[], Coroutine[Any, Any, None]]

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class BackgroundWrites:
    """The write tasks that are in progress."""

    _tasks: set[asyncio.Task[None]] = field(default_factory=set)

    async def close(self) -> None:
        """Cancel all tasks, and wait until they have ended."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def until_written(self, name: str, job: Job, holds: Callable[[], bool]) -> None:
        """Run a write in the background, retrying transient errors while `holds` returns True."""
        self.later(name, insist(name, job, holds))

    def later(self, name: str, job: Coroutine[Any, Any, None]) -> None:
        """Run a write once in the background, and log a failure."""

        async def run() -> None:
            try:
                await job
            except (*errors.FAILED, fenced_client.Refused, fenced_client.Fenced) as error:
                log.warning("not written", what=name, problem=f"{type(error).__name__}: {error}")

        task = asyncio.create_task(run(), name=name)
        task.add_done_callback(lambda _: job.close())  # A task that is cancelled before it starts never awaits its job.
        self.keep(task)

    def keep(self, task: asyncio.Task[None]) -> None:
        """Hold a task until it ends. Losing the leadership is a normal end, and any other exception is a defect."""
        self._tasks.add(task)
        task.add_done_callback(self._drop)

    def _drop(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if isinstance(error, fenced_client.Fenced):
            log.info("a write is left to the next leader", task=task.get_name(), because=str(error))
        elif error is not None:
            log.error("a write failed with an internal error", task=task.get_name(), exc_info=error)
            raise error


class LatestWrites:
    """A queue of writes, of which at most `width` run at once. A write replaces a waiting one of the same name."""

    def __init__(self, tasks: BackgroundWrites, width: int) -> None:
        self._tasks = tasks
        self._slots = asyncio.Semaphore(width)  # retries need one too
        self._idle_workers = width
        self._waiting: collections.OrderedDict[str, tuple[Job, Callable[[], bool]]] = collections.OrderedDict()

    def until_written(self, name: str, job: Job, holds: Callable[[], bool]) -> None:
        """Queue a write, as for `BackgroundWrites.until_written`."""
        self._waiting[name] = job, holds
        if self._idle_workers:
            self._idle_workers -= 1
            self._tasks.later("queued writes", self._work())

    async def _work(self) -> None:
        while self._waiting:
            name, (job, holds) = self._waiting.popitem(last=False)
            tried = asyncio.Event()
            self._tasks.until_written(name, functools.partial(self._attempt, job, tried), holds)
            await tried.wait()
        self._idle_workers += 1

    async def _attempt(self, job: Job, tried: asyncio.Event) -> None:
        try:
            async with self._slots:
                await job()
        finally:
            tried.set()


async def insist(name: str, job: Job, holds: Callable[[], bool]) -> None:
    """Run `job`, retrying transient API errors and write conflicts every `AGAIN_S` while `holds` returns True."""
    while True:
        try:
            await job()
            return
        except (*errors.FAILED, fenced_client.Contended) as error:
            if fenced_client.is_permanent_refusal(error):
                raise
            log.warning("not written yet", what=name, problem=f"{type(error).__name__}: {error}")
        await asyncio.sleep(AGAIN_S)
        if not holds():
            return
