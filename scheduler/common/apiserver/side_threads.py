"""A connection to the API server with a thread of its own, for requests that must not wait for a busy event loop."""

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import dataclass
from typing import Any

from scheduler.common.apiserver import client

type Connect = Callable[[], Coroutine[Any, Any, client.Client]]


@dataclass(frozen=True, slots=True)
class SideThread:
    """A thread with its own event loop and API client. Only coroutines passed to `run` may use `api`."""

    api: client.Client
    _loop: asyncio.AbstractEventLoop

    async def run[Answer](self, work: Coroutine[Any, Any, Answer]) -> Answer:
        """Run a coroutine in the thread and return its result. A cancellation reaches it before any later work begins."""
        return await _run(self._loop, work)


@contextlib.asynccontextmanager
async def connected(connect: Connect) -> AsyncIterator[SideThread]:
    """Start a thread and connect from there: sessions and credentials belong to one event loop."""
    loop, opened = asyncio.new_event_loop(), contextlib.AsyncExitStack()
    thread = threading.Thread(target=loop.run_forever, name="side connection", daemon=True)
    thread.start()
    try:
        api = await _run(loop, connect())
        yield SideThread(await _run(loop, opened.enter_async_context(api)), loop)
    finally:
        try:
            await _run(loop, _close(opened))
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()


async def _close(opened: contextlib.AsyncExitStack) -> None:
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)
    await opened.aclose()


async def _run[Answer](loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, Answer]) -> Answer:
    return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop))
