"""Pods that request more than their GPUs' share of a node's CPU or memory, under a running scheduler."""

import asyncio
import json

import pytest

from scheduler.core.model import names
from scheduler.endpoints.explain import explain_gangs
from scheduler.programs.service.replica import charge_records, saved_state
from tests.scenarios.differential import node_pools, sites
from tests.support import live, scenarios


def create(site, name, tenant, gpus, **requests):
    pod = live.on_plugin(live.pod(name, name, 1), gpus)
    pod["metadata"]["labels"] = {"gang": name, names.TENANT: tenant}
    pod["spec"]["containers"][0]["resources"]["requests"] |= requests
    pod["metadata"]["annotations"][names.MAY_BORROW] = "true"
    site.cluster.create("pods", pod)


async def fill_quota(site, limit=None, **requests):
    """Submit the 16 pods of one GPU that the quota of `genomics` holds by their GPUs alone."""
    for name in ("genomics", "vision"):
        add_tenant(site, name, 16, **({} if limit is None else {"borrowingLimit": limit}))
    await site.wait(2)
    for number in range(16):
        create(site, f"align-{number}", "genomics", 1, **requests)
        await asyncio.sleep(1)
    await site.wait(10)


async def submit_owners(site):
    for number in range(2):
        create(site, f"train-{number}", "vision", 8, memory="1600Gi")
    await site.wait(60)


def join(site, name, gpus=8, **allocatable):
    node = node_pools.new_node(name, "a", gpus)
    node["status"]["allocatable"] |= allocatable
    node_pools.join(site.cluster, node)


def add_tenant(site, name, nominal, **limits):
    spec = {"quotas": [{"nominal": nominal} | limits], "namespaces": ["default"]}
    site.cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})


def running(site, prefix):
    return sum(name.startswith(prefix) for name in scenarios.running_pods(site.cluster))


def usage(site):
    status = site.cluster.store.get("tenants.muster.dev", "", "genomics")["status"]
    return status["used"], status["blocked"]


def explained(site, name):
    scheduler = site.cluster.home.scheduler
    return explain_gangs.Explain(scheduler.loop, "test", scheduler.past, None).gang("default", "gang", name)()


@pytest.mark.regression
@pytest.mark.parametrize(
    ("requests", "kept"),
    [({"memory": "250Gi"}, 16), ({"memory": "300Gi"}, 12), ({"cpu": "32"}, 12), ({"memory": "500Gi"}, 8)],
)
def test_an_owner_gets_its_whole_quota_whatever_another_team_requests(requests, kept):
    async def play(site):
        await fill_quota(site, **requests)
        assert running(site, "align") == 16
        await submit_owners(site)
        assert (running(site, "train"), running(site, "align")) == (2, kept)

    sites.run(play, "aaaa")


@pytest.mark.regression
@pytest.mark.parametrize(("requests", "resource"), [({"memory": "300Gi"}, "memory"), ({"cpu": "48"}, "CPU")])
def test_without_the_setting_the_owner_is_told_what_keeps_it_out(requests, resource):
    async def play(site):
        await fill_quota(site, **requests)
        await submit_owners(site)
        message = scenarios.message(site.cluster, "gang-train-1")
        assert (
            f"pods of tenant genomics make free GPUs unusable, because they request more {resource} per GPU than"
            in message
        )
        assert "--charge=blocked" in message and usage(site) == (16, 0) and not explained(site, "align-0").charge

    sites.run(play, "aaaa", charge="requested")


def test_users_see_the_charge_which_follows_the_nodes_and_survives_a_change_of_leader():
    why = (
        "its pod counts as 2 GPUs in the quota, because it requests 500 GiB of memory, and the proportional share of "
        "1 GPU"
    )

    async def play(site):
        await fill_quota(site, limit=0, memory="500Gi")
        create(site, "modest", "genomics", 1)
        for _ in range(2):
            await site.wait(40)
            assert running(site, "align") == 8 and usage(site) == (16, 8)
            assert why in explained(site, "align-0").charge and why in scenarios.message(site.cluster, "gang-align-15")
            assert "also charged for 8 GPUs" in scenarios.message(site.cluster, "gang-modest")
            await site.cluster.restart()
        for number in range(5):
            join(site, f"large-{number}", memory="4096Gi")
        await site.wait(40)
        assert running(site, "") == 16 and usage(site) == (16, 0) and not explained(site, "align-0").charge
        scenarios.machine(site.cluster).check_invariants()

    sites.run(play, "aaaa")


@pytest.mark.regression
@pytest.mark.parametrize("other", [None, (1, "256Gi"), (2, "1024Gi"), (8, "4096Gi")])
def test_one_generous_node_does_not_turn_the_charge_off(other):
    async def play(site):
        join(site, "n0", memory="1024Gi")
        join(site, "n1", memory="1024Gi")
        add_tenant(site, "genomics", 8)
        add_tenant(site, "vision", 8)
        await site.wait(10)
        for number in range(8):
            create(site, f"align-{number}", "genomics", 1, memory="250Gi")
        await site.wait(20)
        if other:
            join(site, "other", other[0], memory=other[1], cpu="32")
        await site.wait(40)
        create(site, "train", "vision", 8, memory="900Gi", cpu="64")
        await site.wait(60)
        assert running(site, "train") == 1

    sites.run(play, "")


