"""Notice before a planned eviction, under a running scheduler."""

import asyncio
import time

import pytest

from scheduler.common.apiserver import timestamps
from scheduler.core.model import names
from tests.scenarios.differential import node_pools
from tests.scenarios.preemption import team_sites
from tests.support import live, mock_clusters, scenarios
from tests.support.mock_clusters import Gang


def annotate(cluster, kind, name, key, value):
    cluster.patch(kind, name, {"metadata": {"annotations": {key: value}}})


def shown(cluster):
    return [pod["metadata"]["annotations"].get(names.EVICTION_TIME) for pod in cluster.pods("low")]


async def start(cluster, pods=2):
    cluster.submit(Gang("low", "job", pods, 4))
    annotate(cluster, "jobs.batch", "low", names.NOTICE_PERIOD, "1h")
    await asyncio.sleep(30)


async def contest(cluster, kind="bare"):
    await start(cluster)
    cluster.submit(Gang("high", kind, 1, 8, priority=10))
    due = time.time() + 300
    await asyncio.sleep(5)
    first, second = shown(cluster)
    assert first == second and timestamps.seconds(first) == pytest.approx(due, abs=4)
    return first


@pytest.mark.parametrize("failover", [False, True])
def test_all_pods_get_notice_and_a_checkpoint_ends_it(tmp_path, monkeypatch, failover):
    async def play(cluster):
        due = await contest(cluster, "job")
        assert "Job default/low will be evicted in 5m for Job" in scenarios.last_event(cluster, "low", "EvictionNotice")
        assert f"the eviction notice ends for Job default/low at {due}" in scenarios.message(cluster, "job-high")
        if failover:
            await cluster.home.stop()
        annotate(cluster, "pods", cluster.pods("low")[0]["metadata"]["name"], names.CHECKPOINT, timestamps.timestamp())
        if failover:
            await cluster.restart()
        await asyncio.sleep(45)
        assert scenarios.running(cluster) == {"high"}

    scenarios.run(tmp_path, monkeypatch, play)


def test_neither_a_failover_nor_an_edit_prolongs_a_notice(tmp_path, monkeypatch):
    async def play(cluster):
        due = timestamps.seconds(await contest(cluster))
        await asyncio.sleep(150)
        await cluster.home.stop()
        for pod, value in zip(cluster.pods("low"), (None, "2999-01-01T00:00:00Z"), strict=True):
            annotate(cluster, "pods", pod["metadata"]["name"], names.EVICTION_TIME, value)
        await cluster.restart()
        await asyncio.sleep(due - time.time() - 5)
        assert scenarios.count_running(cluster, "low") == 2 and shown(cluster) == [timestamps.timestamp(due)] * 2
        await asyncio.sleep(10)
        assert scenarios.count_running(cluster, "low") == 0

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("failover", [False, True])
def test_a_notice_is_withdrawn_when_the_preemptor_is_deleted(tmp_path, monkeypatch, failover):
    async def play(cluster):
        await contest(cluster)
        if failover:
            await cluster.home.stop()
        cluster.delete("pods", cluster.pods("high")[0]["metadata"]["name"], 0)
        if failover:
            await cluster.restart()
        await asyncio.sleep(580)
        assert all(shown(cluster)), "the preemptor may be created again"
        await asyncio.sleep(25)
        assert shown(cluster) == [None, None]
        assert "keeps running" in scenarios.last_event(cluster, "low", "EvictionNoticeWithdrawn")
        await asyncio.sleep(300)
        assert scenarios.count_running(cluster, "low") == cluster.made["low"] == 2

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.regression
@pytest.mark.parametrize("failover", [False, True])
@pytest.mark.parametrize(("retry_delay_s", "tries"), [(5, 3), (300, 2)])
def test_an_owner_that_gives_up_after_two_minutes_starts_on_a_retry(
    tmp_path, monkeypatch, failover, retry_delay_s, tries
):
    """Airflow deletes a pod that is not scheduled within 120 seconds, and creates another for the next try."""

    async def play(cluster):
        for name, nominal in {"research": 0, "prod": 8}.items():
            spec = {"quotas": [{"nominal": nominal}], "namespaces": ["default"]}
            cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
        cluster.submit(Gang("low", "job", 1, 8, tenant="research"))
        annotate(cluster, "jobs.batch", "low", names.NOTICE_PERIOD, "5m")
        await asyncio.sleep(30)
        began = time.time()
        for number in range(1, tries + 1):
            assert scenarios.running(cluster) == {"low"} and all(shown(cluster)) == (number > 1)
            cluster.submit(Gang(f"try-{number}", "bare", 1, 8, tenant="prod"))
            for _ in range(24):
                await asyncio.sleep(5)
                assert scenarios.count_running(cluster, "low") or time.time() >= began + 300
            if number < tries:
                cluster.end(f"try-{number}")
                await asyncio.sleep(retry_delay_s / 2)
                if failover:
                    await cluster.restart()
                await asyncio.sleep(retry_delay_s / 2)
        assert scenarios.running(cluster) == {f"try-{tries}"}

    scenarios.run(tmp_path, monkeypatch, play, charge="blocked")


