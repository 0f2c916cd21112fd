"""Tables in memory that all workers of a replica share.

A table is a mapped file of slots. A lock of the kernel guards each look into it, since the kernel lets go of it when a process
dies, which a semaphore would not.
"""

import fcntl
import hashlib
import mmap
import os
from pathlib import Path
from typing import Self


def number(name: str) -> int:
    """Return what stands for a name in a slot; 0 is a slot that was never used."""
    return int.from_bytes(hashlib.blake2b(name.encode(), digest_size=8).digest()) or 1


class SharedTable:
    """A shared memory area of a fixed size. A ``with`` block locks it."""

    def __init__(self, path: Path, size: int) -> None:
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        if os.fstat(self._descriptor).st_size < size:
            os.ftruncate(self._descriptor, size)
        self._table = mmap.mmap(self._descriptor, size)

    def __enter__(self) -> Self:
        fcntl.lockf(self._descriptor, fcntl.LOCK_EX)
        return self

    def __exit__(self, *raised: object) -> None:
        fcntl.lockf(self._descriptor, fcntl.LOCK_UN)

    def close(self) -> None:
        """Let go of the file."""
        self._table.close()
        os.close(self._descriptor)
