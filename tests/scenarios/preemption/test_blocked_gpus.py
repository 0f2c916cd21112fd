"""Pods that request more than their GPUs' share of a node's CPU or memory, under a running scheduler."""

import asyncio

import pytest

from scheduler.core.model import names
from scheduler.endpoints.explain import explain_gangs
from tests.scenarios.differential import node_pools, sites
from tests.support import live, scenarios


def create(site, name, tenant, gpus, **requests):
    pod = live.on_plugin(live.pod(name, name, 1), gpus)
    pod["metadata"]["labels"] = {"gang": name, names.TENANT: tenant}
    pod["spec"]["containers"][0]["resources"]["requests"] |= requests
    site.cluster.create("pods", pod)


async def fill_quota(site, limit=None, **requests):
    """Submit the 16 pods of one GPU that the quota of `genomics` holds by their GPUs alone."""
    for name in ("genomics", "vision"):
        quota = {"nominal": 16} | ({} if limit is None else {"borrowingLimit": limit})
        spec = {"quotas": [quota], "namespaces": ["default"]}
        site.cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
    await site.wait(2)
    for number in range(16):
        create(site, f"align-{number}", "genomics", 1, **requests)
        await asyncio.sleep(1)
    await site.wait(10)


async def submit_owners(site):
    for number in range(2):
        create(site, f"train-{number}", "vision", 8, memory="1600Gi")
    await site.wait(60)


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
        large = node_pools.new_node("large", "a")
        large["status"]["allocatable"]["memory"] = "4096Gi"
        node_pools.join(site.cluster, large)
        await site.wait(40)
        assert running(site, "") == 16 and usage(site) == (16, 0) and not explained(site, "align-0").charge
        scenarios.machine(site.cluster).check_invariants()

    sites.run(play, "aaaa")
