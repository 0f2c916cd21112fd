"""Refusals in the caller's protocol, so that its client library shows the reason."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import msgspec
import orjson

from muster_gateway.authorisation import headers
from muster_gateway.authorisation.decisions import Decision
from muster_gateway.endpoints.envoy_configs import RESOURCE_METADATA
from muster_gateway.policies.gateway_requests import GatewayRequest

OPENAI_TYPES = {
    401: "authentication_error",
    403: "permission_error",
    413: "invalid_request_error",
    429: "rate_limit_error",
    503: "server_error",
}
RETRIED_S = 120.0
"""OpenAI's clients ignore a longer Retry-After, and would try again at once."""

_URL = re.compile(r"[\w.:\[\]-]+(/[\w./~%-]*)?", re.ASCII)


@dataclass(frozen=True, slots=True)
class Refusal:
    """What the gateway sends to the client instead of passing the request on."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class _Call(msgspec.Struct):
    jsonrpc: str
    id: int | str | None = None


_CALL = msgspec.json.Decoder(_Call)


def of(decision: Decision, request: GatewayRequest) -> Refusal:
    """Return the answer to a request that is not allowed."""
    fields = dict(headers.refused(decision))
    if decision.login and _URL.fullmatch(host := request.credentials.target[1]):
        origin = f"{'http' if request.headers.get('x-forwarded-proto') == 'http' else 'https'}://{host}"
        path = request.path.removesuffix("/") if _URL.fullmatch(host + request.path) else ""
        if request.method == "GET" and f"{path}/".startswith(f"{RESOURCE_METADATA}/"):
            return _resource_metadata(decision, origin + path.removeprefix(RESOURCE_METADATA))
        bearer = headers.CHALLENGES["bearer"]
        where = f'{bearer}, resource_metadata="{origin}{RESOURCE_METADATA}{path}"'
        fields["www-authenticate"] = decision.challenges.replace(bearer, where)
    if decision.retry_after_s > RETRIED_S:
        fields["x-should-retry"] = "false"
    return Refusal(decision.status, fields, orjson.dumps(_content(decision, request)))


def _resource_metadata(decision: Decision, resource: str) -> Refusal:
    """Return where to log in (RFC 9728), which MCP's clients ask before they have a token."""
    content = {"resource": resource, "authorization_servers": decision.login, "bearer_methods_supported": ["header"]}
    return Refusal(200, {"content-type": "application/json", headers.DECISION: decision.id}, orjson.dumps(content))


def _content(decision: Decision, request: GatewayRequest) -> Mapping[str, Any]:
    explanation = decision.explanation()
    known = ", ".join(f"{name} {explanation[name]}" for name in ("ticket", "rule", "decision") if name in explanation)
    message = f"{decision.reason} ({known})"
    if call := _call(request.content):
        # The status serves as the code: JSON-RPC leaves all numbers outside -32768..-32000 to applications.
        error = {"code": decision.status, "message": message, "data": explanation}
        number = orjson.Fragment(msgspec.json.encode(call.id))  # may have more than 64 bits
        return {"jsonrpc": "2.0", "id": number, "error": error}
    if (
        "/v1/" in request.path
        or request.action == "infer"
        or request.model
        or "OpenAI" in request.headers.get("user-agent", "")
    ):
        error = {"message": message, "type": OPENAI_TYPES[decision.status], "param": None, "code": decision.outcome}
        return {**explanation, "error": error | ({"ticket": decision.ticket} if decision.ticket else {})}
    return explanation


def _call(content: bytes) -> _Call | None:
    try:
        return _CALL.decode(content) if b'"jsonrpc"' in content else None
    except (ValueError, RecursionError):
        return None
