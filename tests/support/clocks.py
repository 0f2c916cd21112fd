"""An event loop whose time passes only while nothing happens: a day on a cluster lasts seconds, on a busy machine too.

Everything runs on this loop, the API server as well, which clients reach without sockets. As long as a request is on its
way, or a thread works for the loop, no time passes.
"""

import asyncio
import contextlib
import functools
import selectors
import time
from collections.abc import Callable, Coroutine, Iterator
from typing import Any

import pytest

from scheduler.common.apiserver import client
from scheduler.controller.writer import lease
from scheduler.programs.service.loop import control_loop
from tests.testbed.embedded import direct

LOOKS = 3
"""What one end of a socket has written is there for the other when it looks again."""

START = 0.0
"""The Unix time at which each clock starts; 0 for the present."""

LATE_S = 1e-6
"""Timers are a little late, as real ones are: a deadline that rounding has left just ahead would never be reached."""


class Clock(selectors.DefaultSelector):
    """Waits for sockets, and instead of waiting for a time lets it be that time."""

    def __init__(self) -> None:
        super().__init__()
        self.passed_s, self.began, self.requests = 0.0, START or time.time(), 0

    def monotonic(self) -> float:
        return 1000.0 + self.passed_s

    def time(self) -> float:
        return self.began + self.passed_s

    def select(self, timeout: float | None = None) -> Any:
        for _ in range(LOOKS):
            ready = super().select(0)
            if ready or timeout == 0:
                return ready
        if self.requests:
            return super().select(0.001)
        if timeout is None:
            return super().select(None)
        self.passed_s += float(timeout) + LATE_S  # a real clock never returns a NumPy number
        return ready


@contextlib.contextmanager
def _kept(clock: Clock, loop: asyncio.BaseEventLoop, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Let the loop, and everybody who asks for the time, go by a clock."""
    asked = client.Client._request_once  # The pauses between the attempts of a read pass in virtual time.

    async def request(self: client.Client, *args: Any, **options: Any) -> bytes:
        clock.requests += 1
        try:
            return await asked(self, *args, **options)
        finally:
            clock.requests -= 1

    def run_in_executor(*args: Any) -> asyncio.Future[Any]:
        future: asyncio.Future[Any] = asyncio.BaseEventLoop.run_in_executor(loop, *args)
        clock.requests += 1
        future.add_done_callback(lambda _: setattr(clock, "requests", clock.requests - 1))
        return future

    with monkeypatch.context() as patched:
        patched.setattr(loop, "time", clock.monotonic)
        patched.setattr(loop, "run_in_executor", run_in_executor)
        patched.setattr(time, "monotonic", clock.monotonic)
        patched.setattr(time, "time", clock.time)
        patched.setattr(client.Client, "_request_once", request)
        patched.setattr(client.Client, "_connected", direct.connected)
        for timed in (control_loop.ControlLoop, lease.Lease):  # their default clocks were bound at import
            patched.setattr(timed, "__init__", functools.partialmethod(timed.__init__, clock=clock.monotonic))
        yield


def run[Result](job: Coroutine[Any, Any, Result], monkeypatch: pytest.MonkeyPatch) -> Result:
    """Run something in this time."""
    clock = Clock()
    loop = asyncio.SelectorEventLoop(clock)
    with _kept(clock, loop, monkeypatch):
        try:
            return loop.run_until_complete(job)
        finally:
            loop.run_until_complete(loop.shutdown_asyncgens())
            loop.close()


@contextlib.contextmanager
def taking_over(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Let the running loop go on in this time. It must have no timers yet."""
    loop: Any = asyncio.get_running_loop()
    clock = Clock()
    with loop._selector as former:  # asyncio takes a selector only for a new loop
        for key in former.get_map().values():
            clock.register(key.fileobj, key.events, key.data)
    loop._selector = clock
    with _kept(clock, loop, monkeypatch):
        yield


def virtual(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Let a test run in this time. It makes its cluster itself; one with asynchronous fixtures uses `sleepers`."""

    @functools.wraps(test)
    def plain(*args: Any, **fixtures: Any) -> None:
        with pytest.MonkeyPatch.context() as patched:
            run(test(*args, **fixtures), patched)

    return plain
