"""Which endpoints suit a request."""

import base64
import time
import timeit

from google.protobuf import json_format, struct_pb2

from muster_gateway.endpoints import hints
from muster_gateway.policies import policy_documents


def loaded(decode, prefill=(), *policies):
    pools = {"ml/decode": {"endpoints": list(decode)}, "ml/prefill": {"endpoints": list(prefill)}}
    return hints.Hints.load({"pools": pools}, [policy_documents.Pool.model_validate(policy) for policy in policies])


def at(address, node="", **facts):
    return {"address": address, "node": node, **facts}


def test_endpoints_of_other_tenants_are_left_out():
    known = loaded([at("a:1", tenant="research"), at("b:1", tenant="sales"), at("c:1")])
    assert known.subset("ml/decode", "research") == ("a:1", "c:1")
    assert known.subset("ml/decode", "") == ("c:1",)
    assert known.subset("ml/unknown", "research") == ()


def test_a_pool_of_a_tenant_is_not_for_others():
    known = loaded([at("a:1"), at("b:1", tenant="sales")], (), {"name": "ml/decode", "tenant": "research"})
    assert [known.subset("ml/decode", tenant) for tenant in ("research", "sales", "")] == [("a:1",), ("b:1",), ()]


def test_faulty_devices_get_no_requests():
    worn, lost = at("b:1", fault="NoSchedule"), at("c:1", fault="NoExecute")
    assert loaded([at("a:1"), worn, lost]).subset("ml/decode", "") == ("a:1",)
    assert loaded([worn, lost]).subset("ml/decode", "") == ("b:1",)
    assert loaded([lost]).subset("ml/decode", "") == ()


def test_the_header_holds_the_list():
    text = loaded([at("10.0.0.1:8000"), at("[fd00::1]:8000")]).header("ml/decode", "")
    value = struct_pb2.Value.FromString(base64.b64decode(text))
    assert json_format.MessageToDict(value) == ["10.0.0.1:8000", "[fd00::1]:8000"]


def test_no_endpoint_is_an_empty_header_and_a_long_list_is_none():
    assert loaded([]).header("ml/decode", "") == ""
    lengths = {}
    for count in (300, 330):
        text = loaded([at(f"10.0.{i // 250 + 10}.{i % 250}:18000") for i in range(count)]).header("ml/decode", "")
        lengths[count] = None if text is None else len(text)
    assert lengths[300] < hints.MAX_HEADER and lengths[330] is None


def test_a_known_answer_takes_microseconds():
    known = loaded([at(f"10.0.0.{i}:8000", f"n{i}") for i in range(200)])
    known.header("ml/decode", "research")
    times = timeit.repeat(
        lambda: known.header("ml/decode", "research"), timer=time.process_time, number=1000, repeat=20
    )
    assert min(times) / 1000 < 5e-6


def test_a_stored_partner_has_no_effect():
    policy = {"name": "ml/decode", "partner": {"pool": "ml/prefill", "level": "node"}}
    assert loaded([at("a:1", "n1"), at("b:1", "n2")], [at("p:1", "n1")], policy).subset("ml/decode", "") == (
        "a:1",
        "b:1",
    )
