"""Writes files in a thread, so that a volume that stalls holds up nobody."""

import errno
import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

WAIT_S = 0.25
"""How long `flush` waits for the volume. After that it does not wait again until the volume has caught up."""

MOST_BYTES, STALL_S = 64 << 20, 300.0
"""The volume counts as failed once so much is unwritten, or one write has waited so long."""


@dataclass(slots=True, eq=False)
class WriteQueue:
    """Runs writes in order, until the first fails. Its thread is a daemon, because a stalled call can't be interrupted.

    Parameters
    ----------
    last : callable
        Runs in the thread after all writes, to close the files.
    """

    last: Callable[[], None]
    _writes: deque[tuple[Callable[[], None], int, float]] = field(default_factory=deque)
    _bytes: int = 0
    _lags: bool = False
    _closed: bool = False
    _error: OSError | None = None
    _changed: threading.Condition = field(default_factory=threading.Condition)

    def __post_init__(self) -> None:
        threading.Thread(target=self._work, name="decision log", daemon=True).start()

    def add(self, write: Callable[[], None], size: int) -> None:
        """Queue a write that holds `size` bytes until the next `flush`. Raise `OSError` if writes are lost."""
        with self._changed:
            self._check()
            self._writes.append((write, size, time.monotonic()))
            self._bytes += size

    def flush(self) -> None:
        """Start the writes, and wait for them if the volume keeps up. Raise `OSError` if writes are lost."""
        with self._changed:
            if self._writes and not self._lags:
                self._wait()
            self._check()

    def close(self) -> None:
        """End the thread. Raise `OSError` unless everything is written in time."""
        with self._changed:
            self._closed = True
            self._wait()
            self._check()

    def _wait(self) -> None:
        self._changed.notify_all()
        self._lags = not self._changed.wait_for(lambda: not self._writes, WAIT_S)

    def _check(self) -> None:
        if self._writes:
            waited_s = time.monotonic() - self._writes[0][2]
            if self._closed or self._bytes > MOST_BYTES or waited_s > STALL_S:
                problem = f"the volume is {waited_s:.0f} s behind, and the last {self._bytes} bytes are lost"
                self._fail(OSError(errno.ETIMEDOUT, problem))
        if self._error:
            raise self._error

    def _fail(self, error: OSError) -> None:
        with self._changed:
            self._error, self._closed = self._error or error, True
            self._writes.clear()
            self._changed.notify_all()

    def _work(self) -> None:
        try:
            try:
                while write := self._next():
                    write()
                    with self._changed:
                        self._bytes -= self._writes.popleft()[1] if self._writes else 0
            finally:
                self.last()
        except OSError as error:
            self._fail(error)

    def _next(self) -> Callable[[], None] | None:
        with self._changed:
            if not self._writes:
                self._lags = False
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._writes or self._closed)
            return self._writes[0][0] if self._writes else None
