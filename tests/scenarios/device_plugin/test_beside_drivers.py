"""Nodes of a device plugin and of a DRA driver in one cluster, and nodes that go from one to the other."""

import asyncio

import pytest

from scheduler.model import names
from tests.scenarios.device_plugin.plugin_towns import GPU, all_gated, gang
from tests.support import existing_workloads, scenarios, towns, truths
from tests.support.scenarios import count_running, nodes, nodes_of

CLAIMED = {"extended_resources": f"{GPU}=gpu.muster.dev"}


async def with_plugin(town, node):
    town.withdraw(node)
    town.advertise(node, 8)
    await asyncio.sleep(5)


def test_each_gang_gets_the_nodes_of_its_kind(tmp_path, monkeypatch):
    async def play(town):
        first, second = nodes(town)
        await with_plugin(town, first)
        for name in ("runs", "waits"):
            town.submit(gang(f"plugin-{name}", "job", 2, 3))
            town.submit(towns.Gang(f"claims-{name}", "job", 3, 2))
            await asyncio.sleep(15)
        assert nodes_of(town, "plugin-runs") == [first] * 2 and nodes_of(town, "claims-runs") == [second] * 3
        assert all_gated(town, "plugin-waits", 2) and all_gated(town, "claims-waits", 3)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("before", ["plugin", "claims"])
def test_a_node_that_changes_hands_gives_out_nothing_while_its_former_pods_run(tmp_path, monkeypatch, before, restarts):
    async def play(town):
        (node,) = nodes(town)
        both = {"plugin": gang("plugin", "job", 2, 2), "claims": towns.Gang("claims", "job", 2, 2)}
        if before == "plugin":
            await with_plugin(town, node)
        town.submit(both.pop(before))
        await asyncio.sleep(5)
        running = truths.seen(town)
        if before == "plugin":
            town.advertise(node, 0, 0)
            town.bring_back(node)
        else:
            await with_plugin(town, node)
        if restarts:
            await town.restart()
        (after,) = both
        town.submit(both[after])
        await asyncio.sleep(60)
        assert all_gated(town, after, 2) and running.items() <= truths.seen(town).items()
        town.end(before)
        await asyncio.sleep(60)
        assert count_running(town, after) == 2

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


def test_a_node_that_both_serve_takes_neither_kind(tmp_path, monkeypatch):
    async def play(town):
        town.advertise(nodes(town)[0], 8)
        await asyncio.sleep(5)
        town.submit(gang("plugin", "job", 2, 1))
        town.submit(towns.Gang("claims", "job", 2, 1))
        await asyncio.sleep(60)
        assert all_gated(town, "plugin", 2) and all_gated(town, "claims", 2)
        assert "remove the driver or the device plugin from them" in scenarios.message(town, "job-plugin")
        town.withdraw(nodes(town)[0])
        await asyncio.sleep(60)
        assert count_running(town, "plugin") == 2

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


@pytest.mark.parametrize(
    ("settings", "labels", "limits", "more", "outcome"),
    [
        ({}, {}, {GPU: "8", "vpc.amazonaws.com/efa": "4"}, {}, "gated"),
        ({}, {}, {"google.com/tpu": "4"}, {}, "gated"),
        ({}, {}, {GPU: "0", "vpc.amazonaws.com/efa": "4"}, {}, "left"),
        ({}, {}, {GPU: "8"}, {"schedulerName": "volcano"}, "left"),
        ({}, {}, {GPU: "8"}, {"nodeName": "some"}, "left"),
        (CLAIMED, {}, {GPU: "8"}, {}, "claimed"),
        (CLAIMED, {names.DEVICE_PLUGIN: "true"}, {GPU: "8"}, {}, "gated"),
    ],
)
async def test_what_the_webhook_does(tmp_path, settings, labels, limits, more, outcome):
    async with existing_workloads.running(tmp_path, "", **settings) as home:
        await home.api.patch("/api/v1/namespaces/default", {"metadata": {"labels": {names.MANAGED: "true", **labels}}})
        await home.until(lambda: asyncio.sleep(0, home.scheduler.loop.known.managed("default")))
        spec = {"containers": [{"name": "main", "resources": {"limits": limits}}], **more}
        await existing_workloads.create(home, existing_workloads.pod("asks", spec))
        made = (await home.pods())["asks"]
        assert truths.gated(made) is (outcome != "left")
        assert ("resourceClaims" in made["spec"]) is (outcome == "claimed")
        assert (made["spec"]["containers"][0]["resources"]["limits"] == limits) is (outcome != "claimed")
