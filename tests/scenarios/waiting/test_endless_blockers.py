"""No GPUs stay empty for a gang that waits behind a service, or that was evicted as idle."""

import asyncio

import pytest

from scheduler.core.model import names
from scheduler.programs.service.replica.activity import readings
from tests.scenarios.device_plugin.plugin_clusters import all_gated, fleet, gang, used
from tests.support import live, scenarios

pytestmark = pytest.mark.regression


async def add_owner(cluster, **spec):
    spec |= {"namespaces": ["default"], "quotas": [{"nominal": 64}]}
    cluster.create("tenants.muster.dev", {"metadata": {"name": "owner"}, "spec": spec})
    await asyncio.sleep(2)


async def scale_up(cluster, name, replicas):
    """Create the pods that a Deployment's ReplicaSet lacks, with one GPU each."""
    pods = cluster.pods(name)
    owners = pods[0]["metadata"]["ownerReferences"] if pods else [cluster.controller("apps/v1", "ReplicaSet", name)]
    for number in range(len(pods), replicas):
        pod = live.on_plugin(live.pod(f"{name}-{number}"), 1)
        pod["metadata"] |= {"labels": {"gang": name}, "annotations": {names.POOL: name}, "ownerReferences": owners}
        cluster.create("pods", pod)
    await asyncio.sleep(5)


async def submit(cluster, *args, **fields):
    cluster.submit(gang(*args, **fields))
    await asyncio.sleep(5)


async def delete(cluster, *services):
    for pod in (pod for name in services for pod in cluster.pods(name)):
        cluster.delete("pods", pod["metadata"]["name"])
    await asyncio.sleep(20)


@pytest.mark.parametrize("failover", [False, True])
def test_an_owners_gpus_are_lent_to_jobs_while_a_service_blocks_it(tmp_path, monkeypatch, failover):
    async def play(cluster):
        await add_owner(cluster)
        await scale_up(cluster, "chat", 1)
        await submit(cluster, "train", "job", 8, tenant="owner")
        if failover:
            await cluster.restart()
        await submit(cluster, "more", "job", 1)
        await scale_up(cluster, "embed", 1)
        assert scenarios.running(cluster) == {"chat", "more"}, "a further service would be a further blocker"
        status = scenarios.message(cluster, "job-train")
        assert "chat" in status and "stop or move these" in status
        assert "Job default/train" in scenarios.last_event(cluster, "embed-0")

        await delete(cluster, "chat")
        await submit(cluster, "late", "job", 1)
        assert scenarios.running(cluster) == {"more"}, "the owner has a prospect again"
        assert "chat" not in scenarios.message(cluster, "job-train")
        cluster.end("more")
        await asyncio.sleep(20)
        assert scenarios.running(cluster) == {"train"}

    scenarios.run(tmp_path, monkeypatch, play, fleet(8), preempt="never")


def test_a_service_scales_up_beside_a_starving_job_that_services_block(tmp_path, monkeypatch):
    async def play(cluster):
        await scale_up(cluster, "embed", 3)
        await scale_up(cluster, "chat", 3)
        assert len(used(cluster)) == 2, "only one node is idle"
        cluster.submit(gang("train", "job", 2))
        cluster.patch("jobs.batch", "train", {"metadata": {"annotations": {names.EXPECTED_S: "2"}}})
        await asyncio.sleep(150)
        status = scenarios.message(cluster, "job-train")
        assert "chat" in status and "embed" in status and "stop or move these" in status
        await scale_up(cluster, "chat", 12)
        assert scenarios.count_running(cluster, "chat") == 12 and all_gated(cluster, "train", 2)
        await delete(cluster, "chat", "embed")
        await asyncio.sleep(100)
        assert scenarios.running(cluster) == {"train"}

    scenarios.run(tmp_path, monkeypatch, play, fleet(3))


@pytest.mark.parametrize("failover", [False, True])
def test_a_workload_that_was_evicted_as_idle_reserves_nothing(tmp_path, monkeypatch, failover):
    async def play(cluster):
        async def fetch(_):
            idle = readings.Reading(8, 0, 0, 70, 0)
            return {f"default/{pod['metadata']['name']}": idle for pod in cluster.pods("train")}

        monkeypatch.setattr(readings, "fetch", fetch)
        await add_owner(cluster, idleTimeLimit="20s")
        await submit(cluster, "train", "job", 8, tenant="owner")
        await submit(cluster, "next", "job", 1, gpus=1)
        await asyncio.sleep(240)
        assert scenarios.running(cluster) == {"next"} and all_gated(cluster, "train", 8)
        if failover:
            await cluster.restart()
        await submit(cluster, "more", "job", 1)
        assert scenarios.running(cluster) == {"next", "more"}

    settings = {"prometheus": "http://127.0.0.1:9", "idle_after": "1m", "idle_startup": "30s"}
    scenarios.run(tmp_path, monkeypatch, play, fleet(8), **settings)
