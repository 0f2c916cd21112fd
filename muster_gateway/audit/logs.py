"""Reads an audit log from a folder or a bucket."""

import contextlib
import gzip
import hashlib
import itertools
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent import futures
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import orjson

from muster_gateway.audit import checkpoints, records, tiles, trees
from scheduler.common import bad_input

TRIMMED = "trimmed"
"""File with the number of first entries that were deleted here."""

POLICIES = "policies.json"
"""File with the texts of the policies whose entries were deleted."""


class Files(Protocol):
    """Read access to the files of a log.

    Attributes
    ----------
    parallel : int
        Reads that make sense at once.
    """

    name: str
    parallel: int

    def read(self, path: str) -> bytes:
        """Return a file, or raise `FileNotFoundError`."""


class Folder:
    """Files on this machine."""

    parallel = 1

    def __init__(self, path: Path) -> None:
        self.name = str(path)
        self._path = path

    def read(self, path: str) -> bytes:
        """Return a file."""
        return (self._path / path).read_bytes()


@dataclass(frozen=True, slots=True)
class Log:
    """A log up to one of its checkpoints.

    Attributes
    ----------
    first : int
        The first entry that is here, a multiple of 256.
    """

    files: Files
    note: str
    checkpoint: checkpoints.Checkpoint
    first: int = 0

    @classmethod
    def read(cls, files: Files) -> Log:
        """Return the log up to its latest checkpoint."""
        note = files.read(tiles.CHECKPOINT).decode(errors="replace")
        try:
            first = int(files.read(TRIMMED))
        except FileNotFoundError, ValueError:
            first = 0
        try:
            return cls(files, note, checkpoints.read(note), first)
        except checkpoints.CheckpointError as error:
            error.file = f"{files.name}/{tiles.CHECKPOINT}"
            raise

    def width(self, level: int | str, number: int) -> int:
        """Return how many hashes or entries a tile has under this checkpoint."""
        return min(trees.TILE, self.checkpoint.size // tiles.hash_size(level) - number * trees.TILE)

    def tile(self, level: int, number: int) -> list[bytes]:
        """Return the hashes of a tile."""
        return self._part(level, number, tiles.decode_hashes)

    def entries(self, number: int) -> list[bytes]:
        """Return the entries below a tile of level 0."""
        return self._part("entries", number, tiles.decode_entries)

    def is_trimmed(self, number: int) -> bool:
        """Return whether the entries of a tile were deleted on purpose, perhaps since the log was opened."""
        return number * trees.TILE < self.first or number * trees.TILE < Log.read(self.files).first

    def kept_policies(self) -> dict[str, str]:
        """Return the policies whose entries were deleted. The file is not signed, so their digests are computed."""
        try:
            texts = orjson.loads(self.files.read(POLICIES))
            return {hashlib.sha256(text.encode()).hexdigest(): text for text in texts}
        except FileNotFoundError:
            return {}
        except ValueError, TypeError, AttributeError:
            file = f"{self.files.name}/{POLICIES}"
            raise bad_input.BadInput("not a JSON list of texts", file=file, remedy="restore or remove it") from None

    def _remaining(self, number: int) -> list[bytes]:
        try:
            return self.entries(number)
        except FileNotFoundError:
            if self.is_trimmed(number):
                return []
            raise
        except ValueError as error:
            path = tiles.path("entries", number, self.width(0, number))
            raise bad_input.BadInput(str(error), file=f"{self.files.name}/{path}") from None

    def bundles(self, start: int = 0) -> Iterator[tuple[int, list[bytes]]]:
        """Return the entries from about `start` on, 256 at a time, with the index of the first of them."""
        numbers = range(max(start, self.first) // trees.TILE, -(-self.checkpoint.size // trees.TILE))
        return zip((number * trees.TILE for number in numbers), self.each(self._remaining, numbers), strict=True)

    def all(self, start: int = 0) -> Iterator[tuple[int, bytes]]:
        """Return the entries from `start` on that are here, with their indices."""
        for first, entries in self.bundles(start):
            yield from ((index, entry) for index, entry in enumerate(entries, first) if index >= start)

    def each[T](self, read: Callable[[int], T], numbers: Iterable[int]) -> Iterator[T]:
        """Return what is read for each number, in order; reads from afar go on at once."""
        if self.files.parallel == 1:
            yield from map(read, numbers)
            return
        waiting = iter(numbers)
        with futures.ThreadPoolExecutor(self.files.parallel) as pool:
            running = deque(pool.submit(read, number) for number in itertools.islice(waiting, 2 * self.files.parallel))
            while running:
                yield running.popleft().result()
                running.extend(pool.submit(read, number) for number in itertools.islice(waiting, 1))

    def record(self, entry: bytes) -> dict[str, Any]:
        """Return the record of an entry, also of one that stands for a larger record."""
        digest = records.beside(entry)
        record: dict[str, Any] = orjson.loads(self.files.read(tiles.large_path(digest)) if digest else entry)
        return record

    def _part(self, level: int | str, number: int, decode: Callable[[bytes], list[bytes]]) -> list[bytes]:
        """Return what a tile has under this checkpoint; a file that was not full goes when the log grows."""
        width = self.width(level, number)
        path = tiles.path(level, number, width)
        try:
            return decode(self._read(level, number, width))[:width]
        except FileNotFoundError:
            if width == trees.TILE:
                raise
        later = Log.read(self.files).width(level, number)
        for other in sorted({later, trees.TILE} - {width}):
            try:
                return decode(self._read(level, number, other))[:width]
            except FileNotFoundError:
                continue
        raise FileNotFoundError(2, "a file of the log is missing", f"{self.files.name}/{path}")

    def _read(self, level: int | str, number: int, width: int) -> bytes:
        """Return a tile's file. The plain one is tried first, because it goes only when the compressed one exists."""
        path = tiles.path(level, number, width)
        if level != "entries" or width < trees.TILE:
            return self.files.read(path)
        with contextlib.suppress(FileNotFoundError):
            return self.files.read(path)
        try:
            return gzip.decompress(self.files.read(tiles.compressed_path(number)))
        except (gzip.BadGzipFile, EOFError, zlib.error) as error:
            raise ValueError(f"the compressed file is damaged: {error}") from None


def open_logs(place: str) -> list[Log]:
    """Return the log of a folder or bucket, or those of the folders in it.

    Raises
    ------
    BadInput
        There is none.
    """
    if place.startswith("s3://"):
        from muster_gateway.audit import buckets  # the library takes 0.1 s to import

        bucket = buckets.Bucket(place)
        places: list[Files] = [bucket, *map(bucket.below, sorted(bucket.folders()))]
    else:
        folder = Path(place)
        below = sorted(path for path in folder.iterdir() if path.is_dir()) if folder.is_dir() else []
        places = [Folder(path) for path in (folder, *below)]
    logs: list[Log] = []
    for files in places:
        try:
            logs.append(Log.read(files))
        except FileNotFoundError, NotADirectoryError:
            continue
    if not logs:
        raise bad_input.BadInput("there is no log", value=place, remedy="name a folder or s3://BUCKET/PREFIX")
    return logs
