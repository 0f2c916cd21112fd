"""Requests to an embedded server on the same event loop, without sockets and HTTP, which cost more than the server.

`Session` takes the place of aiohttp's in the API client. Bodies are still bytes, so the two sides share no objects.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

import aiohttp
import orjson
import yarl

from scheduler.common.apiserver import client
from tests.testbed.embedded import server, watches

TURNS = 3
"""Turns of the loop until the server has a request. Other tasks run meanwhile, as they do with a socket."""

_with_sockets = client.Client._connected


@dataclass(slots=True)
class Request:
    """What the server reads of aiohttp's request."""

    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    content_type: str


class Response:
    """What the client reads of aiohttp's response and its `content`."""

    connection = None

    def __init__(self) -> None:
        self.status, self.headers = 0, {"Content-Type": "application/json"}
        self.writer: asyncio.Task[None] | None = None
        self._chunks: list[bytes] = []
        self._readable, self._ended = asyncio.Event(), False

    @property
    def content(self) -> Self:
        return self

    async def write(self, chunk: bytes) -> None:
        self._chunks.append(chunk)
        self._readable.set()

    def end(self, last: bytes = b"") -> None:
        self._chunks.append(last)
        self._ended = True
        self._readable.set()

    async def readany(self) -> bytes:
        await self._readable.wait()
        if not self._ended:
            self._readable.clear()
        chunks, self._chunks = self._chunks, []
        return b"".join(chunks)

    async def read(self) -> bytes:
        body = b""
        while chunk := await self.readany():
            body += chunk
        return body

    def close(self) -> None:
        if self.writer is not None:
            self.writer.cancel()

    release = close

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class Session:
    """Leaves to `sockets` whatever is not for a running server of this loop, such as requests through a proxy."""

    def __init__(self, sockets: aiohttp.ClientSession, url: str) -> None:
        self._sockets, self._url = sockets, url
        self.close, self.ws_connect = sockets.close, sockets.ws_connect

    async def request(self, method: str, url: str, **options: Any) -> Response | aiohttp.ClientResponse:
        loop = asyncio.get_running_loop()
        target = server.RUNNING.get((loop, self._url))
        if target is None or options["proxy"] or self._sockets.closed:
            return await self._sockets.request(method, url, **options)
        parsed, headers = yarl.URL(url), {**self._sockets.headers, **dict(options["headers"])}
        query = {**parsed.query, **(options["params"] or {})}
        request = Request(method, parsed.path, query, headers, headers.get("Content-Type", ""))
        response, answered = Response(), loop.create_future()

        def deliver(turns: int) -> None:
            """A request that was sent takes effect even if its sender is cancelled."""
            if turns:
                loop.call_soon(deliver, turns - 1)
                return
            try:
                response.status, answer = target.respond(request, options["data"] or b"")
            except Exception as error:  # a defect of the server, which aiohttp would report likewise
                loop.call_exception_handler({"message": f"{method} {url} failed", "exception": error})
                response.status, answer = 500, orjson.dumps({"message": repr(error)})
            if not answered.done():
                answered.set_result(answer)

        deliver(TURNS)
        if isinstance(answer := await answered, watches.Watch):
            response.writer = loop.create_task(target.stream(answer, response.write))
            response.writer.add_done_callback(lambda _: response.end())
        else:
            response.end(answer)
        return response


def connected(api: client.Client) -> Session:
    """Replaces `Client._connected`."""
    return Session(_with_sockets(api), api.server)
