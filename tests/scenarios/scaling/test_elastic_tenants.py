"""Tenants on a pool that grows and shrinks: who gets nodes, how many, and when an owner reclaims instead."""

import pytest

from scheduler.core.model import names
from scheduler.record import ledger, logs, replays
from tests.scenarios.differential import node_pools
from tests.scenarios.differential.elastic_sites import Site, play, quota
from tests.support.scenarios import message

pytestmark = pytest.mark.slow

LENDER = {"owner": quota(48), "borrower": quota(0)}
AT_ONCE_S = 70
"""The grace period of the victims, and the steps of the models."""


@pytest.mark.regression
def test_a_lending_limit_stops_no_purchase():
    async def scene(site: Site):
        assert await site.start("from-zero", "vision", 2) <= 80
        assert await site.start("on-full-nodes", "vision") <= 110
        assert await site.start("notebook", "notebooks") <= 110

    site = play(scene, {"vision": quota(48), "notebooks": quota(8, borrowingLimit=0, lendingLimit=0)})
    assert site.autoscaler.bought == 4 and not site.evictions


def test_a_lending_limit_holds_on_fixed_nodes_beside_an_autoscaler():
    async def scene(site: Site):
        site.submit("first", "vision")
        site.submit("second", "vision")
        await site.run(60)
        assert len(site.started) == 1 and await site.start("notebook", "notebooks") <= 20

    play(scene, {"vision": quota(8), "notebooks": quota(8, lendingLimit=0)}, fixed=2, limit=2)


@pytest.mark.parametrize("pods", [1, 2])
@pytest.mark.regression
def test_unlent_gpus_of_fixed_nodes_stop_no_purchase(pods):
    async def scene(site: Site):
        await site.start("on-fixed-nodes", "vision", pods)
        assert await site.start("bought", "vision", pods) <= 120
        assert await site.start("notebook", "notebooks", pods) <= 120

    site = play(scene, {"vision": quota(48), "notebooks": quota(8 * pods, lendingLimit=0)}, fixed=2 * pods)
    assert site.autoscaler.bought == pods and not site.evictions


@pytest.mark.regression
def test_a_pod_that_fits_on_no_node_shows_no_limit():
    async def scene(site: Site):
        await site.start("train", "borrower", 2)
        site.submit("impossible", "borrower", gpus=16)
        await site.run(400)
        await site.start("small", "owner")

    assert not play(scene, LENDER).evictions


@pytest.mark.regression
def test_an_owner_gets_a_new_node_and_evicts_nobody():
    async def scene(site: Site):
        await site.start("train", "borrower", 4)
        await site.run(60)
        site.submit("small", "owner")
        await site.run(30)
        assert "will preempt workloads that borrow its tenant's quota if no node comes within 5 min" in message(
            site.cluster, "job-small"
        )
        await site.run(200)

    site = play(scene, LENDER, boot_s=180)
    assert site.started["small"] <= 200 and not site.evictions and site.autoscaler.bought == 5


@pytest.mark.parametrize("fixed", [0, 3], ids=["limit", "fixed"])
@pytest.mark.regression
def test_only_the_first_owner_waits_for_a_pool_that_does_not_grow(fixed, tmp_path):
    async def scene(site: Site):
        for number in range(3):
            await site.start(f"loan-{number}", "borrower")
        assert 300 <= await site.start("first", "owner") <= 340 + AT_ONCE_S
        assert await site.start("second", "owner", gpus=2) <= AT_ONCE_S
        for number in range(3):
            if not site.jobs[f"loan-{number}"].running():
                site.jobs[f"loan-{number}"].delete()
        await site.cluster.restart()
        assert await site.start("third", "owner") <= AT_ONCE_S

    assert play(scene, LENDER, limit=3, fixed=fixed, audit_folder=str(tmp_path)).evictions.total() == 3
    replayed = replays.replay(tmp_path)
    assert replayed.difference is None and not list(ledger.check(logs.open_log(tmp_path)))


