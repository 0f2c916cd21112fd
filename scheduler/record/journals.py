"""Writes the decision log, which records every event and its effects before they are carried out."""

import contextlib
import functools
import gzip
import io
import json
import re
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

from scheduler.common import files
from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.snapshot import topologies
from scheduler.record import fleet_files, write_queues
from scheduler.record.lines import encode, head

PART_BYTES = 64 << 20
"""A log continues in a new file after this many bytes."""

KEEP_TERMS = 1000
"""The maximum number of logs retained, one per leadership term.

It is high so that the short logs of a crash-looping leader do not displace the long ones.
"""

KEEP_BYTES = 4 << 30
"""The size limit of all logs and their topology files. Above it, the logs of the oldest terms are deleted."""

COMPRESSED = ".gz"
"""The further suffix of a part that the observer has compressed."""

_NAME = re.compile(r"decisions-(.+)-(\d{4})\.jsonl(\.gz)?")
_FLEET = re.compile(r"fleet-([0-9a-f]{32})\.json(\.zlib|\.new)?")


@dataclass(frozen=True, slots=True, eq=False)
class PackedFleet:
    """A topology with its digest and its compressed file content."""

    topology: topologies.Topology
    name: str
    content: bytes


def pack(fleet: topologies.Topology) -> PackedFleet:
    """Serialise and compress a topology in memory, without writing a file."""
    data = fleet_files.dump(fleet)
    return PackedFleet(fleet, fleet_files.digest(data), zlib.compress(data, 1))


