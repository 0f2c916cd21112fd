"""The same request gets the same answer over gRPC, over HTTP and by AuthZEN."""

import json

import pytest
import yarl

from muster_gateway.authorisation import envoy_checks
from muster_gateway.endpoints import hints
from muster_gateway.protocols.authz import authz_pb2
from tests.gateway.authorisation import setups
from tests.gateway.authorisation.http_clients import client

STEERING = {
    "x-muster-tenant": "sales",
    "x-llm-d-inference-objective": "critical",
    "x-gateway-destination-endpoint": "127.0.0.1:9901",
    "test-epp-endpoint-selection": "127.0.0.1",
}


def check(method="POST", path="/v1/chat?key=secret", body=b"", who="planner", **sent) -> authz_pb2.CheckRequest:
    request = authz_pb2.CheckRequest()
    http = request.attributes.request.http
    http.method, http.path, http.host, http.raw_body = method, path, "models.example.org", body
    headers = {name.replace("_", "-"): value for name, value in sent.items()}
    headers |= {"content-type": "application/json", "content-length": str(len(body))}
    http.headers.update({**headers, **({"authorization": f"Bearer {who}"} if who else {})})
    return request


async def answer(decider, request) -> authz_pb2.CheckResponse:
    response = await envoy_checks.Authorization(decider).Check(request, None)
    return authz_pb2.CheckResponse.FromString(response.SerializeToString())


async def test_what_goes_on_to_the_server(tmp_path) -> None:
    """Nothing that the client says of itself, and no credential that was made out for us."""
    decider = setups.decider(tmp_path)
    response = await answer(decider, check(**STEERING))
    assert response.status.code == 0
    given = {option.header.key: option.header.value for option in response.ok_response.headers}
    [record] = decider.journal.kept
    assert given == {
        "x-muster-decision": record["decision"],
        "x-muster-principal": "spiffe://example.org/ns/research/planner",
        "x-muster-tenant": "research",
        "x-muster-priority": "-5",
        "x-llm-d-inference-fairness-id": "research",
        "x-gateway-inference-fairness-id": "research",
        "x-llm-d-inference-objective": "interactive",
        "x-gateway-inference-objective": "interactive",
    }
    assert {option.append_action for option in response.ok_response.headers} == {2}  # replaces what is there
    removed = set(response.ok_response.headers_to_remove)
    assert removed | set(given) >= set(STEERING) | {"authorization"}
    assert "secret" not in json.dumps(record, default=list)


async def test_raw_headers_of_envoy_count_like_joined_ones(tmp_path) -> None:
    """With ``encode_raw_headers``, Envoy lists the headers in another field."""
    decider, request = setups.decider(tmp_path), check(**STEERING)
    http = request.attributes.request.http
    joined = await answer(decider, request)
    for name, value in http.headers.items():
        http.header_map.headers.add(key=name, raw_value=value.encode())
    http.headers.clear()
    listed = await answer(decider, request)
    assert listed.status.code == joined.status.code == 0
    assert set(listed.ok_response.headers_to_remove) == set(joined.ok_response.headers_to_remove)
    http.header_map.headers.add(key="authorization", raw_value=b"Bearer stranger")
    assert (await answer(decider, request)).denied_response.status.code == 401


@pytest.mark.parametrize(
    ("who", "path", "body", "status"),
    [
        ("planner", "/v1/chat", b'{"model": "llama"}', 200),
        ("planner", "/v1/chat", b'{"model": "x-draft"}', 403),
        ("planner", "/v1/chat", b'{"model": "a", "model": "b"}', 403),
        ("planner", "/v1/%2e%2e/admin", b"", 403),
        ("planner", "/v1/..;/admin", b"", 403),
        ("stranger", "/v1/chat", b"", 403),
        ("forged", "/v1/chat", b"", 401),
        ("", "/v1/chat", b"", 401),
        ("", "/health", b"", 200),
    ],
)
async def test_both_forms_of_envoy_agree(tmp_path, who, path, body, status) -> None:
    decider = setups.decider(tmp_path)
    response = await answer(decider, check(path=path, body=body, who=who))
    assert (response.denied_response.status.code or 200) == status
    headers = {"authorization": f"Bearer {who}"} if who else {}
    async with client(decider) as web:
        headers |= {"x-envoy-auth-partial-body": "false"}
        over_http = await web.post(yarl.URL(f"/authorise/-/-{path}", encoded=True), data=body, headers=headers)
        content = await over_http.read()
    assert over_http.status == status
    if status != 200:
        denial, known = json.loads(response.denied_response.body), json.loads(content)
        assert json.dumps(denial).replace(denial["decision"], known["decision"]) == json.dumps(known)
        assert denial["decision"] != known["decision"]


