"""An event loop whose time passes only while nothing happens: a day on a cluster lasts seconds, on a busy machine too.

Everything runs on this loop, the API server as well. As long as a request is on its way, no time passes.
"""

import asyncio
import functools
import selectors
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

import pytest

from scheduler.apiserver import client
from scheduler.kube.loop import control_loop

Result = TypeVar("Result")

LOOKS = 3
"""What one end of a socket has written is there for the other when it looks again."""


class Clock(selectors.DefaultSelector):
    """Waits for sockets, and instead of waiting for a time lets it be that time."""

    def __init__(self) -> None:
        super().__init__()
        self.passed_s, self.began, self.requests = 0.0, time.time(), 0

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
        self.passed_s += timeout
        return ready


def run(job: Coroutine[Any, Any, Result], monkeypatch: pytest.MonkeyPatch) -> Result:
    """Run something in this time."""
    clock = Clock()
    loop = asyncio.SelectorEventLoop(clock)
    loop.time = clock.monotonic  # type: ignore[method-assign]
    asked = client.Client.request

    async def request(self: client.Client, *args: Any, **options: Any) -> bytes:
        clock.requests += 1
        try:
            return await asked(self, *args, **options)
        finally:
            clock.requests -= 1

    plain = control_loop.ControlLoop

    def control(*args: Any, **options: Any) -> control_loop.ControlLoop:
        return plain(*args, clock=clock.monotonic, **options)

    with monkeypatch.context() as patched:
        patched.setattr(time, "monotonic", clock.monotonic)
        patched.setattr(time, "time", clock.time)
        patched.setattr(client.Client, "request", request)
        patched.setattr(control_loop, "ControlLoop", control)
        try:
            return loop.run_until_complete(job)
        finally:
            loop.run_until_complete(loop.shutdown_asyncgens())
            loop.close()


def virtual(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Let a test run in this time. It makes its cluster itself: a fixture would be of another loop."""

    @functools.wraps(test)
    def plain(*args: Any, **fixtures: Any) -> None:
        with pytest.MonkeyPatch.context() as patched:
            run(test(*args, **fixtures), patched)

    return plain
