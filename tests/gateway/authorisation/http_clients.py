"""An HTTP client of the authorisation server."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import aiohttp

from muster_gateway.authorisation import http_programs
from tests.testbed.machine import ports


@contextlib.asynccontextmanager
async def client(decider) -> AsyncIterator[aiohttp.ClientSession]:
    [port] = ports.free(1)
    server = http_programs.server(decider, ("127.0.0.1", port))
    serving = asyncio.create_task(server.serve())
    while not server.started:
        assert not serving.done()
        await asyncio.sleep(0.01)
    async with aiohttp.ClientSession(f"http://127.0.0.1:{port}") as session:
        yield session
    server.should_exit = True
    await serving
