"""Accounts add up with any number of replicas, whoever hears of a request and whatever fails."""

import asyncio
import os
import shutil
import tempfile
from pathlib import Path

import pytest
import structlog
from hypothesis import given, settings, strategies

from muster_gateway.audit import journals
from muster_gateway.costs import (
    access_logs,
    accounts,
    ledger_stores,
    ledgers,
    open_requests,
    reported_requests,
    served_requests,
)
from scheduler.common.apiserver import client
from tests import patience
from tests.gateway.costs.replicas import NOW, Memory, Replicas, spec
from tests.released import stored
from tests.testbed import embedded

SLOT = open_requests.slot(NOW)


def use(start: float, end: float, tokens: int = 0, server: str = "a") -> tuple:
    return server, "research", "ml/chat", NOW + start, NOW + end, True, tokens, 0, "usage"


steps = strategies.tuples(
    strategies.integers(0, 3),
    strategies.sampled_from("ab"),
    strategies.integers(0, 9),
    strategies.sampled_from(["", "", "before", "after", "conflict"]),
)


@settings(max_examples=40)
@given(count=strategies.integers(1, 4), steps=strategies.lists(steps, max_size=12))
def test_each_second_and_token_is_charged_once(tmp_path_factory, count, steps) -> None:
    """Every 5 s a replica hears of a request, and its write may fail."""
    site, policy = Replicas(tmp_path_factory.getbasetemp()), spec(budget={"gpuHours": 1, "tokens": 1000})
    replicas, busy = [site.start(str(number)) for number in range(count)], set()

    async def run() -> None:
        for tick in range(-2, 31):
            if 0 <= tick < len(steps):
                number, server, seconds, site.store.failure = steps[tick]
                replicas[number % count].used([use(5 * tick - seconds, 5 * tick, 7, server)])
                busy.update((server, second) for second in range(5 * tick - seconds, 5 * tick))
            for replica in replicas:
                await replica.exchange(NOW + 5 * tick, policy)

    asyncio.run(run())
    charged_s = ledgers.decode(site.store.data).gpu_time.open[0].start / accounts.MICRO - (NOW - 10)
    assert site.total("gpu_seconds_total", tenant="research") == pytest.approx(len(busy))
    assert site.total("gpu_seconds_total") == pytest.approx(2 * charged_s) and charged_s >= 80
    assert site.total("tokens_total") == pytest.approx(site.total("budget_used_tokens")) == 7 * len(steps)
    assert site.total("budget_used_gpu_hours") * 3600 == pytest.approx(len(busy))
    assert site.total("budget_gpu_hours") == pytest.approx(1)


@pytest.mark.parametrize("budget", [{"gpuHours": 0.01}, {"tokens": 100}])
async def test_a_spent_budget_refuses_everywhere_and_outlasts_the_replica_that_heard_of_it(tmp_path, budget) -> None:
    site, policy = Replicas(tmp_path), spec(budget=budget | {"over": "refuse"})
    hearing, other = site.start("hearing"), site.start("other")
    for second in range(2, 20, 2):
        hearing.used([use(second - 2, second, 5, server) for server in "ab"] if second > 2 else [])
        await hearing.exchange(NOW + second, policy)
        await other.exchange(NOW + second, policy)
    assert not site.views["other"]["research"]["refuse"]
    hearing.used([use(18, 20.5, 10, server) for server in "ab"])
    for replica in (hearing, other, site.start("replacement")):
        await replica.exchange(NOW + 21, policy)
    assert [view["research"]["refuse"] for view in site.views.values()] == [True] * 3


async def test_tokens_per_minute_refuse_until_the_excess_has_drained(tmp_path) -> None:
    site, policy = Replicas(tmp_path), spec(tokensPerMinute=600)
    first, second = site.start("first"), site.start("second")
    for replica in (first, second):
        replica.used([use(0, 1, 450)])
        await replica.exchange(NOW, policy)
    await first.exchange(NOW + 1, policy)
    assert (
        site.views["first"]["research"]["limited_until"]
        == site.views["second"]["research"]["limited_until"]
        == NOW + 30
    )
    await first.exchange(NOW + 31, policy)
    assert site.views["first"] == {}


async def test_a_replica_that_can_not_write_refuses_by_what_it_knows(tmp_path) -> None:
    site, policy = Replicas(tmp_path, Memory(failure="before")), spec(budget={"tokens": 10, "over": "refuse"})
    site.start("only").used([use(0, 1, 10)])
    await site.every[0].exchange(NOW, policy)
    assert site.views["only"]["research"]["refuse"] and not site.store.data


