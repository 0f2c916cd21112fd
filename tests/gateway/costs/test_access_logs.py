"""From the gateway's access log to requests that used GPUs."""

import asyncio
import dataclasses
import time

import prometheus_client
import pytest

from muster_gateway.audit import journals
from muster_gateway.costs import access_logs, open_requests, receipts, served_requests
from muster_gateway.endpoints import hints
from muster_gateway.protocols.access_log import access_log_pb2

T = 1_800_000_000
KEY = b"of this installation"


def entry(host="10.0.0.1", status=200, hint=None, key=KEY, **decision):
    logged = access_log_pb2.HTTPAccessLogEntry()
    common = logged.common_properties
    common.start_time.seconds, common.start_time.nanos = T, 500_000_000
    common.duration.seconds = 6
    if host:
        common.upstream_remote_address.socket_address.address = host
        common.upstream_remote_address.socket_address.port_value = 8000
    if status:
        logged.response.response_code.value = status
    known = {"decision": "d1", "tenant": "research", "pool": "ml/chat", "outcome": "allowed"}
    known |= {"slot": str(open_requests.slot(time.time()))} | decision
    known.setdefault("receipt", receipts.Receipts(key).issue(known))
    common.metadata.filter_metadata["envoy.filters.http.ext_authz"].update(known)
    if hint is not None:
        subset = {"x-gateway-destination-endpoint-subset": hint}
        common.metadata.filter_metadata["envoy.lb.subset_hint"].update(subset)
    return logged


async def recorded(*entries):
    async def stream():
        for logged in entries:
            message = access_log_pb2.StreamAccessLogsMessage()
            message.http_logs.log_entry.append(logged)
            yield message

    requests = []
    await access_logs.AccessLogs(requests.extend, receipts.Receipts(KEY)).StreamAccessLogs(stream(), None)
    return requests


def counted(name, **labels):
    return prometheus_client.REGISTRY.get_sample_value(f"muster_gateway_{name}_total", labels) or 0


async def test_an_entry_is_joined_with_its_decision():
    [request] = await recorded(entry(hint=["10.0.0.1:8000"]))
    served = access_logs.ServedRequest("d1", "research", "ml/chat", "10.0.0.1:8000", T + 0.5, T + 6.5, 200)
    assert dataclasses.replace(request, slot=0, serial=receipts.Serial()) == served and request.is_successful


@pytest.mark.parametrize(("host", "status"), [("", 503), ("10.0.0.1", 500), ("10.0.0.1", 0), ("", 200)])
async def test_success_is_an_answer_of_a_server_below_500(host, status):
    [request] = await recorded(entry(host, status))
    assert not request.is_successful


@pytest.mark.parametrize(
    ("hint", "host", "is_outside"),
    [
        (["10.0.0.1:8000"], "10.0.0.1", False),
        (["10.0.0.2:8000"], "10.0.0.1", True),
        (["[fd00::1]:8000"], "fd00::1", False),
        ("none", "10.0.0.1", True),  # what Envoy writes where the header was missing
        ([], "", False),
        (None, "10.0.0.1", False),
    ],
)
async def test_a_server_outside_the_hint_is_an_incident(hint, host, is_outside):
    before = counted("outside_hint", tenant="research", pool="ml/chat")
    [request] = await recorded(entry(host, hint=hint))
    assert request.is_outside_hint is is_outside
    assert counted("outside_hint", tenant="research", pool="ml/chat") - before == is_outside


@pytest.mark.parametrize(
    ("metadata", "tokens"),
    [
        ({"muster.usage": {"input": 10, "output": 5, "chunks": 7}}, (10, 5, "usage")),
        ({"muster.usage": {"input": 10, "output": 5}}, (10, 5, "usage")),
        ({"muster.usage": {"input": 15}}, (15, 0, "usage")),
        ({"muster.usage": {"chunks": 7}}, (100, 7, "estimate")),
        ({"muster.usage": {"input": 500, "output": 1, "chunks": 7, "later": 7}}, (500, 8, "estimate")),
        ({"muster.usage": {"input": 1, "chunks": 7, "later": 7}}, (1, 7, "estimate")),
        ({"muster.usage": {"input": 10, "output": 5, "chunks": 1, "later": 1}}, (10, 5, "usage")),
        ({"muster.usage": {"chunks": 0, "input": float("inf")}}, (100, 0, "estimate")),
        ({"muster.usage": {"output": 5}}, (100, 5, "estimate")),
        ({"io.envoy.ai_gateway": {"llm_input_token": 3, "llm_output_token": 4}}, (3, 4, "gateway")),
        ({}, None),
    ],
)
async def test_tokens_of_a_request_so_far(metadata, tokens):
    logged = entry()
    logged.request.request_body_bytes = 400
    for namespace, values in metadata.items():
        logged.common_properties.metadata.filter_metadata[namespace].update(values)
    assert (await recorded(logged))[0].tokens == access_logs.Tokens(), "fetching a stored answer costs none"
    logged.request.request_method = access_logs.POST
    assert (await recorded(logged))[0].tokens == (tokens and access_logs.Tokens(*tokens))
    logged.common_properties.access_log_type = access_logs.PERIODIC
    assert (await recorded(logged))[0].tokens == (tokens and access_logs.Tokens(*tokens))


