"""What becomes of a request, and what is on record of it."""

import errno

import pytest

from muster_gateway.endpoints import envoy_configs, hints
from muster_gateway.policies import approvals, policy_documents
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Credentials, UnknownPrincipal
from tests.gateway.authorisation import setups

NOW = setups.NOW


def request(path="/v1/chat", who="planner", **named) -> GatewayRequest:
    credentials = Credentials(authorization=f"Bearer {who}" if who else "")
    return GatewayRequest(method="POST", path=path, credentials=credentials, **named)


@pytest.mark.parametrize(
    ("asked", "outcome", "status", "reason"),
    [
        (request(), "allowed", 200, ""),
        (request(who=""), "unauthenticated", 401, "no rule"),
        (request(who="forged"), "unauthenticated", 401, "nobody we know"),
        (request(who="stranger"), "denied", 403, "no rule"),
        (request(model="x-draft"), "denied", 403, "drafts are not served"),
        (request(path="/health", who=""), "allowed", 200, ""),
        (request(ambiguous="the path has dot segments"), "denied", 403, "dot segments"),
    ],
)
async def test_each_outcome_has_its_status_and_record(tmp_path, asked, outcome, status, reason) -> None:
    decider = setups.decider(tmp_path)
    decision = await decider.decide(asked, NOW)
    assert (decision.outcome, decision.status) == (outcome, status)
    assert reason in decision.reason
    [record] = decider.journal.kept
    assert (record["decision"], record["outcome"], record["time"]) == (decision.id, outcome, NOW)
    assert "Bearer" not in str(record)


async def test_a_rate_is_told_with_the_time_to_wait(tmp_path) -> None:
    decider = setups.decider(tmp_path)
    outcomes = [(await decider.decide(request(), NOW)).outcome for _ in range(3)]
    assert outcomes == ["allowed", "allowed", "limited"]
    refused = await decider.decide(request(), NOW)
    assert (refused.status, refused.retry_after_s, refused.reason) == (429, 5.0, "over 2 requests in 10 s")
    assert (await decider.decide(request(), NOW + 5)).outcome == "allowed"


async def test_replicas_share_a_rate(tmp_path) -> None:
    decider = setups.decider(tmp_path, replicas=2)
    assert [(await decider.decide(request(), NOW)).outcome for _ in range(2)] == ["allowed", "limited"]


async def test_a_person_approves_one_action_and_no_other(tmp_path) -> None:
    asked = []
    decider = setups.decider(tmp_path)
    decider.ask = lambda decision, what, approval, now: asked.append((decision.ticket, what.arguments))
    payment, other = (request(tool="pay", arguments=f'{{"euro":{amount}}}') for amount in (5, 5000))
    first = await decider.decide(payment, NOW)
    assert (first.outcome, first.status) == ("awaits-approval", 403)
    assert (await decider.decide(payment, NOW)).ticket == first.ticket
    assert asked == [(first.ticket, '{"euro":5}')] * 2

    answer = {"approved": True, "by": "ada", "until": NOW + 60, "uses": 2}
    decider.knowledge.approvals = approvals.Approvals.load({first.ticket: answer})
    assert (await decider.decide(other, NOW)).outcome == "awaits-approval"
    outcomes = [(await decider.decide(payment, NOW)).outcome for _ in range(3)]
    assert outcomes == ["allowed", "allowed", "denied"]
    assert (await decider.decide(payment, NOW + 60)).outcome == "awaits-approval"

    decider.knowledge.approvals = approvals.Approvals.load({first.ticket: {**answer, "approved": False}})
    assert (await decider.decide(payment, NOW)).reason == "ada did not approve it"


async def test_a_budget_that_is_used_up(tmp_path) -> None:
    decider = setups.decider(tmp_path)
    decider.knowledge.budgets({"research": {"refuse": True, "until": NOW + 3600}})
    refused = await decider.decide(request(), NOW)
    assert (refused.status, refused.retry_after_s) == (429, 3600)
    assert (await decider.decide(request(), NOW + 3600)).outcome == "allowed"


