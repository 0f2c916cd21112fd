"""Time limits under a running scheduler."""

import asyncio
from pathlib import Path

import yaml

from scheduler.controller.writer import failed_jobs
from scheduler.core.gang.queries import gang_times
from scheduler.core.model import names
from scheduler.programs.service import extender_preemption
from tests.support import scenarios
from tests.support.mock_clusters import Gang

EXAMPLE = Path(__file__).parents[3] / "deploy/scheduler/examples/time-limits.yaml"


def annotate(cluster, job, key, value):
    cluster.patch("jobs.batch", job, {"metadata": {"annotations": {key: value}}})


def test_a_job_is_stopped_at_its_limit_and_stays_so_under_the_next_leader(tmp_path, monkeypatch):
    """As for an owner that Muster cannot mark as failed."""
    monkeypatch.setattr(failed_jobs, "of", lambda _: [])

    async def play(cluster):
        cluster.submit(Gang("train", "job", 2, 4))
        annotate(cluster, "train", names.TIME_LIMIT, "5m")
        await asyncio.sleep(200)
        await cluster.restart()
        await asyncio.sleep(70)
        assert scenarios.count_running(cluster, "train") == 2
        await asyncio.sleep(60)
        assert scenarios.count_running(cluster, "train") == 0
        assert "its time limit of 5m. It will not start" in scenarios.last_event(cluster, "train", "GangEvicted")

        await cluster.restart()
        await asyncio.sleep(200)
        assert not scenarios.running(cluster) and cluster.made["train"] == 4
        assert "was evicted at its time limit of 5m and will not start again" in scenarios.message(cluster, "job-train")
        assert cluster.of("gangplacements.muster.dev")[0]["status"]["reason"] == "TimeLimitExceeded"

        annotate(cluster, "train", names.TIME_LIMIT, "9h")
        await asyncio.sleep(30)
        assert scenarios.count_running(cluster, "train") == 2
        await asyncio.sleep(620)
        assert not scenarios.running(cluster)
        assert "limit of 10m and will not start again; raise the limit of tenant" in scenarios.message(
            cluster, "job-train"
        )

    scenarios.run(tmp_path, monkeypatch, play, time_limit="10m")


def test_a_tenant_inherits_its_limit_and_a_new_one_applies_to_what_runs(tmp_path, monkeypatch):
    async def play(cluster):
        own = {"org": {}, "batch": {"parent": "org"}, "serving": {"parent": "org", "timeLimit": "0s"}}
        for name, spec in own.items():
            cluster.create(
                "tenants.muster.dev", {"metadata": {"name": name}, "spec": spec | {"namespaces": ["default"]}}
            )
        await asyncio.sleep(2)
        for name in ("batch", "serving"):
            cluster.submit(Gang(name, "job", 1, 4, tenant=name))
        await asyncio.sleep(100)
        assert scenarios.running(cluster) == {"batch", "serving"}
        cluster.patch("tenants.muster.dev", "org", {"spec": {"timeLimit": "2m"}})
        await asyncio.sleep(60)
        assert scenarios.running(cluster) == {"serving"}
        await asyncio.sleep(300)
        assert scenarios.running(cluster) == {"serving"} and cluster.made["serving"] == 1

    scenarios.run(tmp_path, monkeypatch, play, time_limit="5m")


def test_a_higher_priority_waits_for_the_minimum_runtime_and_reports_it(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(Gang("low", "job", 1, 8))
        await asyncio.sleep(60)
        cluster.submit(Gang("high", "job", 1, 8, priority=10))
        await asyncio.sleep(60)
        await cluster.restart()
        await asyncio.sleep(100)
        assert scenarios.running(cluster) == {"low"}
        assert "it cannot preempt workloads during their minimum runtime: Job default/low until" in scenarios.message(
            cluster, "job-high"
        )
        holders = extender_preemption.HoldersByPod(cluster.home.scheduler.loop)
        assert cluster.pods("low")[0]["metadata"]["uid"] not in holders
        await asyncio.sleep(110)
        assert scenarios.running(cluster) == {"high"}
        await asyncio.sleep(300)
        assert cluster.pods("high")[0]["metadata"]["uid"] in holders

    scenarios.run(tmp_path, monkeypatch, play, min_runtime="5m")


def test_two_jobs_past_their_soft_limit_do_not_take_turns(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(Gang("first", "job", 1, 8))
        await asyncio.sleep(200)
        assert cluster.made["first"] == 1
        cluster.submit(Gang("second", "job", 1, 8))
        await asyncio.sleep(400)
        assert scenarios.running(cluster) == {"second"} and (cluster.made["first"], cluster.made["second"]) == (2, 1)
        assert "past its soft time limit" in scenarios.last_event(cluster, "first", "GangEvicted")

    scenarios.run(tmp_path, monkeypatch, play, soft_time_limit="1m")


def test_neither_do_standalone_pods_whose_replacements_have_other_names(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(Gang("first", "owned", 1, 8))
        await asyncio.sleep(5)
        cluster.submit(Gang("second", "owned", 1, 8))
        await asyncio.sleep(300)
        assert scenarios.running(cluster) == {"second"} and cluster.made == {"first": 2, "second": 1}

    scenarios.run(tmp_path, monkeypatch, play, soft_time_limit="1m")


def test_the_job_of_the_manual_has_its_limits(tmp_path, monkeypatch):
    async def play(cluster):
        job = yaml.safe_load(EXAMPLE.read_text())
        cluster.create("jobs.batch", job)
        cluster.gangs["limited"] = Gang("limited", "job", 1, 8)
        cluster.control()
        await asyncio.sleep(5)
        [holding] = scenarios.machine(cluster).placed_gangs
        assert gang_times.effective_time_limits(scenarios.machine(cluster), holding.gang) == (
            0,
            2 * 3600,
            8 * 3600,
            float("inf"),
        )

    scenarios.run(tmp_path, monkeypatch, play)