@pytest.mark.parametrize(
    ("path", "tokens"),
    [("/mcp", 0), ("/tools/mcp/?a=1", 0), ("/v1/messages/count_tokens?beta=true", 0), ("/v1/completions?a=/mcp", 9)],
)
async def test_numbers_in_an_answer_are_charged_only_where_a_model_runs(path, tokens):
    logged = entry()
    logged.request.request_method, logged.request.path = access_logs.POST, path
    logged.common_properties.metadata.filter_metadata["muster.usage"].update({"input": 9})
    assert (await recorded(logged))[0].tokens == access_logs.Tokens(tokens)


@pytest.mark.parametrize(
    ("path", "source"),
    [("/openai/deployments/a/chat/completions?a=1", "estimate"), ("/v1/%65mbeddings", "estimate"), ("/pay", "usage")],
)
async def test_without_a_pool_only_the_paths_of_models_are_estimated(path, source):
    logged = entry(pool="", input="9")
    logged.request.request_method, logged.request.path = access_logs.POST, path
    logged.common_properties.metadata.filter_metadata["muster.usage"].update({"chunks": 0})
    assert (await recorded(logged))[0].tokens == access_logs.Tokens(9 * (source == "estimate"), 0, source)


async def test_a_long_request_is_handed_over_in_parts_and_what_the_gateway_lost_is_named(tmp_path, monkeypatch):
    known = hints.Hints.load({"pools": {"ml/chat": {"endpoints": [{"address": "10.0.0.1:8000", "uid": "a"}]}}})
    monkeypatch.setattr(access_logs.time, "time", lambda: T + 5.5 + access_logs.TRANSIT_S)
    running, ended = entry(), entry()
    running.common_properties.access_log_type = access_logs.PERIODIC
    running.common_properties.ClearField("duration")  # as Envoy sends it
    ended.request.request_method = access_logs.POST
    journal = journals.Journal.open(tmp_path, "test", durable=False)
    served = served_requests.ServedRequests(journal, lambda: known, tmp_path / "nobody")
    served.served(await recorded(running, ended, entry(pool="", decision="d2")))
    reports = [served_requests.Report(*use) for use in served._uses]
    await asyncio.gather(*served._tasks)
    served._flush.cancel()
    served._socket.close()
    journal.close()
    assert [(each.start - T, each.end - T, each.is_successful, each.missing) for each in reports] == [
        (0.5, 5.5, False, []),
        (5.5, 6.5, True, ["hint", "tokens"]),
        (0.5, 6.5, True, ["pool"]),
    ]


async def test_refused_requests_used_nothing_and_those_without_a_decision_are_counted():
    before = counted("undecided_requests")
    refused = entry("", 403, outcome="denied"), entry("", 401, decision="", outcome="")
    assert await recorded(*refused) == []
    assert counted("undecided_requests") - before == 1


@pytest.mark.parametrize("name", [*receipts.SIGNED, "receipt"])
@pytest.mark.parametrize("change", [lambda text: f"{text}1", lambda text: f"é{text}", lambda text: ""])
async def test_a_report_whose_decision_was_changed_is_ignored(name, change):
    logged, before = entry(input="9", ticket="t-1"), counted("unauthorised_reports")
    assert await recorded(logged)
    value = logged.common_properties.metadata.filter_metadata["envoy.filters.http.ext_authz"].fields[name]
    value.string_value = change(value.string_value)
    assert await recorded(logged) == [] and counted("unauthorised_reports") == before + 1


async def test_a_receipt_counts_only_with_its_own_number_key_and_age():
    expired = str(open_requests.slot(time.time() - receipts.VALID_S - 1))
    renumbered = entry()
    receipt = renumbered.common_properties.metadata.filter_metadata["envoy.filters.http.ext_authz"].fields["receipt"]
    receipt.string_value = receipt.string_value.replace(".0.", ".1.")
    assert await recorded(renumbered, entry(key=b"another"), entry(key=b""), entry(slot=expired)) == []
