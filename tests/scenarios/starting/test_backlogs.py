"""Beside a sweep or a long queue, an event costs what it changed, and no shortcut changes what happens."""

import asyncio
import cProfile
import functools
import re

import pytest

from benchmarks.busy import backlog_trials
from scheduler.common.apiserver import client
from scheduler.controller.lifecycle import wait_conditions
from scheduler.controller.lifecycle.views import large_jobs
from scheduler.core.model import names
from scheduler.programs.service.loop import capacity_offers, control_loop, gang_updates, status_refreshes
from tests.support import clocks, mock_clusters, scenarios

pytestmark = pytest.mark.slow
SIZE = 40


def calls(turn):
    profile = cProfile.Profile(builtins=False)
    profile.runcall(turn)
    return sum(each.callcount for each in profile.getstats())


@pytest.mark.parametrize("play", [backlog_trials.sweep, backlog_trials.jobs])
def test_ten_times_the_backlog_is_at_most_twice_the_work(play, monkeypatch):
    """As in the benchmark, both backlogs are longer than the front of the queue, whose statuses are refreshed at once."""
    monkeypatch.setattr(large_jobs, "MANY", 10)
    monkeypatch.setattr(status_refreshes, "FRONT", 10)
    monkeypatch.setattr(backlog_trials, "ARRIVALS", 5)
    # With a real clock, a busy machine would end each batch early and hide its work.
    search = capacity_offers.OfferSearch
    monkeypatch.setattr(search, "__init__", functools.partialmethod(search.__init__, clock=lambda: 0.0))
    small, large = (backlog_trials.costs(play, size, 1, calls, nodes=1) for size in (25, 250))
    assert small and all(large[event] <= 2 * small[event] for event in small), (small, large)


def played(play, *cluster):
    async def run():
        async with backlog_trials.cluster(*cluster) as site:
            await site.home.start(**site.settings)
            return await play(site)

    with pytest.MonkeyPatch.context() as patched:
        mock_clusters.quiet_scheduler(patched)
        patched.setattr(clocks, "START", 1.8e9)
        return clocks.run(run(), patched)


async def settled(site):
    """Play the kubelets for a while, and return what users see."""
    for _ in range(2):
        await asyncio.sleep(3)
        for pod in site.pods():
            if "deletionTimestamp" in pod["metadata"]:
                site.delete("pods", pod["metadata"]["name"], 0)
        for name in site.bound():
            site.set_phase(name, "Running")
    await asyncio.sleep(90)
    seen = {
        pod["metadata"]["name"]: (
            pod["spec"].get("nodeName") or [each.get("message") for each in pod["status"].get("conditions", ())],
            [pod["metadata"]["annotations"].get(key) for key in (names.PLANNED_RANK, names.PLANNED_SIZE)],
        )
        for pod in site.pods()
    }
    for record in site.of(mock_clusters.RECORDS):
        # Pods are deleted concurrently, and the message names the first.
        message = re.sub(r"\S+, which is being deleted", "", record["status"].get("message", ""))
        seen[record["metadata"]["name"]] = record["status"]["phase"], record["status"].get("pods"), message
    return seen


def with_history(spec, steps):
    async def play(site):
        spare = scenarios.nodes(site)[1:]
        for node in spare:
            site.remove(node)
        site.add_job("first", 8)
        await settled(site)
        history = [
            lambda: site.add_job("sweep", SIZE, SIZE - 3, **spec),
            lambda: [site.add_pod("sweep", number) for number in range(SIZE - 3, SIZE)],
            lambda: site.bring_back(spare[0]),
            lambda: site.label("sweep-35"),
            lambda: [site.set_phase(f"sweep-{number}", "Succeeded") for number in (0, 2, 3)],
            lambda: site.delete("pods", "sweep-36"),
            lambda: site.set_phase("sweep-5", "Failed"),
            lambda: asyncio.ensure_future(asyncio.sleep(600)),
            lambda: [site.add_pod("sweep", number, "b") for number in (5, 36)],
            lambda: asyncio.ensure_future(site.restart()),
            lambda: scenarios.make_owned_pod(site, "urgent-0", 1, 1, urgent(site)),
            lambda: site.delete("jobs.batch", "first"),
            lambda: site.patch("pods", "sweep-37", {"metadata": {"labels": {names.TENANT: "other"}}}),
            lambda: site.remove(spare[0]),
            lambda: site.patch("jobs.batch", "sweep", {"spec": {"parallelism": 30}}),
            lambda: site.delete("jobs.batch", "sweep"),
        ]
        seen, surplus = [], []
        for step in history[:steps]:
            if asyncio.isfuture(done := step()):
                await done
            seen.append(await settled(site))
            surplus.append(len(site.home.scheduler.loop.cache.gangs.surplus("default/job-sweep")))
        return seen, surplus

    return play


