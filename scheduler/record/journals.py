"""A machine whose every event and decision is logged before it is acted on."""

import functools
import re
import zlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

from scheduler.gang import decision_machine, effects, events
from scheduler.record import fleet_files
from scheduler.record.lines import encode, head
from scheduler.snapshot import topologies

PART_BYTES = 64 << 20
"""A log goes on in another file after so many bytes."""

KEEP_TERMS = 1000
"""Logs kept: one for each time that a scheduler began to lead. So a leader that is restarted again and again, with short logs,
does not drive out the long ones."""

KEEP_BYTES = 4 << 30
"""Logs of earlier terms go, oldest first, when all together with their fleets are larger."""

_NAME = re.compile(r"decisions-(.+)-(\d{4})\.jsonl")


@dataclass(frozen=True, slots=True, eq=False)
class PackedFleet:
    """A fleet with the name and the content of its file."""

    topology: topologies.Topology
    name: str
    content: bytes


def pack(fleet: topologies.Topology) -> PackedFleet:
    """Make the file of a fleet, without writing it."""
    data = fleet_files.dump(fleet)
    return PackedFleet(fleet, fleet_files.digest(data), zlib.compress(data, 1))


@dataclass(slots=True, eq=False)
class Journal:
    """A machine and its log.

    Parameters
    ----------
    folder : Path
        Of the logs; made when it is missing.
    term : str
        Names this log: time and identity of the leader. Logs sort by it.
    failed : callable
        Called once when the log can't be written. Decisions go on without one: gangs matter more than their story.
    most_bytes : int
        Of all logs of the folder together.
    filled : callable
        Called when this log alone takes half of that. Only a new term can begin another one.
    base : PackedFleet, optional
        A recent fleet; the first one of the log is written as its difference from that.

    Notes
    -----
    The line is given to the operating system before `handle` returns, so it survives the end of the process but not
    that of the machine. Fleets are files of their own, named by digest, written once and packed. Those that no log names
    any more go with the logs.

    500 nodes take 8 MB, and each node that comes or goes makes another fleet. So a fleet is written as its difference from
    the one before, until the differences have as many machines as the fleet: no fleet takes more than twice as long to read.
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
    _latest: tuple[str, topologies.Topology] | None = field(default=None, init=False)
    _changes: int = field(default=0, init=False)  # machines in the differences since the last whole fleet

    def handle(self, event: events.Event, now: float) -> list[effects.Effect]:
        """Decide as the machine does, and write it down."""
        name = self._attempt(lambda: self._before(event)) or ""
        done = self.machine.handle(event, now)
        self._number += 1
        self._attempt(lambda: self._write(encode(self._number, now, event, name, done, self.machine)))
        return done

    def begin(self) -> None:
        """Have a log before the first event, which would else wait for it: a fleet of 5,000 nodes takes seconds to write."""
        self._attempt(lambda: self._before(events.Tick()))

    def _before(self, event: events.Event) -> str:
        """Have a log, and the fleet of an event in a file; return its name."""
        if self._file is None:
            self._open(head(self.machine, self._fleet(self.machine.scoring.topology), self.term))
        return self._fleet(event.scoring.topology) if isinstance(event, events.TopologyChanged) else ""

    def _attempt(self, write: Callable[[], str | None]) -> str | None:
        """Write, unless the log has ended; a log with a gap would not replay, so the first failure ends it."""
        if self.ended:
            return None
        try:
            return write()
        except OSError as error:
            self.ended = True
            self.close()
            self.failed(error)
            return None

    def close(self) -> None:
        """End the log."""
        if self._file is not None:
            self._file.close()
            self._file = None

    def _open(self, first: bytes) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        clean(self.folder, KEEP_TERMS - 1, self.most_bytes, self.term)
        self._next()
        self._write(first)

    def _next(self) -> None:
        self.close()
        self._part += 1
        self._bytes = 0
        self._file = (self.folder / f"decisions-{self.term}-{self._part:04}.jsonl").open("xb", buffering=0)

    def _write(self, data: bytes) -> None:
        if self._bytes > PART_BYTES:
            clean(self.folder, KEEP_TERMS, self.most_bytes, self.term)
            self._next()
        assert self._file is not None
        self._file.write(data)
        self._count(len(data))

    def _count(self, size: int) -> None:
        self._bytes += size
        self._own_bytes += size
        if self._own_bytes > self.most_bytes // 2:
            self.filled()

    def _fleet(self, fleet: topologies.Topology) -> str:
        """Write a fleet down and return its name."""
        if (base := self.base) is not None:
            self.base, self._latest = None, (base.name, base.topology)
            self._store(base.name, lambda: base.content)
        if self._latest is not None and self._latest[1] is fleet:
            return self._latest[0]
        most = len(fleet.nodes) - self._changes - 1
        if self._latest is not None and (difference := fleet_files.dump_difference(*self._latest, fleet, most)):
            data, self._changes = difference[0], self._changes + max(1, difference[1])
        else:
            data, self._changes = fleet_files.dump(fleet), 0
        name = fleet_files.digest(data)
        self._latest = name, fleet
        self._store(name, lambda: zlib.compress(data, 1))
        return name

    def _store(self, name: str, content: Callable[[], bytes]) -> None:
        """Have the file of a fleet, and note that this log needs it."""
        path = packed_path(self.folder, name)
        self.folder.mkdir(parents=True, exist_ok=True)
        if not path.exists():
            packed = content()
            fresh = path.with_suffix(".new")
            fresh.write_bytes(packed)
            fresh.replace(path)
            self._count(len(packed))
        with names_path(self.folder, self.term).open("a") as file:
            file.write(f"{name}\n")


def clean(folder: Path, keep: int, most_bytes: int, term: str) -> None:
    """Remove the oldest logs but `keep`, and more while all are larger than allowed; never that of `term`."""
    old = [other for other in terms(folder) if other != term]
    _remove_unnamed_fleets(folder)
    while old and (len(old) > keep or sum(path.stat().st_size for path in folder.iterdir()) > most_bytes):
        gone = old.pop(0)
        for path in (*parts(folder, gone), names_path(folder, gone)):
            path.unlink(missing_ok=True)
        _remove_unnamed_fleets(folder)


def _remove_unnamed_fleets(folder: Path) -> None:
    named = {name for path in folder.glob("fleets-*.txt") for name in path.read_text().split()}
    for path in folder.glob("fleet-*.json*"):
        if path.name.removeprefix("fleet-").partition(".")[0] not in named:
            path.unlink()


def names_path(folder: Path, term: str) -> Path:
    """Return the file that names the fleets of a log."""
    return folder / f"fleets-{term}.txt"


def packed_path(folder: Path, name: str) -> Path:
    """Return the file of a fleet."""
    return folder / f"fleet-{name}.json.zlib"


def fleet_path(folder: Path, name: str) -> Path:
    """Return the file of a fleet as release 0.1.0 wrote it, unpacked."""
    return folder / f"fleet-{name}.json"


def read_fleet(folder: Path, name: str) -> bytes:
    """Return a fleet that a log names, as `fleet_files.dump` writes it.

    Raises
    ------
    OSError
        It is not there, or not whole.
    """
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
    """Return the logs of a folder, oldest first."""
    names = (_NAME.fullmatch(path.name) for path in folder.iterdir())
    return sorted({match.group(1) for match in names if match})


def parts(folder: Path, term: str) -> list[Path]:
    """Return the files of one log in order."""
    return sorted(folder.glob(f"decisions-{term}-[0-9][0-9][0-9][0-9].jsonl"))


def lines(folder: Path, term: str) -> Iterator[bytes]:
    """Yield the lines of a log over its parts, the head first; a last line that was cut off is left out."""
    for path in parts(folder, term):
        with path.open("rb") as file:
            yield from (row for row in file if row.endswith(b"\n"))