async def test_a_replica_that_is_stopped_charges_what_its_workers_hear_until_their_end(tmp_path) -> None:
    site, journal = Replicas(tmp_path, Memory(failure="before")), journals.Journal.open(tmp_path, "test", durable=False)
    request = access_logs.ServedRequest("d", "research", "", "a:1", NOW, NOW + 1, 200, tokens=access_logs.Tokens(7))
    with tempfile.TemporaryDirectory() as folder:  # the path of a socket has to be short
        served = served_requests.ServedRequests(journal, lambda: None, Path(folder, served_requests.SOCKET))

        async def work() -> None:
            try:
                await asyncio.Event().wait()
            finally:
                served.served([request])
                await served.finish()

        workers = asyncio.create_task(work())
        keeping = asyncio.create_task(site.start("only").run(Path(folder), spec, workers))
        await patience.until(lambda: site.views)  # its first write has failed
        for task in (keeping, workers):
            task.cancel()
        await asyncio.wait([keeping, workers])
    served._socket.close()
    journal.close()
    assert list(ledgers.decode(site.store.data).token_days.values()) == [{"research": 7}]


async def test_after_an_outage_nothing_is_charged_before_all_replicas_have_written(tmp_path) -> None:
    site = Replicas(tmp_path)
    first, second = site.start("first"), site.start("second")
    await first.exchange(NOW, spec())
    second.used([use(0, 200)])
    for replica, after in ((first, 300), (second, 302), (first, 320), (first, 345), (first, 370)):
        await replica.exchange(NOW + after, spec())
    assert site.total("gpu_seconds_total", tenant="research") == 200


async def test_a_ledger_that_grows_too_large_is_charged_early(tmp_path, monkeypatch) -> None:
    site = Replicas(tmp_path)
    endpoints = [{"uid": os.urandom(16).hex(), "gpu_milli": 1000} for _ in range(2000)]
    replica = site.start("only", endpoints={"pools": {"ml/chat": {"endpoints": endpoints}}})
    monkeypatch.setattr(ledgers, "LARGEST", 120_000)
    for after in range(0, 50, 10):
        await replica.exchange(NOW + after, spec())
        assert len(site.store.data) <= ledgers.LARGEST
    assert site.total("gpu_seconds_total") >= 2000 * 20


@stored.having("gateway")
async def test_what_each_released_replica_had_counted_is_added_once(release, tmp_path) -> None:
    shutil.copy(release / "gateway/budgets.json", tmp_path)
    site = Replicas(tmp_path)
    for name in ("first", "second", "first"):
        await site.start(name).exchange(NOW + 86_400 + 20 * len(site.every), spec(budget={"gpuHours": 500}))
    assert site.views["first"]["research"]["used_gpu_hours"] == 12


async def test_requests_that_are_never_reported_are_a_warning_and_those_that_another_replica_hears_are_not(tmp_path):
    site = Replicas(tmp_path)
    asked, hearing = site.start("asked"), site.start("hearing")
    asked.allowed([("ml/chat", SLOT, 1), ("ml/silent", SLOT, 1)])
    hearing.used([(*use(0, 1), ["hint", "tokens"], SLOT)])
    with structlog.testing.capture_logs() as logs:
        for replica, after in ((asked, 0), (hearing, 2), (asked, 130), (asked, 140)):
            await replica.exchange(NOW + after, spec())
    warned = [(entry["pool"], "never reported" in entry["event"]) for entry in logs]
    assert warned == [("ml/chat", False), ("ml/silent", True), ("ml/silent", True)]
    assert site.total("unreported_seconds", pool="ml/silent") == 142
    assert (site.total("incomplete_requests_total", missing="hint"), site.total("incomplete_requests_total")) == (1, 1)


def report(tokens: int, decision: str = "", is_running: bool = False, slot: int = SLOT) -> tuple:
    return *use(0, 1, tokens), [], slot, decision, is_running


@pytest.mark.parametrize("failure", ["", "before", "after", "conflict"])
async def test_lost_requests_are_counted_once_among_others_that_are_reported(tmp_path, failure) -> None:
    site, policy = Replicas(tmp_path), spec(budget={"tokens": 1000, "over": "refuse"})
    asked, hearing = site.start("asked"), site.start("hearing")
    asked.allowed([("ml/chat", SLOT, 37)])
    hearing.used([*[report(0)] * 29, report(600, "lost", True)], NOW)
    for tick in range(12):
        now, site.store.failure = NOW + 10 * tick, failure
        asked.allowed([("ml/chat", SLOT + tick + 1, 5)])  # some are always on their way
        hearing.used([*[report(0, slot=SLOT + tick)] * (5 if tick else 0), report(400, "long", True)], now)
        for replica in (asked, hearing, asked):
            await replica.exchange(now, policy)
        assert site.views["asked"]["research"]["used_tokens"] == 1000 and site.views["asked"]["research"]["refuse"]
    assert (site.total("lost_requests_total"), site.total("tokens_total", source="estimate")) == (7, 600)


