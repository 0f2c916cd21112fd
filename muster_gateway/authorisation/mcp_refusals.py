"""Formats a refusal as an error or a tool result of the Model Context Protocol.

The remedy decides who has to read it. The client library logs in and requests scopes, so it gets a challenge. Other
refusals of a tool are for the model, which sees only tool results.
"""

import math
import re
from typing import Any

import msgspec
import orjson

from muster_gateway.authorisation import headers
from muster_gateway.authorisation.decisions import Decision
from muster_gateway.endpoints.envoy_configs import RESOURCE_METADATA
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.policies.mcp_calls import Call

META = "dev.muster/refusal"
"""Key in a tool result's ``_meta``, where MCP wants domains reversed."""

ADVICE = {
    "await-approval": "Tell the user the ticket. Once it is approved, call the tool again with the same arguments.",
    "retry": "Call it again in {seconds} seconds.",
    "none": "Repeating the call will not help.",
}
"""What the model should do, by remedy."""

_URL = re.compile(r"[\w.:\[\]-]+(/[\w./~%-]*)?", re.ASCII)


def resource_metadata(decision: Decision, request: GatewayRequest) -> dict[str, Any] | None:
    """Return where and with which scopes to log in (RFC 9728), if that is what the request is for."""
    origin, path = _address(request)
    if not (decision.login and origin and request.method == "GET" and f"{path}/".startswith(f"{RESOURCE_METADATA}/")):
        return None
    return {
        "resource": origin + path.removeprefix(RESOURCE_METADATA),
        "authorization_servers": decision.login,
        "bearer_methods_supported": ["header"],
        **({"scopes_supported": decision.login_scopes} if decision.login_scopes else {}),
    }


def challenges(decision: Decision, request: GatewayRequest) -> str:
    """Return the header ``www-authenticate``, with the scopes to request and the address of the metadata."""
    origin, path = _address(request)
    named = bearer = headers.CHALLENGES["bearer"]
    if scopes := decision.scopes or decision.login_scopes:
        named += f', scope="{" ".join(scopes)}"'
    if decision.login and origin:
        named += f', resource_metadata="{origin}{RESOURCE_METADATA}{path}"'
    return decision.challenges.replace(bearer, named)


def tool_result(decision: Decision, request: GatewayRequest, call: Call) -> dict[str, Any] | None:
    """Return the refusal as a failed tool call, or None if it is not for the model. An outage stays an HTTP error."""
    if not call.expects_tool_result or decision.remedy not in ADVICE or decision.outcome == "unavailable":
        return None
    if "text/event-stream" not in request.headers.get("accept", ""):  # a script, which may take 200 for a success
        return None
    advice = ADVICE[decision.remedy].format(seconds=math.ceil(decision.retry_after_s))
    content = [{"type": "text", "text": f"The gateway refused this call: {decision.sentence()}. {advice}"}]
    result = {"resultType": "complete", "isError": True, "content": content, "_meta": {META: decision.explanation()}}
    return _response(call, result=result)


def error(decision: Decision, call: Call) -> dict[str, Any]:
    """Return the refusal as an error. Its code is the status: JSON-RPC reserves only -32768..-32000."""
    content = {"code": decision.status, "message": decision.sentence(), "data": decision.explanation()}
    return _response(call, error=content)


def _response(call: Call, **member: Any) -> dict[str, Any]:
    number = orjson.Fragment(msgspec.json.encode(call.id))  # may have more than 64 bits
    return {"jsonrpc": "2.0", "id": number, **member}


def _address(request: GatewayRequest) -> tuple[str, str]:
    """Return the origin and the path of a request, as far as a header can quote them."""
    if not _URL.fullmatch(host := request.credentials.target[1]):
        return "", ""
    origin = f"{'http' if request.headers.get('x-forwarded-proto') == 'http' else 'https'}://{host}"
    return origin, request.path.removesuffix("/") if _URL.fullmatch(host + request.path) else ""
