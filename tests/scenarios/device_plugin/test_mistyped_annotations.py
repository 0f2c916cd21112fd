"""A typo on a running gang neither frees it from its quota and limits, nor costs it its protection."""

import asyncio

import pytest

from scheduler.core.model import names
from tests.scenarios.device_plugin.plugin_clusters import fleet, gang
from tests.scenarios.differential import cases, node_pools, sites
from tests.support import custom_resources, invariants, scenarios
from tests.support.mixed_cases import POOL, Case, Node, Pod

pytestmark = [pytest.mark.regression, pytest.mark.slow]


async def run_with(cluster, annotations):
    """Run the gang `train` on two nodes, annotate its Job, and return its pods."""
    cluster.submit(gang("train", "job", 2, tenant="a"))
    await asyncio.sleep(5)
    cluster.patch("jobs.batch", "train", {"metadata": {"annotations": annotations}})
    await asyncio.sleep(10)
    assert invariants.records(cluster)["job-train"][:2] == ("Running", "Invalid")
    return scenarios.running_pods(cluster)


def test_it_counts_against_its_quota_after_a_restart(tmp_path, monkeypatch):
    async def play(cluster):
        before = await run_with(cluster, {names.TIME_LIMIT: "two hours"})
        cluster.submit(gang("second", "job", 1, 1, tenant="a"))
        await cluster.restart()
        await asyncio.sleep(900)
        records = invariants.records(cluster)
        assert (records["job-train"][1], records["job-second"][1]) == ("Invalid", "TenantQuotaExceeded")
        assert scenarios.running_pods(cluster) == before

    scenarios.run(tmp_path, monkeypatch, play, fleet(3), tenants=True)


def test_it_counts_against_its_quota_after_losing_a_pod(tmp_path, monkeypatch):
    async def play(cluster):
        stays, lost = sorted(await run_with(cluster, {names.TIME_LIMIT: "two hours"}))
        cluster.delete("pods", lost)
        cluster.submit(gang("second", "job", 2, tenant="a"))
        await asyncio.sleep(1800)
        assert scenarios.running_pods(cluster) == {stays}

    scenarios.run(tmp_path, monkeypatch, play, fleet(4), tenants=True)


@pytest.mark.parametrize(("preemptible", "runs"), [("true", "urgent"), ("false", "train"), ("no", "train")])
def test_it_is_preempted_only_if_it_surely_may_be(tmp_path, monkeypatch, preemptible, runs):
    async def play(cluster):
        await run_with(cluster, {names.MIN_MEMBER: "two", names.PREEMPTIBLE: preemptible})
        await cluster.restart()
        cluster.submit(gang("urgent", "job", 1, priority=9))
        await asyncio.sleep(120)
        assert scenarios.running(cluster) == {runs}

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


@pytest.mark.parametrize(("limit", "runs"), [("5m", set()), ("two hours", {"train"})])
def test_the_limit_on_its_owner_overrides_that_of_its_pods_even_if_unreadable(tmp_path, monkeypatch, limit, runs):
    async def play(cluster):
        before = await run_with(cluster, {names.MIN_MEMBER: "two", names.TIME_LIMIT: limit})
        for pod in before:
            cluster.patch("pods", pod, {"metadata": {"annotations": {names.TIME_LIMIT: "1m"}}})
        await cluster.restart()
        await asyncio.sleep(200)
        assert scenarios.running_pods(cluster) == before
        await asyncio.sleep(200)
        assert scenarios.running(cluster) == runs

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


@pytest.mark.parametrize("limit", [names.TIME_LIMIT, names.SOFT_TIME_LIMIT])
def test_a_limit_of_zero_on_its_owner_leaves_that_of_its_pods_in_force(tmp_path, monkeypatch, limit):
    async def play(cluster):
        for pod in await run_with(cluster, {names.MIN_MEMBER: "two", limit: "0s"}):
            cluster.patch("pods", pod, {"metadata": {"annotations": {limit: "40s"}}})
        await cluster.restart()
        cluster.submit(gang("next", "job", 2))
        await asyncio.sleep(200)
        assert scenarios.running(cluster) == {"next"}

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


@pytest.mark.parametrize(("preemptible", "runs"), [("true", "urgent"), ("False", "train")])
def test_a_typo_on_a_pod_without_devices_protects_its_gang(tmp_path, monkeypatch, preemptible, runs):
    train = Case("train", (Node("a"),), (Pod("worker", 1, 8), Pod("head", 1)))
    urgent = Case("urgent", (), (Pod("worker", 1, 8),))

    async def play(cluster):
        node_pools.join(cluster, *train.node_items())
        for index in range(2):
            cluster.create("pods", train.pod_item(index, schedulerName=names.SCHEDULER))
        await asyncio.sleep(10)
        cluster.patch("pods", "train-1", {"metadata": {"annotations": {names.PREEMPTIBLE: preemptible}}})
        await cluster.restart()
        cluster.create(
            "pods", urgent.pod_item(0, schedulerName=names.SCHEDULER, nodeSelector={POOL: "train"}, priority=9)
        )
        await asyncio.sleep(120)
        assert scenarios.running_pods(cluster) - {"train-1"} == {f"{runs}-0"}

    scenarios.run(tmp_path, monkeypatch, play, "", bind_pods=True)


@pytest.mark.parametrize("typo", [{names.TIME_LIMIT: "two hours"}, {names.MIN_MEMBER: "two"}])
def test_a_service_and_a_jobset_in_stages_run_through_a_typo_and_its_correction(typo):
    async def play(site):
        def annotate(annotations):
            patch = {"metadata": {"annotations": annotations}}
            site.cluster.patch("jobsets.jobset.x-k8s.io", "staged", patch)
            site.cluster.patch("pods", service.ready()[0]["metadata"]["name"], patch)

        await custom_resources.install(site.cluster.home, "jobset.x-k8s.io/v1alpha2", "JobSet")
        await site.cluster.restart()
        site.quota(32)
        site.add_job(cases.Workload("staged", (1, 2), run_s=86_400))
        service = await site.serve("chat", 1, 8)
        await site.wait(20)
        before = scenarios.running_pods(site.cluster)
        await site.train("next", 1, 8)
        annotate(typo)
        await site.cluster.restart()
        await site.wait(200)
        assert len(before) == 4 and scenarios.running_pods(site.cluster) == before
        annotate(dict.fromkeys(typo))
        await site.wait(200)
        assert scenarios.running_pods(site.cluster) == before
        site.assert_settled()

    sites.run(play, "aaaaa")