@pytest.mark.regression
@pytest.mark.parametrize("large_first", [True, False])
def test_small_jobs_use_the_gpus_that_a_pod_is_charged_for(large_first):
    async def play(site):
        join(site, "n0", cpu="95690m")
        join(site, "n1", cpu="95690m")
        add_tenant(site, "vision", 8)
        add_tenant(site, "speech", 7)
        add_tenant(site, "notebooks", 1, lendingLimit=0)
        jobs = [(f"small-{number}", "speech", 1, "4") for number in range(12)]
        jobs.insert(0 if large_first else 8, ("half", "vision", 4, "48"))
        for name, tenant, gpus, cpu in jobs:
            await site.wait(4)
            create(site, name, tenant, gpus, cpu=cpu)
        await site.wait(30)
        assert (running(site, "half"), running(site, "small")) == (1, 11) and not site.events("GangEvicted")
        create(site, "notebook", "notebooks", 1)
        await site.wait(10)
        assert (running(site, "notebook"), running(site, "small")) == (1, 11)

    sites.run(play, "")


@pytest.mark.regression
@pytest.mark.parametrize("limit", [1, 2])
@pytest.mark.parametrize(("requests", "resource"), [({"memory": "128Gi"}, "memory"), ({"cpu": "25"}, "CPU")])
def test_a_job_that_waits_for_its_memory_or_cpu_is_told_so(requests, resource, limit):
    """With a limit of two, the job could start once the other one has ended."""

    async def play(site):
        join(site, "n0", memory="1007Gi")
        add_tenant(site, "alone", limit, borrowingLimit=0)
        await site.wait(4)
        if limit == 2:
            create(site, "other", "alone", 1)
        await site.wait(4)
        create(site, "notebook", "alone", 1, **requests)
        await site.wait(40)
        message = scenarios.message(site.cluster, "gang-notebook")
        assert f"request less {resource}" in message and "fewer GPUs" not in message
        assert "its pod counts as 1.14 GPUs" in message

    sites.run(play, "")


async def upgrade(site, **settings):
    """Replace the scheduler as if it had been 0.7.0, which did not record its charge."""
    await site.cluster.home.stop()
    site.cluster.within("muster-system").patch(
        "configmaps", saved_state.NAME, {"data": {charge_records.ENTRY.key: None}}
    )
    await site.wait(4)
    site.cluster.settings = settings
    await site.cluster.home.start(**settings)


@pytest.mark.regression
@pytest.mark.parametrize("from_release", [True, False])
def test_jobs_that_started_within_their_quota_stay_when_the_charge_is_turned_on(from_release):
    async def play(site):
        await fill_quota(site, memory="500Gi")
        site.cluster.settings = {}
        await (upgrade(site) if from_release else site.cluster.restart())
        await submit_owners(site)
        for _ in range(2):
            assert running(site, "align") == 16 and usage(site) == (16, 0) and not site.events("GangEvicted")
            await site.cluster.restart()
            await site.wait(40)
        for name in ("train-0", "train-1", "align-0"):
            site.cluster.delete("pods", name, 0)
        create(site, "later", "genomics", 1, memory="500Gi")
        for _ in range(2):
            await site.wait(40)
            assert running(site, "later") == 1 and usage(site) == (17, 1)
            await site.cluster.restart()

    sites.run(play, "aaaa", charge="requested", preempt="offer")


@pytest.mark.regression
def test_an_installation_that_charged_already_keeps_that_charge():
    async def play(site):
        await fill_quota(site, memory="500Gi")
        await upgrade(site)
        await site.wait(40)
        assert usage(site) == (32, 16)
        await site.cluster.restart()
        await submit_owners(site)
        assert (running(site, "train"), running(site, "align")) == (2, 8)

    sites.run(play, "aaaa", charge="blocked")


def test_an_installation_with_a_quota_file_keeps_its_charge_if_it_keeps_the_setting(tmp_path):
    listed = [{"name": "genomics", "namespaces": ["default"], "nominal": 16}]
    document = {"apiVersion": names.API_VERSION, "kind": "Quotas", "spec": {"tenants": listed}}
    (tmp_path / "quotas.yaml").write_text(json.dumps(document))

    async def play(site):
        create(site, "align", "genomics", 1, memory="500Gi")
        await site.wait(10)
        for settings, milli in (({"charge": "blocked"}, 2000), ({}, 1000)):
            await upgrade(site, quotas=str(tmp_path / "quotas.yaml"), **settings)
            await site.wait(10)
            assert scenarios.machine(site.cluster).ledger.used["genomics"] == milli

    sites.run(play, "a", quotas=str(tmp_path / "quotas.yaml"))
