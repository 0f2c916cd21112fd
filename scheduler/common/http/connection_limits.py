"""Timeouts and a connection limit for HTTP servers.

Anyone who can reach the port may connect. By default, uvicorn waits forever for a client that sends no request, never
finishes its headers, or never reads the response.
"""

import asyncio
from collections import Counter
from typing import Any, cast

from uvicorn.protocols.http import httptools_impl

HEAD_S = 10.0
"""The timeout from a request's first byte to the end of its headers."""

ANSWER_S = 60.0
"""The timeout from the end of the headers until the response is written. `kubectl muster` waits for 30 s."""

MAX_HEAD = 128 << 10
"""The maximum bytes of a request's line and headers. Envoy forwards at most 96 KiB, and httptools has no limit."""

MAX_PIPELINED = 100
"""The maximum number of requests that wait on one connection. uvicorn reads on after each response, without a limit."""

MOST = 1000
"""The maximum number of connections per server. kube-scheduler and the API servers together use a few dozen."""

LATE = b"HTTP/1.1 408 Request Timeout\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
TOO_LARGE = b"HTTP/1.1 431 Request Header Fields Too Large\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"


class BoundedProtocol(httptools_impl.HttpToolsProtocol):
    """uvicorn's HTTP protocol with header, response and idle timeouts, and limits on headers and connections."""

    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self._deadline: asyncio.TimerHandle | None = None
        self._head_bytes = 0  # received since the last end of a head, or part of a body
        self.quiet_since = self.loop.time()

    @property
    def busy(self) -> bool:
        """Return whether a request is being answered."""
        return self.cycle is not None and not self.cycle.response_complete

    @property
    def address(self) -> str:
        """Return the client's address without its port."""
        return self.client[0] if self.client else ""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Start the idle timeout of a new connection, and drop a connection if there are more than `MOST`."""
        super().connection_made(transport)
        if len(self.connections) > MOST:
            _least_missed(cast("set[BoundedProtocol]", self.connections)).end()
        self.timeout_keep_alive_task = self.loop.call_later(self.timeout_keep_alive, self.timeout_keep_alive_handler)

    def data_received(self, data: bytes | memoryview) -> None:
        """Parse incoming data, and start the header timeout if a new request has begun."""
        while data and not self.transport.is_closing():
            room = MAX_HEAD - self._head_bytes
            if not room:
                self._refuse(TOO_LARGE)
                return
            part, data = data[:room], data[room:]
            self._head_bytes += len(part)
            super().data_received(part)
        if not self.busy and self._deadline is None and not self.transport.is_closing():
            self._deadline = self.loop.call_later(HEAD_S, self._refuse)

    def on_headers_complete(self) -> None:
        """Dispatch the request, and replace the header timeout with the response timeout."""
        self._head_bytes = 0
        super().on_headers_complete()
        self._limit_answer()
        if len(self.pipeline) > MAX_PIPELINED:
            self.transport.abort()

    def on_body(self, body: bytes) -> None:
        """Take a part of the body, which its handler limits. Trailers count like a head."""
        self._head_bytes = 0
        super().on_body(body)

    def on_response_complete(self) -> None:
        """Cancel the response timeout, or restart it for a pipelined request. A closing connection keeps it."""
        super().on_response_complete()
        self.quiet_since = self.loop.time()
        if self.busy:  # a pipelined request has started
            self._limit_answer()
        elif not self.transport.is_closing():
            self._unlimited()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the connection's timers."""
        self._unlimited()
        self._unset_keepalive_if_required()
        super().connection_lost(exc)

    def timeout_keep_alive_handler(self) -> None:
        """Close an idle connection, even if the client has not read the last response."""
        self.end()

    def end(self) -> None:
        """Close the connection, without waiting for a client that does not read."""
        if self.busy or self.transport.get_write_buffer_size():
            self.transport.abort()
        else:
            self.transport.close()

    def _limit_answer(self) -> None:
        self._unlimited()
        self._deadline = self.loop.call_later(ANSWER_S, self.transport.abort)

    def _unlimited(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def _refuse(self, response: bytes = LATE) -> None:
        if not self.busy:
            self.transport.write(response)
        self.end()


def _least_missed(connections: set[BoundedProtocol]) -> BoundedProtocol:
    """Choose the connection to drop: the longest idle one of the client with the most connections.

    This keeps a client from displacing the API server by opening many connections.
    """
    counts = Counter(connection.address for connection in connections)
    address = max(counts, key=lambda each: counts[each])
    theirs = (connection for connection in connections if connection.address == address)
    return min(theirs, key=lambda connection: (connection.busy, connection.quiet_since))
