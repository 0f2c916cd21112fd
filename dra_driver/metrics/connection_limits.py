"""Limits of the HTTP server's connections, as `scheduler.common.http.connection_limits` has them.

Every client that reaches the port may connect. aiohttp itself waits without end for a request whose head never ends, for a
client that never asks, and for one that never reads its answer.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable

from aiohttp import web

HEAD_S = 10.0
"""From the first byte of a request to the end of its head."""
ANSWER_S = 60.0
"""For an answer."""
QUIET_S = 300.0
"""Without a request, or for a client that has to read its answer."""
MOST = 1000
"""Connections of one server."""

LATE = b"HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"


class LimitedConnection(asyncio.Protocol):
    """Wraps an HTTP connection, and closes it if the client exceeds a timeout."""

    def __init__(self, served: asyncio.Protocol, others: set[LimitedConnection]) -> None:
        self._served, self._others = served, others
        self._loop = asyncio.get_running_loop()
        self._deadline: asyncio.TimerHandle | None = None
        self._asking, self.busy, self.quiet_since, self.address = False, False, self._loop.time(), ""
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Accept the connection, drop one if there are too many, and wait for a request."""
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self.address = (transport.get_extra_info("peername") or ("",))[0]
        self._others.add(self)
        if len(self._others) > MOST:
            _least_missed(self._others).abort()
        self._within(QUIET_S, self.abort)
        self._served.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        """Pass it on; a head that has begun has to end."""
        if not (self.busy or self._asking):
            self._asking = True
            self._within(HEAD_S, self._refuse)
        self._served.data_received(data)

    def begin(self) -> None:
        """The head has ended, and is answered now."""
        self.busy, self._asking = True, False
        self._within(ANSWER_S, self.abort)

    def end(self) -> None:
        """The answer is there: wait until it is read, and for the next request."""
        self.busy, self.quiet_since = False, self._loop.time()
        self._within(QUIET_S, self.abort)

    def eof_received(self) -> bool | None:
        return self._served.eof_received()

    def pause_writing(self) -> None:
        self._served.pause_writing()

    def resume_writing(self) -> None:
        self._served.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        """Forget the connection."""
        self._others.discard(self)
        if self._deadline is not None:
            self._deadline.cancel()
        self._served.connection_lost(exc)

    def abort(self) -> None:
        """Close the connection, without waiting for a client that does not read."""
        self._others.discard(self)
        self._transport.abort()

    def _refuse(self) -> None:
        self._transport.write(LATE)
        self._transport.close()
        self._within(QUIET_S, self.abort)

    def _within(self, limit_s: float, then: Callable[[], None]) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
        self._deadline = self._loop.call_later(limit_s, then)


def _least_missed(connections: set[LimitedConnection]) -> LimitedConnection:
    """Return the connection that goes when there are too many: the longest quiet one of the client that has most."""
    counts = Counter(connection.address for connection in connections)
    return min(connections, key=lambda each: (-counts[each.address], each.busy, each.quiet_since))


@web.middleware
async def follow(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Notify the connection when its request begins and when its answer is complete."""
    connection = request.transport.get_protocol() if request.transport is not None else None
    if not isinstance(connection, LimitedConnection):
        return await handler(request)
    connection.begin()
    try:
        return await handler(request)
    finally:
        connection.end()
