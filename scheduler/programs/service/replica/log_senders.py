"""Sends a replica's decision logs to the observer, whose volume outlives the replica's pod.

The logs travel through the API server's port-forward, which authorises and encrypts them. Scheduling never waits for
this: the sender only reads the files that the journal has written.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from http import HTTPStatus
from pathlib import Path

import msgspec
import structlog

from scheduler.common.apiserver import client, errors, port_forwards
from scheduler.programs.installation import observer_findings
from scheduler.record import journals, log_copies

INTERVAL_S = 5.0
"""The time between two sends. The loss of the leader's node loses the decisions of about this long."""

SHUTDOWN_WAIT_S = 150.0
"""How long a terminating replica waits for an observer that restarts too. The pod's grace period must be longer."""

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class ObserverClient:
    """Sends requests to the observer's pod through the API server's port-forward."""

    api: client.Client
    namespace: str
    _pod: str = ""
    _is_current: bool = False

    @property
    def has_seen_observer_running(self) -> bool:
        """Whether this replica has ever seen an observer running."""
        return bool(self._pod)

    async def discover_observer_pod(self) -> None:
        """Look for the running pod, unless it is known. Raise `Broken` if there has never been one.

        Without a running pod the last one is tried, because the response shows whether the permission was withdrawn.
        """
        if not self._is_current:
            pods = await observer_findings.pods(self.api, self.namespace)
            if pods and observer_findings.phase(pods[0]) == "Running":
                self._pod, self._is_current = pods[0]["metadata"]["name"], True
        if not self._pod:
            raise port_forwards.Broken(f"no observer is running in namespace {self.namespace}")

    async def post_log_batch(self, body: bytes) -> bytes:
        """Send an encoded batch, and return the response."""
        await self.discover_observer_pod()
        port, path = observer_findings.RECORD_PORT, observer_findings.DECISIONS_PATH
        try:
            return await port_forwards.request(self.api, self.namespace, self._pod, port, path, body)
        except errors.FAILED:
            self._is_current = False
            raise


@dataclass(slots=True, eq=False)
class LogSender:
    """Sends the new lines of the logs in `folder`.

    `refused` is called for each log that the observer has no space for.
    """

    folder: Path
    post: Callable[[bytes], Awaitable[bytes]]
    refused: Callable[[], None]
    _sent: dict[str, log_copies.Position | None] = field(default_factory=dict)  # None once a log is refused
    _finished: set[str] = field(default_factory=set)

    async def send_new_log_lines(self) -> None:
        """Send until the observer has everything, the oldest log first."""
        terms = await asyncio.to_thread(lambda: journals.terms(self.folder) if self.folder.is_dir() else [])
        for term in terms:
            if term not in self._finished:
                await self._send_log_of_term(term)
        self._finished = set(terms[:-2])  # The thread of the log before the newest may still be writing.

    async def _send_log_of_term(self, term: str) -> None:
        """Send the unsent lines of the decision log of one leadership term. Give up on it if the observer's disk is full."""
        while (start := self._sent.get(term, log_copies.Position())) is not None:
            try:
                batch = await asyncio.to_thread(log_copies.read_next_batch, self.folder, term, start)
            except FileNotFoundError:  # A log that was deleted in part must not hold up the later ones.
                return
            if batch.end_position == start:
                return
            try:
                answer = await self.post(await asyncio.to_thread(log_copies.encode_batch, batch))
                self._sent[term] = msgspec.json.decode(answer, type=log_copies.Position)
            except errors.ApiError as error:
                if error.status != HTTPStatus.INSUFFICIENT_STORAGE:
                    raise
                log.error("the observer has no room for a decision log", term=term, remedy="raise record.size")
                self._sent[term] = None
                self.refused()


SEND_ERRORS = (*errors.FAILED, ValueError, msgspec.MsgspecError)


@contextlib.asynccontextmanager
async def send_logs_in_background(
    observer: ObserverClient, folder: Path, on_observer_disk_full: Callable[[], None]
) -> AsyncIterator[None]:
    """Send the logs regularly while the context is open, and the rest of them when it closes."""
    sender = LogSender(folder, observer.post_log_batch, on_observer_disk_full)
    regular = asyncio.create_task(_send_logs_periodically(observer, sender), name="decision log sender")
    try:
        yield
    finally:
        regular.cancel()
        await asyncio.wait([regular])
    await _flush_logs_at_shutdown(observer, sender)


async def _send_logs_periodically(observer: ObserverClient, sender: LogSender) -> None:
    """Send new decision log lines to the observer every `INTERVAL_S`, forever. Warn once for each run of failures."""
    failing = False
    while True:
        try:
            await (
                observer.discover_observer_pod()
            )  # Also as a standby, which may come to lead while an upgrade restarts the observer.
            await sender.send_new_log_lines()
            failing = False
        except SEND_ERRORS as error:
            if not failing:
                log.warning("the decision log is not reaching the observer; retrying", problem=_describe_error(error))
            failing = True
        await asyncio.sleep(INTERVAL_S)


async def _flush_logs_at_shutdown(observer: ObserverClient, sender: LogSender) -> None:
    """Send the last decisions. Do not wait for an observer that never ran, or that has been uninstalled."""
    deadline = time.monotonic() + SHUTDOWN_WAIT_S
    while True:
        try:
            return await asyncio.wait_for(sender.send_new_log_lines(), deadline - time.monotonic())
        except SEND_ERRORS as error:
            is_removed = isinstance(error, errors.ApiError) and error.status in (401, 403)
            if is_removed or not observer.has_seen_observer_running or time.monotonic() >= deadline:
                log.error("the last decisions have not reached the observer", problem=_describe_error(error))
                return None
        await asyncio.sleep(INTERVAL_S / 5)


def _describe_error(error: Exception) -> str:
    return str(error) or type(error).__name__
