"""A service survives the loss of a node or zone, however it has grown, been updated or shrunk."""

import time

import pytest

from scheduler.core.model import names
from tests.scenarios.differential import sites
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.differential.service_controllers import COST, STATEFUL, STRATEGIES
from tests.support import operator_manifests

pytestmark = [pytest.mark.slow, pytest.mark.regression]

SIX = "aabbcc"


@pytest.mark.parametrize("strategy", STRATEGIES)
def test_a_plain_service_is_in_three_zones_also_after_a_rollout(strategy):
    async def play(site):
        chat = await site.serve("chat", 3, strategy=strategy)
        assert len(sites.zones(chat)) == 3
        chat.restart()
        await site.wait(80)
        assert len(chat.updated()) == len(sites.zones(chat)) == 3

    sites.run(play, SIX)


def test_the_setting_packs_all_services_but_pools():
    async def play(site):
        assert len((await site.serve("plain", 4)).nodes()) == 1
        assert len((await site.serve("pooled", 3, annotations={names.POOL: "chat"})).nodes()) == 3
        assert all("replica of InferencePool default/chat" in each for each in site.events("GangPlanned", "pooled"))

    sites.run(play, SIX, service_placement="pack")


@pytest.mark.parametrize("strategy", STRATEGIES)
def test_a_rollout_waits_for_its_own_gpus_rather_than_leave_a_zone(strategy):
    async def play(site):
        chat = await site.serve("chat", 2, 8, strategy=strategy)
        chat.restart()
        await site.wait(60)
        assert len(chat.updated()) == len(sites.zones(chat)) == 2

    sites.run(play, "aaab")


def test_a_replacement_leaves_its_zone_rather_than_wait_long():
    async def play(site):
        chat = await site.serve("chat", 2, 8, spec={"terminationGracePeriodSeconds": 120})
        [slow] = [pod for pod in chat.ready() if pod["spec"]["nodeName"] == "a0"]
        site.cluster._ended_at[slow["metadata"]["uid"]] = time.monotonic() + 100
        site.cluster.delete("pods", name_of(slow))
        await site.wait(44)
        assert sites.zones(chat) == {"b": 2}

    sites.run(play, "abb")


def test_a_drained_pod_of_a_stateful_set_stays_apart_from_the_other():
    async def play(site):
        chat = await site.serve("chat", 2, strategy=STATEFUL)
        site.drain(min(chat.nodes()))
        await site.wait(40)
        assert len(sites.zones(chat)) == 2

    sites.run(play, SIX)


def test_a_replica_goes_to_the_node_that_has_its_image():
    async def play(site):
        image = {"names": ["docker.io/library/large-server:1"], "sizeBytes": 12_000_000_000}
        site.cluster.patch("nodes", "c5", {"status": {"images": [image]}}, "status")
        [container] = operator_manifests.template(1)["spec"]["containers"]
        await site.wait(2)
        chat = await site.serve("chat", 1, spec={"containers": [container | {"image": "large-server:1"}]})
        assert set(chat.nodes()) == {"c5"}

    sites.run(play, SIX)


def test_a_scale_down_frees_whole_nodes_and_keeps_two_zones():
    async def play(site):
        chat = await site.serve("chat", 12, 2)
        await site.wait(20)
        assert len(chat.ready()) == 12 and len(site.idle_nodes()) == 3
        for count in (6, 2):
            chat.scale(count)
            await site.wait(20)
            assert list(sites.zones(chat).values()) == [count // 2] * 2 and len(site.idle_nodes()) == 4

    sites.run(play, SIX)


def costs(service):
    return [pod["metadata"].get("annotations", {}).get(COST) for pod in service.active()]


def test_costs_that_somebody_else_sets_are_the_only_ones():
    async def play(site):
        chat = await site.serve("chat", 3)
        assert sorted(costs(chat)) == ["-1", "-2", "-3"]
        site.cluster.patch("pods", name_of(chat.active()[0]), {"metadata": {"annotations": {COST: "0"}}})
        await site.wait(10)
        assert costs(chat) == ["0", None, None]

    sites.run(play, SIX)


def test_pods_of_an_unmanaged_namespace_get_no_cost():
    async def play(site):
        assert costs(await site.serve("chat", 2)) == [None, None]

    sites.run(play, SIX, managed=False)