def urgent(site):
    return {"resourceClaims": [], "priority": 10} | site.of("jobs.batch")[0]["spec"]["template"]["spec"]


@pytest.mark.parametrize(
    ("driver", "spec", "steps"),
    [
        pytest.param("device-plugin", {}, 5, marks=pytest.mark.regression, id="short"),
        pytest.param("device-plugin", {}, None, id="indexed"),
        pytest.param("device-plugin", {"completions": 2 * SIZE}, None, id="waves"),
        pytest.param("device-plugin", {"completionMode": "NonIndexed", "completions": None}, 7, id="work queue"),
        pytest.param("gpu.muster.dev", {"completionMode": "NonIndexed"}, None, id="claims"),
    ],
)
def test_a_job_fares_the_same_if_its_surplus_is_only_counted(driver, spec, steps, monkeypatch):
    monkeypatch.setattr(wait_conditions, "MOST_PODS", 4)  # fewer than the GPUs, as in a real cluster
    expected, none = played(with_history(spec, steps), 2, driver)
    monkeypatch.setattr(large_jobs, "MANY", 10)
    seen, surplus = played(with_history(spec, steps), 2, driver)
    assert all(surplus[:10]) and not any(none), surplus
    for step, (own, other) in enumerate(zip(seen, expected, strict=True)):
        assert own == other, step


def test_a_waiting_job_starts_its_first_pods_in_a_cluster_that_has_grown(monkeypatch):
    async def play(site):
        spare = scenarios.nodes(site)[1:]
        for node in spare:
            site.remove(node)
        for name, size in (("first", 8), ("sweep", SIZE)):
            site.add_job(name, size)
            await asyncio.sleep(5)
        for node in spare:
            site.bring_back(node)
        await asyncio.sleep(5)
        assert {name for name in site.bound() if "sweep" in name} == {f"sweep-{number}" for number in range(16)}

    monkeypatch.setattr(large_jobs, "MANY", 10)
    played(play, 3)


@pytest.fixture
def reconciled(monkeypatch):
    """The names of the reconciled gangs, with the time of their turn."""
    found, reconcile = [], gang_updates.GangSync._reconcile
    monkeypatch.setattr(
        gang_updates.GangSync,
        "_reconcile",
        lambda self, gang, now: found.append((gang.name, now)) or reconcile(self, gang, now),
    )
    return found


@pytest.mark.regression
def test_turns_that_yield_keep_the_order_of_the_queue(reconciled, monkeypatch):
    async def play(site):
        site.add_jobs(12)
        scenarios.make_owned_pod(site, "urgent-0", 1, 1, urgent(site))
        await asyncio.sleep(3.5 * control_loop.REST_S)
        site.add_jobs(3)
        await asyncio.sleep(5)
        await site.restart()
        await site.home.scheduler.loop.taken_in()
        return sorted(site.bound()), scenarios.machine(site).queue.gang_names_in_order()

    expected = played(play, 1)
    assert "urgent-0" in expected[0] and len(expected[1]) == 8
    reconciled.clear()
    monkeypatch.setattr(control_loop, "BUDGET_S", 0.0)
    assert played(play, 1) == expected
    assert len({now for _, now in reconciled}) == len(reconciled)


@pytest.mark.regression
def test_a_tenant_wakes_gangs_only_if_it_changes_whose_they_are(reconciled):
    async def play(site):
        site.add_tenant("first")
        site.add_jobs(10)
        site.patch("pods", "job-9-0", {"metadata": {"labels": {names.TENANT: "team"}}})
        await settled(site)
        reconciled.clear()
        site.add_tenant("other")
        await asyncio.sleep(2)
        waiting = scenarios.machine(site).queue.waiting
        assert not reconciled and waiting["default/job-job-9"].gang.tenant == "default"
        site.create("tenants.muster.dev", {"metadata": {"name": "team"}, "spec": {"namespaces": ["default"]}})
        await asyncio.sleep(2)
        assert site.home.scheduler.loop.tracked["default/job-job-9"].workload.gang.tenant == "team"

    played(play, 1)


@pytest.mark.regression
def test_no_plan_waits_behind_the_conditions_of_a_sweep(monkeypatch):
    patch, slow = client.Client.patch, []

    async def slowly(self, path, *arguments, **more):
        if "/pods/sweep-" in path and path.endswith("/status"):
            slow.append(path)
            await asyncio.sleep(100)
        return await patch(self, path, *arguments, **more)

    async def play(site):
        site.add_job("sweep", 50)
        await asyncio.sleep(45)
        site.set_phase("sweep-0", "Succeeded")
        await asyncio.sleep(10)
        assert slow and "sweep-8" in site.bound()

    monkeypatch.setattr(client.Client, "patch", slowly)
    played(play, 1)