@dataclass(slots=True, eq=False)
class Journal:
    """Wraps the scheduler's state machine, and logs each event with the resulting actions for audit and replay.

    Parameters
    ----------
    folder : Path
        The directory of the logs, created if missing.
    term : str
        This log's name, made of the start time and the leader's identity. Logs are sorted by it.
    failed : callable
        Called once if the log cannot be written. Scheduling then continues without a log.
    most_bytes : int
        The size limit of all logs in the directory.
    filled : callable
        Called when this log alone exceeds half of that limit. Only a new leadership term can start another log.
    base : PackedFleet, optional
        A recent topology, against which the log's first topology is written as a diff.
    threaded : bool
        Whether a thread does all work on the folder. The caller must then `flush` before it carries out actions.

    Notes
    -----
    Each line reaches the operating system before `handle` returns, or with a thread before `flush` does, unless the volume
    lags. So it survives a crash of the process but not of the host. Topologies are separate compressed files, named by
    digest and written once. They are deleted when no log refers to them.

    A topology of 500 nodes takes 8 MB, and every node change creates a new one. So each is written as a diff against
    the previous one, until the diffs hold as many nodes as the cluster. That at most doubles the time to read a
    topology.
    """

    machine: decision_machine.Machine
    folder: Path
    term: str
    failed: Callable[[OSError], None] = lambda _: None
    most_bytes: int = KEEP_BYTES
    filled: Callable[[], None] = lambda: None
    ended: bool = False
    _number: int = 0
    _part: int = 0
    _bytes: int = 0
    _own_bytes: int = 0
    _file: BinaryIO | None = field(default=None)
    base: PackedFleet | None = field(default=None, kw_only=True)
    threaded: bool = field(default=False, kw_only=True)
    _queue: write_queues.WriteQueue | None = field(default=None, init=False)
    _latest: tuple[str, topologies.Topology] | None = field(default=None, init=False)
    _changes: int = field(default=0, init=False)  # The number of nodes in the diffs since the last full topology.

    def handle(self, event: events.Event, now: float) -> list[effects.Effect]:
        """Pass an event to the scheduler's state machine, log it with the resulting actions, and return those actions."""
        name = self._attempt(lambda: self._before(event)) or ""
        try:
            done = self.machine.handle(event, now)
        except Exception as error:
            # Without a newline, every release's replay skips the line as truncated.
            last = json.dumps({"failed": events.describe(event), "error": repr(error)}).encode()
            self._attempt(lambda: self._write(last))
            self.ended = True
            raise
        self._number += 1
        self._attempt(lambda: self._write(encode(self._number, now, event, name, done, self.machine)))
        return done

    def begin(self) -> None:
        """Open the log now, so that the first event does not wait. Writing a 5,000-node topology takes seconds."""
        self._attempt(lambda: self._before(events.Tick()))

    def _before(self, event: events.Event) -> str:
        """Open the log if needed. For `TopologyChanged`, store the new topology and return its digest, otherwise ""."""
        if self._latest is None:
            self._queue = write_queues.WriteQueue(self._close_file) if self.threaded else None
            self._submit(self._open, head(self.machine, self._fleet(self.machine.scoring.topology), self.term))
        return self._fleet(event.scoring.topology) if isinstance(event, events.TopologyChanged) else ""

    def _attempt(self, write: Callable[[], str | None]) -> str | None:
        """Call `write` unless logging has stopped. The first `OSError` stops it, because a log with a gap cannot replay."""
        if self.ended:
            return None
        try:
            name = write()
        except OSError as error:
            self.ended = True
            self.close()
            self.failed(error)
            return None
        if self._own_bytes > self.most_bytes // 2:
            self.filled()
        return name

    def flush(self) -> None:
        """Have the thread write the lines so far, and wait a moment for that."""
        if self._queue is not None:
            self._attempt(self._queue.flush)

    def close(self) -> None:
        if self._queue is None:
            self._close_file()
        elif not self.ended:
            self._attempt(self._queue.close)
        else:
            with contextlib.suppress(OSError):
                self._queue.close()

    def _write(self, line: bytes) -> None:
        self._submit(self._append, line)

    def _submit(self, write: Callable[[bytes], None], data: bytes) -> None:
        """Call `write`, now or in the thread. Nothing else may touch the folder."""
        if self._queue is None:
            write(data)
        else:
            self._queue.add(functools.partial(write, data), len(data))

    def _close_file(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _open(self, first: bytes) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        clean(self.folder, KEEP_TERMS - 1, self.most_bytes, self.term)
        self._next()
        self._append(first)

    def _next(self) -> None:
        self._close_file()
        self._part += 1
        self._bytes = 0
        self._file = part_path(self.folder, self.term, self._part).open("xb", buffering=0)

    def _append(self, data: bytes) -> None:
        if self._bytes > PART_BYTES or self._file is None:
            clean(self.folder, KEEP_TERMS, self.most_bytes, self.term)
            self._next()
        assert self._file is not None
        self._file.write(data)
        self._count(len(data))

    def _count(self, size: int) -> None:
        self._bytes += size
        self._own_bytes += size

    def _fleet(self, fleet: topologies.Topology) -> str:
        """Store a topology, as a diff if possible, and return its digest."""
        if (base := self.base) is not None:
            self.base, self._latest = None, (base.name, base.topology)
            self._submit(functools.partial(self._store, base.name), base.content)
        if self._latest is not None and self._latest[1] is fleet:
            return self._latest[0]
        most = len(fleet.nodes) - self._changes - 1
        if self._latest is not None and (difference := fleet_files.dump_difference(*self._latest, fleet, most)):
            data, self._changes = difference[0], self._changes + max(1, difference[1])
        else:
            data, self._changes = fleet_files.dump(fleet), 0
        name = fleet_files.digest(data)
        self._latest = name, fleet
        self._submit(functools.partial(self._store, name), zlib.compress(data, 1))
        return name

    def _store(self, name: str, packed: bytes) -> None:
        """Write a topology file unless it exists, and add its name to the list of topologies that this log needs."""
        path = packed_path(self.folder, name)
        self.folder.mkdir(parents=True, exist_ok=True)
        if not path.exists():
            files.replace(path, packed, mode=0o644, durable=False)
            self._count(len(packed))
        with names_path(self.folder, self.term).open("a") as file:
            file.write(f"{name}\n")


def clean(folder: Path, keep: int, most_bytes: int, term: str, *, keeps_newer: bool = False) -> int:
    """Delete the oldest decision logs until at most `keep` others remain and all fit `most_bytes`. Return their size.

    The log of `term` is never deleted, nor with `keeps_newer` a later one. The folder may also hold the user's files,
    which are neither deleted nor counted: a log is Muster's only if it has its list of topologies.
    """
    kept = {term, *(other for other in terms(folder) if names_path(folder, other).exists())}
    old = sorted(other for other in kept if other < term or (other > term and not keeps_newer))
    while True:
        _remove_unnamed_fleets(folder, kept)
        used = size(folder, kept)
        if not old or (len(old) <= keep and used <= most_bytes):
            return used
        kept.remove(oldest := old.pop(0))
        for path in (*parts(folder, oldest), names_path(folder, oldest)):
            path.unlink(missing_ok=True)


def size(folder: Path, of_terms: Collection[str]) -> int:
    """Return how many bytes the logs of some terms and all topologies take."""
    logs = [path for path in folder.iterdir() if (match := _NAME.fullmatch(path.name)) and match[1] in of_terms]
    own = (*logs, *(names_path(folder, term) for term in of_terms), *_fleets(folder))
    return sum(path.stat().st_size for path in own if path.exists())


def _fleets(folder: Path) -> dict[Path, str]:
    """Return the topology files in a folder, each with its digest."""
    return {path: match[1] for path in folder.iterdir() if (match := _FLEET.fullmatch(path.name))}


def _remove_unnamed_fleets(folder: Path, kept_terms: Iterable[str]) -> None:
    lists = (names_path(folder, term) for term in kept_terms)
    named = {name for path in lists if path.exists() for name in path.read_text().split()}
    for path, name in _fleets(folder).items():
        if name not in named:
            path.unlink()


def part_path(folder: Path, term: str, number: int) -> Path:
    """Return the path of an uncompressed part of a log. The first has the number 1."""
    return folder / f"decisions-{term}-{number:04}.jsonl"


def names_path(folder: Path, term: str) -> Path:
    """Return the path of the file that lists the topologies which a log refers to."""
    return folder / f"fleets-{term}.txt"


def packed_path(folder: Path, name: str) -> Path:
    """Return the path of a compressed topology file."""
    return folder / f"fleet-{name}.json.zlib"


def fleet_path(folder: Path, name: str) -> Path:
    """Return the path of an uncompressed topology file, as release 0.1.0 wrote it."""
    return folder / f"fleet-{name}.json"


def read_fleet(folder: Path, name: str) -> bytes:
    """Return the full JSON of the logged topology `name`. Raise `OSError` if a file is missing or damaged."""
    try:
        return fleet_files.whole(name, functools.partial(_read_file, folder))
    except ValueError as error:
        raise OSError(f"{packed_path(folder, name)} is damaged: {error}") from None


def _read_file(folder: Path, name: str) -> bytes:
    path = packed_path(folder, name)
    if not path.exists():
        return fleet_path(folder, name).read_bytes()
    try:
        return zlib.decompress(path.read_bytes())
    except zlib.error as error:
        raise OSError(f"{path} is damaged: {error}") from None


def terms(folder: Path) -> list[str]:
    """Return the names of the leadership terms that have a log in the folder, oldest first."""
    names = (_NAME.fullmatch(path.name) for path in folder.iterdir())
    return sorted({match.group(1) for match in names if match})


def parts(folder: Path, term: str) -> list[Path]:
    """Return the files of one leadership term's decision log, in order."""
    pattern = f"decisions-{term}-[0-9][0-9][0-9][0-9].jsonl"
    # A crash during its compression leaves a part twice.
    by_name = {path.stem: path for path in folder.glob(pattern + COMPRESSED)}
    return sorted((by_name | {path.name: path for path in folder.glob(pattern)}).values())


def open_part(path: Path) -> io.BufferedIOBase:
    """Open a file of `parts` for reading."""
    return gzip.open(path) if path.suffix == COMPRESSED else path.open("rb")


def lines(folder: Path, term: str) -> Iterator[bytes]:
    """Yield the lines of all files of a log, starting with the header, and skip a truncated last line."""
    for path in parts(folder, term):
        with open_part(path) as file:
            yield from (row for row in file if row.endswith(b"\n"))
