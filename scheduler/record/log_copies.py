"""Copies a growing decision log from one folder to another, in batches that may be repeated or lost.

The copy of a log is always a prefix of the original that can be replayed: it has only complete lines, and every
topology that they refer to. It may be divided into files differently from the original.
"""

import errno
import gzip
import os
import shutil
import threading
import zlib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated

import msgspec

from scheduler.common import files
from scheduler.record import journals

BATCH_BYTES = 4 << 20
"""A batch ends with the line or topology that exceeds this size."""

MAX_DECODED_BYTES = 128 << 20
"""The size above which `decode_batch` refuses a batch."""

Term = Annotated[str, msgspec.Meta(pattern=r"^[0-9A-Za-z][-._0-9A-Za-z]*\Z")]
type Digest = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{32}\Z")]
type Count = Annotated[int, msgspec.Meta(ge=0)]


class Position(msgspec.Struct, frozen=True):
    """A position in a log: the number of topologies (`fleets`) and the bytes of lines (`offset`) that precede it."""

    fleets: Count = 0
    offset: Count = 0


class Batch(msgspec.Struct, frozen=True):
    """The part of a leadership term's log that follows `start`: compressed topologies with their digests, and lines."""

    term: Term
    start: Position
    fleets: tuple[tuple[Digest, bytes], ...] = ()
    lines: bytes = b""

    @property
    def end_position(self) -> Position:
        """The position after the batch."""
        return Position(self.start.fleets + len(self.fleets), self.start.offset + len(self.lines))


def encode_batch(batch: Batch) -> bytes:
    """Return a batch as compressed MessagePack."""
    return zlib.compress(msgspec.msgpack.encode(batch), 1)


def decode_batch(data: bytes) -> Batch:
    """Decode the result of `encode_batch`. Raise `ValueError` for any other data."""
    try:
        return msgspec.msgpack.decode(zlib.decompressobj().decompress(data, MAX_DECODED_BYTES), type=Batch)
    except (zlib.error, msgspec.MsgspecError) as error:
        raise ValueError(f"not a part of a decision log: {error}") from error


def read_next_batch(folder: Path, term: str, start: Position) -> Batch:
    """Return the next batch of a log, which is empty at its end. Raise `FileNotFoundError` if the log is being deleted."""
    # The lines come first, because the log lists each topology before it writes a line that names it.
    lines = _read_complete_lines(folder, term, start.offset)
    fleets: list[tuple[str, bytes]] = []
    size = 0
    for name in _read_topology_digests(folder, term)[start.fleets :]:
        if size > BATCH_BYTES:
            return Batch(term, start, tuple(fleets))
        fleets.append((name, journals.packed_path(folder, name).read_bytes()))
        size += len(fleets[-1][1])
    return Batch(term, start, tuple(fleets), lines)


def _read_complete_lines(folder: Path, term: str, offset: int) -> bytes:
    """Return about `BATCH_BYTES` of a log's complete lines, starting at the byte `offset`."""
    for path in journals.parts(folder, term):
        if offset < (size := _uncompressed_size(path)):
            with journals.open_part(path) as file:
                file.seek(offset)
                return b"".join(line for line in file.readlines(BATCH_BYTES) if line.endswith(b"\n"))
        offset -= size
    return b""


def _uncompressed_size(part: Path) -> int:
    """Return the uncompressed size of a part of a log. A gzip file ends with that number."""
    if part.suffix != journals.COMPRESSED:
        return part.stat().st_size
    with part.open("rb") as file:
        file.seek(-4, os.SEEK_END)
        return int.from_bytes(file.read(), "little")


def _read_topology_digests(folder: Path, term: str) -> list[str]:
    """Return the digests of the topologies that a log refers to, in the order in which it listed them."""
    path = journals.names_path(folder, term)
    return path.read_text().split("\n")[:-1] if path.exists() else []


class OutOfSpace(OSError):
    """A log can't grow, although all older logs have been deleted."""


