"""Which pool a request is for, and who may call it."""

import json

import prometheus_client
import pytest
import yaml

from muster_gateway.audit.reviews import replays
from muster_gateway.authorisation import bodies, client_requests, headers, http_checks
from muster_gateway.endpoints import hints
from muster_gateway.policies import compiled_policies, policy_documents
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Credentials
from muster_gateway.workers import meters
from tests.gateway.authorisation import setups

KEYS = {"research": "Bearer planner", "sales": "Bearer stranger"}
GUARDED = {"muster": "v2", "hint": "metadata"}
TWO = [
    {"name": "ml/chat", "models": ["llama", "both"], "callers": ["*"]},
    {"name": "ml/code", "models": ["coder", "both"], "callers": ["research"]},
]


def policy(pools) -> str:
    tenants = [{"name": name, "principals": [f"spiffe://example.org/ns/{name}/**"]} for name in KEYS]
    spec = {"tenants": tenants, "pools": pools, "rules": [{"name": "all", "when": "true"}]}
    return yaml.safe_dump(
        {"apiVersion": "muster.dev/v1alpha1", "kind": "GatewayPolicy", "metadata": {"name": "a"}, "spec": spec}
    )


async def decided(folder, pools, tenant, pods=({},), request_id="1", **fields):
    """Return the decision, its record, and its metrics; each pool has the endpoints `pods`."""
    registry = prometheus_client.CollectorRegistry()
    decider = setups.decider(folder, policy(pools), decided=meters.Meters(registry).decided)
    endpoints = {"endpoints": [{"address": f"a:{number}"} | pod for number, pod in enumerate(pods)]}
    view = {"pools": {"ml/chat": endpoints, "ml/code": endpoints}}
    decider.knowledge.hint = hints.Hints.load(view, decider.knowledge.policy.document.spec.pools, KEYS).choice
    credentials = Credentials(authorization=KEYS[tenant], request_id=request_id)
    request = GatewayRequest(**{"method": "POST", "path": "/v1/chat/completions"} | fields, credentials=credentials)
    decision = await decider.decide(request, setups.NOW)
    [record] = decider.journal.kept
    assert replays.by_rules(record, policy(pools)) == decision.outcome
    return decision, record, registry


@pytest.mark.parametrize(
    ("entry", "label", "statuses"),
    [
        ({}, "ml", [200, 200]),  # the label of a quota says nothing about callers
        ({}, "research", [200, 503]),  # private before the upgrade, and after it
        ({"tenant": "research"}, "ml", [200, 403]),
        ({"tenant": "research"}, "", [200, 403]),
        ({"tenant": "research", "callers": ["*"]}, "research", [200, 200]),
        ({"tenant": "ml", "callers": ["sales"]}, "ml", [403, 200]),
        ({"callers": []}, "", [403, 403]),
    ],
)
async def test_who_pays_for_a_pool_need_not_be_who_calls_it(tmp_path, entry, label, statuses) -> None:
    for tenant, status in zip(KEYS, statuses, strict=True):
        decision, *_ = await decided(
            tmp_path, [{"name": "ml/chat"} | entry], tenant, [{"tenant": label}], pool="ml/chat", context=GUARDED
        )
        assert (decision.status, decision.tenant) == (status, tenant)
        if status == 200 == statuses[1]:
            assert not (decision.endpoints or decision.subset), "a hint would keep a waiting request from new pods"
        assert "chat" not in decision.sentence(), "a refusal does not name the pool of another team"


@pytest.mark.parametrize(
    ("tenant", "route", "model", "context", "expected"),
    [
        ("sales", "", "llama", {}, "ml/chat"),
        ("research", "", "coder", {}, "ml/code"),
        ("sales", "", "coder", {}, 403),
        ("research", "ml/chat", "coder", {}, 403),  # nothing would notice a later change of the route
        ("research", "ml/chat", "coder", GUARDED, "ml/code"),
        ("sales", "ml/chat", "coder", GUARDED, 403),
        ("sales", "ml/code", "llama", GUARDED, "ml/chat"),
        ("sales", "ml/code", "both", GUARDED, 403),
        ("sales", "ml/chat", "both", GUARDED, "ml/chat"),
        ("research", "", "both", GUARDED, 403),
        ("research", "", "Coder", GUARDED, 403),
        ("research", "ml/chat", "unlisted", GUARDED, 403),
        ("sales", "-", "unlisted", GUARDED, ""),
        ("sales", "-", "coder", GUARDED, 403),
    ],
)
async def test_the_model_names_the_pool(tmp_path, tenant, route, model, context, expected) -> None:
    decision, record, _ = await decided(tmp_path, TWO, tenant, pool=route, model=model, context=context)
    if decision.status == 200:
        assert record["request"]["pool"] == dict(headers.given(decision)).get(headers.POOL, "") == expected
    else:
        assert decision.status == expected


async def test_a_body_that_hides_its_model_selects_no_pool(tmp_path) -> None:
    decision, *_ = await decided(tmp_path, TWO, "sales", unread="the body is compressed")
    assert (decision.status, "the pool is not known" in decision.reason) == (403, True)


