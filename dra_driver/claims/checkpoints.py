"""The checkpoint file, which stores the prepared claims. It is replaced atomically, and two driver instances can share it.

During an upgrade the kubelet may prepare through one instance and unprepare through the other. So the truth is on disk:
every change reads the file under a lock, and changes that wait for one write go to disk together.
"""

import asyncio
import contextlib
import hashlib
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import msgspec
import orjson

from dra_driver import faultpoint
from dra_driver.claims import prepared_claims
from scheduler.common import files

VERSION = 1
MAX_BYTES = 16 * 1024 * 1024  # a node holds a few hundred claims of a few kilobytes
ABANDONED_S = 60.0

type Change = Callable[[prepared_claims.Checkpoint], prepared_claims.Checkpoint]
type _Signature = tuple[int, int, int]


class CheckpointError(ValueError):
    """The checkpoint file is corrupt or unreadable for this version. The message names the file."""


class VersionError(CheckpointError):
    """The file is of another version; a newer driver may be writing it."""


@dataclass(frozen=True, slots=True)
class _File:
    """The document on disk; the checksum is over the exact bytes of the contents."""

    version: int
    checksum: str
    contents: msgspec.Raw


def encode(checkpoint: prepared_claims.Checkpoint) -> bytes:
    """Return the bytes of a checkpoint file."""
    contents = msgspec.json.encode(checkpoint)
    return b'{"version":%d,"checksum":"%s","contents":%s}\n' % (VERSION, _checksum(contents).encode(), contents)


def decode(data: bytes, path: Path) -> prepared_claims.Checkpoint:
    """Read the bytes of a checkpoint file.

    Raises
    ------
    CheckpointError
    """
    try:
        document = msgspec.json.decode(data, type=_File)
        if document.version != VERSION:
            raise VersionError(f"{path}: version {document.version}, this driver reads version {VERSION}")
        contents = bytes(document.contents)
        if _checksum(contents) != document.checksum:
            raise CheckpointError(f"{path}: the checksum does not fit the contents")
        return msgspec.json.decode(contents, type=prepared_claims.Checkpoint)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise CheckpointError(f"{path}: {error}") from error


def _checksum(contents: bytes) -> str:
    return hashlib.sha256(contents).hexdigest()


def boot_id(root: Path) -> str:
    """Return the identity of this boot of the node."""
    return (root / "proc/sys/kernel/random/boot_id").read_text().strip()


def replace_file(path: Path, data: bytes, point: str, *, durable: bool = True, mode: int = 0o600) -> None:
    """Replace a file atomically, with a fault point just before the new contents take effect."""
    with files.replacing(path, mode=mode, durable=durable) as temporary:
        files.write(temporary, data)
        faultpoint.reach(f"{point}-temporary-written")


def remove_abandoned(folder: Path, pattern: str) -> None:
    """Remove temporary files of `replace_file` that a crash left; another instance may be writing a younger one."""
    for path in folder.glob(pattern):
        with contextlib.suppress(FileNotFoundError):
            if time.time() - path.stat().st_mtime > ABANDONED_S:
                path.unlink()


@dataclass(slots=True)
class _Waiting:
    """A change on its way to the disk."""

    change: Change
    done: asyncio.Future[prepared_claims.Checkpoint]


