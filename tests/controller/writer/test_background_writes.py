"""Writes in the background end with the leader's term."""

import asyncio
import inspect

from scheduler.controller.writer import background_writes


async def test_a_write_that_has_not_started_is_closed_with_the_term():
    writes, job = background_writes.BackgroundWrites(), asyncio.sleep(0)
    writes.later("write", job)
    await writes.close()
    assert inspect.getcoroutinestate(job) == inspect.CORO_CLOSED