@pytest.mark.parametrize(
    ("rule", "post", "get"),
    [("refuse", 503, 503), ("allow", 200, 200), ("read-only", 503, 200)],
)
async def test_a_log_that_is_full(tmp_path, rule, post, get) -> None:
    decider = setups.decider(tmp_path, setups.POLICY + f"  degradation: {{log: {rule}}}\n")
    decider.journal.failure = OSError(errno.ENOSPC, "No space left on device")
    assert (await decider.decide(request(), NOW)).status == post
    reading = GatewayRequest(method="GET", path="/v1/models", credentials=Credentials(authorization="Bearer planner"))
    assert (await decider.decide(reading, NOW)).status == get


async def test_knowledge_that_is_too_old(tmp_path) -> None:
    decider = setups.decider(tmp_path, setups.POLICY + "  degradation: {apiServerS: 50}\n")
    decider.knowledge.hint = lambda pool, tenant: hints.Choice(("a:1",), "abc")
    decider.knowledge.confirmed = {"endpoints": NOW}
    pool = request(pool="serving/llama")
    assert (await decider.decide(pool, NOW + 50)).endpoints == "abc"
    assert (await decider.decide(pool, NOW + 51)).status == 503
    assert (await decider.decide(request(tool="pay"), NOW + 51)).status == 503, "its approval may be withdrawn"
    assert (await decider.decide(request(), NOW + 100)).status == 200


async def test_keys_that_are_away_are_an_outage(tmp_path) -> None:
    decider = setups.decider(tmp_path)

    def authenticate(credentials, now):
        raise UnknownPrincipal("keys-away", "the keys of its issuer are away")

    decider.knowledge.authenticate = authenticate
    assert (await decider.decide(request(), NOW)).status == 503


@pytest.mark.parametrize(
    ("owner", "tenants", "extended", "other"),
    [
        ("", [], "no hint", 503),
        ("research", [], "no hint", "no hint"),
        ("sales", [], 403, 403),
        ("sales", [""], 403, 403),
        ("", ["", "research"], "no hint", "hint"),
        ("", ["", ""], "no hint", "hint"),
        ("", ["", "sales"], "hint", "hint"),
        ("", ["sales"], 503, 503),
    ],
)
async def test_a_hint_only_removes_endpoints(tmp_path, owner, tenants, extended, other) -> None:
    decider = setups.decider(tmp_path)
    pools = {"ml/chat": {"endpoints": [{"address": f"a:{i}", "tenant": each} for i, each in enumerate(tenants)]}}
    policy = policy_documents.Pool(name="ml/chat", tenant=owner)
    decider.knowledge.hint = hints.Hints.load({"pools": pools}, [policy]).choice
    for context, expected in ((envoy_configs.route_context("ml/chat", "header"), extended), ({}, other)):
        decision = await decider.decide(request(pool="ml/chat", context=context), NOW)
        assert ("hint" if decision.endpoints else "no hint" if decision.known else decision.status) == expected


@pytest.mark.parametrize(
    ("pods", "context", "has_header"),
    [
        (2, {}, True),
        (1000, {"pool": "ml/chat"}, False),
    ],
)
async def test_another_gateway_gets_the_header_if_it_fits(tmp_path, pods, context, has_header) -> None:
    decider, endpoints = setups.decider(tmp_path), [{"address": f"10.0.0.1:{port}"} for port in range(pods)]
    decider.knowledge.hint = hints.Hints.load({"pools": {"ml/chat": {"endpoints": endpoints}}}).choice
    decision = await decider.decide(request(pool="ml/chat", context=context), NOW)
    assert (decision.status, bool(decision.endpoints)) == (200, has_header)
    assert decision.known, "a gateway that asks for the hint by ext_proc gets none"


async def test_a_pool_without_an_endpoint_for_the_tenant(tmp_path) -> None:
    decider = setups.decider(tmp_path)
    decider.knowledge.hint = lambda pool, tenant: hints.Choice((), "")
    refused = await decider.decide(request(pool="serving/llama"), NOW)
    reason = "pool serving/llama has no healthy endpoint for tenant research: there is no such InferencePool"
    assert (refused.status, refused.reason) == (503, reason)
