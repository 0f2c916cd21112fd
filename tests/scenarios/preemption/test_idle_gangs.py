"""What users see of idle gangs, with given readings in place of Prometheus."""

import asyncio

import pytest

from scheduler.core.accounting import statements
from scheduler.core.model import activities
from scheduler.programs.service.metrics import tenants
from scheduler.programs.service.replica.activity import readings
from tests.scenarios.device_plugin.plugin_clusters import fleet, gang
from tests.support import scenarios

pytestmark = pytest.mark.regression

IDLE, BUSY = readings.Reading(8, 0, 0, 70, 0), readings.Reading(8, 100, 100, 600, 0)
SETTINGS = {"prometheus": "http://127.0.0.1:9", "idle_after": "1m", "idle_startup": "0"}


def serve(monkeypatch, cluster, **by_gang):
    """Answer with a reading for each gang. Prometheus is down while the returned dictionary is empty."""

    async def fetch(_):
        if not by_gang:
            raise TimeoutError
        return {f"default/{pod['metadata']['name']}": by_gang[name] for name in by_gang for pod in cluster.pods(name)}

    monkeypatch.setattr(readings, "fetch", fetch)
    return by_gang


@pytest.mark.parametrize(("kind", "size"), [("owned", 1), ("job", 2)])
def test_a_reclaimed_workload_waits_out_its_pause_across_a_failover(tmp_path, monkeypatch, kind, size):
    async def play(cluster):
        serve(monkeypatch, cluster, notebook=IDLE, train=BUSY)
        cluster.submit(gang("notebook", kind, size, priority=100))
        await asyncio.sleep(5)
        cluster.submit(gang("train", "job", size))
        await asyncio.sleep(160)
        assert "idle for 1m after this warning" in scenarios.last_event(cluster, "notebook-0", "GangIdle")
        assert scenarios.running(cluster) == {"notebook"}
        await asyncio.sleep(60)
        assert "its GPUs are idle" in scenarios.last_event(cluster, "notebook-0", "GangEvicted")
        await cluster.restart()
        await asyncio.sleep(100)
        assert scenarios.running(cluster) == {"train"} and cluster.made["train"] == size
        assert "evicted as idle" in scenarios.last_event(cluster, cluster.pods("notebook")[0]["metadata"]["name"])
        await asyncio.sleep(100)
        assert scenarios.running(cluster) == {"notebook"}

    monkeypatch.setattr(activities, "MAX_PREEMPTION_PAUSE_S", 200.0)
    scenarios.run(tmp_path, monkeypatch, play, fleet(size), idle_time_limit="1m", **SETTINGS)


def test_nobody_is_evicted_by_default_or_in_an_outage(tmp_path, monkeypatch):
    async def play(cluster):
        answers = serve(monkeypatch, cluster, notebook=IDLE)
        cluster.submit(gang("notebook", "job", 2))
        await asyncio.sleep(5)
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(300)
        assert "stop the workload" in scenarios.message(cluster, "job-notebook")
        gauges = {each.name: each.samples for each in tenants.families(scenarios.machine(cluster), (), 0)}
        assert [(each.labels["reason"], each.value) for each in gauges["muster_inactive_gangs"]] == [("Idle", 1)]
        cluster.create("tenants.muster.dev", {"metadata": {"name": "default"}, "spec": {"idleTimeLimit": "3m"}})
        await asyncio.sleep(3)
        assert "idle for 3m" in scenarios.last_event(cluster, "notebook", "GangIdle")
        answers.clear()
        await asyncio.sleep(400)
        assert scenarios.running(cluster) == {"notebook"} and cluster.made["notebook"] == 2
        assert not scenarios.message(cluster, "job-notebook")
        hours = statements.build_usage_statement(cluster.home.scheduler.loop.current_account(), ()).total
        assert 120 < hours["idle"] * 3600 / 16 < 310, "only the time between the report and the outage is idle"

    scenarios.run(tmp_path, monkeypatch, play, fleet(2), **SETTINGS)


def hours(cluster):
    return statements.build_usage_statement(cluster.home.scheduler.loop.current_account(), ()).total


@pytest.mark.parametrize("then", [IDLE, BUSY, IDLE._replace(watts=420), None], ids=["idle", "busy", "power", "outage"])
def test_the_gpus_are_read_again_just_before_an_eviction(tmp_path, monkeypatch, then):
    async def play(cluster):
        answers = serve(monkeypatch, cluster, notebook=IDLE)
        cluster.submit(gang("notebook", "job", 2))
        await asyncio.sleep(195)
        assert scenarios.machine(cluster).placed_gangs["default/job-notebook"].past_idle_limit
        answers.update(notebook=then) if then else answers.clear()
        cluster.submit(gang("train", "job", 1, 1))
        await asyncio.sleep(15)
        assert scenarios.running(cluster) == {"train" if then is IDLE else "notebook"}
        assert not scenarios.machine(cluster).notices.postponed and hours(cluster)["lostToEvictions"] == 0

    scenarios.run(tmp_path, monkeypatch, play, fleet(2), idle_time_limit="20s", **SETTINGS)


@pytest.mark.parametrize("then", [IDLE, BUSY], ids=["idle", "busy"])
def test_they_are_read_again_for_the_replacement_of_a_lost_pod_too(tmp_path, monkeypatch, then):
    async def play(cluster):
        answers = serve(monkeypatch, cluster, notebook=IDLE, train=BUSY)
        cluster.submit(gang("notebook", "job", 1))
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(190)
        answers["notebook"], pod = then, cluster.pods("train")[0]
        cluster.patch("nodes", pod["spec"]["nodeName"], {"spec": {"unschedulable": True}})
        cluster.delete("pods", pod["metadata"]["name"], 0)
        await asyncio.sleep(30)
        assert scenarios.count_running(cluster, "train") == (2 if then is IDLE else 1)

    scenarios.run(tmp_path, monkeypatch, play, fleet(3), idle_time_limit="20s", **SETTINGS)


def test_a_pod_that_uses_one_gpu_of_eight_is_booked_as_mostly_idle_and_stays(tmp_path, monkeypatch):
    async def play(cluster):
        serve(monkeypatch, cluster, notebook=BUSY._replace(unused=7, unused_watts=70))
        for name in ("notebook", "train"):
            cluster.submit(gang(name, "job", 1))
            await asyncio.sleep(100)
        before = hours(cluster)
        await asyncio.sleep(360)
        assert [hours(cluster)[state] - before[state] for state in ("used", "idle")] == pytest.approx([0.1, 0.7], 0.01)
        assert scenarios.running(cluster) == {"notebook"}

    scenarios.run(tmp_path, monkeypatch, play, fleet(1), idle_time_limit="20s", **SETTINGS)


@pytest.mark.parametrize(("settings", "reason"), [({}, "NoPrometheus"), (SETTINGS, "Ready")])
def test_a_tenant_shows_that_its_idle_time_limit_needs_prometheus(tmp_path, monkeypatch, settings, reason):
    async def play(cluster):
        serve(monkeypatch, cluster)
        cluster.create("tenants.muster.dev", {"metadata": {"name": "default"}, "spec": {"idleTimeLimit": "3m"}})
        await asyncio.sleep(20)
        [tenant] = cluster.of("tenants.muster.dev")
        assert [each["reason"] for each in tenant["status"]["conditions"] if each["type"] == "Active"] == [reason]

    scenarios.run(tmp_path, monkeypatch, play, fleet(1), **settings)
