"""Nodes of a device plugin and of a DRA driver in one cluster, and nodes that go from one to the other."""

import asyncio

import pytest

from scheduler.core.model import names
from tests.scenarios.device_plugin.plugin_clusters import GPU, all_gated, gang
from tests.support import existing_workloads, invariants, mock_clusters, scenarios
from tests.support.scenarios import count_running, nodes, nodes_of

CLAIMED = {"extended_resources": f"{GPU}=gpu.muster.dev"}


async def with_plugin(cluster, node):
    cluster.withdraw(node)
    cluster.advertise(node, 8)
    await asyncio.sleep(5)


def test_each_gang_gets_the_nodes_of_its_kind(tmp_path, monkeypatch):
    async def play(cluster):
        first, second = nodes(cluster)
        await with_plugin(cluster, first)
        for name in ("runs", "waits"):
            cluster.submit(gang(f"plugin-{name}", "job", 2, 3))
            cluster.submit(mock_clusters.Gang(f"claims-{name}", "job", 3, 2))
            await asyncio.sleep(15)
        assert nodes_of(cluster, "plugin-runs") == [first] * 2 and nodes_of(cluster, "claims-runs") == [second] * 3
        assert all_gated(cluster, "plugin-waits", 2) and all_gated(cluster, "claims-waits", 3)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("before", ["plugin", "claims"])
def test_a_node_that_changes_hands_gives_out_nothing_while_its_former_pods_run(tmp_path, monkeypatch, before, restarts):
    async def play(cluster):
        (node,) = nodes(cluster)
        both = {"plugin": gang("plugin", "job", 2, 2), "claims": mock_clusters.Gang("claims", "job", 2, 2)}
        if before == "plugin":
            await with_plugin(cluster, node)
        cluster.submit(both.pop(before))
        await asyncio.sleep(5)
        running = invariants.seen(cluster)
        if before == "plugin":
            cluster.advertise(node, 0, 0)
            cluster.bring_back(node)
        else:
            await with_plugin(cluster, node)
        if restarts:
            await cluster.restart()
        (after,) = both
        cluster.submit(both[after])
        await asyncio.sleep(60)
        assert all_gated(cluster, after, 2) and running.items() <= invariants.seen(cluster).items()
        cluster.end(before)
        await asyncio.sleep(60)
        assert count_running(cluster, after) == 2

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


def test_a_node_that_both_serve_takes_neither_kind(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.advertise(nodes(cluster)[0], 8)
        await asyncio.sleep(5)
        cluster.submit(gang("plugin", "job", 2, 1))
        cluster.submit(mock_clusters.Gang("claims", "job", 2, 1))
        await asyncio.sleep(60)
        assert all_gated(cluster, "plugin", 2) and all_gated(cluster, "claims", 2)
        assert "remove the driver or the device plugin from them" in scenarios.message(cluster, "job-plugin")
        cluster.withdraw(nodes(cluster)[0])
        await asyncio.sleep(60)
        assert count_running(cluster, "plugin") == 2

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
        await home.until(lambda: asyncio.sleep(0, home.scheduler.loop.cache.managed("default")))
        spec = {"containers": [{"name": "main", "resources": {"limits": limits}}], **more}
        await existing_workloads.create(home, existing_workloads.pod("asks", spec))
        made = (await home.pods())["asks"]
        assert invariants.gated(made) is (outcome != "left")
        assert ("resourceClaims" in made["spec"]) is (outcome == "claimed")
        assert (made["spec"]["containers"][0]["resources"]["limits"] == limits) is (outcome != "claimed")
