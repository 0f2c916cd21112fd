"""Writes Events beside the real work: a caller never waits, and no failure here stops anything."""

import asyncio
import collections
import contextlib
import time
from collections.abc import Callable

import aiohttp
import structlog

from scheduler.common.apiserver import backoffs, client, errors, paths
from scheduler.writer import kubernetes_events

QUEUE = 1024
"""Events that wait to be written; further ones are dropped and counted."""

TRIES = 4
PAUSES = backoffs.Backoff(0.5, 2.0)
"""Before an Event is tried again."""

ANSWER_S = 5.0
"""Patience with the server for one try; an Event is not worth more."""

log = structlog.get_logger()


class EventRecorder:
    """The queue of Events and its writer.

    Warnings are written first: behind the Events of many starts they would come when their cause has gone.

    Parameters
    ----------
    instance : str
        Who reports: the name of the pod, so that two replicas can be distinguished.

    Attributes
    ----------
    written : int
        Writes that succeeded, of new Events and of longer series.
    dropped : Counter
        What was left out: ``queue`` (full), ``api`` (refused, or no answer in `TRIES` tries), ``gone`` (its namespace
        is). Those beyond an object's rate are in ``ledger.dropped``.
    """

    def __init__(
        self,
        api: client.Client,
        instance: str,
        ledger: kubernetes_events.Ledger | None = None,
        clock: Callable[[], float] = time.time,
        limit: int = QUEUE,
    ) -> None:
        self.api, self.instance, self.clock, self.limit = api, instance, clock, limit
        self.ledger = ledger or kubernetes_events.Ledger()
        self.written = 0
        self.dropped: collections.Counter[str] = collections.Counter()
        self._queue: dict[str, kubernetes_events.Series] = {}
        self._warnings: collections.deque[str] = collections.deque()
        self._wake = asyncio.Event()
        self._idle = asyncio.Event()
        self._idle.set()

    def record(self, subject: kubernetes_events.Subject, reason: kubernetes_events.Reason, note: str) -> None:
        """Record an Event about an object; returns at once."""
        series = self.ledger.record(subject, reason, note, self.clock())
        if series is None:
            return
        if series.name not in self._queue and len(self._queue) >= self.limit:
            self._drop(series, "queue")
            return
        if series.name not in self._queue and reason.severity == "Warning":
            self._warnings.append(series.name)
        self._queue[series.name] = series  # it replaces a shorter one that still waits
        self._idle.clear()
        self._wake.set()

    async def run(self) -> None:
        """Write until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._queue:
                name = self._warnings.popleft() if self._warnings else next(iter(self._queue))
                await self._write(self._queue.pop(name))
            self._idle.set()

    async def flush(self, timeout_s: float) -> None:
        """Wait until everything recorded so far is written or dropped; `run` has to be running.

        Raises
        ------
        TimeoutError
            Not so soon.
        """
        async with asyncio.timeout(timeout_s):
            await self._idle.wait()

    async def _write(self, series: kubernetes_events.Series) -> None:
        cause = ""
        for attempt in range(TRIES):
            await asyncio.sleep(PAUSES.pause_s(attempt))
            try:
                async with asyncio.timeout(ANSWER_S):
                    await self._send(series)
            except errors.ApiError as error:
                if error.missing or (error.status == 403 and "being terminated" in error.message):
                    self._drop(series, "gone")
                    return
                cause = str(error)
                if not error.passing:
                    break
            except (TimeoutError, aiohttp.ClientError) as error:
                cause = f"{type(error).__name__}: {error}"
            else:
                self.written += 1
                return
        self._drop(series, "api")
        log.warning("event not written", object=series.name, reason=series.reason.word, cause=cause)

    async def _send(self, series: kubernetes_events.Series) -> None:
        """Lengthen the series of an Event, or create it if it is new or the server has forgotten it."""
        place = series.subject.place
        if series.count > 1:
            with contextlib.suppress(errors.NotFound):
                path = paths.of(kubernetes_events.API_VERSION, "events", place, series.name)
                await self.api.patch(path, series.change())
                return
        with contextlib.suppress(errors.AlreadyExists):  # the answer to an earlier try was lost
            await self.api.create(paths.of(kubernetes_events.API_VERSION, "events", place), series.body(self.instance))

    def _drop(self, series: kubernetes_events.Series, why: str) -> None:
        self.dropped[why] += 1
        self.ledger.forget(series)
