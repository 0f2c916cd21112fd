"""Refusals in the caller's protocol, so that its client library shows the reason."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import orjson

from muster_gateway.authorisation import headers, mcp_refusals
from muster_gateway.authorisation.decisions import Decision
from muster_gateway.policies import mcp_calls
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


@dataclass(frozen=True, slots=True)
class Refusal:
    """What the gateway sends to the client instead of passing the request on."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    is_tool_result: bool = False


def of(decision: Decision, request: GatewayRequest, tool_results: bool = True) -> Refusal:
    """Return the answer to a request that is not allowed; `tool_results` is whether the gateway can deliver those."""
    if metadata := mcp_refusals.resource_metadata(decision, request):
        return Refusal(200, {"content-type": "application/json", headers.DECISION: decision.id}, orjson.dumps(metadata))
    fields = dict(headers.refused(decision))
    if decision.challenges:
        fields["www-authenticate"] = mcp_refusals.challenges(decision, request)
    if decision.retry_after_s > RETRIED_S:
        fields["x-should-retry"] = "false"
    call = mcp_calls.read(request.content)
    if call and tool_results and (result := mcp_refusals.tool_result(decision, request, call)):
        return Refusal(200, fields, orjson.dumps(result), is_tool_result=True)
    content = mcp_refusals.error(decision, call) if call else _content(decision, request)
    return Refusal(decision.status, fields, orjson.dumps(content))


def _content(decision: Decision, request: GatewayRequest) -> Mapping[str, Any]:
    explanation, message = decision.explanation(), decision.sentence()
    if (
        "/v1/" in request.path
        or request.action == "infer"
        or request.model
        or "OpenAI" in request.headers.get("user-agent", "")
    ):
        error = {"message": message, "type": OPENAI_TYPES[decision.status], "param": None, "code": decision.outcome}
        return {**explanation, "error": error | ({"ticket": decision.ticket} if decision.ticket else {})}
    return explanation
