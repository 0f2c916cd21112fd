"""Proof that a log has all its entries, unchanged and in order: the tree is recomputed from the entries.

Where it doesn't come out, the stored hashes say which entry is wrong: those that lead to the signed root are right.
"""

import hashlib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import zip_longest

import orjson
from cryptography.hazmat.primitives.asymmetric import ed25519

from muster_gateway.audit import checkpoints, logs, records, tiles, trees
from muster_gateway.audit.reviews import proofs

SHOWN = 20
"""Faults that are shown; the others are only counted."""

REWRITTEN = "the first {} entries are not those that were there before"
EXPIRED = "the checkpoint at {} entries can't be checked, because those entries and their hashes were deleted"


@dataclass(slots=True)
class Report:
    """The result of verifying one log.

    Attributes
    ----------
    trimmed : int
        First entries that were deleted here; only their hashes are checked.
    faults : list of str
        What is wrong, the first `SHOWN`.
    count : int
        How many faults there are.
    """

    name: str
    checkpoint: checkpoints.Checkpoint
    trimmed: int = 0
    faults: list[str] = field(default_factory=list)
    count: int = 0

    def add(self, fault: str) -> None:
        """Note a fault."""
        self.count += 1
        if len(self.faults) < SHOWN:
            self.faults.append(fault)


@dataclass(slots=True)
class _Computed:
    """A tree and its full tiles, without those of the entries' own hashes."""

    tree: trees.Tree = field(default_factory=trees.Tree)
    upper: list[trees.Tile] = field(default_factory=list)

    def append(self, leaf: bytes, level: int = 0) -> None:
        """Add an entry by its hash, or at `level` 1 a whole tile of them."""
        self.upper += [tile for tile in self.tree.append(leaf, level) if tile.level]

    def tiles(self) -> list[trees.Tile]:
        """Return all tiles above the entries' own hashes."""
        return [*self.upper, *(tile for tile in self.tree.unfinished() if tile.level)]


@dataclass(slots=True)
class _Growth:
    """The tree of the entries, and the tree of their stored hashes; the second exists only from where they differ.

    Attributes
    ----------
    doubtful : list of (int, str)
        Entries that don't have their stored hash, with their decisions.
    """

    entries: _Computed = field(default_factory=_Computed)
    stored: _Computed | None = None
    doubtful: list[tuple[int, str]] = field(default_factory=list)

    def append(self, entry: bytes | None, stored: bytes | None) -> None:
        """Add an entry by its own hash and by the stored one; where one of them is missing, the other counts."""
        own = trees.leaf_hash(entry) if entry is not None else stored
        kept = stored or own
        if own is None or kept is None:
            raise ValueError("neither the entry nor its hash is there")
        if entry is not None and own != kept:
            self.stored = self.stored or _Computed(self.entries.tree.copy(), list(self.entries.upper))
            self.doubtful.append((self.entries.tree.size, _decision(entry)))
        if self.stored is not None:
            self.stored.append(kept)
        self.entries.append(own)

    def with_root(self, root: bytes) -> _Computed | None:
        """Return the tree that has this root."""
        return next((side for side in (self.entries, self.stored) if side and side.tree.root() == root), None)


def _decision(entry: bytes) -> str:
    """Return the decision of an entry that may be damaged."""
    try:
        return str(orjson.loads(entry)["decision"])[:80]
    except ValueError, KeyError, TypeError:
        return "unreadable"


def verify(log: logs.Log, key: ed25519.Ed25519PublicKey, since: Iterable[checkpoints.Checkpoint] = ()) -> Report:
    """Check a log against its signature, its entries, and checkpoints that it had before."""
    report, earlier = _begin(log, key, since)
    growth = _grow(log, report, {known.size: known.root for known in earlier})
    if growth is not None:
        _judge(log, report, growth)
    return report


