"""Authorisation over plain HTTP: Envoy's ``ext_authz`` in its HTTP form, and Gateway API's ExternalAuth.

Such a gateway sends the client's request with its path behind a prefix that the route sets: ``/authorise/NAMESPACE/POOL``.
``-`` stands for what a route does not have. A client can't choose the pool, since the gateway writes the prefix.

A gateway that verifies client certificates asks at ``/authorise-mtls/NAMESPACE/POOL`` instead. There the last element of
``x-forwarded-client-cert`` is its own, and it has to send its key. Elsewhere the header counts for nothing, since other
gateways pass on what clients write.

This is an ASGI program without a framework, which would take as much processor time as the decision. Most checks do not even
come here: `http_connections` answers those that arrive whole.
"""

import time
from collections.abc import Iterable, Mapping

import orjson
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.types import Receive, Scope, Send

from muster_gateway.authorisation import bodies, client_requests, headers, refusals
from muster_gateway.authorisation.deciders import Decider
from muster_gateway.authorisation.decisions import Decision
from muster_gateway.endpoints import envoy_configs
from muster_gateway.policies import pool_access
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Credentials
from scheduler.common.http import extender_messages, request_bodies

PREFIXES = envoy_configs.PREFIXES

RECEIPT = "x-muster-receipt"
"""Envoy copies this header into the metadata of its access log. It then removes it, so that no server can report usage."""


class HttpChecks:
    """Answers requests whose path has one of the prefixes."""

    def __init__(self, decider: Decider) -> None:
        self._decider = decider

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer 200 where the request may pass, with the headers that go on; else what the client gets."""
        sent = joined(scope["headers"])
        target = (scope.get("raw_path") or scope["path"].encode()).decode("latin-1")
        if not names_pool(target):
            await _answer(send, 404, {}, b"the path names no pool")
            return
        if query := scope.get("query_string"):
            target += f"?{query.decode('latin-1')}"
        content: bytes | None = b""
        try:
            if sent.get("content-length") != "0":
                content = bytes(await request_bodies.read(Request(scope, receive), bodies.LONGEST))
        except extender_messages.BadRequest:
            content = None
        except ClientDisconnect:
            return
        except HTTPException as late:
            await _answer(send, late.status_code, {"connection": "close"}, b"the body is not whole")
            return
        asked = asked_about(self._decider, scope["method"], target, sent, content)
        await _answer(send, *response(await self._decider.decide(asked, time.time()), asked))


def asked_about(
    decider: Decider, method: str, target: str, sent: Mapping[str, str], content: bytes | None
) -> GatewayRequest:
    """Return what the gateway asks about; `content` is None if it is too long to be read."""
    policy, body = decider.knowledge.policy, bodies.NOT_READ
    if policy is not None and policy.reads_body:
        body = bodies.TOO_LONG if content is None else whole_body(content, method, sent)
    return read(method, target, sent, body, content or b"")


def response(decision: Decision, request: GatewayRequest) -> tuple[int, Mapping[str, str], bytes]:
    """Return status, headers and content of the answer."""
    if decision.outcome == "allowed":
        return 200, *answered(decision, request.headers, request.traceparent)
    refusal = refusals.of(decision, request, envoy_configs.is_extended(request.context))
    if refusal.is_tool_result:
        return envoy_configs.TOOL_RESULT, refusal.headers, refusal.body
    if decision.outcome == "unavailable" and envoy_configs.is_extended(request.context):
        return (
            envoy_configs.ASK_ANOTHER if decision.is_retriable else envoy_configs.UNAVAILABLE,
            refusal.headers,
            refusal.body,
        )
    return envoy_configs.ANSWERED if refusal.status == 200 else refusal.status, refusal.headers, refusal.body


def names_pool(target: str) -> bool:
    """Return whether the path has a prefix with namespace and pool."""
    return target.partition("?")[0].count("/") >= 3


def answered(decision: Decision, sent: Mapping[str, str], traceparent: str) -> tuple[Mapping[str, str], bytes]:
    """Return headers and content of the answer."""
    if decision.outcome != "allowed":
        return headers.refused(decision), orjson.dumps(decision.explanation())
    ours = dict(headers.given(decision)) | {f"x-muster-{name}": text for name, text in decision.accounting().items()}
    to_remove = ",".join((*headers.removed(sent, decision, ours), RECEIPT))
    return ours | {
        headers.POOL: decision.pool,
        headers.TRACEPARENT: traceparent,
        headers.HEADERS_TO_REMOVE: to_remove,
    }, b""


def joined(fields: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    """Return the headers by name; those of one name are joined, as Envoy joins them over gRPC."""
    sent: dict[str, str] = {}
    for raw_name, raw_value in fields:
        name, value = raw_name.decode("latin-1"), raw_value.decode("latin-1")
        sent[name] = f"{sent[name]},{value}" if name in sent else value
    return sent


def whole_body(content: bytes, method: str, sent: Mapping[str, str]) -> bodies.Body:
    """Return what a body says that has come whole."""
    known = {name: sent[name] for name in envoy_configs.BODY_HEADERS if name in sent}
    if headers.LENGTH in sent:  # content-length is that of what the gateway sends us
        known[bodies.LENGTH] = sent[headers.LENGTH]
    return bodies.handed_over(content, method, known)


def read(method: str, target: str, sent: Mapping[str, str], body: bodies.Body, content: bytes = b"") -> GatewayRequest:
    """Return what the gateway asks about; `target` is the path as it was sent, which has to name a pool."""
    written, mark, query = target.partition("?")
    _, prefix, namespace, pool, *rest = written.split("/", 4)
    path, host = "/" + "".join(rest), sent.get("host", "")
    named = "" if "-" in (namespace, pool) else f"{namespace}/{pool}"
    route = envoy_configs.route_context(named, "header") if prefix.endswith(envoy_configs.EXTENDED_SUFFIX) else {}
    if f"{namespace}/{pool}" == pool_access.NO_POOL_PREFIX:
        named = pool_access.NO_POOL
    credentials = Credentials(
        authorization=headers.authorization(sent),
        forwarded=sent.get("x-forwarded-client-cert", ""),
        proof=sent.get("dpop", ""),
        target=(method, host, path),
        is_described=prefix.removesuffix(envoy_configs.EXTENDED_SUFFIX) == envoy_configs.MTLS_PREFIX[1:],
        request_id=headers.request_id(sent, route),
        gateway_key=sent.get(envoy_configs.KEY_HEADER, ""),
    )
    message = client_requests.Message(method, host, path + mark + query, sent, content)
    return client_requests.read(message, body, credentials, route, named, "")


async def _answer(send: Send, status: int, fields: Mapping[str, str], content: bytes) -> None:
    listed = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in fields.items()]
    listed.append((b"content-length", str(len(content)).encode()))
    await send({"type": "http.response.start", "status": status, "headers": listed})
    await send({"type": "http.response.body", "body": content})
