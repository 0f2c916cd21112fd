"""The hook that gives hints to Envoy as a stream."""

import time

import pytest
from google.protobuf import json_format

from muster_gateway.authorisation import endpoint_hooks
from muster_gateway.costs import open_requests, receipts
from muster_gateway.endpoints import hints
from muster_gateway.protocols.ext_proc import ext_proc_pb2

POOLS = {
    "ml/chat": {"endpoints": [{"address": "10.0.0.1:8000", "tenant": "research"}, {"address": "10.0.0.2:8000"}]},
    "ml/large": {"endpoints": [{"address": f"10.1.{i // 250}.{i % 250}:8000"} for i in range(5000)]},
}
RECEIPTS = receipts.Receipts(b"key")


def signed(decision, issuer=RECEIPTS):
    dated = decision | {"slot": str(open_requests.slot(time.time()))}
    return dated | {"receipt": issuer.issue(dated)}


def asked(decision=None, **headers):
    request = ext_proc_pb2.ProcessingRequest()
    for name, value in headers.items():
        request.request_headers.headers.headers.add(key=name.replace("_", "-"), raw_value=value.encode())
    request.request_headers.SetInParent()
    if decision is not None:
        request.metadata_context.filter_metadata["envoy.filters.http.ext_authz"].update(decision)
    return request


async def answers(*requests, known=True):
    async def stream():
        for request in requests:
            yield request

    loaded = hints.Hints.load({"pools": POOLS}) if known else None
    hook = endpoint_hooks.ExternalProcessor(lambda: loaded, RECEIPTS)
    return [answer async for answer in hook.Process(stream(), None)]


async def hint(decision, **headers):
    [answer] = await answers(asked(signed(decision), **headers))
    metadata = json_format.MessageToDict(answer.dynamic_metadata)
    return metadata["envoy.lb.subset_hint"]["x-gateway-destination-endpoint-subset"]


async def test_the_hint_is_that_of_the_decision_whatever_headers_say():
    research, sales = ({"pool": "ml/chat", "tenant": tenant} for tenant in ("research", "sales"))
    assert await hint(research) == ["10.0.0.1:8000", "10.0.0.2:8000"]
    assert await hint(sales, x_muster_tenant="research", x_muster_pool="ml/large") == ["10.0.0.2:8000"]


async def test_large_pools_have_their_whole_list():
    assert len(await hint({"pool": "ml/large", "tenant": "research"})) == 5000


@pytest.mark.parametrize("decision", [None, {}, {"tenant": "research"}, {"pool": "ml/unknown"}])
async def test_without_a_hint_nothing_goes_on(decision):
    [answer] = await answers(asked(None if decision is None else signed(decision)))
    assert answer.immediate_response.status.code == 503


async def test_a_caller_gets_no_endpoints_of_a_tenant_that_it_has_merely_named():
    research = {"pool": "ml/chat", "tenant": "research"}
    altered = signed(research | {"tenant": "sales"}) | research
    for answer in await answers(*map(asked, (research, altered, signed(research, receipts.Receipts(b"other"))))):
        assert b"has not signed the decision" in answer.immediate_response.body
        assert not answer.HasField("dynamic_metadata")


async def test_before_the_first_endpoints_are_known_nothing_goes_on():
    [answer] = await answers(asked(signed({"pool": "ml/chat"})), known=False)
    assert answer.immediate_response.status.code == 503


async def test_other_parts_of_a_request_go_on_as_they_are():
    kinds = ["request_body", "request_trailers", "response_headers", "response_body", "response_trailers"]
    parts = [ext_proc_pb2.ProcessingRequest() for _ in kinds]
    for part, kind in zip(parts, kinds, strict=True):
        getattr(part, kind).SetInParent()
    assert [answer.WhichOneof("response") for answer in await answers(*parts)] == kinds
