"""Waiting for an event with a timeout, and for the signals that stop a program."""

import asyncio
import signal

from scheduler.common import tasks


async def test_the_wait_for_an_event_returns_whether_it_was_set() -> None:
    event = asyncio.Event()
    assert not await tasks.wait_for_event(event, 0.01)
    asyncio.get_running_loop().call_soon(event.set)
    assert await tasks.wait_for_event(event, None)


def test_sigterm_cancels_the_work_and_is_no_error() -> None:
    steps = []

    async def work() -> None:
        signal.raise_signal(signal.SIGTERM)
        try:
            await asyncio.sleep(5)
        except asyncio.CancelledError:
            steps.append("cancelled")
            raise

    asyncio.run(tasks.run_until_stopped(work()))
    assert steps == ["cancelled"]
