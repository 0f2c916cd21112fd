"""The layout of the log's files, as https://c2sp.org/tlog-tiles has it: any web server or bucket can serve them.

``checkpoint`` is the signed size and root, ``tile/<level>/<number>`` holds 256 hashes, and ``tile/entries/<number>`` the 256
entries below a tile of level 0. The last file of each kind has ``.p/<width>`` at its end until it is full.
"""

from collections.abc import Sequence

from muster_gateway.audit import trees

CHECKPOINT = "checkpoint"
LARGEST = 65_535
"""Bytes of the largest entry, since two bytes hold its length. Larger records lie in ``large/`` under their SHA-256."""

HASH = 32


def path(level: int | str, number: int, width: int = trees.TILE) -> str:
    """Return where a tile lies; `level` is "entries" for the entries themselves."""
    digits = f"{number % 1000:03}"
    while number >= 1000:
        number //= 1000
        digits = f"x{number % 1000:03}/{digits}"
    return f"tile/{level}/{digits}" + (f".p/{width}" if width < trees.TILE else "")


def compressed_path(number: int) -> str:
    """Return where the entries of a full tile lie once they are compressed."""
    return f"{path('entries', number)}.gz"


def large_path(digest: str) -> str:
    """Return where a record lies that is too large for the tree."""
    return f"large/{digest[:2]}/{digest}"


type Place = tuple[int | str, int, int]
"""Level, number and width of a tile, as `path` takes them."""


def places(size: int, start: int = 0) -> list[Place]:
    """Return the tiles of a tree that a tree of `start` entries didn't have, entries first."""
    changed: list[Place] = []
    levels: tuple[int | str, ...] = ("entries", *range(8))
    for level in levels:
        hashes, before = size // hash_size(level), start // hash_size(level)
        if hashes > before:
            numbers = range(before // trees.TILE, -(-hashes // trees.TILE))
            changed += [(level, number, min(trees.TILE, hashes - number * trees.TILE)) for number in numbers]
    return changed


def unfinished_paths(size: int) -> list[str]:
    """Return the files of a tree that are not full."""
    hashes: list[tuple[int | str, int]] = [
        ("entries", size),
        *((level, size // hash_size(level)) for level in range(8)),
    ]
    return [path(level, count // trees.TILE, count % trees.TILE) for level, count in hashes if count % trees.TILE]


def superseded(before: int, after: int) -> list[str]:
    """Return the folders of partial tiles whose full tile a tree has got while it grew.

    Until then readers may ask for the partial tile of any checkpoint that they hold.
    """
    full = {path(level, number) for level, number, width in places(after, before) if width == trees.TILE}
    folders = (name.rpartition("/")[0] for name in unfinished_paths(before))
    return [folder for folder in folders if folder.removesuffix(".p") in full]


def hash_size(level: int | str) -> int:
    """Return for how many entries a hash of a level stands."""
    return 1 if isinstance(level, str) else 1 << 8 * level


def encode_entries(entries: Sequence[bytes]) -> bytes:
    """Return a file of entries, each behind its length."""
    return b"".join(part for entry in entries for part in (len(entry).to_bytes(2, "big"), entry))


def decode_entries(data: bytes) -> list[bytes]:
    """Return the entries of a file.

    Raises
    ------
    ValueError
        The file is cut short.
    """
    entries: list[bytes] = []
    place = 0
    while place < len(data):
        start = place + 2
        place = start + int.from_bytes(data[place:start], "big")
        if place > len(data) or start > len(data):
            raise ValueError(f"the file ends within entry {len(entries)}")
        entries.append(data[start:place])
    return entries


def encode_hashes(hashes: Sequence[bytes]) -> bytes:
    """Return a file of hashes."""
    return b"".join(hashes)


def decode_hashes(data: bytes) -> list[bytes]:
    """Return the hashes of a file.

    Raises
    ------
    ValueError
        The file is cut short.
    """
    if len(data) % HASH:
        raise ValueError(f"{len(data)} bytes are no whole hashes")
    return [data[place : place + HASH] for place in range(0, len(data), HASH)]
