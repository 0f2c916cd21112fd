"""The copy of a log in a bucket: files that never change are copied once, the checkpoint last.

Each log has a folder of its own below the prefix, so that replicas, and a log that restarted on an empty disk, don't
collide. The copy is not compressed, so that any reader of tlog-tiles can use the bucket as it is.
"""

import contextlib
from concurrent import futures
from pathlib import Path

from muster_gateway.audit import archives, buckets, checkpoints, integrations, logs, records, tiles, trees


class Copy:
    """Uploads one log to a bucket. Only the keeper process that writes the log may do so."""

    def __init__(self, folder: Path, address: str) -> None:
        self._folder = folder
        self._log = logs.Folder(folder)
        self._prefix = buckets.Bucket(address)
        self._bucket: buckets.Bucket | None = None
        self._copied: checkpoints.Checkpoint | None = None

    @property
    def size(self) -> int:
        """How many entries are known to be copied."""
        return self._copied.size if self._copied else 0

    def step(self) -> int:
        """Copy what is new up to the latest checkpoint, and return the number of files.

        Raises
        ------
        OSError
            The bucket can't be reached, or refuses; the next step goes on from its last checkpoint.
        LogError
            The copy is ahead of the log, as after the log's folder was restored.
        """
        log = logs.Log.read(self._log)
        size = log.checkpoint.size
        bucket = self._bucket = self._bucket or self._prefix.below(name(log.checkpoint))
        copied = self._copied = self._copied or self._last(bucket, log.checkpoint)
        start = copied.size if copied else 0
        if copied and (start > size or (start == size and copied.root != log.checkpoint.root)):
            raise integrations.LogError(
                f"the copy has {start} entries that this log of {size} doesn't begin with",
                file=bucket.name,
                remedy="move the log's folder away: a new log begins, and the copy stays as it is",
            )
        if copied == log.checkpoint:
            return 0
        with futures.ThreadPoolExecutor(bucket.parallel) as pool:
            written = sum(pool.map(lambda place: _write(bucket, log, place), tiles.places(size, start)))
        if log.first > start:  # entries were deleted before this bucket was set
            bucket.write(logs.TRIMMED, str(log.first).encode())
            with contextlib.suppress(FileNotFoundError):
                bucket.write(logs.POLICIES, self._log.read(logs.POLICIES))
        bucket.write(integrations.PUBLIC_KEY, self._log.read(integrations.PUBLIC_KEY))
        bucket.write(tiles.CHECKPOINT, log.note.encode())
        self._copied = log.checkpoint
        for folder in tiles.superseded(start, size):
            with contextlib.suppress(OSError):  # a bucket may forbid it; the files do no harm
                for path in bucket.paths(folder):
                    bucket.remove(path)
        return written + 2

    def trim(self, limit: int) -> int:
        """Remove the oldest entries from the log's folder that are in the copy, and return how many.

        Their hashes stay, so the log goes on and verifies.

        Parameters
        ----------
        limit : int
            Bytes of entries that may stay.
        """
        log = logs.Log.read(self._log)
        first, copied = log.first // trees.TILE, self.size // trees.TILE
        cut, kept = first, 0
        for number in reversed(range(first, copied)):
            kept += sum(path.stat().st_size for path in archives.stored(self._folder, number))
            if kept > limit:
                cut = number + 1
                break
        archives.trim(self._folder, cut)
        return (cut - first) * trees.TILE

    def lock(self) -> buckets.Lock | None:
        """Return how the bucket keeps the copy from changes, None where it doesn't."""
        return self._bucket.lock(tiles.CHECKPOINT) if self._bucket and self._copied else None

    @staticmethod
    def _last(bucket: buckets.Bucket, checkpoint: checkpoints.Checkpoint) -> checkpoints.Checkpoint | None:
        try:
            copied = checkpoints.read(bucket.read(tiles.CHECKPOINT).decode(errors="replace"))
        except FileNotFoundError:
            return None
        if copied.origin != checkpoint.origin:
            raise integrations.LogError(f"there is another log, {copied.origin}", file=bucket.name)
        return copied


def _write(bucket: buckets.Bucket, log: logs.Log, place: tiles.Place) -> int:
    """Copy a tile as it is under the log's checkpoint, after the large records that it names."""
    level, number, _ = place
    if level in ("entries", 0) and number * trees.TILE < log.first:
        return 0
    if isinstance(level, int):
        bucket.write(tiles.path(*place), tiles.encode_hashes(log.tile(level, number)))
        return 1
    entries = log.entries(number)
    large = [tiles.large_path(digest) for digest in filter(None, map(records.beside, entries))]
    for path in large:
        bucket.write(path, log.files.read(path))
    bucket.write(tiles.path(*place), tiles.encode_entries(entries))
    return 1 + len(large)


def name(checkpoint: checkpoints.Checkpoint) -> str:
    """Return the folder of a log below the prefix."""
    return checkpoint.origin.rpartition("/")[2]
