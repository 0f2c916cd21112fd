"""Events of some GPUs through a process of its own. The driver no longer uses it: NVML opens all GPUs in any process."""

from __future__ import annotations

import contextlib
import ctypes
import subprocess
import sys
import time
from collections.abc import Collection, Iterable
from multiprocessing import connection
from pathlib import Path
from typing import Protocol

from dra_driver.device_sharing import mig_hardware
from dra_driver.probe import calls, event_sets, probes, sessions

START_S = 30.0
"""How long a process may take to follow its GPUs; the administrator's GPU is released then in any case."""
LEAVE_S = 2.0
SLICE_S = 0.1


class Source(Protocol):
    """What has events of GPUs; for one thread."""

    def ready(self) -> bool:
        """Return whether the GPUs are followed."""

    def here(self, uuids: Iterable[str]) -> None:
        """Say which GPUs answer now; the next wait follows those."""

    def wait(self, timeout_s: float) -> list[probes.Event]:
        """Wait for the first event, then take all that are there."""

    def close(self) -> list[probes.Event]:
        """Follow no GPU any more, and return what was still there."""


class EventProcess:
    """A process that follows GPUs, by their numbers."""

    def __init__(self, numbers: Collection[int], library: Path | None) -> None:
        self._pipe, far = connection.Pipe()
        self._ready, self._until = False, time.monotonic() + START_S
        command = [sys.executable, "-m", __name__, str(far.fileno()), str(library or ""), *map(str, sorted(numbers))]
        with far:
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, pass_fds=[far.fileno()], start_new_session=True
            )

    def ready(self) -> bool:
        """Return whether the process follows its GPUs; raises `HardwareError` where it will not."""
        if not self._ready and self._pipe.poll():
            self._ready = self._received() == []
        if not self._ready and time.monotonic() > self._until:
            raise mig_hardware.HardwareError(f"NVML: events: no answer for {START_S:g} s")
        return self._ready

    def here(self, uuids: Iterable[str]) -> None:
        """Pass it on."""
        with contextlib.suppress(OSError):  # the next wait says that the process has ended
            self._pipe.send(list(uuids))

    def wait(self, timeout_s: float) -> list[probes.Event]:
        """Wait for the first event, then take all that are there; raises `HardwareError` where the process has ended."""
        return self._received() if self._pipe.poll(timeout_s) else []

    def _received(self) -> list[probes.Event]:
        try:
            message = self._pipe.recv()
        except (EOFError, OSError) as error:
            raise mig_hardware.HardwareError("NVML: events: the process that follows the GPUs has ended") from error
        if isinstance(message, mig_hardware.HardwareError):
            raise message
        events: list[probes.Event] = message
        return events

    def close(self) -> list[probes.Event]:
        """End the process, and return what it still had."""
        events: list[probes.Event] = []
        with self._pipe, contextlib.suppress(mig_hardware.HardwareError, OSError):
            self._pipe.send(None)
            while self._pipe.poll(LEAVE_S):
                events += self._received()
        self._process.kill()  # it may hang in a call
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(LEAVE_S)
        return events


class Events:
    """The events of all GPUs but those that are released; `wait` and `close` are for one thread, the rest for any."""

    def __init__(self, library: Path | None, report: event_sets.Report) -> None:
        self._library, self._report = library, report
        self._wanted: frozenset[int] | None = None
        self._here: frozenset[str] | None = None
        self._numbers: frozenset[int] | None = None
        self._source = self._made(None)
        self._next: tuple[frozenset[int] | None, Source] | None = None

    @property
    def whole(self) -> bool:
        """Return whether this process follows all GPUs, and therefore holds them."""
        return self._numbers is None

    def follow(self, numbers: Collection[int] | None) -> None:
        """Follow these GPUs and attach no others, or follow all if None; the next waits see to it."""
        self._wanted = None if numbers is None else frozenset(numbers)

    def here(self, uuids: Iterable[str]) -> None:
        """Say which of the GPUs that are followed answer now."""
        self._here = frozenset(uuids)

    def wait(self, timeout_s: float) -> list[probes.Event]:
        """Wait for the first event, then take all that are there; returns at once when other GPUs are followed."""
        until = time.monotonic() + timeout_s
        while True:
            before = self._source
            events = self._changed()
            if self._source is before and not events:
                left = max(0.0, until - time.monotonic())
                events = self._waited(min(left, SLICE_S) if self._next else left)
            if events or self._source is not before or time.monotonic() >= until:
                return events

    def close(self) -> None:
        """Follow no GPU any more."""
        self._drop_next()
        self._source.close()

    def _waited(self, timeout_s: float) -> list[probes.Event]:
        here, self._here = self._here, None
        try:
            if here is not None:
                self._source.here(here)
            return self._source.wait(timeout_s)
        except mig_hardware.HardwareError:
            self._follow_none()
            raise

    def _changed(self) -> list[probes.Event]:
        """Go on with another source once it follows its GPUs, and return what the one before still had.

        An event that comes meanwhile reaches both: it is taken twice rather than lost.
        """
        wanted = self._wanted
        if self._next is not None and self._next[0] != wanted:
            self._drop_next()
        if wanted == self._numbers:
            return []
        self._next = self._next or (wanted, self._made(wanted))
        try:
            if not self._next[1].ready():
                return []
        except mig_hardware.HardwareError:
            self._drop_next()
            self._follow_none()  # an administrator waits for a GPU that this process holds
            raise
        before = self._source
        (self._numbers, self._source), self._next = self._next, None
        return before.close()

    def _follow_none(self) -> None:
        self._source.close()
        self._numbers, self._source = frozenset(), self._made(frozenset())

    def _drop_next(self) -> None:
        if self._next is not None:
            self._next[1].close()
            self._next = None

    def _made(self, numbers: frozenset[int] | None) -> Source:
        return EventProcess(numbers, self._library) if numbers else event_sets.EventSet(numbers, self._report)


def main() -> None:
    """Follow GPUs until the process at the other end of the pipe says so, or is gone."""
    pipe, library, *numbers = sys.argv[1:]
    if library:
        ctypes.CDLL(library, mode=ctypes.RTLD_GLOBAL)
    with contextlib.suppress(EOFError, OSError), connection.Connection(int(pipe)) as other:
        try:
            with calls.named("NVML", "nvmlInit"), sessions.used(), calls.named("NVML", "nvmlEventSetWait"):
                _follow(other, event_sets.EventSet([int(number) for number in numbers]))
        except mig_hardware.HardwareError as error:
            other.send(error)


def _follow(other: connection.Connection, events: event_sets.EventSet) -> None:
    events.ready()
    other.send([])
    while True:
        if news := events.wait(SLICE_S):
            other.send(news)
        while other.poll():
            here = other.recv()
            if here is None:
                other.send(events.close())
                return
            events.here(here)


if __name__ == "__main__":
    main()
