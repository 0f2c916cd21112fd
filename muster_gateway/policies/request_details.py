"""Everything in a request that can change its effect and that rules do not read: query, headers, body and context.

A ticket covers these texts, and the approver sees them. So the lists here name what is left out, not what is included.
"""

import hashlib
import json
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from muster_gateway.policies import mcp_calls
from muster_gateway.policies.gateway_requests import GatewayRequest

NAMES = ("target", "headers", "body", "context")

LONGEST = 60_000
"""Characters of one text that an Approval can show."""

INCIDENTAL = re.compile(
    ":.*|host|accept|accept-(encoding|language)|user-agent|content-length|transfer-encoding|connection|keep-alive|te|expect"
    "|date|via|forwarded|x-real-ip|x-forwarded-(for|proto|port|client-cert)|dpop|idempotency-key|sec-fetch-.*"
    "|traceparent|tracestate|baggage|b3|x-b3-.*|x-amzn-trace-id|x-cloud-trace-context|x-request-id"
    "|sentry-trace|x-datadog-.*|uber-trace-id|uberctx-.*|newrelic|x-newrelic-.*|x-instana-.*|x-dynatrace|sw8(-.*)?"
    "|elastic-apm-traceparent|ot-(tracer|baggage)-.*|x-ot-span-context|grpc-trace-bin|langsmith-trace"
    "|request-(id|context)|correlation-context|x-correlation-id|x-(ms-)?client-request-id"
    "|x-envoy-.*|x-stainless-.*|x-muster-.*|mcp-(session-id|protocol-version|method|name)"
)
"""Headers about the transport, which differ between two attempts at the same action."""

SECRET = re.compile("authorization|cookie|token|secret|password|api-?key")
ROUTE_CONTEXT = ("pool", "hint", "muster")
INCIDENTAL_META = re.compile(
    r"progressToken|traceparent|tracestate|baggage|sentry-trace|_dd_trace_context"
    r"|io\.modelcontextprotocol/(protocolVersion|clientInfo|clientCapabilities|logLevel)"
)
_CHARSET = r"""(?:[ \t]*;[ \t]*charset=(?:[\w-]+|"[\w-]+"))?"""
FORM_TYPE = re.compile(
    rf"""multipart/form-data{_CHARSET}[ \t]*;[ \t]*boundary=(")?"""
    rf"""((?(1)[\w'()+,./:=?* -]{{1,70}}(?<! )|[\w'+./:=*-]{{1,70}}))(?(1)"){_CHARSET};?""",
    re.ASCII | re.IGNORECASE,
)
"""The content type of a form in parts. The second group is its boundary."""

PLAIN_BOUNDARY = re.compile(r"[\w+.-]+")
"""Some servers cut a boundary at other signs."""


class _Number(str):
    """A number as it was written; a float would lose digits that a server reads."""


class _Pairs(list[tuple[str, Any]]):
    """A JSON object with its keys in their order, repeated ones too."""


def of(request: GatewayRequest, ignored: Collection[str] = ()) -> dict[str, str]:
    """Return the details that a request has, by name; `ignored` are further headers without effect."""
    headers = {
        name: f"(SHA-256 {hashlib.sha256(value.encode()).hexdigest()[:32]})" if SECRET.search(name) else value
        for name, value in request.headers.items()
        if not INCIDENTAL.fullmatch(name) and name not in ignored
    }
    body, kind = _body(request), headers.pop("content-type", "")
    form = FORM_TYPE.fullmatch(kind)
    if form and request.unread and not request.action and not PLAIN_BOUNDARY.fullmatch(form[2]):
        form = None  # the boundary may decide what a server reads
    if form and body.removeprefix("\r\n").startswith(f"--{form[2]}\r\n"):  # each attempt has a new boundary
        parts = re.split(rf"(?:^|\r\n)--{re.escape(form[2])}(?=\r\n|--(?:\r\n)?\Z)", body)
        body, kind = json.dumps(parts, ensure_ascii=False), re.sub("; *boundary=[^;]*", "", kind.lower())
    if kind and kind.replace(" ", "").lower() not in ("application/json", "application/json;charset=utf-8"):
        headers["content-type"] = kind
    context = {
        name: value for name, value in request.context.items() if not request.target or name not in ROUTE_CONTEXT
    }
    texts = (
        "" if request.target == request.path else request.target,
        json.dumps(headers, sort_keys=True, ensure_ascii=False) if headers else "",
        body,
        json.dumps(context, sort_keys=True, ensure_ascii=False) if context else "",
    )
    return {name: text for name, text in zip(NAMES, texts, strict=True) if text}