@dataclass(slots=True, eq=False)
class CopiedLogFolder:
    """A folder of copied logs. Its methods may be called from several threads, and raise `OSError`.

    Parameters
    ----------
    most_bytes : int or None
        The size limit. To stay below it, logs are first compressed, and then the oldest are deleted.
    spare_bytes : int
        How much of the volume a collection with a limit leaves free.
    """

    folder: Path
    most_bytes: int | None = None
    spare_bytes: int = 0
    _unchecked_free_bytes: int = field(
        default=0, init=False
    )  # How much may be added before the folder is measured again.
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)

    def list_terms_with_logs(self) -> list[str]:
        """Return the leadership terms that have a decision log, oldest first."""
        return journals.terms(self.folder) if self.folder.is_dir() else []

    def read_next_batch(self, term: str, start: Position) -> Batch:
        """Return the next batch of a log."""
        with self._lock:
            return read_next_batch(self.folder, term, start)

    def append_batch(self, batch: Batch) -> Position:
        """Durably append a batch if it starts where the copy of its log ends, and return where the copy then ends."""
        with self._lock:
            files.make_folder(self.folder)
            self._truncate_incomplete_lines(batch.term)
            end = self._end_position(batch.term)
            if batch.start != end or batch.end_position == end:
                return end
            names = "".join(f"{name}\n" for name, _ in batch.fleets).encode()
            self._reserve_disk_space(
                batch, len(names) + sum(len(packed) for _, packed in batch.fleets) + len(batch.lines)
            )
            fleets = {journals.packed_path(self.folder, name): packed for name, packed in batch.fleets}
            files.replace_all({path: packed for path, packed in fleets.items() if not path.exists()})
            _append_and_fsync(journals.names_path(self.folder, batch.term), names)
            _append_and_fsync(self._file_to_append_to(batch.term), batch.lines)
            return batch.end_position

    def _truncate_incomplete_lines(self, term: str) -> None:
        """Remove the incomplete last lines that a crash or a full volume has left in the files of a log."""
        parts = journals.parts(self.folder, term)
        for path in (journals.names_path(self.folder, term), *parts[-1:]):
            if path.exists() and path.suffix != journals.COMPRESSED:
                _truncate_incomplete_line(path)

    def _end_position(self, term: str) -> Position:
        """Return the position at which the copy of a log ends."""
        return Position(
            len(_read_topology_digests(self.folder, term)),
            sum(map(_uncompressed_size, journals.parts(self.folder, term))),
        )

    def _file_to_append_to(self, term: str) -> Path:
        """Return the path of a log's last file or, if that is compressed or full, the path of the next one."""
        parts = journals.parts(self.folder, term)
        if parts and parts[-1].suffix != journals.COMPRESSED and _uncompressed_size(parts[-1]) <= journals.PART_BYTES:
            return parts[-1]
        return journals.part_path(self.folder, term, len(parts) + 1)

    def _reserve_disk_space(self, batch: Batch, size: int) -> None:
        """Reserve `size` bytes for a batch, compressing and deleting logs if necessary.

        Raise `OutOfSpace` if that fails.
        """
        if self.most_bytes is None:
            return
        if size > self._unchecked_free_bytes or batch.start == Position():
            for pattern in ("decisions-*", "fleet-*"):
                files.remove_temporaries(self.folder, pattern)
            used = journals.size(self.folder, self.list_terms_with_logs())
            limit = wanted = min(self.most_bytes, used + shutil.disk_usage(self.folder).free - self.spare_bytes)
            if used + size > limit:
                self._compress_all_logs()
                wanted = limit * 3 // 4  # Otherwise ever smaller parts would be compressed.
            kept = journals.clean(self.folder, journals.KEEP_TERMS, wanted - size, batch.term, keeps_newer=True)
            self._unchecked_free_bytes = min(limit - kept, size + journals.PART_BYTES)
        if size > self._unchecked_free_bytes:
            raise OutOfSpace(errno.ENOSPC, f"the log {batch.term} does not fit on the volume")
        self._unchecked_free_bytes -= size

    def _compress_all_logs(self) -> None:
        for path in sorted(self.folder.glob("decisions-*.jsonl")):
            _truncate_incomplete_line(path)
            with (
                files.replacing(path.with_name(path.name + journals.COMPRESSED)) as fresh,
                path.open("rb") as plain,
                gzip.open(fresh, "wb", compresslevel=4) as packed,
            ):
                shutil.copyfileobj(plain, packed)
            path.unlink()


def _truncate_incomplete_line(path: Path) -> None:
    with path.open("rb+") as file:
        file.seek(max(0, path.stat().st_size - 1))
        if file.read() not in (b"", b"\n"):
            file.seek(0)
            file.truncate(sum(len(line) for line in file if line.endswith(b"\n")))


def _append_and_fsync(path: Path, data: bytes) -> None:
    if data:
        is_new = not path.exists()
        with path.open("ab") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        if is_new:
            files.sync_folder(path.parent)
