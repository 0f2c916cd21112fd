"""Remedies as MCP's clients get them, and the rounds of an approved call."""

import asyncio
import itertools
import json
import re
import time
import types

import pytest

from muster_gateway.authorisation import envoy_checks, http_checks, mcp_refusals
from muster_gateway.endpoints import envoy_configs
from muster_gateway.policies import approval_uses, approvals, compiled_policies, policy_documents
from muster_gateway.principals.principals import ANONYMOUS, NO_CLAIMS, Principal
from tests.gateway.authorisation import checks, setups
from tests.gateway.authorisation.checks import Sent, call

POLICY = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  trust: {issuers: [{issuer: "https://login.example.org", kind: User, keys: {file: keys}, scopes: []}]}
  rules:
  - {name: guests, when: 'principal.id == "" || "guest" in principal.claims.scopes', effect: deny}
  - {name: writers, when: 'request.tool in ["write", "drop"] && !("write" in principal.claims.scopes)', effect: deny}
  - {name: admins, when: 'request.tool == "drop" && !("admins" in principal.claims.groups)', effect: deny}
  - {name: mail, when: request.tool == "mail", scopes: [draft, send]}
  - {name: slow, when: request.tool == "slow", rate: {requests: 1, perS: 60}}
  - {name: pay, when: request.tool == "pay", approval: {}}
  - {name: all, when: request.tool != ""}
"""


def new_decider(folder, policy=POLICY):
    def user(shown, now):
        claims = {**NO_CLAIMS, "scopes": shown.authorization.split()[1:]}
        return Principal("login#ada", "user", "user-token", claims=claims) if shown.authorization else ANONYMOUS

    decider = setups.decider(folder, policy)
    decider.knowledge.authenticate = user
    return decider


def sent(body: bytes, scopes: str = "read") -> Sent:
    return Sent(
        target="/mcp",
        body=body,
        headers=(("authorization", f"Bearer {scopes}"), ("accept", "application/json, text/event-stream")),
    )


@pytest.mark.parametrize(("declared", "first"), [("[]", "write draft send"), ("[read]", "read")])
def test_the_challenge_and_the_metadata_name_the_first_scopes(tmp_path, declared, first) -> None:
    decider = new_decider(tmp_path, POLICY.replace("[]", declared))
    refused = checks.answer(decider, Sent(target="/mcp", body=call("pay"), headers=()))
    assert (refused.status, refused.content["error"]["data"]["remedy"]) == (401, "log-in")
    assert f'scope="{first}"' in refused.headers["www-authenticate"]
    metadata = checks.answer(decider, Sent("GET", f"{envoy_configs.RESOURCE_METADATA}/mcp", headers=()))
    assert metadata.content["scopes_supported"] == first.split()


@pytest.mark.parametrize(("tool", "needed"), [("write", "read write"), ("mail", "read draft send")])
def test_the_scopes_of_a_challenge_allow_the_call(tmp_path, tool, needed) -> None:
    decider = new_decider(tmp_path)
    refused = checks.answer(decider, sent(call(tool), 'read a"b'))
    assert refused.status == 403
    assert re.search(f'scope="{needed}".*error="insufficient_scope"', refused.headers["www-authenticate"])
    assert checks.answer(decider, sent(call(tool), needed)).status == 0


@pytest.mark.parametrize("scope", ["a b", 'a"', "", "a\n"])
def test_a_scope_that_no_header_can_name_is_bad_input(scope) -> None:
    with pytest.raises(policy_documents.PolicyError):
        compiled_policies.load("policy", POLICY.replace("draft", json.dumps(scope)))


@pytest.mark.parametrize(("tool", "remedy"), [("drop", "none"), ("pay", "await-approval"), ("slow", "retry")])
def test_the_model_reads_what_no_login_mends(tmp_path, tool, remedy) -> None:
    decider = new_decider(tmp_path)
    _, refused = (checks.answer(decider, sent(call(tool))) for _ in range(2))
    result = refused.content["result"]
    said, text = result["_meta"][mcp_refusals.META], result["content"][0]["text"]
    assert (refused.status, result["isError"], said["remedy"]) == (200, True, remedy)
    assert said["message"] in text and said.get("ticket", "") in text and "www-authenticate" not in refused.headers


@pytest.mark.parametrize(
    ("prefix", "status", "member"), [("/authorise", 403, "error"), ("/authorise-v2", 422, "result")]
)
async def test_no_gateway_can_take_a_tool_result_for_an_allow(tmp_path, prefix, status, member) -> None:
    decider, asked = new_decider(tmp_path), sent(call("drop"))
    request = http_checks.asked_about(decider, "POST", f"{prefix}/-/-/mcp", dict(asked.headers), asked.body)
    decision = await decider.decide(request, setups.NOW)
    code, _, body = http_checks.response(decision, request)
    assert code == status and member in json.loads(body)
    assert envoy_checks.answered(decision, request.headers, "", request).status.code != 0


@pytest.mark.parametrize(
    "later", [',"requestState":"a"', ',"inputResponses":{}', ',"requestState":"","inputResponses":{"a":1}']
)
async def test_a_later_round_passes_once_for_each_request_of_the_server(tmp_path, monkeypatch, later) -> None:
    clock = types.SimpleNamespace(time=time.time, monotonic=itertools.count().__next__)
    monkeypatch.setattr(approval_uses, "time", clock)
    monkeypatch.setattr(approval_uses, "POLL_S", 0.0)
    decider = new_decider(tmp_path)

    async def outcome(more: str = "", arguments: str = "{}") -> str:
        request = envoy_checks.read(checks.check(sent(call("pay", arguments, more=more))).attributes, True)
        return (await decider.decide(request, setups.NOW)).outcome

    assert await outcome() == "awaits-approval"
    ticket = decider.journal.kept[0]["ticket"]
    decider.knowledge.approvals = approvals.Approvals({ticket: approvals.Answer(True, "grace", setups.NOW + 1, 1)})
    assert [await outcome(later), await outcome(), await outcome(later)] == ["denied", "allowed", "denied"]
    for _ in range(2):
        rounds = asyncio.gather(outcome(), outcome(later, '{"a":1}'), outcome(later), outcome(later))
        asyncio.get_running_loop().call_soon(decider.paused, ticket)  # the report comes after the round
        first, other, *same = await rounds
        assert (first, other, sorted(same)) == ("denied", "awaits-approval", ["allowed", "denied"])
