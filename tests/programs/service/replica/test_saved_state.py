"""Whichever reads of a takeover fail, and for however long, the next leader finds everything that was saved."""

import asyncio
import json
import random
from collections.abc import Callable
from dataclasses import replace

import pytest
import structlog

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import node_limits
from scheduler.controller.writer import fenced_client
from scheduler.core.gang.parts import drain_debts, node_supplies, run_times
from scheduler.core.gang.tenants import fair_shares
from scheduler.core.model import node_constraints
from scheduler.inputs.cluster.health import monitors, returning_nodes
from scheduler.programs.service import app
from scheduler.programs.service.replica import (
    charge_records,
    debt_records,
    fault_records,
    label_records,
    namespace_records,
    pod_mixes,
    run_time_records,
    saved_state,
    supply_records,
    usage_records,
)
from tests.scenarios.differential import node_pools, sites
from tests.support import live, scenarios

pytestmark = [pytest.mark.regression, pytest.mark.slow]

SPACE = "muster-system"
LONG_S = 5 * fenced_client.RETRY_TIMEOUT_S
CATCH_UP_S = 70
GROUP = node_supplies.NodeGroup(node_constraints.NodeConstraints(), ("H100",))


def data(site, name=saved_state.NAME):
    return site.cluster.store.get("configmaps", SPACE, name).get("data", {})


def put(site, entry, value):
    site.cluster.within(SPACE).patch("configmaps", saved_state.NAME, {"data": {entry.key: entry.encode(value)}})


def fail(site, should_fail: Callable[[str, str], bool], status=503):
    """Let the API server refuse the requests for whose method and path a function returns True."""
    server = site.cluster.server
    respond = type(server).respond.__get__(server)

    def answer(request, body):
        if "watch" not in request.query and should_fail(request.method, request.path):
            return status, json.dumps({"kind": "Status", "code": status}).encode()
        return respond(request, body)

    server.respond = answer


def is_read_of_state(method, path):
    return method == "GET" and path.endswith(saved_state.NAME)


async def start(site):
    """Start a leader. One that cannot recover the plans exits, and its kubelet starts it again."""
    while True:
        try:
            return await site.cluster.home.start(**site.cluster.settings)
        except* fenced_client.Fenced, TimeoutError:
            site.cluster.home.task = None
        await asyncio.sleep(10)


async def learn_and_stop(site):
    """Leave something in each entry. Those that take long to arise are written directly."""
    site.cluster.within(SPACE).create("configmaps", {"metadata": {"name": usage_records.NAME}})
    spec = {"namespaces": ["*"], "quotas": [{"nominal": 8}]}
    site.cluster.create("tenants.muster.dev", {"metadata": {"name": "default"}, "spec": spec})
    await site.train("nightly", 1, 4, run_s=20)
    await site.train("runs", 1, 2)
    await site.wait(60)
    await site.cluster.home.stop()
    site.cluster.patch("nodes", "a0", {"metadata": {"labels": {node_pools.ZONE: None}}})
    now, uid = timestamps.now(), site.cluster.store.get("nodes", "", "a1")["metadata"]["uid"]
    put(site, run_time_records.PAST_USE, (fair_shares.PastUse("default", 4000),))
    put(site, fault_records.ENTRY, {"a1": monitors.Record(uid, failed_at=round(now))})
    put(site, debt_records.ENTRY, (drain_debts.Drain(1, ("a1",), 16, None, 1e9, now),))
    put(site, supply_records.ENTRY, node_limits.Record(("H100",), ((GROUP, (node_limits.Limit(16, 8),)),)))
    return dict(data(site)), usage_records.decode(data(site, usage_records.NAME)[usage_records.KEY])


def check(site, before, account):
    """Check that the leader knows what was saved `before`, and that it is still stored."""
    loop, now = site.cluster.home.scheduler.loop, data(site)

    def was(entry):
        return entry.decode(before[entry.key])

    for runs in (loop.machine.run_time_history.export_history(), run_time_records.RUNS.decode(now["runs.json"])):
        nightly = {each for each in was(run_time_records.RUNS) if each.kind.template}
        assert nightly and nightly <= set(runs)
    for entry in (charge_records.ENTRY, namespace_records.ENTRY, label_records.ENTRY, supply_records.ENTRY):
        assert entry.decode(now[entry.key]) == was(entry), entry.key
    assert loop.cache.admission.managed_since == was(namespace_records.ENTRY)
    assert dict(loop.cache.store["nodes"]["", "a0"].labels)[node_pools.ZONE] == "a"
    assert loop.supply.record == was(supply_records.ENTRY)
    assert "a1" in loop.machine.faults.repaired_at and json.loads(now["node-faults.json"]).keys() == {"a1"}
    assert [each.number for each in loop.machine.reservation_debts] == [1]
    assert debt_records.ENTRY.decode(now[debt_records.ENTRY.key])[0].debt_gpu_s > 0.99e9
    assert loop.past_use[0].milli > 3000 and json.loads(now["past-use.json"])[0]["milli"] > 3000
    for mix in (loop.core.mixes.record(), pod_mixes.ENTRY.decode(now[pod_mixes.ENTRY.key])):
        assert dict(was(pod_mixes.ENTRY).history.weights).keys() <= dict(mix.history.weights).keys()
    later = usage_records.decode(data(site, usage_records.NAME)[usage_records.KEY])
    assert later.began == account.began
    assert all(
        later.periods[span].gpu_s[key] >= gpu_s
        for span, own in account.periods.items()
        for key, gpu_s in own.gpu_s.items()
    )
    assert not any(site.cluster.home.scheduler.errors.counts.values())


@pytest.fixture(autouse=True)
def slow_starts(monkeypatch):
    monkeypatch.setattr(live, "WAIT_S", 10 * LONG_S)