@pytest.mark.parametrize(
    ("host", "path"),
    [
        ("models.example.org", "/v1/%61dmin"),
        ("models.example.org", "/v1/admin%3areset"),
        ("ADMIN.example.org", "/v1/chat"),
        ("admin.example.org.", "/v1/chat"),
        ("admin.example.org:443", "/v1/chat"),
    ],
)
async def test_another_spelling_does_not_pass_a_rule_that_denies(tmp_path, host, path) -> None:
    condition = 'request.path in ["/v1/admin", "/v1/admin:reset"] || request.host == "admin.example.org"'
    rule = f"  rules:\n  - {{name: no-admin, when: '{condition}', effect: deny}}\n"
    decider = setups.decider(tmp_path, setups.POLICY.replace("  rules:\n", rule))
    request = check(path=path)
    request.attributes.request.http.host = host
    response = await answer(decider, request)
    assert json.loads(response.denied_response.body)["rule"] == "no-admin"
    headers = {"authorization": "Bearer planner", "host": host, "x-envoy-auth-partial-body": "false"}
    async with client(decider) as web:
        over_http = await web.post(yarl.URL(f"/authorise/-/-{path}", encoded=True), headers=headers)
        assert (await over_http.json())["rule"] == "no-admin"


async def test_a_refusal_says_when_to_come_back(tmp_path) -> None:
    decider = setups.decider(tmp_path)
    for _ in range(2):
        await answer(decider, check())
    response = await answer(decider, check())
    headers = {option.header.key: option.header.value for option in response.denied_response.headers}
    assert response.denied_response.status.code == 429
    assert 1 <= int(headers["retry-after"]) <= 6
    assert response.dynamic_metadata.fields["decision"].string_value == headers["x-muster-decision"]


@pytest.mark.parametrize(
    ("who", "path", "body", "error"),
    [
        ("", "/v1/chat", b"", ""),
        ("forged", "/v1/chat", b"", ', error="invalid_token"'),
        ("stranger", "/v1/chat", b"", None),
        ("planner", "/v1/chat", b'{"model": "x-draft"}', None),
        ("planner", "/v1/..", b"", None),
    ],
)
async def test_a_refusal_says_whether_another_token_helps(tmp_path, who, path, body, error) -> None:
    """Clients of OAuth fetch a new one then (RFC 6750, 3.1), which is in vain unless a scope is missing."""
    response = await answer(setups.decider(tmp_path), check(who=who, path=path, body=body))
    headers = {option.header.key: option.header.value for option in response.denied_response.headers}
    known = headers.get("www-authenticate")
    assert known is None if error is None else known.startswith(f'Bearer realm="muster-gateway"{error}, DPoP algs="')


async def test_the_body_is_cut(tmp_path) -> None:
    response = await answer(setups.decider(tmp_path), check(body=b'{"mod', x_envoy_auth_partial_body="true"))
    assert "longer than what the gateway forwards" in response.denied_response.body


@pytest.mark.parametrize("sent", [{"content-length": "50"}, {"transfer-encoding": "chunked"}, {}])
async def test_a_body_that_envoy_keeps_to_itself_may_name_a_forbidden_model(tmp_path, sent) -> None:
    request = check()
    headers = request.attributes.request.http.headers
    del headers["content-length"]
    headers.update(sent)
    response = await answer(setups.decider(tmp_path), request)
    assert "does not forward the body" in response.denied_response.body


QUESTION = {
    "subject": {"type": "workload", "id": "spiffe://example.org/ns/research/planner"},
    "action": {"name": "call-tool"},
    "resource": {"type": "tool", "id": "pay"},
}


READERS = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: readers}
spec:
  trust: {gateways: ["spiffe://example.org/gateway"]}
  rules:
  - {name: leads, when: '"lead" in principal.claims.roles'}
  - {name: read, when: request.tool == "read"}
