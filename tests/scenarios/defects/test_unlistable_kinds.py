"""A kind that cannot be listed holds back the decisions that need it, and no others."""

import asyncio

import pytest

from scheduler.controller.documents import registry
from scheduler.inputs.cluster import caches, informer_gaps
from scheduler.inputs.workloads import operators
from tests.scenarios.defects import sites
from tests.support import custom_resources, disruption_budgets, scenarios
from tests.testbed.embedded import failure, pages

CRDS = "customresourcedefinitions.apiextensions.k8s.io"
GROUPS = "podgroups.scheduling.x-k8s.io"


async def restart_without(cluster, monkeypatch, storage, code=500):
    """Start a new leader while the lists of a kind fail, and return a function that mends them."""
    listed, broken = pages.listed, {storage}

    def failing(store, target, params):
        if target.kind.storage in broken:
            raise failure.Failure(code, "InternalError", "conversion webhook failed: connection refused")
        return listed(store, target, params)

    monkeypatch.setattr(pages, "listed", failing)
    await cluster.restart()
    return broken.clear


def test_only_quotas_reservations_and_controls_hold_back_every_gang():
    optional = {kind.name for kind in (*caches.KINDS, *registry.WATCHED_KINDS) if not kind.required}
    assert optional - {*informer_gaps.OPTIONAL_KINDS, *informer_gaps.NEEDED_BY, *operators.registry().stores} == {
        "tenants.muster.dev",
        "reservations.muster.dev",
        "queuestops.muster.dev",
        "priorityoverrides.muster.dev",
    }


@pytest.mark.slow
def test_a_new_leader_starts_nothing_before_it_has_read_the_stops(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.create("queuestops.muster.dev", {"metadata": {"name": "all"}, "spec": {"cluster": True}})
        mend = await restart_without(cluster, monkeypatch, "queuestops.muster.dev")
        await sites.submit(cluster, "new")
        mend()
        await asyncio.sleep(45)
        assert not scenarios.running(cluster) and "stopped for the cluster" in scenarios.message(cluster, "job-new")

    scenarios.run(tmp_path, monkeypatch, play, sites.FLEET)


@pytest.mark.slow
@pytest.mark.regression
def test_the_broken_conversion_of_an_unused_kueue_stops_nobody(tmp_path, monkeypatch):
    async def play(cluster):
        await custom_resources.install(cluster.home, "kueue.x-k8s.io/v1beta2", "ResourceFlavor", "Cluster")
        mend = await restart_without(cluster, monkeypatch, "resourceflavors.kueue.x-k8s.io")
        await sites.assert_others_start(cluster)
        assert sites.metric(cluster, "mirror_unavailable", kind="resourceflavors") == 1
        assert sites.metric(cluster, "mirror_age_seconds", kind="resourceflavors") == 0
        mend()
        await asyncio.sleep(15)
        assert sites.metric(cluster, "mirror_unavailable", kind="resourceflavors") == 0

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.slow
@pytest.mark.parametrize("code", [500, 403])
def test_no_quota_is_ignored(tmp_path, monkeypatch, code):
    async def play(cluster):
        sites.tenant(cluster, "default", quotas=[{"nominal": 16, "borrowingLimit": 0}])
        await sites.submit(cluster, "first")
        monkeypatch.setattr(
            type(cluster.home.scheduler.loop.cache.store.versions), "wait", lambda *_: asyncio.sleep(30)
        )
        mend = await restart_without(cluster, monkeypatch, "tenants.muster.dev", code)
        for name in ("second", "third"):
            await sites.submit(cluster, name)
        assert scenarios.running(cluster) == {"first"} and "list tenants" in scenarios.message(cluster, "job-second")
        mend()
        await asyncio.sleep(45)
        assert scenarios.running(cluster) == {"first", "second"} and cluster.made["first"] == 2
        assert "set aside" not in str(cluster.of("gangplacements.muster.dev"))

    scenarios.run(tmp_path, monkeypatch, play, sites.FLEET)


@pytest.mark.slow
@pytest.mark.regression
def test_nobody_is_preempted_without_budgets(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.create(CRDS, disruption_budgets.DEFINITION)
        await sites.submit(cluster, "old")
        mend = await restart_without(cluster, monkeypatch, disruption_budgets.BUDGETS)
        await sites.submit(cluster, "new")
        await sites.submit(cluster, "urgent", priority=9, wait_s=60)
        assert scenarios.running(cluster) == {"old", "new"}
        mend()
        await asyncio.sleep(45)
        assert "urgent" in scenarios.running(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.slow
def test_only_the_pods_of_an_operator_wait_for_its_kind(tmp_path, monkeypatch):
    async def play(cluster):
        mend = await restart_without(cluster, monkeypatch, GROUPS)
        await sites.submit(cluster, "grouped", kind="group")
        await sites.submit(cluster, "plain")
        assert scenarios.running(cluster) == {"plain"} and "podgroups" in sites.event(cluster, "grouped-0")
        mend()
        await asyncio.sleep(30)
        assert scenarios.count_running(cluster, "grouped") == 2

    scenarios.run(tmp_path, monkeypatch, play, sites.FLEET)


@pytest.mark.slow
@pytest.mark.regression
def test_a_deleted_crd_is_not_stale(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.delete(CRDS, GROUPS)
        await asyncio.sleep(60)
        assert sites.metric(cluster, "mirror_interruptions_total", kind="podgroups.x-k8s.io")
        for name in ("mirror_age_seconds", "mirror_unavailable"):
            assert sites.metric(cluster, name, kind="podgroups.x-k8s.io") == 0

    scenarios.run(tmp_path, monkeypatch, play)
