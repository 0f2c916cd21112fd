"""Waiting in asyncio: for an event with a timeout, and for the signals that stop a program."""

import asyncio
import contextlib
import signal
from collections.abc import Awaitable


async def wait_for_event(event: asyncio.Event, timeout_s: float | None) -> bool:
    """Wait until an event is set or the timeout passes; return whether it is set."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
    return event.is_set()


async def run_until_stopped(work: Awaitable[None]) -> None:
    """Run `work` to completion, or cancel it and return normally on SIGTERM or SIGINT."""
    task = asyncio.ensure_future(work)
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, task.cancel)
    with contextlib.suppress(asyncio.CancelledError):
        await task