@pytest.mark.parametrize("seconds", [0, LONG_S])
def test_each_read_of_a_takeover_fails_in_turn(seconds):
    async def play(site):
        before, account = await learn_and_stop(site)
        reads, dice, clock = [], random.Random(seconds), asyncio.get_running_loop().time
        fail(site, lambda method, path: method == "GET" and reads.append(path))
        await start(site)
        await asyncio.sleep(5)
        assert len(reads) > 10 and sum(is_read_of_state("GET", path) for path in reads) == 1
        for number, failing in enumerate(dict.fromkeys(reads)):
            await site.cluster.home.stop()
            failures = []

            def should_fail(method, path, failing=failing, failures=failures):
                if (method, path) != ("GET", failing) or (failures and clock() >= failures[0] + seconds):
                    return False
                return not failures.append(clock())

            fail(site, should_fail, dice.choice((429, 500, 503, 504)))
            await start(site)
            await site.train(f"other{number}", 1, 1, run_s=2)
            await asyncio.sleep(seconds + 2 * CATCH_UP_S)
            assert failures, failing
            check(site, before, account)

    sites.run(play, "aa")


@pytest.mark.parametrize("status", [403, 404, 503])
def test_a_leader_schedules_without_the_state_and_later_merges_it_with_what_it_has_learned(status):
    async def play(site):
        before, account = await learn_and_stop(site)
        fail(site, is_read_of_state, status)
        with structlog.testing.capture_logs() as lines:
            await start(site)
            await site.wait(200)
            jobs = [await site.train(name, 1, 3, run_s=4) for name in ("other", "new")]
        assert [job.end for job in jobs] == ["Completed"] * 2 and data(site) == before
        assert sum("saved state" in line["event"] for line in lines) == 1

        # The first write of the merge takes effect, but its answer is lost.
        respond, writes = type(site.cluster.server).respond.__get__(site.cluster.server), []

        def lose_answer(request, body):
            answer = respond(request, body)
            is_write = request.method == "PATCH" and request.path.endswith(saved_state.NAME)
            return (504, b"{}") if is_write and not writes.append(body) and len(writes) == 1 else answer

        site.cluster.server.respond = lose_answer
        await site.wait(2 * CATCH_UP_S)
        check(site, before, account)
        runs = {each.kind: each.seconds for each in scenarios.machine(site.cluster).run_time_history.export_history()}
        assert len(runs[run_times.Kind("", run_times.ANY)]) == 3 and run_times.Kind("default", 3, "Job/new") in runs
        assert len(dict(site.cluster.home.scheduler.loop.core.mixes.record().history.weights)) == 3
        assert scenarios.count_running(site.cluster, "runs") == 1 and not site.events("GangEvicted")

    sites.run(play, "aa")


def test_a_standby_that_could_not_read_the_labels_does_not_make_the_leader_forget_them():
    async def play(site):
        before, account = await learn_and_stop(site)
        home = site.cluster.home
        fail(site, is_read_of_state)
        home.scheduler = app.Scheduler(home.scheduler.config, home.api, "test")
        standby = asyncio.create_task(home.scheduler._term(0))
        await home.scheduler.ready.wait()
        fail(site, lambda *_: False)
        standby.cancel()
        await asyncio.wait([standby])
        home.task = asyncio.create_task(home.scheduler._term(1))
        await site.wait(CATCH_UP_S)
        check(site, before, account)

    sites.run(play, "aa")


def test_a_config_map_that_is_created_late_gets_what_was_learned():
    async def play(site):
        records = site.cluster.within(SPACE)
        records.delete("configmaps", saved_state.NAME)
        await site.cluster.restart()
        loop = site.cluster.home.scheduler.loop
        await site.train("nightly", 1, 4, run_s=4)
        records.create("configmaps", {"metadata": {"name": saved_state.NAME}})
        await site.wait(CATCH_UP_S)
        assert "nightly" in data(site)["runs.json"] and charge_records.ENTRY.key in data(site)
        assert site.cluster.home.scheduler.loop is loop

    sites.run(play, "a")


@pytest.mark.parametrize(("name", "key"), [(saved_state.NAME, "runs.json"), (usage_records.NAME, usage_records.KEY)])
def test_a_malformed_entry_is_copied_before_it_is_replaced(name, key):
    async def play(site):
        await learn_and_stop(site)
        text = data(site, name)[key][:-9]
        site.cluster.within(SPACE).patch("configmaps", name, {"data": {key: text}})
        await start(site)
        await site.train("other", 1, 1, run_s=2)
        await site.wait(CATCH_UP_S)
        assert data(site, name)[f"{key}.unreadable"] == text != data(site, name)[key]

    sites.run(play, "aa")


def test_faults_and_debts_that_both_leaders_know_are_combined():
    removed = monitors.Record("uid", failed_at=5, evidence=("xid",), removed=returning_nodes.RemovedPods(30))
    learned = {"same": monitors.Record("uid", failed_at=9), "cleared": monitors.Record("uid", "today")}
    assert fault_records.ENTRY.merge(dict.fromkeys(("same", "cleared", "other"), removed), learned) == learned | {
        "same": replace(removed, failed_at=9),
        "other": removed,
    }
    earlier, later = (
        drain_debts.Drain(1, ("a",), 16, 50.0, 100.0, 10.0),
        drain_debts.Drain(1, ("b",), 16, 90.0, 7.0, 20.0),
    )
    assert debt_records.ENTRY.merge((earlier,), (later,)) == (drain_debts.Drain(1, ("a", "b"), 16, 50.0, 107.0, 20.0),)
    assert debt_records.ENTRY.merge((earlier,), (replace(later, backfill_until=None),))[0].backfill_until is None
