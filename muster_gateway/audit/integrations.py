"""Moves records from the workers' journals into the log's Merkle tree, each exactly once. Runs in the keeper process.

One step writes in this order, and can be cut at any point:

1. Tiles and entries, under names that no committed tree reads.
2. `STATE`: the signed checkpoint and how far each journal was read. This commits the step.
3. The public checkpoint.
4. Journals whose writers are gone are removed, and then forgotten by the next state.

A step that was cut before 2 is done again from the journals; its files are written over.
"""

import contextlib
import fcntl
import hashlib
import os
import secrets
import shutil
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import orjson
from cryptography.hazmat.primitives.asymmetric import ed25519

from muster_gateway.audit import checkpoints, frames, journals, records, tiles, trees
from scheduler.common import bad_input, files

STATE = f"{journals.FOLDER}/state.json"
LOCK = f"{journals.FOLDER}/lock"
PUBLIC_KEY = "public-key.pem"
PART = 16 << 20
"""Bytes that a step reads from one journal, and at least one record."""

MOST = 4 * PART
"""Bytes of entries after which a step leaves further journals to the next."""

ABANDONED_S = 3600.0

PAUSE_S = 0.003
"""After each full tile, which takes about as long. A second's entries in one go would keep a core from the workers for 30 ms,
and requests would queue up for longer still."""


class LogError(bad_input.BadInput):
    """A log that can't be continued."""


@dataclass(frozen=True, slots=True)
class _Journal:
    """What a step takes from a journal.

    Attributes
    ----------
    position : int
        How far it was read.
    finished : bool
        Whether nothing more can come.
    damaged : int
        Bytes that belong to no whole record.
    """

    path: Path
    entries: list[bytes]
    position: int
    finished: bool
    damaged: int


@dataclass(slots=True)
class _State:
    """What is committed: the tree, how far each journal is in it, and the entries behind its last full file of them."""

    note: str
    tree: trees.Tree
    positions: dict[str, int] = field(default_factory=dict)
    unfinished: list[bytes] = field(default_factory=list)


def committed_note(folder: Path) -> str:
    """Return the signed checkpoint from which a folder's log would continue, or "" if there is no log."""
    if (folder / STATE).exists():
        return str(orjson.loads((folder / STATE).read_bytes())["checkpoint"])
    return (folder / tiles.CHECKPOINT).read_text() if (folder / tiles.CHECKPOINT).exists() else ""