class Store:
    """Reads and updates the checkpoint file in the driver's folder.

    `change` is the only way to alter it. The file is read again whenever another instance replaced it.

    Attributes
    ----------
    expected : bool
        The file was there, or must have been: that it is missing means that records are lost, not that there are none.
    """

    def __init__(self, folder: Path) -> None:
        self.path = folder / "checkpoint.json"
        self._lock_path = folder / "checkpoint.lock"
        # One attribute, set in one step: both the loop and the writing thread use it.
        self._seen: tuple[_Signature | None, prepared_claims.Checkpoint] = (None, prepared_claims.Checkpoint())
        self._queue: list[_Waiting] = []
        self._writer: asyncio.Task[None] | None = None
        self.expected = False
        self.writes = 0

    def read(self) -> prepared_claims.Checkpoint:
        """Return what is on disk; a file that was never written is an empty checkpoint, one that is gone is an error.

        Raises
        ------
        CheckpointError
        OSError
        """
        try:
            signature = self._signature()
        except FileNotFoundError:
            if self.expected:
                raise CheckpointError(f"{self.path}: the file is gone") from None
            return prepared_claims.Checkpoint()
        self.expected = True
        known, checkpoint = self._seen
        if signature != known:
            if signature[1] > MAX_BYTES:
                raise CheckpointError(f"{self.path}: {signature[1]} bytes, at most {MAX_BYTES} are expected")
            checkpoint = decode(self.path.read_bytes(), self.path)
            self._seen = signature, checkpoint
        return checkpoint

    def _signature(self) -> _Signature:
        """Each version is another file, renamed into place: inode number, size and time differ from the last."""
        status = self.path.stat()
        return status.st_ino, status.st_size, status.st_mtime_ns

    async def change(self, change: Change) -> prepared_claims.Checkpoint:
        """Apply a change to what is on disk and return once the result is there.

        What the change raises is raised here and leaves the file as it was. Changes that are asked for while a write
        is under way share the next write.
        """
        waiting = _Waiting(change, asyncio.get_running_loop().create_future())
        self._queue.append(waiting)
        if self._writer is None or self._writer.done():
            self._writer = asyncio.create_task(self._drain())
        return await asyncio.shield(waiting.done)

    async def settle(self) -> None:
        """Wait until all changes are on disk."""
        while self._writer is not None and not self._writer.done():
            await asyncio.wait([self._writer])

    async def _drain(self) -> None:
        try:
            while self._queue:
                batch, self._queue = self._queue, []
                await asyncio.to_thread(self._write, batch, asyncio.get_running_loop())
        except BaseException as error:  # what was asked for meanwhile is not written
            while self._queue:
                _fail(self._queue.pop().done, error)
            raise

    def _write(self, batch: list[_Waiting], loop: asyncio.AbstractEventLoop) -> None:
        """Apply a batch under the lock of the file; runs in a thread, since it waits for the disk."""
        try:
            with files.locked(self._lock_path):
                before = self.read()
                after, applied = before, []
                for waiting in batch:
                    try:
                        after = waiting.change(after)
                        applied.append(waiting)
                    except Exception as error:
                        loop.call_soon_threadsafe(_fail, waiting.done, error)
                if after != before:
                    self._put(after)
        except BaseException as error:
            for waiting in batch:
                loop.call_soon_threadsafe(_fail, waiting.done, error)
            if not isinstance(error, Exception):
                raise
            return
        for waiting in applied:
            loop.call_soon_threadsafe(_succeed, waiting.done, after)

    def _put(self, checkpoint: prepared_claims.Checkpoint) -> None:
        replace_file(self.path, encode(checkpoint), "checkpoint")
        self.writes += 1
        self._seen = (self._signature(), checkpoint)
        self.expected = True
        faultpoint.reach("checkpoint-written")

    def set_aside(self, fresh: prepared_claims.Checkpoint) -> Path | None:
        """Put another checkpoint in the place of a file that is damaged or gone; return where the damaged one is kept.

        A crash or a full disk on the way leaves it where it is: a later start must not take the node for an empty one.
        Nothing is done if another instance was faster.
        """
        with files.locked(self._lock_path):
            try:
                self.read()
                return None
            except CheckpointError:
                kept = self._keep()
            try:
                self._put(fresh)
            except OSError:
                if kept is not None:
                    kept.unlink()
                raise
        return kept

    def _keep(self) -> Path | None:
        """Give the file a second name."""
        kept = self.path.with_name(f"{self.path.name}.corrupt-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}")
        kept.unlink(missing_ok=True)
        try:
            os.link(self.path, kept)
        except FileNotFoundError:
            return None
        return kept

    def remove_abandoned(self) -> None:
        """Remove what a crash left half written."""
        remove_abandoned(self.path.parent, f".{self.path.name}.*.tmp")


def _succeed(done: asyncio.Future[prepared_claims.Checkpoint], result: prepared_claims.Checkpoint) -> None:
    if not done.done():
        done.set_result(result)


def _fail(done: asyncio.Future[prepared_claims.Checkpoint], error: BaseException) -> None:
    if not done.done():
        done.set_exception(error)
        done.exception()  # seen: the caller may have been cancelled meanwhile


def show(path: Path) -> bytes:
    """Return a checkpoint file for people, whether or not its checksum fits."""
    return orjson.dumps(orjson.loads(path.read_bytes()), option=orjson.OPT_INDENT_2)
