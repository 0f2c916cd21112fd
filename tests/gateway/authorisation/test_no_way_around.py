"""Nothing that a client adds gets a request past a rule, and an approval holds for one action."""

import dataclasses
import json

import pytest
from hypothesis import example, given, settings, strategies

from muster_gateway.authorisation import envoy_checks
from muster_gateway.policies import approvals, request_details
from muster_gateway.workers import approval_files, approval_objects, tickets
from tests.gateway.authorisation import checks, setups
from tests.gateway.authorisation.checks import Sent, call

HEAD = "{apiVersion: muster.dev/v1alpha1, kind: GatewayPolicy, metadata: {name: p}, spec: {rules: %s}}"
ALL = {"name": "all", "when": "true"}
BAD = 'request.model == "secret" || request.tool == "pay" || request.action == "resources/read"'
GOOD = 'request.model == "llama" || request.tool == "read" || request.action == "tools/list"'
RULES = {
    "a list of what is denied": [{"name": "no", "when": f'{BAD} || request.method == "DELETE"', "effect": "deny"}, ALL],
    "a list of what is allowed": [{"name": "yes", "when": GOOD}],
}
REFUSED = [
    Sent(body=b'{"model":"secret","messages":[]}'),
    Sent(target="/mcp", body=call("pay")),
    Sent(target="/mcp", body=b'{"jsonrpc":"2.0","id":1,"method":"resources/read","params":{"uri":"a"}}'),
    Sent("DELETE", "/v1/files/1"),
]
KEYS = ["model", "Model", "mod\\u0065l", "method", "METHOD", "jsonrpc", "params", "paramſ", "name", "id", "x"]
VALUES = ['"llama"', '"read"', '"tools/list"', '"tools/call"', '"2.0"', '"beam"', "null", "1", '{"name":"read"}', "[]"]
HEADERS = {
    "content-type": ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data; boundary=b"],
    "content-length": ["0"],
    "content-encoding": ["gzip"],
    "transfer-encoding": ["chunked"],
    "upgrade": ["websocket"],
    "authorization": ["Bearer gateway"],
    "x-http-method-override": ["GET"],
    "x-envoy-auth-partial-body": ["true", "false"],
    "x-muster-length": ["0"],
    "x-muster-tenant": ["sales"],
    "mcp-method": ["tools/list"],
    "mcp-name": ["read"],
}
fields = strategies.tuples(strategies.sampled_from(KEYS), strategies.sampled_from(VALUES), strategies.integers(0, 3))
headers = strategies.sampled_from([(name, value) for name, values in HEADERS.items() for value in values])
parameters = strategies.sampled_from(["model=llama", "Model=llama", "_method=GET", "method=tools/list", "a=/../b"])


@pytest.fixture(scope="module")
def deciders(tmp_path_factory):
    folder = tmp_path_factory.mktemp("deciders")
    every = RULES | {"approval": [ALL | {"approval": {"ignoreHeaders": ["X-Attempt"]}}]}
    return {name: setups.decider(folder, HEAD % json.dumps(rules)) for name, rules in every.items()}


def with_field(body: bytes, key: str, value: str, place: int) -> bytes:
    """Add a field to the beginning or the end of the body, or of its parameters."""
    text, field = body.decode(), f'"{key}":{value}'
    if place == 2 and '"params":{' in text:
        return text.replace('"params":{', f'"params":{{{field},', 1).encode()
    if place == 3 and text.endswith("}}"):
        return f"{text[:-2]},{field}}}}}".encode()
    return (f"{{{field},{text[1:]}" if place % 2 else f"{text[:-1]},{field}}}").encode() if text else b""


@pytest.mark.regression
@settings(max_examples=400)
@given(
    rules=strategies.sampled_from(list(RULES)),
    sent=strategies.sampled_from(REFUSED),
    more_fields=strategies.lists(fields, max_size=3),
    more_headers=strategies.lists(headers, max_size=2),
    query=strategies.lists(parameters, max_size=2),
)
@example("a list of what is denied", REFUSED[0], [("method", '"beam"', 0)], [], [])
@example("a list of what is allowed", REFUSED[0], [("method", '"tools/list"', 0)], [], [])
def test_nothing_added_or_repeated_turns_a_refusal_into_a_pass(deciders, rules, sent, more_fields, more_headers, query):
    assert checks.answer(deciders[rules], sent).status == 403
    body = sent.body
    for field in more_fields:
        body = with_field(body, *field)
    target = f"{sent.target}?{'&'.join(query)}" if query else sent.target
    assert checks.answer(deciders[rules], Sent(sent.method, target, body, (*sent.headers, *more_headers))).status


def plus(*more: tuple[str, str], **changed) -> Sent:
    return Sent(headers=(*Sent().headers, *more), **changed)


