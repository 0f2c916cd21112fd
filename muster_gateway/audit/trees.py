"""The Merkle tree of RFC 6962: one hash stands for all entries and their order.

Hashes are kept in tiles of 256, the hash of each full tile in a tile of the next level. So a tree of any size grows from a few
hundred hashes: those of the unfinished tile of each level.
"""

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

TILE = 256
"""Hashes in a full tile."""

EMPTY = hashlib.sha256(b"").digest()

type Node = Callable[[int, int], bytes]
"""The hash of 2**height entries, by height and number from the left."""


def leaf_hash(entry: bytes) -> bytes:
    """Return the hash that stands for an entry."""
    return hashlib.sha256(b"\0" + entry).digest()


def node_hash(left: bytes, right: bytes) -> bytes:
    """Return the hash of two neighbours."""
    return hashlib.sha256(b"\1" + left + right).digest()


def full_hash(hashes: Sequence[bytes]) -> bytes:
    """Return the hash above a power of two of neighbours."""
    while len(hashes) > 1:
        hashes = [node_hash(left, right) for left, right in zip(hashes[::2], hashes[1::2], strict=True)]
    return hashes[0]


@dataclass(frozen=True, slots=True)
class Tile:
    """Hashes of one level; the last tile of a level may hold fewer than 256."""

    level: int
    number: int
    hashes: tuple[bytes, ...]


@dataclass(slots=True)
class Tree:
    """The part of a tree that still changes.

    Attributes
    ----------
    rows : list of list of bytes
        The hashes of each level's unfinished tile, the entries' level first.
    """

    size: int = 0
    rows: list[list[bytes]] = field(default_factory=list)

    def copy(self) -> Tree:
        """Return a tree that grows on its own."""
        return Tree(self.size, [list(row) for row in self.rows])

    def append(self, leaf: bytes, level: int = 0) -> list[Tile]:
        """Add an entry by its hash, or at `level` 1 a whole tile of them, and return the tiles that are full now."""
        full: list[Tile] = []
        added, count = leaf, TILE**level
        while True:
            while level >= len(self.rows):
                self.rows.append([])
            row = self.rows[level]
            row.append(added)
            if len(row) < TILE:
                break
            full.append(Tile(level, self.size // TILE ** (level + 1), tuple(row)))
            added, level = full_hash(row), level + 1
            row.clear()
        self.size += count
        return full

    def unfinished(self) -> list[Tile]:
        """Return the tiles that are not full."""
        return [Tile(level, self.size // TILE ** (level + 1), tuple(row)) for level, row in enumerate(self.rows) if row]

    def root(self) -> bytes:
        """Return the hash that stands for the whole tree."""
        root = b""
        for row in self.rows:
            end = len(row)
            while end:
                width = end & -end
                subtree = full_hash(row[end - width : end])
                root = node_hash(subtree, root) if root else subtree
                end -= width
        return root or EMPTY


def range_hash(start: int, end: int, node: Node) -> bytes:
    """Return the hash of some entries; `start` is a multiple of the power of two that covers them."""
    size = end - start
    if size & (size - 1) == 0:
        height = size.bit_length() - 1
        return node(height, start >> height)
    middle = start + _left_size(size)
    return node_hash(range_hash(start, middle, node), range_hash(middle, end, node))


def _left_size(size: int) -> int:
    """Return how many of at least two entries are in the left half: the largest power of two below their number."""
    return 1 << ((size - 1).bit_length() - 1)


def inclusion_proof(index: int, size: int, node: Node) -> list[bytes]:
    """Return the hashes that lead from an entry to the root, the entry's neighbour first."""
    proof: list[bytes] = []
    start, end = 0, size
    while end - start > 1:
        middle = start + _left_size(end - start)
        if index < middle:
            proof.append(range_hash(middle, end, node))
            end = middle
        else:
            proof.append(range_hash(start, middle, node))
            start = middle
    return proof[::-1]


def included_root(leaf: bytes, index: int, size: int, proof: Sequence[bytes]) -> bytes:
    """Return the root of a tree that has this leaf at an index, by an inclusion proof.

    Raises
    ------
    ValueError
        The proof is of another length.
    """
    if not 0 <= index < size:
        raise ValueError(f"a tree of {size} entries has no entry {index}")
    if size == 1:
        if proof:
            raise ValueError("the proof is too long")
        return leaf
    if not proof:
        raise ValueError("the proof is too short")
    middle = _left_size(size)
    if index < middle:
        return node_hash(included_root(leaf, index, middle, proof[:-1]), proof[-1])
    return node_hash(proof[-1], included_root(leaf, index - middle, size - middle, proof[:-1]))


def consistency_proof(old_size: int, size: int, node: Node) -> list[bytes]:
    """Return the hashes that prove that a tree begins with an older one."""
    if not 0 < old_size <= size:
        raise ValueError(f"no tree of {size} entries begins with {old_size}")
    proof: list[bytes] = []
    start, end, whole = 0, size, True
    while end > old_size:
        middle = start + _left_size(end - start)
        if old_size <= middle:
            proof.append(range_hash(middle, end, node))
            end = middle
        else:
            proof.append(range_hash(start, middle, node))
            start, whole = middle, False
    if not whole:
        proof.append(range_hash(start, end, node))
    return proof[::-1]


def consistent_roots(old_size: int, size: int, old_root: bytes, proof: Sequence[bytes]) -> tuple[bytes, bytes]:
    """Return the roots of the older and the newer tree, by a consistency proof; both have to be those that are known."""
    if not 0 < old_size <= size:
        raise ValueError(f"no tree of {size} entries begins with {old_size}")
    return _consistent_roots(old_size, size, old_root, proof)


def _consistent_roots(old_size: int, size: int, whole: bytes, proof: Sequence[bytes]) -> tuple[bytes, bytes]:
    """Go down both trees at once; `whole` is the older root while its tree begins where this part does, else empty."""
    if old_size == size:
        if len(proof) != (0 if whole else 1):
            raise ValueError("the proof has the wrong length")
        root = whole or proof[0]
        return root, root
    if not proof:
        raise ValueError("the proof is too short")
    middle, last = _left_size(size), proof[-1]
    if old_size <= middle:
        old, new = _consistent_roots(old_size, middle, whole, proof[:-1])
        return old, node_hash(new, last)
    old, new = _consistent_roots(old_size - middle, size - middle, b"", proof[:-1])
    return node_hash(last, old), node_hash(last, new)