def test_the_notice_of_a_time_limit_comes_early(tmp_path, monkeypatch):
    async def play(cluster):
        await start(cluster)
        assert shown(cluster) == [None, None]
        await asyncio.sleep(60)
        assert all(shown(cluster)) and scenarios.count_running(cluster, "low") == 2
        await asyncio.sleep(35)
        assert scenarios.count_running(cluster, "low") == 0

    scenarios.run(tmp_path, monkeypatch, play, time_limit="2m", max_grace_s=60)


async def test_notice_and_grace_period_together_stay_within_the_limit(tmp_path):
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start(soft_time_limit="1m", max_grace_s=1000)
        slow = live.pod("slow", "slow", 1, notice_period="1h")
        slow["spec"]["terminationGracePeriodSeconds"] = 9000
        await home.create(slow)
        await asyncio.sleep(70)
        await home.create(live.pod("next", "next", 1))
        latest = time.time() + 1000
        await asyncio.sleep(310)
        deleted = (await home.pods())["slow"]["metadata"]
        assert deleted["deletionGracePeriodSeconds"] == pytest.approx(700, abs=2)
        assert timestamps.seconds(deleted["deletionTimestamp"]) == pytest.approx(latest, abs=3)


async def test_a_growing_gang_gives_notice(tmp_path):
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        await home.create(live.pod("low", "low", 1, "four", notice_period="2m"))
        await home.bound("low")
        await asyncio.sleep(10)
        elastic = [live.pod(f"high-{n}", "high", 2, "four", min_member="1") for n in range(2)]
        await home.create(*(pod | {"spec": pod["spec"] | {"priority": 10}} for pod in elastic))
        await asyncio.sleep(110)
        assert names.EVICTION_TIME in (await home.pods())["low"]["metadata"]["annotations"]
        await asyncio.sleep(20)
        await home.bound("high-0", "high-1")


@pytest.mark.regression
@pytest.mark.parametrize("pods", [1, 2])
def test_a_gang_that_has_lost_a_pod_gives_notice(pods):
    async def play(teams):
        await teams.job("own", "a", pods)
        await teams.job("loan", "b", 1, annotations={names.NOTICE_PERIOD: "2m"})
        lost = teams.cluster.pods("own")[0]
        teams.cluster.taint(lost["spec"]["nodeName"], mock_clusters.CORDONED, True)
        node_pools.evict(teams.cluster, lost, "EvictionByEvictionAPI")
        assert await teams.lost(90) == {"own"}
        assert names.EVICTION_TIME in teams.cluster.pods("loan")[0]["metadata"]["annotations"]
        assert await teams.lost(150) == {"loan"}
        assert teams.running("own") == [pods]

    team_sites.run(play, nodes=pods + 1, a=8 * pods, b=0)