@pytest.mark.parametrize(
    "sent",
    [
        plus(target="/v1/chat/completions?model=secret", body=b'{"model":"llama"}'),
        plus(target="/v1/chat/completions?a=1;mod%65l=secret", body=b"{}"),
        plus(target="/v1/files/1?_method=DELETE"),
        plus(("x-http-method-override", "DELETE")),
        plus(("x-original-url", "/admin")),
        plus(("content-encoding", "br"), body=b'{"model":"llama"}'),
        plus(("content-type", "application/json; charset=utf-7"), body=b'{"model":"+AHM-ecret"}'),
        plus(("mcp-name", "pay"), body=call("read")),
        plus(("mcp-method", "resources/read"), body=call("read")),
        plus(body=call("read")[:-1] + ',"paramſ":{"name":"pay"}}'.encode()),
        plus(body=b'{"messages":[],"method":"tools/list"}'),
        plus(body=b'{"jsonrpc":"2.0","method":"call-tool"}'),
        plus(body=b'{"messages":[]}'),
        plus(body=b'{"model":"","messages":[]}'),
        *(plus(target=path, body=b'{"prompt":"a"}') for path in ("/chat/completions", "/a/completion", "/infill")),
        plus(target="/v1/chat/completions;/mcp", body=b'{"prompt":"a"}'),
        plus(method="PUT", target="/generate", body=b'{"text":"a"}'),
        plus(target="/openai/v1/embeddings/", body=b'{"input":"a"}'),
    ],
)
def test_a_request_that_servers_read_in_two_ways_is_refused(deciders, sent) -> None:
    answer = checks.answer(deciders["a list of what is denied"], sent)
    assert (answer.status, "rule ambiguous" in answer.content["error"]["message"]) == (403, True)


def test_what_agrees_with_the_body_passes(deciders) -> None:
    for sent in (
        plus(
            target="/v1/chat/completions?model=llama&api-version=1", body=b'{"model":"llama","method":{"type":"dpo"}}'
        ),
        plus(("mcp-name", "read"), ("mcp-method", "tools/call"), body=call("read")),
        plus(method="GET", target="/v1/models/org%2Fname"),
    ):
        assert checks.answer(deciders["a list of what is denied"], sent).status == 0


def test_a_request_without_a_model_is_refused_only_by_rules_about_models(deciders, tmp_path) -> None:
    sent, rules = (
        Sent(body=b'{"messages":[]}'),
        [{"name": "no", "when": 'request.tool == "pay"', "effect": "deny"}, ALL],
    )
    assert checks.answer(setups.decider(tmp_path, HEAD % json.dumps(rules)), sent).status == 0
    assert "names no model" in checks.answer(deciders["a list of what is denied"], sent).content["message"]
    assert (
        checks.answer(deciders["a list of what is denied"], dataclasses.replace(sent, target="/v1/files")).status == 0
    )


@pytest.mark.parametrize(("path", "rule"), [("/a/new/route", "ambiguous"), ("/tokenize", "all")])
def test_any_route_of_a_pool_may_run_its_default_model(deciders, path, rule) -> None:
    asked = checks.check(Sent(target=path, body=b'{"prompt":"a"}')).attributes
    asked.context_extensions["pool"] = "ml/chat"
    policy = deciders["a list of what is denied"].knowledge.policy
    assert policy.verdict(setups.PEOPLE["Bearer planner"], envoy_checks.read(asked, True)).rule.name == rule


@pytest.mark.parametrize(
    ("state", "without_tokens"),
    [
        ({"refuse": True}, "allowed"),
        ({"refuse": True, "used_gpu_hours": 1, "gpu_hours": 2}, "allowed"),
        ({"refuse": True, "used_gpu_hours": 2, "gpu_hours": 2}, "limited"),
        ({"refuse": False, "limited_until": setups.NOW + 60}, "allowed"),
    ],
)
def test_a_limit_on_tokens_blocks_only_what_may_use_them(tmp_path, state, without_tokens) -> None:
    decider = setups.decider(tmp_path, HEAD % json.dumps([ALL]))
    decider.knowledge.budgets({"": state | {"until": setups.NOW + 60}})
    free = [Sent("GET", "/v1/models"), Sent(target="/v1/responses/1/cancel"), Sent("DELETE", "/v1/files/1")]
    free += [Sent(target=path, body=call("read")) for path in ("/mcp", "/wiki")]
    costly = [Sent(target=path, body=b"{}") for path in ("/completion", "/completion?/mcp", "/new", "/v1/batches")]
    costly += [Sent(body=call("read")), plus(("upgrade", "websocket"), method="GET", target="/v1/realtime")]
    for sent in free + costly:
        checks.answer(decider, sent)
        assert decider.journal.kept.pop()["outcome"] == (without_tokens if sent in free else "limited"), sent


def ticket(decider, sent: Sent) -> str:
    checks.answer(decider, sent)
    return decider.journal.kept.pop()["ticket"]