@pytest.mark.parametrize(
    "writes", [("running", "ended"), ("ended", "running"), (*["ended"] * 4, "running"), (*["running"] * 16, "ended")]
)
async def test_the_final_count_replaces_that_of_a_running_request_whichever_replica_writes_first(tmp_path, writes):
    site, policy = Replicas(tmp_path), spec(budget={"tokens": 1000})
    replicas = {name: site.start(name) for name in ("running", "ended")}
    replicas["running"].used([report(600, "a", True)], NOW)
    replicas["ended"].used([report(500, "a")], NOW)
    for tick, name in enumerate((*writes, *["ended"] * 16)):
        await replicas[name].exchange(NOW + 5 * tick, policy)
    assert site.views["ended"]["research"]["used_tokens"] == 500


def test_more_running_requests_than_the_ledger_holds_are_not_lost(monkeypatch) -> None:
    monkeypatch.setattr(open_requests, "MOST", 2)
    requests = open_requests.OpenRequests({("ml/chat", SLOT): 3})
    running = dict.fromkeys("abc", open_requests.Running("ml/chat", SLOT, "research", 1, 1, NOW + 50))
    requests.add(open_requests.Changes(running=running), NOW + 50)
    assert (len(requests.running), requests.expire(NOW + 80).counts, requests.balances) == (2, {}, {})


async def test_of_two_replicas_that_read_the_same_ledger_only_the_first_writes(tmp_path) -> None:
    async with embedded.Server() as server, await client.Client.connect(server.kubeconfig(tmp_path / "config")) as api:
        for new in (lambda: ledger_stores.ConfigMap(api, "default", "a"), lambda: ledger_stores.File(tmp_path / "a")):
            first, second = new(), new()
            for before, after in ((b"", b"1"), (b"1", b"2")):
                assert await first.read() == await second.read() == before
                assert (await first.write(after), await second.write(b"lost")) == (True, False)


def numbered(number: int, end: float = 4, is_running: bool = False, tenant: str = "research") -> tuple:
    decision = f"d{number}" if is_running or end > 4 else ""
    return "a", tenant, "ml/chat", NOW, NOW + end, True, 7, 0, "usage", [], SLOT, decision, is_running, "worker", number


@settings(max_examples=60)
@given(
    strategies.lists(
        strategies.tuples(
            strategies.integers(0, 2),
            strategies.lists(strategies.integers(0, 12), max_size=5),
            strategies.sampled_from(["", "", "before", "after", "conflict", "restart"]),
        ),
        max_size=10,
    )
)
def test_a_repeated_report_counts_once_at_whichever_replica_it_arrives(tmp_path_factory, steps) -> None:
    site, policy = Replicas(tmp_path_factory.getbasetemp()), spec(budget={"tokens": 1000})
    replicas = [site.start(str(number)) for number in range(3)]

    async def run() -> None:
        for which, numbers, failure in [*steps, *[(which, [], "") for which in (0, 1, 2) * 3]]:
            if failure == "restart":
                for _ in range(2):
                    await replicas[which].exchange(NOW, policy)
                replicas[which] = site.start(str(which))
            site.store.failure = "" if failure == "restart" else failure
            replicas[which].used(map(numbered, numbers), NOW)
            await replicas[which].exchange(NOW, policy)
            site.store.failure = ""

    asyncio.run(run())
    sent = [number for _, numbers, _ in steps for number in numbers]
    assert site.views["0"]["research"]["used_tokens"] == site.total("tokens_total") == 7 * len(set(sent))
    assert site.total("repeated_reports_total") == len(sent) - len(set(sent))


async def test_repeated_reports_of_a_running_request_add_no_gpu_time_and_do_not_reopen_it(tmp_path) -> None:
    site, policy = Replicas(tmp_path), spec(budget={"tokens": 1000})
    first, second = site.start("first"), site.start("second")
    await first.exchange(NOW, policy)
    first.used([numbered(1, 8, tenant="sales")], NOW + 8)
    for after, is_running in ((8, True), (9, True), (10, False), (40, True), (50, False)):
        for replica in (first, second):
            replica.used([numbered(0, 8, is_running)] * 2, NOW + after)
            await replica.exchange(NOW + after, policy)
            assert site.views[replica.writer]["research"]["used_tokens"] == 7
    for after in range(60, 100, 10):
        await first.exchange(NOW + after, policy)
    assert [site.total("gpu_seconds_total", tenant=name) for name in ("research", "sales")] == [4, 4]


def test_a_full_table_of_reported_requests_gives_up_the_oldest_gaps_and_no_reported_one(monkeypatch) -> None:
    monkeypatch.setattr(reported_requests, "MOST_RANGES", 4)
    table = reported_requests.ReportedRequests()
    for numbers, new in ((range(0, 20, 2), list(range(0, 20, 2))), (range(20), [13, 15, 17, 19])):
        reports = [served_requests.Report(*numbered(number)) for number in numbers]
        assert [report.number for report in table.add(reports, NOW)] == new
    assert table.issuers["worker"].lengths == [0, 20]
