"""Replicas get no pin where it would keep an autoscaler from moving them, or their spread from filling a node."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.controller.lifecycle.views.planning import pins
from scheduler.inputs.workloads import well_known
from tests.controller.writer import single_pods
from tests.support import affinities, clocks, cluster_nodes, cluster_pods, live

ZONE, HOSTNAME = cluster_nodes.ZONE, cluster_nodes.HOSTNAME


@pytest.fixture(autouse=True)
def unbound(monkeypatch: pytest.MonkeyPatch) -> None:
    """Bind no pod."""
    monkeypatch.setattr("tests.testbed.embedded.controllers.Controllers._schedule", lambda *_: None)


async def replica(home: live.Cluster, name: str) -> dict[str, Any]:
    pod = live.pod(name, claim="one")
    pod["metadata"]["ownerReferences"] = (await cluster_pods.replica(home, "web"))["metadata"]["ownerReferences"]
    return pod


@pytest.mark.parametrize(
    ("many", "spread", "safe", "pinned"),
    [(False, False, "", False), (True, False, "", True), (False, True, "", True), (True, True, "true", False)],
)
@clocks.virtual
async def test_a_replica_names_no_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, many: bool, spread: bool, safe: str, pinned: bool
) -> None:
    monkeypatch.setattr(pins, "MOST_NODES", 1 if many else 2)
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await single_pods.own_devices(home)
        pod = await replica(home, "p")
        pod = affinities.spread(pod, HOSTNAME) if spread else pod
        pod["metadata"]["annotations"] = {well_known.SAFE_TO_EVICT: safe} if safe else {}
        assert ("affinity" in (await single_pods.ungated(home, pod))["spec"]) is pinned


@pytest.mark.parametrize(
    ("key", "owned", "wanted", "each"),
    [(ZONE, True, 2, 3), (HOSTNAME, True, 2, 3), ("a.io/room", True, 2, 3), (ZONE, True, 3, 1), (ZONE, False, 2, 1)],
)
@clocks.virtual
async def test_replicas_share_nodes_where_there_are_enough_domains(
    tmp_path: Path, key: str, owned: bool, wanted: int, each: int
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        if owned:
            await single_pods.own_devices(home)
        if key != HOSTNAME:
            await cluster_nodes.label(home, key, n0="a", n1="b", n2="c")
        await cluster_nodes.label(home, "example.com/pool", n0="own", n1="own")
        await home.start()
        for i in range(6):
            pod = affinities.spread(await replica(home, f"w-{i}"), key, minDomains=wanted)
            pod["spec"]["nodeSelector"] = {"example.com/pool": "own"}
            await home.create(pod)
        await asyncio.sleep(3)
        nodes = [rows[0].partition("/")[0] for rows in (await home.claims()).values() if rows]
        assert [nodes.count(node) for node in set(nodes)] == [each, each]
        await asyncio.sleep(10)
        assert ("remove minDomains" in await single_pods.told(home, "w-5")) == (not owned)
        assert owned or "spread over node" not in await single_pods.told(home, "w-5")


@clocks.virtual
async def test_a_replica_that_is_tried_out_of_order_keeps_the_right_to_its_node(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await single_pods.own_devices(home)
        await single_pods.ungated(home, affinities.spread(await replica(home, "p"), HOSTNAME, minDomains=2))
        for _ in range(3):
            await single_pods.free(home)
            assert await single_pods.node_after(home, 15)
