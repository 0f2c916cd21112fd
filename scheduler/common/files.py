"""Atomic and durable writes, and file locks: after a crash a file has its old contents or the new ones."""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path


def make_folder(folder: Path) -> None:
    """Durably create a directory and its missing parents with mode 0700.

    The parent is fsynced even if the directory exists, because its creator may have crashed before doing so.
    """
    if not folder.parent.is_dir():
        make_folder(folder.parent)
    folder.mkdir(mode=0o700, exist_ok=True)
    sync_folder(folder.parent)


def replace(path: Path, data: bytes) -> None:
    """Replace a file atomically and durably. Its directory must exist."""
    replacement = Replacement()
    replacement.write(path, data)
    replacement.finish()


@dataclass(slots=True)
class Replacement:
    """Durably replaces a batch of files, each atomically. They share a disk flush, so 100 cost little more than one."""

    _written: dict[Path, Path] = field(default_factory=dict)  # final path to temporary path

    def write(self, path: Path, data: bytes) -> None:
        """Write `data` to a temporary file, which `finish` renames to `path`."""
        fresh = self._written[path] = path.with_name(f".{path.name}.new")
        write(fresh, data)

    def finish(self) -> None:
        """Fsync the temporary files, rename them into place, and fsync their directories."""
        for fresh in self._written.values() if len(self._written) > 1 else ():
            _begin_writeback(fresh)
        for fresh in self._written.values():
            _sync(fresh, os.O_RDONLY)
        for path, fresh in self._written.items():
            fresh.replace(path)
        for folder in {path.parent for path in self._written}:
            sync_folder(folder)


def write(path: Path, data: bytes, *, mode: int = 0o600, durable: bool = False) -> None:
    """Write a file non-atomically, with fsync if `durable`. Meant for temporary files that are renamed later."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, mode)
    try:
        write_all(descriptor, data)
        if durable:
            os.fsync(descriptor)
    finally:
        os.close(descriptor)


def write_all(descriptor: int, data: bytes) -> None:
    """Write all of `data`, continuing after short writes."""
    view = memoryview(data)
    while view:
        view = view[os.write(descriptor, view) :]


def sync_folder(folder: Path) -> None:
    """Fsync a directory, so that its entries survive a crash."""
    _sync(folder, os.O_RDONLY | os.O_DIRECTORY)


def _begin_writeback(path: Path) -> None:
    """Send a file's data to the disk without waiting. Otherwise each fsync finds new data, and each is a slow flush."""
    if hasattr(os, "posix_fadvise"):  # macOS lacks it
        with path.open("rb", buffering=0) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _sync(path: Path, flags: int) -> None:
    descriptor = os.open(path, flags | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def locked(path: Path) -> Iterator[None]:
    """Wait for an exclusive lock on a file, and hold it; the kernel releases it when the process dies."""
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)
