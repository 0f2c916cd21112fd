"""Limits of a server's connections: how long one may take for a request, and how many there are.

Every client that reaches the port may connect. uvicorn itself waits without end for a request whose head never ends, for a
client that never asks, and for one that never reads its answer.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any, cast

from uvicorn.protocols.http import httptools_impl

HEAD_S = 10.0
"""From the first byte of a request to the end of its head."""

ANSWER_S = 60.0
"""From the end of the head until the answer is written; `kubectl muster` waits for 30 s."""

MOST = 1000
"""Connections of one server. kube-scheduler and the API servers have some dozens together."""

LATE = b"HTTP/1.1 408 Request Timeout\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"


class BoundedProtocol(httptools_impl.HttpToolsProtocol):
    """A connection with limits."""

    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self._deadline: asyncio.TimerHandle | None = None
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
        """Make room for the connection, and give it as long for its first request as for the later ones."""
        super().connection_made(transport)
        if len(self.connections) > MOST:
            _least_missed(cast("set[BoundedProtocol]", self.connections)).end()
        self.timeout_keep_alive_task = self.loop.call_later(self.timeout_keep_alive, self.timeout_keep_alive_handler)

    def data_received(self, data: bytes) -> None:
        """Read on; a head that has begun has to end."""
        super().data_received(data)
        if not self.busy and self._deadline is None and not self.transport.is_closing():
            self._deadline = self.loop.call_later(HEAD_S, self._refuse)

    def on_headers_complete(self) -> None:
        """Begin to answer."""
        super().on_headers_complete()
        self._limit_answer()

    def on_response_complete(self) -> None:
        """Wait for the next request; the limit stays for what has to be written before the connection closes."""
        super().on_response_complete()
        self.quiet_since = self.loop.time()
        if self.busy:  # with the next request, which came before this answer
            self._limit_answer()
        elif not self.transport.is_closing():
            self._unlimited()

    def connection_lost(self, exc: Exception | None) -> None:
        """Forget the limits."""
        self._unlimited()
        self._unset_keepalive_if_required()
        super().connection_lost(exc)

    def timeout_keep_alive_handler(self) -> None:
        """End a quiet connection, also one whose client has not read the last answer."""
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

    def _refuse(self) -> None:
        self.transport.write(LATE)
        self.end()


def _least_missed(connections: set[BoundedProtocol]) -> BoundedProtocol:
    """Return the connection that goes when there are too many: the longest quiet one of the client that has most.

    So no client can drive out the API server by connecting often.
    """
    counts = Counter(connection.address for connection in connections)
    address = max(counts, key=lambda each: counts[each])
    theirs = (connection for connection in connections if connection.address == address)
    return min(theirs, key=lambda connection: (connection.busy, connection.quiet_since))