def test_a_limit_outlasts_a_smaller_pool_but_not_a_larger_one():
    async def scene(site: Site):
        await site.start("loan", "borrower", 2)
        site.submit("waits", "borrower")
        await site.run(400)
        site.jobs["waits"].delete()
        site.jobs["loan"].delete()
        await site.run(400)
        assert not site.autoscaler.count_paid()
        await site.start("again", "borrower")
        await site.start("below-the-limit", "owner")
        assert not site.evictions
        assert await site.start("at-the-limit", "owner") <= AT_ONCE_S and site.evictions == {"again": 1}
        site.autoscaler.set_limit(100)
        await site.run(200)
        assert site.jobs["again"].running()
        await site.start("above-the-limit", "owner")
        assert site.evictions == {"again": 1}

    play(scene, LENDER, limit=2)


def test_small_nodes_that_come_and_go_hide_no_limit():
    async def scene(site: Site):
        async def churn(minutes):
            for _ in range(minutes // 2):
                node_pools.join(site.cluster, node_pools.new_node(name := f"small-{site.now}", "a", gpus=1))
                await site.run(60)
                site.cluster.ready(name, False)
                site.cluster.delete("nodes", name)
                await site.run(60)

        for number in range(2):
            await site.start(f"loan-{number}", "borrower")
        site.submit("first", "owner")
        await churn(8)
        site.submit("second", "owner")
        await churn(2)

    site = play(scene, LENDER, fixed=2, limit=2)
    assert site.started["first"] <= 340 + AT_ONCE_S and site.started["second"] <= AT_ONCE_S


def test_an_owner_takes_the_last_node_of_the_limit_and_reclaims_the_rest():
    async def scene(site: Site):
        await site.start("loan-0", "borrower")
        await site.start("loan-1", "borrower")
        assert await site.start("large", "owner", 2) <= 440 + AT_ONCE_S

    assert play(scene, LENDER, limit=3).evictions.total() == 1


def test_owners_whose_pods_fit_only_one_by_one_get_their_quota_too():
    async def scene(site: Site):
        node_pools.join(site.cluster, node_pools.new_node("far", "b"))
        for number in range(4):
            site.submit(f"loan-{number}", "borrower")
        await site.run(30)
        in_a = [job for job in site.jobs.values() if job.running()[0]["spec"]["nodeName"] != "far"]
        for job in (in_a[0], *(each for each in site.jobs.values() if each not in in_a)):
            job.delete()
        await site.run(60)
        zone = ("required-level", "zone")
        assert await site.start("first", "owner", 2, topology=zone) <= 340 + AT_ONCE_S

    assert play(scene, LENDER, fixed=3, limit=4).evictions.total() == 1


def test_a_higher_priority_of_the_same_tenant_preempts_at_once():
    async def scene(site: Site):
        await site.start("low", "owner")
        await site.start("loan", "borrower")
        assert await site.start("urgent", "owner", priority=10) <= AT_ONCE_S

    assert play(scene, LENDER, boot_s=180).evictions == {"low": 1}


def test_a_lost_pod_gets_a_new_node_and_evicts_nobody():
    async def scene(site: Site):
        await site.start("train", "owner", 2)
        await site.start("loan", "borrower")
        await site.run(60)
        pod = site.jobs["train"].running()[0]
        site.cluster.taint(pod["spec"]["nodeName"], {"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}, True)
        node_pools.evict(site.cluster, pod, "EvictionByEvictionAPI")
        await site.run(240)
        assert len(site.jobs["train"].running()) == 2

    assert play(scene, LENDER).evictions == {"train": 1}


@pytest.mark.parametrize(
    "tenants",
    [
        {"a": quota(16, borrowingLimit=0)},
        {"top": quota(16, borrowingLimit=0), "a": quota(8, "top"), "b": quota(8, "top")},
    ],
    ids=["own", "parent"],
)
@pytest.mark.regression
def test_a_burst_gets_only_the_nodes_of_its_limit(tenants):
    async def scene(site: Site):
        teams = sorted(tenants.keys() - {"top"})
        for number in range(10):
            site.submit(f"trial-{number}", teams[number * len(teams) // 10], run_s=200)
        await site.run(40)
        assert "quota" in message(site.cluster, "job-trial-9")
        await site.cluster.restart()
        await site.run(100)
        assert {site.jobs[name].workload.labels[names.TENANT] for name in site.started} == set(teams)
        await site.run(1200)

    site = play(scene, tenants)
    assert len(site.started) == 10 and site.autoscaler.bought == 2 and not site.evictions


@pytest.mark.regression
def test_an_owner_under_a_parents_limit_buys_what_it_cannot_reclaim():
    async def scene(site: Site):
        for number in range(3):
            await site.start(f"loan-{number}", "a")
        assert await site.start("owner", "b", 2) <= 110 + AT_ONCE_S
        await site.run(100)

    site = play(scene, {"top": quota(32, borrowingLimit=0), "a": quota(16, "top"), "b": quota(16, "top")})
    assert site.autoscaler.bought == 4 and site.evictions.total() == 1


@pytest.mark.regression
def test_nobody_is_evicted_for_a_node_that_is_not_ready_yet(tmp_path):
    async def scene(site: Site):
        for number in range(3):
            await site.start(f"loan-{number}", "a")
        site.submit("owner", "b", 2)
        await site.run(20)
        node = node_pools.new_node("new", "a")
        node["status"]["conditions"][0]["status"] = "False"
        node_pools.join(site.cluster, node)
        await site.run(100)
        assert not site.evictions
        site.cluster.ready("new", True)
        await site.run(AT_ONCE_S)

    tenants = {"top": quota(32, borrowingLimit=0), "a": quota(16, "top"), "b": quota(16, "top")}
    site = play(scene, tenants, fixed=3, limit=3, audit_folder=str(tmp_path))
    assert "owner" in site.started and site.evictions.total() == 1
    assert replays.replay(tmp_path).difference is None and not list(ledger.check(logs.open_log(tmp_path)))


@pytest.mark.regression
def test_an_owner_gets_a_node_if_its_borrowers_free_no_whole_one():
    async def scene(site: Site):
        for number in range(4):
            await site.start(f"loan-{number}", "a", gpus=4)
            await site.start(f"beside-{number}", "other", gpus=4)
        assert await site.start("owner", "b") <= 110 + AT_ONCE_S

    tenants = {"top": quota(16, borrowingLimit=0), "a": quota(8, "top"), "b": quota(8, "top"), "other": quota(16)}
    site = play(scene, tenants)
    assert site.autoscaler.bought == 5 and site.evictions.total() == 2


@pytest.mark.parametrize("others", [0, 2], ids=["too-large", "queued"])
@pytest.mark.regression
def test_a_higher_priority_buys_what_it_cannot_preempt_within_its_limit(others):
    async def scene(site: Site):
        for number in range(others):
            await site.start(f"other-{number}", "other")
        await site.start("low", "a")
        site.submit("equal", "a", 2)
        await site.run(100)
        assert site.autoscaler.bought == others + 1
        assert await site.start("urgent", "a", 2, priority=10) <= 110 + AT_ONCE_S

    site = play(scene, {"a": quota(16, borrowingLimit=0), "other": quota(16)})
    assert site.autoscaler.bought == others + 2 and site.evictions == {"low": 1}


def test_a_sweep_gets_all_the_nodes_of_its_limit_and_no_more():
    async def scene(site: Site):
        await site.start("other", "a", run_s=100)
        site.submit("sweep", "a", 10, completions=20)
        await site.run(400)
        assert len(site.jobs["sweep"].running()) == 4

    assert play(scene, {"a": quota(32, borrowingLimit=0)}).autoscaler.bought == 4


def test_all_gangs_that_a_raised_limit_allows_request_nodes_together():
    async def scene(site: Site):
        await site.start("first", "a")
        for number in range(6):
            site.submit(f"trial-{number}", "a")
        await site.run(100)
        site.cluster.patch("tenants.muster.dev", "a", {"spec": quota(40, borrowingLimit=0)})
        await site.run(110)

    site = play(scene, {"a": quota(8, borrowingLimit=0)})
    assert len(site.started) == site.autoscaler.bought == 5


def test_a_request_that_no_node_meets_yields_its_tenants_limit():
    async def scene(site: Site):
        site.submit("impossible", "a", gpus=16)
        await site.run(20)
        assert await site.start("next", "a") <= 700

    play(scene, {"a": quota(16, borrowingLimit=0)})
