"""The AuthZEN 1.0 API, by which a trusted program asks for a decision about a client that it has authenticated itself.

The caller has to prove by a token that it is one of the policy's gateways: the answer says what others may do, and uses up
their rates.
"""

import time
from collections.abc import Collection, Mapping
from typing import Any

import orjson
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from muster_gateway.authorisation import headers
from muster_gateway.authorisation.deciders import Decider
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import ANONYMOUS, NO_CLAIMS, Credentials, Principal, UnknownPrincipal
from scheduler.common.http import request_bodies

MAX_BODY = 1 << 20
MOST = 100
"""Evaluations in one request."""

KINDS = {"user": "user", "workload": "workload", "service-account": "service-account"}
FACTS = ("pool", "model", "tool")
"""What rules read of a resource: its type names one of them, and its properties may name the others."""

STOPS = {"execute_all": None, "deny_on_first_deny": False, "permit_on_first_permit": True}
"""Answers after which no further one is wanted."""


class Evaluations:
    """The HTTP handlers of the AuthZEN API."""

    def __init__(self, decider: Decider) -> None:
        self._decider = decider

    def routes(self) -> list[Route]:
        """Return them."""
        return [
            Route("/access/v1/evaluation", self.one, methods=["POST"]),
            Route("/access/v1/evaluations", self.several, methods=["POST"]),
        ]

    async def one(self, request: Request) -> Response:
        """Answer an evaluation."""
        return await self._answer(request, False)

    async def several(self, request: Request) -> Response:
        """Answer several evaluations; fields beside the list are their defaults."""
        return await self._answer(request, True)

    async def _answer(self, request: Request, may_be_several: bool) -> Response:
        now, number = time.time(), _request_id(request)
        shown = Credentials(authorization=request.headers.get("authorization", ""))
        try:
            asker = self._decider.knowledge.authenticate(shown, now)
        except UnknownPrincipal as error:
            status = 503 if error.reason == "keys-away" else 401
            return _problem(status, str(error), number, headers.challenge("bearer", error.token_error))
        if asker.id not in self._gateways():
            status, code = (401, "") if asker is ANONYMOUS else (403, "insufficient_scope")
            message = "show a token of one of the policy's spec.trust.gateways"
            return _problem(status, message, number, headers.challenge("bearer", code))
        try:
            content = await _content(request)
            parts = content.pop("evaluations", None) if may_be_several else None
            if parts is None or parts == []:
                answer: Mapping[str, Any] = await self._evaluated(content, asker, now)
            else:
                answer = {"evaluations": await self._all(content, parts, asker, now)}
        except ValueError as error:
            return _problem(400, str(error), number)
        return Response(orjson.dumps(answer), headers=number, media_type="application/json")

    def _gateways(self) -> Collection[str]:
        """Return who may ask."""
        policy = self._decider.knowledge.policy
        return policy.document.spec.trust.gateways if policy else ()

    async def _all(
        self, defaults: Mapping[str, Any], parts: Any, asker: Principal, now: float
    ) -> list[Mapping[str, Any]]:
        if not isinstance(parts, list) or len(parts) > MOST or not all(isinstance(part, dict) for part in parts):
            raise ValueError(f"evaluations: must be a list of at most {MOST} objects")
        stop = _stop(defaults.get("options") or {})
        answers: list[Mapping[str, Any]] = []
        for part in parts:
            try:
                answers.append(await self._evaluated({**defaults, **part}, asker, now))
            except ValueError as error:  # the other parts still get their answers
                answers.append({"decision": False, "context": {"error": "malformed", "message": str(error)}})
            if answers[-1]["decision"] is stop:
                break
        return answers

    async def _evaluated(self, content: Mapping[str, Any], asker: Principal, now: float) -> Mapping[str, Any]:
        subject, resource, action = (_object(content, name) for name in ("subject", "resource", "action"))
        kind, name = _text(resource, "resource", "type"), _text(resource, "resource", "id")
        context = content.get("context") or {}
        if not isinstance(context, dict):
            raise ValueError("context: must be an object")
        if "resource" in context:
            raise ValueError("context.resource: is set from resource; use another name")
        properties = subject.get("properties") or {}
        principal = Principal(
            _text(subject, "subject", "id"),
            KINDS.get(_text(subject, "subject", "type"), "user"),  # type: ignore[arg-type]
            evidence=f"asserted by {asker.id}",
            claims={**NO_CLAIMS, **properties} if isinstance(properties, dict) else NO_CLAIMS,
        )
        named = resource.get("properties") or {}
        if not isinstance(named, dict):
            raise ValueError("resource.properties: must be an object")
        facts = {fact: _text(named, "resource.properties", fact) for fact in FACTS if fact in named}
        if facts.setdefault(kind, name) != name:
            raise ValueError(f"resource.properties.{kind}: must be the same as resource.id")
        further = {"resource": named, "action": action.get("properties")}
        texts = {
            key: value if isinstance(value, str) else orjson.dumps(value).decode() for key, value in context.items()
        }
        verb = _text(action, "action", "name")
        request = GatewayRequest(
            action=verb,
            unread="resource.properties names no model" if verb == "infer" and "model" not in facts else "",
            is_whole=True,
            pool=facts.get("pool", ""),
            model=facts.get("model", ""),
            tool=facts.get("tool", ""),
            context=texts | {"resource": f"{kind}/{name}"},
            content=orjson.dumps(further, option=orjson.OPT_SORT_KEYS) if any(further.values()) else b"",
        )
        decision = await self._decider.decide(request, now, "evaluation", principal)
        return {"decision": decision.outcome == "allowed", "context": decision.explanation()}


async def _content(request: Request) -> dict[str, Any]:
    try:
        content = orjson.loads(await request_bodies.read(request, MAX_BODY))
        orjson.dumps(content)  # Parts are encoded again later, and the encoder allows less nesting than the decoder.
    except orjson.JSONDecodeError as error:
        raise ValueError(f"not JSON: {error}") from None
    except orjson.JSONEncodeError:
        raise ValueError("the body is nested too deeply") from None
    if not isinstance(content, dict):
        raise ValueError("must be a JSON object")
    return content


def _stop(options: Any) -> bool | None:
    """Return the answer after which no further one is wanted, None where all are."""
    semantic = options.get("evaluations_semantic", "execute_all") if isinstance(options, dict) else options
    if not isinstance(semantic, str) or semantic not in STOPS:
        raise ValueError(f"options.evaluations_semantic: must be one of {', '.join(STOPS)}")
    return STOPS[semantic]


def _object(content: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    value = content.get(name)
    if not isinstance(value, dict):
        raise ValueError(f"{name}: must be an object")
    return value


def _text(value: Mapping[str, Any], where: str, name: str) -> str:
    text = value.get(name)
    if not isinstance(text, str) or not text:
        raise ValueError(f"{where}.{name}: must be a text")
    return text


def _problem(status: int, message: str, fields: Mapping[str, str], challenge: str = "") -> Response:
    """Return an error about the question; a denial is none."""
    asked = {"www-authenticate": challenge} if status in (401, 403) else {}
    return Response(orjson.dumps({"error": message}), status, {**fields, **asked}, media_type="application/json")


def _request_id(request: Request) -> dict[str, str]:
    given = request.headers.get("x-request-id")
    return {"x-request-id": given} if given else {}
