"""The full tiles of a log, which never change: their entries are compressed, and deleted only on request.

Each operation can be cut at any point and repeated. The caller runs one at a time.
"""

import bisect
import contextlib
import gzip
from pathlib import Path

import orjson

from muster_gateway.audit import logs, records, tiles, trees
from scheduler.common import bad_input, files

BATCH = 32
"""Tiles that one call compresses or expires, so that a backlog does not take the processor from requests."""

SCAN = 10_000
"""Tiles that one call of `compress` looks at."""


def compress(folder: Path, start: int = 0) -> int:
    """Compress the entries of some full tiles from number `start` on, and return the `start` for the next call."""
    log = logs.Log.read(logs.Folder(folder))
    start = max(start, log.first // trees.TILE)
    end = min(start + SCAN, log.checkpoint.size // trees.TILE)
    compressed: dict[Path, bytes] = {}
    replaced: list[Path] = []
    while start < end and len(replaced) < BATCH:
        plain = folder / tiles.path("entries", start)
        if plain.exists():
            compressed[folder / tiles.compressed_path(start)] = gzip.compress(plain.read_bytes(), 5, mtime=0)
            replaced.append(plain)
        start += 1
    files.replace_all(compressed)
    for plain in replaced:
        plain.unlink()
    return start


def stored(folder: Path, number: int) -> list[Path]:
    """Return the files with the entries of a full tile. After a crash there can be two."""
    paths = folder / tiles.path("entries", number), folder / tiles.compressed_path(number)
    return [path for path in paths if path.exists()]


def trim(folder: Path, cut: int) -> None:
    """Delete the entries of the first `cut` tiles. Their hashes stay, and so do the policies that later entries name."""
    log = logs.Log.read(logs.Folder(folder))
    if cut * trees.TILE > log.first:
        files.replace(folder / logs.TRIMMED, str(cut * trees.TILE).encode())
    start = min(cut, log.first // trees.TILE)
    while start and stored(folder, start - 1):
        start -= 1  # the last call was cut short
    for number in range(start, cut):
        try:
            for entry in log.entries(number):
                _release(folder, log, entry)
        except bad_input.BadInput:
            raise
        except FileNotFoundError, ValueError:
            pass  # a damaged tile must not keep all later ones
        for path in stored(folder, number):
            path.unlink()


def _release(folder: Path, log: logs.Log, entry: bytes) -> None:
    """Keep an entry's policy, if it is one, and delete its large record."""
    with contextlib.suppress(FileNotFoundError):  # done before a crash
        if b'"hook":"policy"' in entry and (record := log.record(entry)).get("hook") == records.POLICY:
            texts = {*log.kept_policies().values(), record["document"]}
            files.replace(folder / logs.POLICIES, orjson.dumps(sorted(texts)))
        if digest := records.beside(entry):
            (folder / tiles.large_path(digest)).unlink()


def expire(folder: Path, before: float, size: int) -> None:
    """Delete some of the first `size` entries, whose tiles were full `before` a time.

    Their own hashes go too, since those alone would fill the disk. One hash for each tile stays, at level 1.
    """

    def hashes(number: int) -> Path:
        return folder / tiles.path(0, number)

    trimmed = range(logs.Log.read(logs.Folder(folder)).first // trees.TILE)
    start = cut = bisect.bisect_left(trimmed, True, key=lambda number: hashes(number).exists())
    while cut < min(start + BATCH, size // trees.TILE) and hashes(cut).stat().st_mtime < before:
        cut += 1
    trim(folder, cut)
    for number in range(start, cut):
        hashes(number).unlink()