def shown(text: str) -> str:
    r"""Return a text with escapes for all that a terminal would hide or act on.

    Examples
    --------
    >>> print(shown("a\u202eb\n"))
    a\u202eb\n
    """
    if text.isprintable():
        return text
    return "".join(sign if sign.isprintable() else sign.encode("unicode_escape").decode() for sign in text)


def as_json(text: str) -> str:
    r"""Return JSON that went through `shown` as JSON again. The escapes ``\x`` and ``\U``, which it lacks, become text."""
    return re.sub(r"\\.", lambda escape: "\\" + escape[0] if escape[0][1] in "xU" else escape[0], text)


def can_be_shown(request: GatewayRequest, details: Mapping[str, str]) -> bool:
    """Return whether an approver would see all of a request."""
    texts = (request.host, request.path, request.model, request.tool, request.action, request.arguments)
    return all(len(text) <= LONGEST and len(shown(text)) <= LONGEST for text in (*texts, *details.values()))


def _body(request: GatewayRequest) -> str:
    """Return the body; of a JSON-RPC call without its id and round, and nothing where tool and arguments say it all."""
    text = request.content.decode(errors="surrogateescape")
    if request.method != "POST" or request.unread or request.action in ("", "infer"):
        return text
    try:
        message = json.loads(request.content, object_pairs_hook=_Pairs, parse_float=_Number)
        if ("jsonrpc", "2.0") not in message:  # to other servers, id says what to act on
            return text
        omitted = mcp_calls.ROUND_KEYS if mcp_calls.is_later_round(request.content) else ()
        call = _Pairs(
            (key, _parameters(value, omitted) if key == "params" else value) for key, value in message if key != "id"
        )
        parameters = dict(call).get("params")
        is_bare = request.tool and parameters and {key for key, _ in parameters} <= {"name", "arguments"}
        is_call = dict(call).keys() == {"jsonrpc", "method", "params"}
        return "" if is_bare and is_call and _is_canonical(parameters) else "".join(_written(call))
    except RecursionError:
        return text


def _parameters(value: Any, omitted: Collection[str]) -> Any:
    if not isinstance(value, _Pairs):
        return value
    kept = _Pairs()
    for key, inner in value:
        if key in omitted or (key in mcp_calls.ROUND_KEYS and inner is None):
            continue
        if key != "_meta" or not isinstance(inner, _Pairs):
            kept.append((key, inner))
        elif meta := _Pairs(pair for pair in inner if not INCIDENTAL_META.fullmatch(pair[0])):
            kept.append((key, meta))
    return kept


def _is_canonical(value: Any) -> bool:
    """Return whether a value survives being parsed and written with sorted keys, for every server."""
    if isinstance(value, _Pairs):
        return len({key.casefold() for key, _ in value}) == len(value) and all(_is_canonical(each) for _, each in value)
    if isinstance(value, list):
        return all(map(_is_canonical, value))
    return not isinstance(value, _Number) or repr(float(value)) == value


def _written(value: Any) -> Iterator[str]:
    if isinstance(value, _Pairs):
        pairs = (f"{json.dumps(key, ensure_ascii=False)}:{''.join(_written(each))}" for key, each in value)
        yield from ("{", ",".join(pairs), "}")
    elif isinstance(value, list):
        yield from ("[", ",".join("".join(_written(each)) for each in value), "]")
    else:
        yield value if isinstance(value, _Number) else json.dumps(value, ensure_ascii=False)
