"""S22: a tenant's limit holds again after an outage, whatever a pod claims about its scheduler or its owner."""

import random

import pytest

from scheduler.core.model import names
from scheduler.inputs.cluster import ownership
from tests.scenarios.preemption.outages import REPAIR_S, limit, outage
from tests.scenarios.preemption.team_sites import run
from tests.support import custom_resources

pytestmark = [pytest.mark.regression, pytest.mark.slow]

VOLCANO = {"schedulerName": "volcano"}


@pytest.mark.parametrize("scheduler", ownership.OTHER_SCHEDULERS)
def test_the_newest_pod_above_the_limit_is_evicted_and_a_new_leader_warns_again(scheduler):
    async def play(teams):
        await limit(teams, 16)
        await teams.job("proper", "a", 1)
        async with outage(teams):
            for name in ("first", "second"):
                await teams.task(name, "a", schedulerName=scheduler)
        assert not await teams.lost(40)
        await teams.cluster.restart()
        assert not await teams.lost(50)
        assert await teams.lost(2 * REPAIR_S) == {"second"}
        assert all("evicts it in 60 seconds" in text for text in teams.site.events("QuotaExceeded"))
        assert "use default-scheduler" in teams.site.events("GangEvicted", "second")[0]

    run(play, 3, a=16, b=8)


def test_another_schedulers_gang_is_evicted_as_a_whole_and_spares_a_newer_pod():
    async def play(teams):
        await limit(teams, 8)
        async with outage(teams):
            await custom_resources.install(teams.cluster.home, "scheduling.volcano.sh/v1beta1", "PodGroup")
            teams.cluster.create(
                "podgroups.scheduling.volcano.sh", {"metadata": {"name": "ring"}, "spec": {"minMember": 3}}
            )
            for name in ("ring-0", "ring-1", "ring-2"):
                await teams.task(name, "a", 4, {"scheduling.k8s.io/group-name": "ring"}, **VOLCANO)
            await teams.task("newer", "a", 2, **VOLCANO)
        assert await teams.lost(2 * REPAIR_S) == {"ring-0", "ring-1", "ring-2"}

    run(play, 2, a=8, b=8)


def test_a_service_loses_no_more_replicas_than_the_limit_needs():
    async def play(teams):
        await limit(teams, 16)
        async with outage(teams):
            await teams.service("chat", "a", 3, 8, spec=VOLCANO)
        teams.site.services["chat"].step = lambda: None  # The webhook refuses the replacements.
        await teams.site.wait(3 * REPAIR_S)
        assert teams.running("chat") == [2]

    run(play, 3, a=16, b=8)


@pytest.mark.parametrize("why", ["no limit", "no tenants", "older than the label", "unmanaged", "static"])
def test_pods_that_muster_was_not_given_or_that_exceed_no_limit_stay(why):
    async def play(teams):
        if why != "no limit":
            await limit(teams, 4)
        async with outage(teams):
            notes = {ownership.MIRROR_POD: "hash"} if why == "static" else {}
            await teams.task("theirs", "a", 8, notes, nodeName="a0", **({} if why == "static" else VOLCANO))
        if why == "no tenants":
            for name in "ab":
                teams.cluster.within("").delete("tenants.muster.dev", name)
        elif why == "older than the label":
            await teams.site.label_again()
        elif why == "unmanaged":
            await teams.site.set_label(None)
        assert not await teams.lost(2 * REPAIR_S) and teams.running("theirs") == [1]

    run(play, 1, a=4, b=4)


def test_naming_a_node_as_its_owner_does_not_make_a_pod_static():
    async def play(teams):
        await limit(teams, 4)
        uid = teams.cluster.store.get("nodes", "", "a0")["metadata"]["uid"]
        owner = {"apiVersion": "v1", "kind": "Node", "name": "a0", "uid": uid, "controller": True}
        async with outage(teams):
            await teams.task("forged", "a", owners=[owner], nodeName="a0")
        assert await teams.lost(2 * REPAIR_S) == {"forged"}

    run(play, 1, a=4, b=4)


@pytest.mark.parametrize("seed", range(5))
def test_in_a_full_cluster_victims_restore_the_limits_and_none_is_needless_or_placed_by_muster(seed):
    async def play(teams):
        dice, sizes = random.Random(seed), {}

        async def submit(name, **spec):
            tenant, gpus = dice.choice("aab"), dice.choice([2, 4, 8])
            await teams.task(name, tenant, gpus, {names.MAY_BORROW: "true"}, **spec)
            if teams.running(name) == [1]:
                sizes[name] = tenant, gpus
            else:
                teams.cluster.delete("pods", name)

        await limit(teams, 8)
        for number in range(2):
            await submit(f"placed{number}")
        async with outage(teams):
            for number in range(6):
                await submit(f"bypassed{number}", **dice.choice([{}, VOLCANO, VOLCANO]))
        assert sum(gpus for tenant, gpus in sizes.values() if tenant == "a") > 8
        await teams.site.wait_with_restart(REPAIR_S, dice.randrange(0, REPAIR_S, 2))
        victims = await teams.lost(2 * REPAIR_S)
        used = sum(gpus for name, (tenant, gpus) in sizes.items() if tenant == "a" and name not in victims)
        assert used <= 8
        for name in victims:
            tenant, gpus = sizes[name]
            assert name.startswith("bypassed") and tenant == "a" and used + gpus > 8

    run(play, 3, a=8, b=16)