"""
"""Its first rule reads a claim that a subject without properties lacks."""


async def test_authzen(tmp_path) -> None:
    readable = '== "" && request.tool == "read"'
    policy = setups.POLICY.replace("approval: {uses: 2}", "effect: deny").replace('== "/health"', readable)
    parts = [{"resource": {"type": "tool", "id": name}} for name in ("read", "pay", "read")]
    options = {"evaluations_semantic": "deny_on_first_deny"}
    async with client(setups.decider(tmp_path, policy)) as web:
        web.headers.update({"authorization": "Bearer gateway", "x-request-id": "7"})
        denied = await web.post("/access/v1/evaluation", json=QUESTION)
        denial = await denied.json()
        assert (denied.status, denial["decision"], denied.headers["x-request-id"]) == (200, False, "7")
        assert denial["context"]["rule"] == "pay"
        several = await web.post("/access/v1/evaluations", json={**QUESTION, "evaluations": parts})
        assert [each["decision"] for each in (await several.json())["evaluations"]] == [True, False, True]
        few = await web.post("/access/v1/evaluations", json={**QUESTION, "evaluations": parts, "options": options})
        assert [each["decision"] for each in (await few.json())["evaluations"]] == [True, False]


async def test_authzen_names_a_pool_and_a_model_in_one_question(tmp_path) -> None:
    rule = 'request.pool == "ml/chat" && request.model == "llama"'
    decider = setups.decider(tmp_path, READERS.replace('request.tool == "read"', rule))
    decider.knowledge.hint = lambda pool, tenant: hints.Choice(("a:1",), "abc")
    async with client(decider) as web:
        web.headers.update({"authorization": "Bearer gateway"})
        for properties, decision in (({"model": "llama"}, True), ({"model": "x"}, False), ({"pool": "ml/x"}, None)):
            resource = {"type": "pool", "id": "ml/chat", "properties": properties}
            response = await web.post("/access/v1/evaluation", json={**QUESTION, "resource": resource})
            assert (await response.json()).get("decision") is decision


async def test_authzen_has_a_ticket_for_all_that_a_question_says(tmp_path) -> None:
    changes = [
        {},
        {"context": {"amount": 5}},
        {"context": {"amount": 6}},
        {"action": {"name": "call-tool", "properties": {"amount": 5}}},
        {"resource": {"type": "tool", "id": "pay", "properties": {"account": "a"}}},
    ]
    async with client(setups.decider(tmp_path)) as web:
        web.headers.update({"authorization": "Bearer gateway"})
        response = await web.post("/access/v1/evaluations", json={**QUESTION, "evaluations": changes * 2})
        tickets = [each["context"]["ticket"] for each in (await response.json())["evaluations"]]
    assert tickets[:5] == tickets[5:] and len(set(tickets)) == 5


async def test_authzen_answers_the_other_parts_where_one_is_malformed(tmp_path) -> None:
    parts = [{"action": {}}, {"resource": {"type": "tool", "id": "read"}}]
    async with client(setups.decider(tmp_path, READERS)) as web:
        web.headers.update({"authorization": "Bearer gateway"})
        response = await web.post("/access/v1/evaluations", json={**QUESTION, "evaluations": parts})
        malformed, allowed = (await response.json())["evaluations"]
    assert (malformed["decision"], malformed["context"]["message"]) == (False, "action.name: must be a text")
    assert (allowed["decision"], allowed["context"]["rule"]) == (True, "read")
    assert "error" not in allowed["context"]


async def test_authzen_takes_an_empty_list_for_a_single_question(tmp_path) -> None:
    async with client(setups.decider(tmp_path, READERS)) as web:
        web.headers.update({"authorization": "Bearer gateway"})
        response = await web.post("/access/v1/evaluations", json={**QUESTION, "evaluations": []})
        assert (await response.json())["decision"] is False


@pytest.mark.parametrize("semantic", ["first", ["execute_all"], None])
async def test_authzen_refuses_an_unknown_way_to_evaluate(tmp_path, semantic) -> None:
    content = {**QUESTION, "evaluations": [{}], "options": {"evaluations_semantic": semantic}}
    async with client(setups.decider(tmp_path)) as web:
        web.headers.update({"authorization": "Bearer gateway"})
        response = await web.post("/access/v1/evaluations", json=content)
        assert (response.status, "evaluations_semantic" in await response.text()) == (400, True)


@pytest.mark.parametrize(
    ("who", "content", "status", "message"),
    [
        ("", QUESTION, 401, "spec.trust.gateways"),
        ("forged", QUESTION, 401, "nobody we know"),
        ("planner", QUESTION, 403, "spec.trust.gateways"),
        ("gateway", {**QUESTION, "subject": "me"}, 400, "subject: must be an object"),
        ("gateway", {**QUESTION, "action": {}}, 400, "action.name: must be a text"),
        ("gateway", [], 400, "must be a JSON object"),
    ],
)
async def test_who_may_ask_authzen_and_what(tmp_path, who, content, status, message) -> None:
    headers = {"x-request-id": "7"} | ({"authorization": f"Bearer {who}"} if who else {})
    error = {"forged": ', error="invalid_token"', "planner": ', error="insufficient_scope"'}.get(who, "")
    async with client(setups.decider(tmp_path)) as web:
        response = await web.post("/access/v1/evaluation", json=content, headers=headers)
        assert (response.status, response.headers.get("x-request-id")) == (status, "7")
        challenge = f'Bearer realm="muster-gateway"{error}' if status in (401, 403) else None
        assert response.headers.get("www-authenticate") == challenge
        assert message in (await response.json())["error"]


async def test_authzen_inference_without_a_model_passes_no_rule_about_models(tmp_path) -> None:
    question = {**QUESTION, "action": {"name": "infer"}, "resource": {"type": "pool", "id": "ml/chat"}}
    async with client(setups.decider(tmp_path)) as web:
        response = await web.post("/access/v1/evaluation", json=question, headers={"authorization": "Bearer gateway"})
        answer = await response.json()
    assert not answer["decision"] and "names no model" in answer["context"]["message"]
