"""Lets the embedded API server send JSON that it could not store, as the real one does for free-form fields."""

import re
from collections.abc import Awaitable, Callable
from typing import Any

from tests.testbed import embedded

UNREADABLE = {
    "past the limit": b"[" * 101 + b"]" * 101,
    "too deep to encode": b'{"a":' * 300 + b"1" + b"}" * 300,
    "too deep to decode": b"[" * 2000 + b"]" * 2000,
    "the server's limit": b'[{"]":' * 4990 + b'"}"' + b"}]" * 4990,
    "half a surrogate pair": b'"\\ud800"',
    "the same in a key": b'{"\\udc00":1}',
    "no UTF-8": b'"\xff\xfe"',
    "an infinite number": b"-1e999",
    "an endless integer": b"9" * 5000,
}


class RawValues:
    """Replaces placeholders in all that a server sends."""

    def __init__(self, server: embedded.Server) -> None:
        self._values: list[bytes] = []
        respond, stream = server.respond, server.stream

        def responding(request: Any, data: bytes) -> Any:
            status, answer = respond(request, data)
            return status, self._filled(answer) if isinstance(answer, bytes) else answer

        async def streaming(watch: Any, write: Callable[[bytes], Awaitable[None]]) -> None:
            await stream(watch, lambda line: write(self._filled(line)))

        server.respond, server.stream = responding, streaming  # type: ignore[method-assign]

    def placeholder(self, raw: bytes) -> str:
        """Return a string to store, in whose place clients get `raw`."""
        self._values.append(raw)
        return f"raw-value-{len(self._values) - 1}"

    def _filled(self, data: bytes) -> bytes:
        return re.sub(rb'"raw-value-(\d+)"', lambda match: self._values[int(match[1])], data)
