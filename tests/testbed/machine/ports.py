"""Find free ports on this machine, and see whether a program has taken one."""

import contextlib
import fcntl
import os
import secrets
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

FIRST, LAST = (
    20000,
    30000,
)  # below the kernel's range for outgoing connections, which could take a port between now and its use


def free(count: int = 1) -> tuple[int, ...]:
    """Find ports on 127.0.0.1 that no program uses, all different.

    All test processes of a user go through the range together. So a port that was found and is not used yet is not found
    again before the whole range was. Each user begins at a random port, so that two users rarely find the same ones.
    """
    numbers: list[int] = []
    with _last() as last, contextlib.ExitStack() as held:
        start = int(last.read_text() or FIRST + secrets.randbelow(LAST - FIRST))
        for port in [*range(start + 1, LAST), *range(FIRST, start + 1)]:
            listener = held.enter_context(socket.socket())
            try:
                listener.bind(("127.0.0.1", port))
            except OSError:
                continue
            numbers.append(port)
            if len(numbers) == count:
                last.write_text(str(port))
                return tuple(numbers)
    raise OSError(f"no {count} free ports between {FIRST} and {LAST} on 127.0.0.1")


def one() -> int:
    return free()[0]


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def _last() -> Iterator[Path]:
    """Yield the file with the port that was found last, for this process alone."""
    path = Path(tempfile.gettempdir()) / f"muster-ports-{os.getuid()}"
    with path.open("a") as shared:
        fcntl.flock(shared, fcntl.LOCK_EX)
        yield path