def posted(path: str, content: str, pool: str = "", of_gateway: str = "", **sent: str) -> dict:
    """Return the fields of a request behind Envoy Gateway."""
    sent |= {
        "content-length": str(len(content)),
        "content-type": "text/csv" if content == "a,b" else "application/json",
    }
    message = client_requests.Message("POST", "agents", path, sent, content.encode())
    body = bodies.handed_over(message.content, "POST", sent)
    request = client_requests.read(message, body, Credentials(), GUARDED, pool, of_gateway)
    return {name: getattr(request, name) for name in ("path", "pool", "model", "unread", "context", "traceparent")}


@pytest.mark.regression
@pytest.mark.parametrize("route", ["", "-"])
@pytest.mark.parametrize(
    "content", ['{"model": "Corolla"}', '{"amount": 5, "method": "card"}', '[{"id": 1}]', "a,b", '{"model": "llama"}']
)
async def test_a_rest_tool_needs_no_pool(tmp_path, route, content) -> None:
    decision, *_ = await decided(tmp_path, TWO, "sales", **posted("/api/things", content, route))
    assert (decision.status, decision.pool) == (200, "")


@pytest.mark.parametrize("content", ['{"model": "Corolla"}', '{"text": "a"}'])
async def test_a_tool_with_the_path_of_a_model_is_told_to_name_no_pool(tmp_path, content) -> None:
    refused, *_ = await decided(tmp_path, TWO, "sales", **posted("/api/classify", content))
    allowed, *_ = await decided(tmp_path, TWO, "sales", **posted("/api/classify", content, "-"))
    assert (refused.status, "muster-pool" in refused.reason, allowed.status) == (403, True, 200)


@pytest.mark.parametrize(("pool", "status"), [("-/none", 200), ("-/-", 403)])
async def test_over_http_the_prefix_says_that_a_route_leads_to_no_pool(tmp_path, pool, status) -> None:
    asked = http_checks.read("POST", f"/authorise/{pool}/api/things", {}, bodies.read(b"[1]"), b"[1]")
    decision, *_ = await decided(tmp_path, TWO, "sales", path=asked.path, pool=asked.pool, unread=asked.unread)
    assert (decision.status, "-/none" in decision.reason) == (status, status == 403)


IN_META, IN_HEADER, OF_GATEWAY = (f"00-{digit * 32}-{digit * 16}-01" for digit in "123")


@pytest.mark.regression
@pytest.mark.parametrize(
    ("meta", "others", "expected"),
    [
        ({"traceparent": IN_META}, {}, IN_META),
        ({"traceparent": IN_META}, {"of_gateway": OF_GATEWAY}, IN_META),
        ({"traceparent": IN_META}, {"traceparent": IN_HEADER}, IN_HEADER),
        ({"traceparent": f"{IN_META}\n"}, {"of_gateway": OF_GATEWAY}, OF_GATEWAY),
        ({"traceparent": 7}, {}, ""),
        ("traceparent", {}, ""),
    ],
)
async def test_an_mcp_call_may_carry_its_trace_context_in_its_body(tmp_path, meta, others, expected) -> None:
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "search", "_meta": meta}}
    _, record, _ = await decided(tmp_path, TWO, "sales", **posted("/mcp", json.dumps(call), **others))
    assert record["traceparent"] == expected


async def test_a_gateway_that_lacks_the_promised_filters_gets_nothing_allowed(tmp_path) -> None:
    decision, *_ = await decided(tmp_path, TWO, "sales", request_id="", model="llama", context=GUARDED)
    assert (decision.status, "EnvoyPatchPolicy" in decision.reason) == (503, True)


async def test_a_faulty_gpu_is_left_out_by_metadata(tmp_path) -> None:
    decision, *_ = await decided(tmp_path, TWO, "sales", [{"fault": "NoExecute"}, {}], model="llama", context=GUARDED)
    assert (decision.subset, decision.endpoints, decision.known) == (("a:1",), "", "")


@pytest.mark.parametrize(
    ("pool", "pods", "cause"),
    [
        ("ml/absent", [], "unknown-pool"),
        ("ml/chat", [], "no-ready-pod"),
        ("ml/chat", [{"tenant": "research"}], "other-tenants"),
        ("ml/chat", [{"fault": "NoExecute"}], "faulty-gpus"),
    ],
)
async def test_a_request_that_no_endpoint_may_serve_says_why(tmp_path, pool, pods, cause) -> None:
    decision, record, registry = await decided(tmp_path, [], "sales", pods, pool=pool)
    assert (decision.status, record["cause"]) == (503, cause)
    assert registry.get_sample_value("muster_gateway_unserved_requests_total", {"pool": pool, "cause": cause}) == 1


@pytest.mark.parametrize("callers", [["nobody"], None, "research"])
def test_callers_must_list_tenants(callers) -> None:
    with pytest.raises(policy_documents.PolicyError, match="callers"):
        compiled_policies.load("policy.yaml", policy([{"name": "ml/chat", "callers": callers}]))
