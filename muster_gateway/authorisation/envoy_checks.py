"""Envoy's ``ext_authz`` over gRPC: a check becomes a request, a decision becomes an answer."""

import time
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

import grpc
import structlog

from muster_gateway.authorisation import bodies, client_requests, headers, picked_endpoints, refusals
from muster_gateway.authorisation.deciders import Decider
from muster_gateway.authorisation.decisions import Decision
from muster_gateway.endpoints import envoy_configs
from muster_gateway.endpoints.envoy_configs import KEY_HEADER, RETRY_HEADER, ROUTE_METADATA, UNCONFIRMED, VERIFIED
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Credentials
from muster_gateway.protocols.authz import authz_pb2, authz_pb2_grpc

CODES = {200: 7, 401: 16, 403: 7, 413: 8, 429: 8, 503: 14}
"""Codes of gRPC for those of HTTP. Only that they are not 0 matters."""

log = structlog.get_logger()


class Authorization(authz_pb2_grpc.AuthorizationServicer):
    """The service that Envoy calls before it passes a request on."""

    def __init__(self, decider: Decider) -> None:
        self._decider = decider

    async def Check(  # noqa: N802
        self, request: authz_pb2.CheckRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> authz_pb2.CheckResponse:
        """Answer one check; a defect of ours is no refusal, so it ends the call and Envoy answers with 503."""
        try:
            if UNCONFIRMED in (metadata := request.attributes.metadata_context.filter_metadata):
                return await self._confirmed(
                    {name: _value(each) for name, each in metadata[UNCONFIRMED].fields.items()}, context
                )
            policy = self._decider.knowledge.policy
            asked = read(request.attributes, policy is not None and policy.reads_body, _call_metadata(context))
            decision = await self._decider.decide(asked, time.time())
            if decision.is_retriable:
                await _request_retry(context)
            return answered(decision, asked.headers, asked.traceparent, asked)
        except Exception:
            log.exception("a check failed")
            raise

    async def _confirmed(
        self, asked: Mapping[str, str], context: grpc.aio.ServicerContext[Any, Any]
    ) -> authz_pb2.CheckResponse:
        """Answer the check that follows the picker."""
        allowed = Decision(asked["decision"], "allowed", tenant=asked["tenant"], pool=asked["pool"])
        refused = await picked_endpoints.refusal(self._decider.knowledge, allowed, asked["picked"])
        if refused is None:
            return authz_pb2.CheckResponse()
        await self._decider.report_unconfirmed(refused, time.time())
        await _request_retry(context)  # this replica may lag behind the picker
        answer = answered(refused, {})
        answer.ClearField("dynamic_metadata")  # the access log has to report the request that was allowed
        return answer


async def _request_retry(context: grpc.aio.ServicerContext[Any, Any] | None) -> None:
    if context is not None:
        await context.send_initial_metadata(((RETRY_HEADER, "true"),))


def _call_metadata(context: grpc.aio.ServicerContext[Any, Any] | None) -> dict[str, str]:
    metadata = context.invocation_metadata() if context is not None else None
    return {name: value for name, value in metadata or () if isinstance(value, str)}


def read(
    attributes: authz_pb2.AttributeContext, with_body: bool, call_metadata: Mapping[str, str] = MappingProxyType({})
) -> GatewayRequest:
    """Return what Envoy asks about. The metadata of its call has its key, and the traceparent of its own span."""
    http, route = attributes.request.http, attributes.context_extensions
    sent, content = client_headers(http), http.raw_body or http.body.encode()
    body = bodies.handed_over(content, http.method, sent) if with_body else bodies.NOT_READ
    credentials = Credentials(
        peer=attributes.source.principal,
        certificate=attributes.source.certificate,
        authorization=headers.authorization(sent),
        forwarded=sent.get("x-forwarded-client-cert", ""),
        proof=sent.get("dpop", ""),
        target=(http.method, http.host, http.path.partition("?")[0]),
        verified=_claims(attributes.metadata_context.filter_metadata),
        request_id=headers.request_id(sent, route),
        gateway_key=call_metadata.get(KEY_HEADER, ""),
    )
    traceparent = call_metadata.get("traceparent", "")
    message = client_requests.Message(http.method, http.host, http.path, sent, content)
    return client_requests.read(message, body, credentials, dict(route), _pool(attributes), traceparent)


def _pool(attributes: authz_pb2.AttributeContext) -> str:
    """Return the pool that the route names, in a context extension or in an annotation of its HTTPRoute."""
    named, metadata = attributes.context_extensions.get("pool", ""), attributes.route_metadata_context.filter_metadata
    if named or ROUTE_METADATA not in metadata:
        return named
    return envoy_configs.annotated_pool({name: _value(each) for name, each in metadata[ROUTE_METADATA].fields.items()})


def client_headers(http: authz_pb2.AttributeContext.HttpRequest) -> Mapping[str, str]:
    """Return the client's headers by name; an Envoy with ``encode_raw_headers`` does not join those of one name."""
    if not http.HasField("header_map"):
        return http.headers
    sent: dict[str, str] = {}
    for header in http.header_map.headers:
        value = header.raw_value.decode("latin-1") or header.value
        sent[header.key] = f"{sent[header.key]},{value}" if header.key in sent else value
    return sent


def _claims(metadata: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the claims of a token that Envoy has verified."""
    if VERIFIED not in metadata:
        return {}
    return {name: _value(value) for name, value in metadata[VERIFIED].fields.items()}


def _value(value: Any) -> Any:
    kind = value.WhichOneof("kind")
    if kind == "struct_value":
        return {name: _value(part) for name, part in value.struct_value.fields.items()}
    if kind == "list_value":
        return [_value(part) for part in value.list_value.values]
    return None if kind in (None, "null_value") else getattr(value, kind)


def answered(
    decision: Decision, sent: Mapping[str, str], traceparent: str = "", request: GatewayRequest = GatewayRequest()
) -> authz_pb2.CheckResponse:
    """Return a decision as Envoy reads it; its access log brings back the metadata."""
    answer = authz_pb2.CheckResponse()
    if decision.outcome == "allowed":
        allowed = answer.ok_response
        ours = dict(headers.given(decision))
        for name, value in ours.items():
            _add(allowed.headers, name, value)
        allowed.headers_to_remove.extend(headers.removed(sent, decision, ours))
        _add(allowed.response_headers_to_add, headers.DECISION, decision.id)
    else:
        refusal = refusals.of(decision, request)
        answer.status.code = CODES[refusal.status]
        denied = answer.denied_response
        denied.status.code = refusal.status
        for name, value in refusal.headers.items():
            _add(denied.headers, name, value)
        denied.body = refusal.body.decode()
    metadata = answer.dynamic_metadata.fields
    for name, value in (
        ("decision", decision.id),
        ("tenant", decision.tenant),
        ("pool", decision.pool),
        ("rule", decision.rule),
        ("outcome", decision.outcome),
        ("known", decision.known),
        ("traceparent", traceparent),
        *decision.accounting().items(),
    ):
        metadata[name].string_value = value
    if decision.subset:
        metadata["endpoints"].list_value.extend(decision.subset)
    return answer


def _add(options: Any, name: str, value: str) -> None:
    option = options.add()
    option.header.key, option.header.value = name, value
    option.append_action = authz_pb2.HeaderValueOption.OVERWRITE_IF_EXISTS_OR_ADD