class Integrator:
    """The only writer of a log's tree."""

    def __init__(
        self,
        folder: Path,
        key: ed25519.Ed25519PrivateKey,
        committed: Callable[[Sequence[bytes]], None] | None = None,
    ) -> None:
        """Continue the log of a folder, or begin one; `committed` gets the entries of each step.

        Raises
        ------
        LogError
            Another process writes this log, or its files don't fit together.
        """
        self.folder = folder
        self._key, self._notify = key, committed
        self._turn = threading.Lock()
        self._folders: set[Path] = set()  # whose names are known to be on the disk
        files.make_folder(folder / journals.FOLDER)
        self._lock = os.open(folder / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            self._state: _State | None = self._read_state()
            self._checkpoint = checkpoints.read(self._state.note)
            self._publish(self._state.note)
        except BlockingIOError:
            os.close(self._lock)
            raise LogError("another process writes this log", file=str(folder)) from None
        except BaseException:
            os.close(self._lock)
            raise

    def close(self) -> None:
        """Let another process write the log."""
        with self._turn:
            if self._lock >= 0:
                os.close(self._lock)
                self._lock = -1

    @property
    def size(self) -> int:
        """How many entries are committed."""
        return self._checkpoint.size

    @property
    def checkpoint(self) -> checkpoints.Checkpoint:
        """The committed size and root."""
        return self._checkpoint

    def step(self, now: float) -> int:
        """Take what the journals have into the tree, and return how many entries that were.

        It blocks for some writes to the disk, and for a step that still runs in another thread. After an error the next step
        begins from what is committed.
        """
        with self._turn:
            state = self._committed()
            self._state = None
            parts = self._read_journals(state, now)
            entries = [entry for part in parts for entry in part.entries]
            entries += [_damage(part, now) for part in parts if part.damaged]
            positions = {part.path.name: part.position for part in parts}
            before = state.tree.size
            if positions != state.positions:
                state = self._commit(state, entries, positions)
            self._publish(state.note)
            self._remove(part.path for part in parts if part.finished)
            self._remove_unfinished(before, state.tree.size)
            self._state, self._checkpoint = state, checkpoints.read(state.note)
        if self._notify is not None:
            self._notify(entries)
        return len(entries)

    def _read_journals(self, state: _State, now: float) -> list[_Journal]:
        parts: list[_Journal] = []
        size = 0
        for path in self._journals(now):
            position = state.positions.get(path.name, 0)
            part = _read_journal(path, position) if size < MOST else _Journal(path, [], position, False, 0)
            size += sum(map(len, part.entries))
            parts.append(part)
        return parts

    def _committed(self) -> _State:
        if self._lock < 0:
            raise ValueError("the log is closed")
        if self._state is None:
            note = committed_note(self.folder)
            is_ours = checkpoints.is_signed(note, self._key.public_key()) if note else False
            if not (is_ours or (note and checkpoints.read(note) == self._checkpoint)):  # or we would sign a forgery
                raise LogError("the log was replaced or removed while it was open", file=str(self.folder / STATE))
            self._state = self._read_state()
        return self._state

    def _read_state(self) -> _State:
        files.replace(self.folder / PUBLIC_KEY, checkpoints.write_public_key(self._key.public_key()))
        try:
            saved = orjson.loads((self.folder / STATE).read_bytes())
        except FileNotFoundError:
            if (self.folder / tiles.CHECKPOINT).exists():
                raise LogError(
                    "the log has lost the positions of its journals, and may repeat entries if it goes on",
                    file=str(self.folder / STATE),
                    remedy="move the folder away, and keep it: a new log begins",
                ) from None
            first = checkpoints.Checkpoint(f"muster.dev/audit/{secrets.token_hex(8)}", 0, trees.EMPTY)
            state = _State(checkpoints.sign(first, self._key), trees.Tree())
            self._write_state(state)
            return state
        checkpoint = checkpoints.read(saved["checkpoint"])
        state = _State(
            checkpoints.sign(checkpoint, self._key),  # the key may be a new one
            self._read_tree(checkpoint.size),
            saved["journals"],
            self._read_unfinished(checkpoint.size),
        )
        if state.tree.root() != checkpoint.root:
            raise LogError(
                "the log's files don't have the root that was committed",
                file=str(self.folder),
                remedy="muster-gateway audit verify says which file is wrong",
            )
        return state

    def _write_state(self, state: _State) -> None:
        saved = {"checkpoint": state.note, "journals": state.positions}
        files.replace(self.folder / STATE, orjson.dumps(saved, option=orjson.OPT_SORT_KEYS))

    def _read_tree(self, size: int) -> trees.Tree:
        tree = trees.Tree(size)
        each = 1
        while size >= each:
            hashes, level = size // each, len(tree.rows)
            path = tiles.path(level, hashes // trees.TILE, hashes % trees.TILE)
            tree.rows.append(tiles.decode_hashes(self._read(path)) if hashes % trees.TILE else [])
            each *= trees.TILE
        return tree

    def _read_unfinished(self, size: int) -> list[bytes]:
        """Return the entries behind the last full file of them."""
        number, width = divmod(size, trees.TILE)
        return tiles.decode_entries(self._read(tiles.path("entries", number, width))) if width else []

    def _read(self, path: str) -> bytes:
        try:
            return (self.folder / path).read_bytes()
        except FileNotFoundError:
            raise LogError("a file of the log is missing", file=str(self.folder / path)) from None

    def _journals(self, now: float) -> list[Path]:
        """Return the journals, and remove those whose writers died before they had a name."""
        paths: list[Path] = []
        for path in sorted((self.folder / journals.FOLDER).iterdir()):
            if path.suffix != journals.SUFFIX:
                continue
            if not path.name.startswith("."):
                paths.append(path)
                continue
            with contextlib.suppress(FileNotFoundError):  # its writer has just given it its name
                if now - path.stat().st_mtime > ABANDONED_S:
                    path.unlink()
        return paths

    def _commit(self, state: _State, entries: list[bytes], positions: dict[str, int]) -> _State:
        """Write the tree that has these entries too, and make it the log."""
        tree, unfinished = state.tree.copy(), list(state.unfinished)
        contents: dict[Path, bytes] = {}

        def write(path: str, data: bytes) -> None:
            place = self.folder / path
            if place.parent not in self._folders:
                files.make_folder(place.parent)
                self._folders.add(place.parent)
            contents[place] = data

        for record in entries:
            entry = record
            if len(record) > tiles.LARGEST:
                digest = hashlib.sha256(record).hexdigest()
                write(tiles.large_path(digest), record)
                entry = records.stand_in(record, digest)
            unfinished.append(entry)
            for tile in tree.append(trees.leaf_hash(entry)):
                write(tiles.path(tile.level, tile.number), tiles.encode_hashes(tile.hashes))
            if len(unfinished) == trees.TILE:
                write(tiles.path("entries", tree.size // trees.TILE - 1), tiles.encode_entries(unfinished))
                unfinished.clear()
                time.sleep(PAUSE_S)
        changed = set(tiles.places(tree.size, state.tree.size))
        for tile in tree.unfinished():
            place = (tile.level, tile.number, len(tile.hashes))
            if place in changed:
                write(tiles.path(*place), tiles.encode_hashes(tile.hashes))
        if unfinished and entries:
            path = tiles.path("entries", tree.size // trees.TILE, len(unfinished))
            write(path, tiles.encode_entries(unfinished))
        files.replace_all(contents)
        checkpoint = checkpoints.Checkpoint(checkpoints.read(state.note).origin, tree.size, tree.root())
        fresh = _State(checkpoints.sign(checkpoint, self._key), tree, positions, unfinished)
        self._write_state(fresh)
        return fresh

    def _publish(self, note: str) -> None:
        path = self.folder / tiles.CHECKPOINT
        with contextlib.suppress(FileNotFoundError):
            if path.read_text() == note:
                return
        files.replace(path, note.encode())

    def _remove(self, finished: Iterable[Path]) -> None:
        """Remove journals for good: the next state forgets their positions."""
        paths = list(finished)
        for path in paths:
            path.unlink()
        if paths:
            files.sync_folder(self.folder / journals.FOLDER)

    def _remove_unfinished(self, before: int, after: int) -> None:
        """Remove the partial tiles that a full one has replaced."""
        for folder in tiles.superseded(before, after):
            shutil.rmtree(self.folder / folder, ignore_errors=True)
            self._folders.discard(self.folder / folder)


def left_behind(folder: Path) -> Iterator[bytes]:
    """Yield the records of journals whose writers have ended. Some of them may be in the tree already."""
    for path in sorted((folder / journals.FOLDER).glob(f"[!.]*{journals.SUFFIX}")):
        with contextlib.suppress(FileNotFoundError, PermissionError), path.open("rb") as file:
            if _has_no_writer(file.fileno()):
                yield from frames.decode(file.read()).records


def _read_journal(path: Path, position: int) -> _Journal:
    """Return what a journal has behind a position."""
    with path.open("rb") as file:
        finished = _has_no_writer(file.fileno())  # first, so that nothing is written after the last look
        length = PART
        while True:
            file.seek(position)
            part = file.read(length)
            entries = frames.decode(part)
            if entries.records or len(part) < length:
                break
            length *= 2  # for a record larger than the part
    if not (finished and len(part) < length):
        return _Journal(path, entries.records, position + entries.end, False, entries.damaged)
    rest = part[entries.end :].rstrip(b"\0")  # a writer that was killed leaves the zeros that it had written ahead
    return _Journal(path, entries.records, position + len(part), True, entries.damaged + len(rest))


def _damage(part: _Journal, now: float) -> bytes:
    """Return an entry about bytes that a crash or a disk left unreadable: the log doesn't hide them."""
    return records.encode(
        {
            "time": now,
            "decision": "",
            "hook": "journal",
            "outcome": "unreadable",
            "journal": part.path.name,
            "bytes": part.damaged,
        }
    )


def _has_no_writer(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
