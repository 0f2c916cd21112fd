"""Atomic and durable writes, and file locks: after a crash a file has its old contents or the new ones."""

import contextlib
import fcntl
import os
from collections.abc import Iterator, Mapping
from pathlib import Path


def make_folder(folder: Path) -> None:
    """Durably create a directory and its missing parents with mode 0700.

    The parent is fsynced even if the directory exists, because its creator may have crashed before doing so.
    """
    if not folder.parent.is_dir():
        make_folder(folder.parent)
    folder.mkdir(mode=0o700, exist_ok=True)
    sync_folder(folder.parent)


@contextlib.contextmanager
def replacing(path: Path, *, mode: int = 0o600, durable: bool = True, is_only_writer: bool = False) -> Iterator[Path]:
    """Yield a new, empty file beside `path`. It replaces `path` atomically, unless the block raises.

    Its name begins with a dot and ends in ``.tmp``, so readers of CDI folders ignore it. The umask applies to `mode`.
    If `durable`, the new contents also survive a power cut. The only writer of a file always uses the same temporary
    name, so its next attempt removes what a crash has left.
    """
    temporary = path.with_name(f".{path.name}.{'own' if is_only_writer else os.urandom(4).hex()}.tmp")
    temporary.touch(mode, exist_ok=is_only_writer)
    try:
        yield temporary
        if durable:
            _sync(temporary, os.O_RDONLY)
        os.replace(temporary, path)
    except BaseException as error:
        with contextlib.suppress(OSError):
            temporary.unlink()
        if isinstance(error, OSError) and error.errno:
            error.filename = error.filename or str(path)  # The error of a full disk has no name.
        raise
    if durable:
        sync_folder(path.parent)


def remove_temporaries(folder: Path, pattern: str) -> None:
    """Remove what `replacing` has left in a crash, for the files that match `pattern`. Only their sole writer may."""
    for path in folder.glob(f".{pattern}.{'[0-9a-f]' * 8}.tmp"):
        path.unlink()


def replace(path: Path, data: bytes, *, mode: int = 0o600, durable: bool = True) -> None:
    """Replace a file with `data`, as `replacing` does. Its directory must exist."""
    with replacing(path, mode=mode, durable=durable) as temporary:
        write(temporary, data)


def replace_all(contents: Mapping[Path, bytes]) -> None:
    """Durably replace several files that nobody else writes, each atomically.

    They share a disk flush, so 100 cost little more than one.
    """
    with contextlib.ExitStack() as stack:
        temporaries = [stack.enter_context(replacing(path, durable=False, is_only_writer=True)) for path in contents]
        for temporary, data in zip(temporaries, contents.values(), strict=True):
            write(temporary, data)
        for temporary in temporaries if len(temporaries) > 1 else ():
            _begin_writeback(temporary)
        for temporary in temporaries:
            _sync(temporary, os.O_RDONLY)
    for folder in {path.parent for path in contents}:
        sync_folder(folder)


def write(temporary: Path, data: bytes) -> None:
    """Fill the file that `replacing` has yielded."""
    descriptor = os.open(temporary, os.O_WRONLY | os.O_TRUNC | os.O_CLOEXEC)
    try:
        write_all(descriptor, data)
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