def glance(log: logs.Log, key: ed25519.Ed25519PublicKey, since: Iterable[checkpoints.Checkpoint] = ()) -> Report:
    """Check the signature, and that the log has only grown; its entries are not read."""
    report, earlier = _begin(log, key, since)
    for known in earlier:
        if not proofs.begins_with(log, known):
            expired = known.size < log.first and isinstance(_read(log, known.size // trees.TILE)[1], str)
            report.add((EXPIRED if expired else REWRITTEN).format(known.size))
    return report


def _begin(
    log: logs.Log, key: ed25519.Ed25519PublicKey, since: Iterable[checkpoints.Checkpoint]
) -> tuple[Report, list[checkpoints.Checkpoint]]:
    """Check the signature and the size, and return the earlier checkpoints of this log that it is large enough for."""
    report = Report(log.files.name, log.checkpoint, log.first)
    try:
        checkpoints.verify(log.note, key)
    except checkpoints.CheckpointError as error:
        report.add(f"{tiles.CHECKPOINT}: {error}")
    own = [known for known in since if known.origin == log.checkpoint.origin]
    for known in own:
        if known.size > log.checkpoint.size:
            report.add(f"{known.size - log.checkpoint.size} entries were removed: there were {known.size}")
    return report, [known for known in own if known.size <= log.checkpoint.size]


def _grow(log: logs.Log, report: Report, earlier: Mapping[int, bytes]) -> _Growth | None:
    """Return the tree of all entries, None where too much of it is missing."""
    growth = _Growth()
    numbers = range(-(-log.checkpoint.size // trees.TILE))
    for number, (entries, hashes) in enumerate(log.each(lambda number: _read(log, number), numbers)):
        width = log.width(0, number)
        trimmed = isinstance(entries, str) and log.is_trimmed(number)
        if trimmed:
            report.trimmed = max(report.trimmed, number * trees.TILE + width)
            if isinstance(hashes, str) and _pass_expired(log, report, growth, earlier):
                continue
        for part, level in ((entries, "entries"), (hashes, 0)):
            if isinstance(part, str) and not (level == "entries" and trimmed):
                report.add(f"{tiles.path(level, number, width)}: {part}")
        if isinstance(entries, str) and isinstance(hashes, str):
            report.add(f"entry {number * trees.TILE} and all behind it can't be checked")
            return None
        for place in range(width):
            entry = None if isinstance(entries, str) else entries[place]
            growth.append(entry, None if isinstance(hashes, str) else hashes[place])
            if entry is not None and (digest := records.beside(entry)):
                _check_large(log, report, digest, number)
            size = growth.entries.tree.size
            if size in earlier and growth.with_root(earlier[size]) is None:
                report.add(REWRITTEN.format(size))
    return growth


def _pass_expired(log: logs.Log, report: Report, growth: _Growth, earlier: Mapping[int, bytes]) -> bool:
    """Add the next tile by the one hash that the retention has left of it, and return whether that exists."""
    start = growth.entries.tree.size
    try:
        kept = proofs.nodes(log)(8, start // trees.TILE)
    except FileNotFoundError, ValueError, IndexError:
        return False
    for side in filter(None, (growth.entries, growth.stored)):
        side.append(kept, level=1)
    for size, root in earlier.items():
        if start < size < start + trees.TILE:
            report.add(EXPIRED.format(size))
        elif size == start + trees.TILE and growth.with_root(root) is None:
            report.add(REWRITTEN.format(size))
    return True


def _read(log: logs.Log, number: int) -> tuple[list[bytes] | str, list[bytes] | str]:
    """Return entries and their stored hashes, or why they can't be read."""
    width = log.width(0, number)

    def part(read: Callable[[], list[bytes]]) -> list[bytes] | str:
        try:
            values = read()
        except FileNotFoundError:
            return "the file is missing"
        except ValueError as error:
            return str(error)
        return values if len(values) == width else f"there are {len(values)} of {width}"

    return part(lambda: log.entries(number)), part(lambda: log.tile(0, number))


def _check_large(log: logs.Log, report: Report, digest: str, number: int) -> None:
    path = tiles.large_path(digest)
    try:
        record = log.files.read(path)
    except FileNotFoundError:
        if not log.is_trimmed(number):
            report.add(f"{path}: the record is missing")
        return
    if hashlib.sha256(record).hexdigest() != digest:
        report.add(f"{path}: the record was changed")


def _judge(log: logs.Log, report: Report, growth: _Growth) -> None:
    """Say which side is wrong where entries and stored hashes differ."""
    right = growth.with_root(log.checkpoint.root)
    for index, decision in growth.doubtful:
        if right is growth.entries:
            number = index // trees.TILE
            report.add(f"{tiles.path(0, number, log.width(0, number))}: the hash of entry {index} was changed")
        else:
            report.add(f"entry {index}, decision {decision}, was changed")
    for tile in (right or growth.entries).tiles():
        _check_tile(log, report, tile, right is not None)
    if right is None:
        report.add("the entries don't have the signed root")


def _check_tile(log: logs.Log, report: Report, tile: trees.Tile, right: bool) -> None:
    path = tiles.path(tile.level, tile.number, len(tile.hashes))
    try:
        stored = log.tile(tile.level, tile.number)
    except FileNotFoundError:
        report.add(f"{path}: the file is missing")
        return
    except ValueError as error:
        report.add(f"{path}: {error}")
        return
    each = trees.TILE**tile.level
    for place, (own, kept) in enumerate(zip_longest(tile.hashes, stored)):
        if own != kept:
            first = (tile.number * trees.TILE + place) * each
            where = f"entries {first} to {first + each - 1}"
            report.add(f"{path}: the hash of {where} was changed" if right else f"{path}: {where} have another hash")
