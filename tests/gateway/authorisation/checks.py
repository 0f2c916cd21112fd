"""Requests as Envoy sends them over gRPC, and what the client gets."""

import json
from dataclasses import dataclass
from typing import Any

from muster_gateway.authorisation import envoy_checks
from muster_gateway.protocols.authz import authz_pb2


@dataclass(frozen=True)
class Sent:
    """A client's request; headers of one name may repeat."""

    method: str = "POST"
    target: str = "/v1/chat/completions"
    body: bytes = b""
    headers: tuple[tuple[str, str], ...] = (("authorization", "Bearer planner"), ("content-type", "application/json"))


@dataclass(frozen=True)
class Answer:
    """`status` is 0 for a request that passes."""

    status: int
    headers: dict[str, str]
    content: Any


def check(sent: Sent) -> authz_pb2.CheckRequest:
    request = authz_pb2.CheckRequest()
    http = request.attributes.request.http
    http.method, http.path, http.host, http.raw_body = sent.method, sent.target, "models.example.org", sent.body
    for name, value in (*sent.headers, ("content-length", str(len(sent.body)))):
        http.header_map.headers.add(key=name, raw_value=value.encode())
    return request


def answer(decider, sent: Sent) -> Answer:
    """Decide a request; the journal of `setups.decider` answers at once."""
    asked, decisions = envoy_checks.read(check(sent).attributes, decider.knowledge.policy.reads_body), []
    decider.begin(asked, 1_800_000_000.0, decisions.append)
    response = envoy_checks.answered(decisions[0], asked.headers, "", asked)
    denied = response.denied_response
    headers = {each.header.key: each.header.value for each in (*denied.headers, *response.ok_response.headers)}
    return Answer(denied.status.code, headers, json.loads(denied.body or "null"))


def call(name: str, arguments: str = "{}", number: int = 7, more: str = "") -> bytes:
    """Return the call of a tool; `arguments` and `more` are JSON as text."""
    parameters = f'{{"name":"{name}","arguments":{arguments}{more}}}'
    return f'{{"jsonrpc":"2.0","id":{number},"method":"tools/call","params":{parameters}}}'.encode()
