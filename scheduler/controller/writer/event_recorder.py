"""Writes Kubernetes Events in the background. Callers never wait, and failures never affect scheduling."""

import asyncio
import collections
import contextlib
import time
from collections.abc import Callable

import aiohttp
import structlog

from scheduler.common.apiserver import backoffs, client, errors, paths
from scheduler.controller.writer import kubernetes_events, start_bursts

QUEUE = 1024
"""The maximum number of queued Events. Further Events are dropped and counted."""

TRIES = 4
PAUSES = backoffs.Backoff(0.5, 2.0)
"""The back-off between attempts to write an Event."""

ANSWER_S = 5.0
"""The timeout for one attempt to write an Event."""

ADVICE = frozenset({kubernetes_events.Reason.EVICTIONS_COUNT, kubernetes_events.Reason.QUOTA_NOT_APPLIED})
"""Warnings that can come with every start, and stay true."""

log = structlog.get_logger()


class EventRecorder:
    """Queues Kubernetes Events and writes them in the background.

    Warnings go first, because behind the Events of many starts they would be obsolete on arrival. Other Events, and
    the advice that comes with a start, wait for the end of a `burst` of starts unless the queue is half full.

    Parameters
    ----------
    instance : str
        The reporting instance, which is the name of this replica's pod.

    Attributes
    ----------
    written : int
        The number of successful writes, of new Events and of series updates.
    dropped : Counter
        Dropped Events by cause: ``queue`` (full), ``api`` (refused, or no response in `TRIES` attempts) and ``gone``
        (namespace deleted). Rate-limited Events are counted in ``ledger.dropped``.
    """

    def __init__(
        self,
        api: client.Client,
        instance: str,
        ledger: kubernetes_events.Ledger | None = None,
        clock: Callable[[], float] = time.time,
        limit: int = QUEUE,
        burst: start_bursts.StartBurst | None = None,
    ) -> None:
        self.api, self.instance, self.clock, self.limit = api, instance, clock, limit
        self.ledger = ledger or kubernetes_events.Ledger()
        self.burst = burst or start_bursts.StartBurst()
        self.written = 0
        self.dropped: collections.Counter[str] = collections.Counter()
        self._queue: dict[str, kubernetes_events.Series] = {}
        self._warnings: collections.deque[str] = collections.deque()
        self._wake = asyncio.Event()
        self._hurry = asyncio.Event()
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
        if series.name not in self._queue and reason.severity == "Warning" and reason not in ADVICE:
            self._warnings.append(series.name)
        self._queue[series.name] = series  # this replaces a queued version with a lower count
        self._idle.clear()
        self._wake.set()
        if not self._may_wait():
            self._hurry.set()

    def _may_wait(self) -> bool:
        return not self._warnings and len(self._queue) < self.limit // 2

    async def run(self) -> None:
        """Write queued Events, warnings first, until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._queue:
                if self._may_wait():
                    self._hurry.clear()
                    await self.burst.wait(self._hurry, self.clock() - next(iter(self._queue.values())).first)
                name = self._warnings.popleft() if self._warnings else next(iter(self._queue))
                await self._write(self._queue.pop(name))
            self._idle.set()

    async def flush(self, timeout_s: float) -> None:
        """Wait until all queued Events are written or dropped, or raise `TimeoutError`. `run` must be running."""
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
        """Update an Event's series count, or create the Event if it is new or has expired."""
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
