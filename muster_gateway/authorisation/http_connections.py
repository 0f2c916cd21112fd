"""A fast path in the HTTP server for authorisation checks, which bypasses the web framework.

A check that comes whole is answered right here: one call reads it, another answers it once its record is on the disk. A task and
the messages of ASGI would take as much processor time again. What comes in pieces goes the usual way, as do
requests of another kind.
"""

import http
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import httptools
import structlog

from muster_gateway.authorisation import http_checks
from muster_gateway.authorisation.deciders import Decider
from muster_gateway.authorisation.decisions import STATUS, Decision
from muster_gateway.endpoints import envoy_configs
from muster_gateway.policies.gateway_requests import GatewayRequest
from scheduler.common.http import connection_limits

PREFIX = f" {envoy_configs.HTTP_PREFIX}".encode()
LONGEST_METHOD = 16

FIRST_LINES = {
    status: f"HTTP/1.1 {status} {http.HTTPStatus(status).phrase}"
    for status in (*STATUS.values(), *envoy_configs.FOR_CLIENTS, 413, 500)
}

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class WholeRequest:
    """A request that came in one piece; `target` is its path as it was sent."""

    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes


class WholeRequests:
    """Reads requests that come in one piece, all of a process with one parser."""

    def __init__(self) -> None:
        self._parser = httptools.HttpRequestParser(self)
        self._begun = 0
        self._is_whole = False
        self._target, self._body = b"", b""
        self._headers: list[tuple[bytes, bytes]] = []

    def read(self, data: bytes) -> WholeRequest | None:
        """Return the request; None where the data is no whole one, more than one, or the last of its connection."""
        if len(data) > connection_limits.MAX_HEAD:  # the usual way limits the head
            return None
        self._begun, self._is_whole = 0, False
        try:
            self._parser.feed_data(data)
            if self._is_whole and self._begun == 1:
                method = self._parser.get_method().decode("latin-1")
                headers = http_checks.joined(self._headers)
                return WholeRequest(method, self._target.decode("latin-1"), headers, self._body)
        except httptools.HttpParserError, httptools.HttpParserUpgrade:
            pass  # who reads it next says what is wrong
        self._parser = httptools.HttpRequestParser(self)  # the former one waits for the rest
        return None

    def on_message_begin(self) -> None:
        self._begun += 1
        self._target, self._body, self._headers = b"", b"", []

    def on_url(self, part: bytes) -> None:
        self._target += part

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers.append((name.lower(), value))

    def on_body(self, part: bytes) -> None:
        self._body += part

    def on_message_complete(self) -> None:
        self._is_whole = self._parser.should_keep_alive()


class GatewayConnection(connection_limits.BoundedProtocol):
    """One connection to a worker's HTTP port.

    Parameters
    ----------
    requests : WholeRequests
    decider : Decider
    """

    def __init__(self, requests: WholeRequests, decider: Decider, **named: Any) -> None:
        super().__init__(**named)
        self._requests, self._decider = requests, decider
        self._is_deciding = False  # about a whole check
        self._is_between = True  # no request has begun that went the usual way
        self._is_last = False
        self._ahead = b""

    @property
    def busy(self) -> bool:
        """Return whether a request is being answered."""
        return self._is_deciding or super().busy

    def data_received(self, data: bytes | memoryview) -> None:
        """Answer a whole check, and let the server read everything else."""
        data = bytes(data)
        if self._is_deciding:  # gateways wait for the answer, but need not
            self._ahead += data
            self.transport.pause_reading()
            return
        if self._is_between and not self.busy and data.find(PREFIX, 0, LONGEST_METHOD + len(PREFIX)) > 0:
            request = self._requests.read(data)
            if request is not None and http_checks.names_pool(request.target):
                self._decide(request)
                return
        super().data_received(data)

    def on_message_begin(self) -> None:
        """Begin to read a request of the usual way."""
        self._is_between = False
        super().on_message_begin()

    def on_message_complete(self) -> None:
        """End it."""
        self._is_between = True
        super().on_message_complete()

    def shutdown(self) -> None:
        """Close the connection after any response in progress."""
        if self._is_deciding:
            self._is_last = True
        else:
            super().shutdown()

    def timeout_keep_alive_handler(self) -> None:
        """End a quiet connection. Checks only say when the last one was, since a timer for each would take 2 us."""
        left = self.quiet_since + self.timeout_keep_alive - self.loop.time()
        if self._is_deciding or left > 0:
            self.timeout_keep_alive_task = self.loop.call_later(max(left, 1.0), self.timeout_keep_alive_handler)
        else:
            super().timeout_keep_alive_handler()

    def _decide(self, request: WholeRequest) -> None:
        self._is_deciding = True
        try:
            asked = http_checks.asked_about(
                self._decider, request.method, request.target, request.headers, request.body
            )
            self._decider.begin(asked, time.time(), lambda decision: self._answer(decision, asked))
        except Exception:
            log.exception("a check failed")
            self._send(500, {}, b"")

    def _answer(self, decision: Decision, request: GatewayRequest) -> None:
        try:
            status, fields, content = http_checks.response(decision, request)
        except Exception:
            log.exception("a check failed")
            status, fields, content = 500, {}, b""
        # What follows the header of an answer to HEAD would be read as the next answer.
        self._send(status, fields, b"" if request.method == "HEAD" else content)

    def _send(self, status: int, fields: Mapping[str, str], content: bytes) -> None:
        """Answer; what a client has sent along must not end the header in which it stands."""
        lines = [f"{name}: {value}" for name, value in fields.items()]
        head = "\r\n".join([FIRST_LINES[status], *lines, f"content-length: {len(content)}", "\r\n"])
        if not head.count("\n") == head.count("\r") == len(lines) + 3:
            log.error("an answer has a header with a line break")
            head, content = f"{FIRST_LINES[500]}\r\ncontent-length: 0\r\n\r\n", b""
        self._is_deciding = False
        self.quiet_since = self.loop.time()
        if self.transport.is_closing():
            return
        self.transport.write(head.encode("latin-1") + content)
        if self._is_last:
            self.transport.close()
        elif self._ahead:
            data, self._ahead = self._ahead, b""
            self.transport.resume_reading()
            self.data_received(data)
