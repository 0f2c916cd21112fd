"""Parses JSON-RPC calls of the Model Context Protocol.

Since protocol 2026-07-28, a server can answer a call with a request for input. The client then repeats the call with that
input, under a new ID. Each such request is a *round* of the same call.
"""

import re
from typing import Any

import msgspec

WITH_ROUNDS = ("tools/call", "prompts/get", "resources/read")
ROUND_KEYS = ("inputResponses", "requestState")
"""The parameters that only later rounds have."""

TRACEPARENT = re.compile(r"[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}")


class Call(msgspec.Struct):
    """A JSON-RPC message."""

    jsonrpc: str
    id: int | str | None = None
    method: Any = None
    params: Any = None

    def _parameter(self, name: str) -> Any:
        return self.params.get(name) if isinstance(self.params, dict) else None

    @property
    def resource(self) -> str:
        """Return the URI of the resource or the name of the prompt that it is about, or ""."""
        named = self._parameter("name" if self.method == "prompts/get" else "uri")
        return named if isinstance(named, str) and self.method != "tools/call" else ""

    @property
    def traceparent(self) -> str:
        """Return the trace context in ``_meta``, or "". It goes into a header and the log, so no other text counts."""
        meta = self._parameter("_meta")
        given = meta.get("traceparent") if isinstance(meta, dict) else None
        return given if isinstance(given, str) and TRACEPARENT.fullmatch(given) else ""

    @property
    def is_later_round(self) -> bool:
        """Return whether it claims to continue a call."""
        has_rounds = self.jsonrpc == "2.0" and self.method in WITH_ROUNDS
        return has_rounds and any(self._parameter(key) is not None for key in ROUND_KEYS)

    @property
    def expects_tool_result(self) -> bool:
        """Return whether the client waits for a tool's result, and not for a task or for nothing."""
        return self.method == "tools/call" and self.id is not None and self._parameter("task") is None


_CALL = msgspec.json.Decoder(Call)


def read(content: bytes) -> Call | None:
    """Return the message of a body, or None if it is no JSON-RPC."""
    try:
        return _CALL.decode(content)
    except ValueError, RecursionError:
        return None


def is_later_round(content: bytes) -> bool:
    """Return whether a body claims to continue a call."""
    call = read(content)
    return call is not None and call.is_later_round


def traceparent(content: bytes) -> str:
    """Return the trace context that a body carries, or ""."""
    call = read(content) if b'"traceparent"' in content else None  # most bodies are long prompts
    return call.traceparent if call else ""


def resource(content: bytes) -> str:
    """Return the resource or prompt that a body names, or ""."""
    call = read(content)
    return call.resource if call else ""
