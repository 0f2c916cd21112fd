"""`audit find` by trace, principal and time, from the reports of Envoy to the sums."""

import asyncio
import json

import click
import pytest

from muster_gateway.audit import checkpoints, integrations, journals, logs, trees
from muster_gateway.costs import access_logs, ledgers, served_requests
from muster_gateway.costs.token_counts import Tokens
from muster_gateway.endpoints import hints
from tests.gateway.audit.command_lines import request, run

T = 1_800_000_000.0
TRACE = "a1" * 16
PARENT = f"00-{TRACE}-{'b' * 16}-01"
DECODE = {"address": "d:1", "pod": "ml/d-0", "uid": "d", "gpu_milli": 4000, "decision": "p-d"}
PREFILL = {"address": "p:1", "pod": "ml/p-0", "uid": "p", "gpu_milli": 2000, "decision": "p-p"}
VIEW = {"pools": {"a/llm": {"endpoints": [DECODE | {"workers": {"ml/d-1": "p-d"}}, PREFILL]}}}


def served(decision, start, end, **fields):
    times = {"start": T + start, "end": T + end, "busy": (T + start, T + end)}
    return access_logs.ServedRequest(
        decision, "team", "a/llm", "d:1", status=200, tokens=Tokens(10, 5), **times, **fields
    )


def bound(decision, pod, gang):
    return {"time": T - 9, "decision": decision, "hook": "binding", "uid": pod, "pod": pod, "gang": gang}


def written(folder, records, reports=()):
    """Write a log, and return the usage that the keeper would get."""
    integrator = integrations.Integrator(folder, checkpoints.signing_key(folder.parent / "key.pem"))

    async def write():
        journal = journals.Journal.open(folder, "worker")
        await asyncio.gather(*map(journal.append, records))
        reporter = served_requests.ServedRequests(journal, lambda: hints.Hints.load(VIEW), folder / "no-keeper")
        reporter.served(reports)
        uses = [served_requests.Report(*use) for use in reporter._uses]
        await reporter.finish()
        reporter._socket.close()
        journal.close()
        return uses

    uses = asyncio.run(write())
    integrator.step(0.0)
    integrator.close()
    return uses


@pytest.fixture
def log(tmp_path):
    """The planner has the decode server alone for 2 s, and shares it for 2 s. Its prefill takes 1 s."""
    records = [
        *(bound("p-d", f"ml/d-{number}", f"ml/d{number // 2}") for number in range(3)),
        bound("p-p", "ml/p-0", "ml/p"),
        bound("p-p", "ml/p-1", "ml/p"),
        request("r1", "api-key:planner", "allowed", time=T, traceparent=PARENT),
        request("r2", "api-key:planner", "denied", time=T + 1, traceparent=PARENT),
        request("r3", "api-key:planner-2", "allowed", time=T + 2),
        request("r4", "api-key:planner", "allowed", time=T + 7200),
    ]
    written(tmp_path / "log", records, [served("r1", 0, 4, prefill="p:1", first_byte=T + 1), served("r3", 2, 6)])
    return tmp_path / "log"


def total(*words):
    code, text = run("find", *words, "--total", "--json")
    assert code == 0
    return json.loads(text)


@pytest.mark.parametrize(
    "words", [[TRACE], [PARENT], ["--trace", TRACE.upper()], ["api-key:planner", f"--until=@{T + 9}"]]
)
def test_a_task_costs_its_share_of_each_server(log, words) -> None:
    counts = {"requests": 2, "refused": 1, "input_tokens": 10, "output_tokens": 5, "estimated": 0, "unmeasured": 0}
    assert total(*words, log) == counts | {"gpu_seconds": 4 * 3 + 2 * 1}


def test_the_costs_of_all_principals_add_up_to_the_busy_time(log) -> None:
    each = [total(f"--principal={name}", log) for name in ("api-key:planner", "api-key:planner-2")]
    assert sum(cost["gpu_seconds"] for cost in each) == total("--since=2027-01-01", log)["gpu_seconds"] == 4 * 6 + 2 * 1
    assert [cost["unmeasured"] for cost in each] == [1, 0], "r4 has no report"


def test_a_decision_leads_to_all_pods_that_served_it(log) -> None:
    records = [json.loads(line)["record"] for line in run("find", "r1", log, "--json")[1].splitlines()]
    assert {each["pod"] for each in records if each["hook"] == "binding"} == {"ml/d-0", "ml/d-1", "ml/p-0", "ml/p-1"}


def test_prefill_is_charged_to_the_caller_until_the_answer_begins(tmp_path) -> None:
    reports = [served("r1", 0, 3, prefill="p:1", first_byte=T + 1), served("r2", 5, 6, prefill="d:1")]
    ledger = ledgers.Ledger()
    ledger.add(ledgers.Batch(reports=written(tmp_path / "log", [], reports)), {}, [], T - 60)
    uses = [(server, tenant, (end - start) / 1e6) for server, tenant, start, end in ledger.gpu_time.uses]
    assert uses == [("d", "team", 3), ("p", "team", 1), ("d", "team", 1)]


def test_a_time_range_reads_only_its_part_of_the_log(tmp_path, monkeypatch) -> None:
    count = 12 * trees.TILE
    written(tmp_path / "log", [request(f"r{n}", "api-key:a", "denied", time=T + 60 * n) for n in range(count)])
    read, record = [], logs.Log.record
    monkeypatch.setattr(logs.Log, "record", lambda self, entry: read.append(entry) or record(self, entry))
    assert total(f"--since=@{T + 60 * 1500}", f"--until=@{T + 60 * 1599}", tmp_path / "log")["requests"] == 100
    assert len(read) < count / 3


@pytest.mark.parametrize("words", [["--since=soon"], ["--since=1h", "--until=2h"], ["--trace=12"], ["--since=@nan"]])
def test_bad_conditions_are_usage_errors(log, words) -> None:
    with pytest.raises(click.UsageError):
        run("find", *words, log)