BODIES = [
    b"",
    b"text",
    b"\xff",
    b"\\xff",
    b'{"lora_name":"a"}',
    b'{"lora_name":"b"}',
    b'{"id":17,"method":"refund"}',
    b'{"id":18,"method":"refund"}',
    b'{"model":"llama","n":1}',
    b'{"model":"llama","n":2}',
    *(call("pay", text) for text in ('{"a":1}', '{"a":1.0}', '{"a":"1.0"}', '{"a":2,"a":1}', '{"a":"\\ud800"}')),
    *(call("pay", text) for text in ('{"a":0.1}', '{"a":0.10000000000000000001}', '{"a":1,"A":2}', '{"A":2,"a":1}')),
    *(call("pay", '{"a":1}', more=text) for text in (',"task":{"ttl":1}', ',"_meta":{"account":"b"}')),
    *(b'{"jsonrpc":"2.0","id":1,"method":"resources/read","params":{"uri":"%s"}}' % uri for uri in (b"a", b"b")),
]
CHOICES = (
    ["POST", "DELETE"],
    ["/v1/files", "/v1/files?id=scratch", "/v1/files?id=weights", "/v1/files%3Fid=weights", "/v1/a;b", "/v1/a%3Bb"],
    BODIES,
    [(), (("if-match", "1"),), (("if-match", "2"),), (("if-match", "1"),) * 2, (("cookie", "a"),), (("cookie", "b"),)],
)


def sent_with(method, target, body, more) -> Sent:
    return plus(*more, method=method, target=target, body=body)


@given(strategies.tuples(*map(strategies.sampled_from, CHOICES)))
def test_two_requests_with_different_effects_never_share_a_ticket(deciders, parts) -> None:
    """Each request is held against all that differ from it in one part."""
    near = {(*parts[:at], other, *parts[at + 1 :]) for at, choices in enumerate(CHOICES) for other in choices}
    names = {ticket(deciders["approval"], sent_with(*each)) for each in near}
    assert len(names) == len(near) and "" not in names


@given(strategies.lists(strategies.binary(max_size=6) | strategies.text().map(str.encode), min_size=2, unique=True))
def test_any_two_bodies_have_two_tickets(deciders, contents) -> None:
    assert len({ticket(deciders["approval"], Sent(body=content)) for content in contents}) == len(contents)


def form(boundary: str, value: str = "1") -> Sent:
    body = f'--{boundary}\r\nContent-Disposition: form-data; name="a"\r\n\r\n{value}\r\n--{boundary}--\r\n'.encode()
    return Sent(body=body, headers=(Sent().headers[0], ("content-type", f"multipart/form-data; boundary={boundary}")))


def test_a_value_that_contains_the_boundary_is_in_the_ticket(deciders) -> None:
    first, second = (ticket(deciders["approval"], form(name, f"models--{name}")) for name in ("reviewed", "other"))
    assert first != second


def test_another_attempt_has_the_same_ticket(deciders) -> None:
    again = (("x-request-id", "2"), ("x-stainless-retry-count", "1"), ("mcp-session-id", "s"), ("x-attempt", "2"))
    for first, second in (
        (Sent(body=call("pay")), plus(*again, body=call("pay", number=8, more=',"_meta":{"progressToken":8}'))),
        (form("abc"), form("xyz")),
        (form("=_a"), form("=_b")),
        (Sent(), plus(("sentry-trace", "1"), ("x-datadog-trace-id", "1"), ("uber-trace-id", "1"))),
    ):
        assert ticket(deciders["approval"], first) == ticket(deciders["approval"], second) != ""


def test_the_approver_sees_all_that_the_ticket_covers_and_the_log_keeps_none_of_it(tmp_path) -> None:
    decider = setups.decider(tmp_path, HEAD % json.dumps([ALL | {"approval": {}}]))
    (tmp_path / tickets.FOLDER).mkdir()
    decider.ask = tickets.Tickets(tmp_path / tickets.FOLDER).ask
    sent = plus(("if-match", "7"), ("cookie", "id=1"), target="/load?force=1", body='{"path":"a\u202e"}'.encode())
    checks.answer(decider, sent)
    [item] = approval_files.read(tmp_path).values()
    request = item["spec"]["request"]
    assert (request["target"], request["body"]) == ("/load?force=1", '{"path":"a\\u202e"}')
    assert json.loads(request["headers"])["if-match"] == "7" and "id=1" not in request["headers"]
    item["status"] = {"state": "Approved", "by": "ada", "at": item["spec"]["asked"]}
    assert approval_objects.record(item, 0.0)["request"].keys() == {"method", "host", "path"}


def test_nobody_approves_more_than_they_can_be_shown(deciders) -> None:
    answer = checks.answer(deciders["approval"], Sent(body=b"x" * (request_details.LONGEST + 1)))
    assert (answer.status, "ticket" in answer.content) == (413, False)


def test_an_answer_from_before_the_upgrade_holds_only_for_what_its_approver_saw(tmp_path) -> None:
    decider, sent = setups.decider(tmp_path), Sent(target="/mcp", body=call("pay", '{"eur":5}'))
    former = "t-082e54f29f6cad09cdf3"
    assert ticket(decider, sent).startswith(former)
    decider.knowledge.approvals = approvals.Approvals({former: approvals.Answer(True, "ada", setups.NOW + 60, 2)})
    assert checks.answer(decider, dataclasses.replace(sent, target="/mcp?account=b")).status == 403
    assert checks.answer(decider, sent).status == 0
