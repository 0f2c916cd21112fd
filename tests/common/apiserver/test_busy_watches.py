"""The events of a busy watch are taken together; none is lost, and none waits long."""

import asyncio
import contextlib
import time
from types import SimpleNamespace
from unittest import mock

import aiohttp
import orjson
import pytest
from aiohttp import test_utils, web

from scheduler.common.apiserver import watch
from tests.support import clocks

GATHER_S = 0.05


async def delays(count, apart_s, size=0):
    """Send events at a steady rate; return how long each waited, and at how many moments they were taken."""
    content = aiohttp.StreamReader(mock.Mock(), 1 << 16, loop=asyncio.get_running_loop())

    async def send():
        for number in range(count):
            await asyncio.sleep(apart_s)
            item = {"metadata": {"resourceVersion": number}, "sent": time.monotonic(), "filling": "x" * size}
            content.feed_data(orjson.dumps({"type": "ADDED", "object": item}) + b"\n")

    response = contextlib.nullcontext(SimpleNamespace(content=content, connection=None))
    api = mock.AsyncMock(restores=0, **{"list.return_value": ([], "0"), "open.return_value": response})
    sending, taken = asyncio.create_task(send()), []
    async with contextlib.aclosing(watch.follow(api, "/pods", gather_s=GATHER_S)) as events:
        async for event in events:
            if isinstance(event, watch.Changed):
                assert event.item["metadata"]["resourceVersion"] == len(taken)
                taken.append((time.monotonic(), event.item["sent"]))
            if len(taken) == count:
                break
    await sending
    return [at - sent for at, sent in taken], len({at for at, _ in taken})


@clocks.virtual
async def test_events_that_come_seldom_are_taken_at_once():
    waited, _ = await delays(200, 0.03)
    assert max(waited) == 0


@clocks.virtual
async def test_events_of_a_busy_watch_are_taken_together():
    waited, moments = await delays(1000, 0.002)
    assert moments < 100 and max(waited) < 1.01 * GATHER_S


@clocks.virtual
async def test_a_backlog_is_taken_without_a_pause():
    waited, _ = await delays(200, 0.002, size=watch.BACKLOG)
    assert max(waited) == 0


@pytest.mark.parametrize("end", ["more", "closed"])
async def test_events_gather_in_the_kernel_and_come_afterwards(end):
    asked, sent = asyncio.Event(), asyncio.Event()

    async def serve(request):
        stream = web.StreamResponse()
        await stream.prepare(request)
        await asked.wait()
        await stream.write(b"event\n")
        sent.set()
        await asyncio.Future()

    app = web.Application()
    app.router.add_get("/", serve)
    async with test_utils.TestClient(test_utils.TestServer(app)) as api, api.get("/") as response:
        gathering = asyncio.create_task(watch.gather(response, 3600.0))
        asked.set()
        await sent.wait()
        await asyncio.sleep(0.01)
        assert response.content.read_nowait() == b""
        if end == "closed":
            response.close()
            await asyncio.sleep(0.01)
        gathering.cancel()
        with pytest.raises(asyncio.CancelledError):
            await gathering
        if end == "more":
            assert await asyncio.wait_for(response.content.readline(), 30.0) == b"event\n"
