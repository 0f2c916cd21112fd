"""What users see of idle gangs, with given readings in place of Prometheus."""

import asyncio

import pytest

from scheduler.accounting import statements
from scheduler.model import activities
from scheduler.service.metrics import tenants
from scheduler.service.replica.activity import readings
from tests.scenarios.device_plugin.plugin_clusters import fleet, gang
from tests.support import scenarios

pytestmark = pytest.mark.regression

IDLE, BUSY = readings.Reading(8, 0, 0, 70, 0), readings.Reading(8, 100, 100, 600, 0)
SETTINGS = {"prometheus": "http://127.0.0.1:9", "idle_after": "1m", "idle_startup": "0", "preempt": "execute"}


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

    monkeypatch.setattr(activities, "PAUSE_S", 200.0)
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
        hours = statements.of(cluster.home.scheduler.loop.current_account(), ()).total
        assert 120 < hours["idle"] * 3600 / 16 < 310, "only the time between the report and the outage is idle"

    scenarios.run(tmp_path, monkeypatch, play, fleet(2), **SETTINGS)
