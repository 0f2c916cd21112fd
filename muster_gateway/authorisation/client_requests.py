"""Converts a client's HTTP request, as a gateway forwards it, into the fields that rules read.

A server may take the method, the path or the model from more places than one. Where these disagree, Muster does not guess
which one counts: the request is ambiguous.
"""

import re
import urllib.parse
from collections.abc import Mapping
from dataclasses import dataclass

from muster_gateway.authorisation import bodies, forms
from muster_gateway.policies import mcp_calls, model_routes, pool_access, spellings
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Credentials

OVERRIDES = frozenset(
    ("x-http-method-override", "x-http-method", "x-method-override", "x-original-url", "x-rewrite-url")
)
"""Headers by which web frameworks replace the method or the path."""


@dataclass(frozen=True, slots=True)
class Message:
    """What a client sent; `target` is the path with its query, `content` what the gateway hands over of the body."""

    method: str
    host: str
    target: str
    headers: Mapping[str, str]
    content: bytes = b""


def read(
    message: Message, body: bodies.Body, credentials: Credentials, route: Mapping[str, str], pool: str, traceparent: str
) -> GatewayRequest:
    """Return the request; `route` is what the gateway's route says of itself."""
    sent = message.headers
    written, _, query = message.target.partition("?")
    path, doubt = spellings.read(written)
    fields = [field.partition("=")[::2] for field in re.split("[&;]", query)] if query else []
    parameters = [(urllib.parse.unquote_plus(name), urllib.parse.unquote_plus(value)) for name, value in fields]
    if not OVERRIDES.isdisjoint(sent) or any(name.lower() == "_method" for name, _ in parameters):
        doubt = "a header or query parameter overrides the method or the path; send the request without it"
    unread = body.ambiguous or _disagreement(body, parameters, sent)
    action = body.action
    is_plain = message.method in bodies.WRITING and message.content and body is not bodies.NOT_READ
    if is_plain and not (action or unread) and model_routes.runs_model(path, pool not in ("", pool_access.NO_POOL)):
        action, unread = "infer", model_routes.UNNAMED
    return GatewayRequest(
        method=message.method,
        host=spellings.host(message.host),
        path=path,
        pool=pool,
        model=body.model,
        tool=body.tool,
        action=action,
        arguments=body.arguments,
        ambiguous=doubt,
        unread=unread,
        traceparent=_traceparent(message, traceparent),
        credentials=credentials,
        context=route,
        target=message.target,
        headers=sent,
        content=message.content,
        is_whole=not body.ambiguous or body.is_whole,
        is_too_large=bool(unread) and body in (bodies.CUT, bodies.TOO_LONG),
    )


def _traceparent(message: Message, of_gateway: str) -> str:
    """Return a request's trace context. The gateway's own span continues the client's trace only if the header names it."""
    if header := message.headers.get("traceparent"):
        return of_gateway or header
    return mcp_calls.traceparent(message.content) or of_gateway


def may_use_tokens(request: GatewayRequest) -> bool:
    """Return whether a request can make a model work; in doubt it can."""
    if not request.method:  # AuthZEN
        return bool(request.model) or not request.tool
    if request.headers.get("upgrade") or request.method == "CONNECT":
        return True
    if request.method not in bodies.WRITING:
        return False
    if model_routes.NO_MODEL.search(request.path):
        return request.path.rstrip("/").endswith("/batches")  # its model runs after the response
    if model_routes.runs_model(request.path, bool(request.pool)):
        return True
    # An MCP server can have any path, and the body is still unread if no rule needs it.
    return (request.action or bodies.handed_over(request.content, request.method, request.headers).action) in (
        "",
        "infer",
    )


def _disagreement(body: bodies.Body, parameters: list[tuple[str, str]], sent: Mapping[str, str]) -> str:
    """Return how the query or a header contradicts the body, "" if none does."""
    if body is bodies.NOT_READ:
        return ""
    if any(forms.means_model(name) and value != body.model for name, value in parameters):
        return "the query names a model that the body does not; name it in the body alone"
    method = "tools/call" if body.tool else body.action
    if method and sent.get("mcp-method", method) != method:
        return "the header mcp-method names another method than the body"
    name = sent.get("mcp-name", body.tool)
    if body.tool and body.tool.isascii() and name != body.tool:  # other names are encoded there
        return "the header mcp-name names another tool than the body"
    return ""
