"""Write-ahead files for audit records. Each process appends to its own before it answers a request.

A record is on the disk when `Journal.append` returns. All records that wait share one write and one flush. The event loop
waits for it: every answer needs a flush anyway, and handing batches to a thread took more processor time than they do.

A journal that is not `durable` leaves the flush to the keeper: its records survive the death of every process, but a power cut
takes those of the last second along.
"""

import asyncio
import contextlib
import fcntl
import math
import os
import secrets
import tempfile
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from muster_gateway.audit import frames, records
from scheduler.common import files

FOLDER = "journals"
SUFFIX = ".journal"
LIMIT = 64 << 20
"""Bytes after which a journal goes on in a new file, so that the old one can be removed."""


ROOM = 1 << 20
"""Zeros that a durable journal writes ahead of its records. What is written over them changes no length, so its flush waits for
these bytes alone, not for the journal of the file system, where all other files of the disk stand too."""

type Written = Callable[[OSError | None], None]
"""Called when a record is on the disk, or with the error for which it may be lost."""


@dataclass(slots=True)
class _Batch:
    frames: list[bytes] = field(default_factory=list)
    written: list[Written] = field(default_factory=list)
    is_due: bool = False
    timer: asyncio.TimerHandle | None = None
    deadline: float = math.inf

    def write_within(self, within_s: float, write: Callable[[], None]) -> None:
        """Start a timer for `write`, unless the batch will be written by then anyway."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + within_s
        if not self.is_due and deadline < self.deadline:
            self.cancel_timer()
            self.timer, self.deadline = loop.call_later(within_s, write), deadline

    def cancel_timer(self) -> None:
        if self.timer is not None:
            self.timer.cancel()


class Journal:
    """The journal of one process; all its records come from one event loop."""

    def __init__(self, folder: Path, worker_name: str, durable: bool) -> None:
        self._folder = folder
        self._name = f"{worker_name}.{secrets.token_hex(8)}"
        self._files = 0
        self._durable = durable
        self._descriptor = -1
        self._size = 0
        self._room = 0
        self._waiting = _Batch()
        self._closed = False
        self._has_failed = False

    @classmethod
    def open(cls, folder: Path, worker_name: str, *, durable: bool = True) -> Journal:
        """Begin a journal in the folder of an audit log.

        Parameters
        ----------
        worker_name : str
            For people. Two processes may have the same, also one after the other.
        durable : bool
            Whether records survive a power cut too from the moment in which `append` returns.
        """
        if not worker_name or worker_name.startswith(".") or "/" in worker_name:
            raise ValueError(f"{worker_name!r} can't be the name of a file")
        journal = cls(folder / FOLDER, worker_name, durable)
        files.make_folder(journal._folder)
        journal._begin_file()
        return journal

    async def append(self, record: Mapping[str, Any]) -> None:
        """Write a record; it is on the disk when this returns.

        Raises
        ------
        OSError
            The record may be lost. Later ones are tried again.
        """
        await self.append_all((record,))

    async def append_all(self, several: Iterable[Mapping[str, Any]], within_s: float = 0.0) -> None:
        """Write records at once, as `append` does one; for `within_s` they wait for a flush that other records need."""
        ended = asyncio.get_running_loop().create_future()

        def written(error: OSError | None) -> None:
            if ended.done():  # who waited has given up
                return
            if error is None:
                ended.set_result(None)
            else:
                ended.set_exception(error)

        self._put(b"".join(frames.encode(records.encode(record)) for record in several), written, within_s)
        await ended

    def write(self, record: Mapping[str, Any], written: Written) -> None:
        """Write a record as `append` does, for callers who have no task that could wait."""
        self._put(frames.encode(records.encode(record)), written, 0.0)

    def _put(self, frame: bytes, written: Written, within_s: float) -> None:
        if self._closed:
            raise ValueError("the journal is closed")
        self._waiting.frames.append(frame)
        self._waiting.written.append(written)
        if within_s:
            self._waiting.write_within(within_s, self._write_waiting)
        elif not self._waiting.is_due:
            self._waiting.is_due = True
            asyncio.get_running_loop().call_soon(self._write_waiting)  # with all records of this turn of the loop

    def problem(self) -> str:
        """Return why records can't be written, or "". After a failure it tests the disk, since no more records may come."""
        if self._has_failed:
            try:
                with tempfile.TemporaryFile(dir=self._folder, prefix=".") as trial:
                    files.write_all(trial.fileno(), bytes(2 * ROOM))
                    os.fdatasync(trial.fileno())
            except OSError as error:
                return error.strerror or str(error)
            self._has_failed = False
        return ""

    def close(self) -> None:
        """Write what waits and give the file to the keeper."""
        if not self._closed:
            self._closed = True
            self._write_waiting()
            self._end_file()

    def _write_waiting(self) -> None:
        batch, self._waiting = self._waiting, _Batch()
        batch.cancel_timer()
        if not batch.frames:  # an earlier call took them along
            return
        error: OSError | None = None
        try:
            self._write_now(b"".join(batch.frames))
        except OSError as problem:
            error = problem
        self._has_failed = error is not None
        for written in batch.written:
            try:
                written(error)
            except Exception as defect:  # of one caller; the others still hear of their records
                failure = {"message": "a record's writer has failed", "exception": defect}
                asyncio.get_running_loop().call_exception_handler(failure)

    def _write_now(self, data: bytes) -> None:
        if self._descriptor < 0:
            self._begin_file()
        try:
            if self._durable and self._size + len(data) > self._room:
                self._make_room(len(data))
            files.write_all(self._descriptor, data)
            if self._durable:
                os.fdatasync(self._descriptor)
        except OSError:  # nothing more is written to the file: what it holds is not known
            self._let_go()
            raise
        self._size += len(data)
        if self._size >= LIMIT:
            self._end_file()

    def _make_room(self, length: int) -> None:
        """Write zeros for so many bytes and some more."""
        self._room = self._size + length + ROOM
        files.write_all(self._descriptor, bytes(length + ROOM))
        os.lseek(self._descriptor, self._size, os.SEEK_SET)

    def _begin_file(self) -> None:
        """Make the next file; it has its name only once it is locked, since the keeper removes files without a lock."""
        self._files += 1
        name = f"{self._name}.{self._files:06}{SUFFIX}"
        fresh = self._folder / f".{name}"
        descriptor = os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            fresh.rename(self._folder / name)
            files.sync_folder(self._folder)
        except OSError:
            os.close(descriptor)
            fresh.unlink(missing_ok=True)
            raise
        self._descriptor, self._size, self._room = descriptor, 0, 0

    def _end_file(self) -> None:
        """Give the file to the keeper, without the zeros behind its records."""
        if self._room and self._descriptor >= 0:
            with contextlib.suppress(OSError):
                os.ftruncate(self._descriptor, self._size)
        self._let_go()

    def _let_go(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
