"""Replicas get no pin where it would keep an autoscaler from moving them, or their spread from filling a node."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.workloads import well_known
from scheduler.writer import pins
from tests.node_rules import test_refusals_foreseen
from tests.scenarios.preemption import test_offers
from tests.support import clocks, live
from tests.writer import test_pins

ZONE, HOSTNAME = test_refusals_foreseen.ZONE, test_refusals_foreseen.HOSTNAME


@pytest.fixture(autouse=True)
def unbound(monkeypatch: pytest.MonkeyPatch) -> None:
    """Bind no pod."""
    monkeypatch.setattr("tests.testbed.embedded.controllers.Controllers._schedule", lambda *_: None)


async def replica(home: live.Cluster, name: str) -> dict[str, Any]:
    pod = live.pod(name, claim="one")
    pod["metadata"]["ownerReferences"] = (await test_offers.owned(home, "web"))["metadata"]["ownerReferences"]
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
        await test_pins.own_devices(home)
        pod = await replica(home, "p")
        pod = test_refusals_foreseen.spread(pod, HOSTNAME) if spread else pod
        pod["metadata"]["annotations"] = {well_known.SAFE_TO_EVICT: safe} if safe else {}
        assert ("affinity" in (await test_pins.released(home, pod))["spec"]) is pinned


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
            await test_pins.own_devices(home)
        if key != HOSTNAME:
            await test_refusals_foreseen.label(home, key, n0="a", n1="b", n2="c")
        await test_refusals_foreseen.label(home, "example.com/pool", n0="own", n1="own")
        await home.start()
        for i in range(6):
            pod = test_refusals_foreseen.spread(await replica(home, f"w-{i}"), key, minDomains=wanted)
            pod["spec"]["nodeSelector"] = {"example.com/pool": "own"}
            await home.create(pod)
        await asyncio.sleep(3)
        nodes = [rows[0].partition("/")[0] for rows in (await home.claims()).values() if rows]
        assert [nodes.count(node) for node in set(nodes)] == [each, each]
        await asyncio.sleep(10)
        assert ("drop minDomains" in await test_pins.told(home, "w-5")) == (not owned)
        assert owned or "spread over node" not in await test_pins.told(home, "w-5")


@clocks.virtual
async def test_a_replica_that_is_tried_out_of_order_keeps_the_right_to_its_node(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await test_pins.own_devices(home)
        await test_pins.released(home, test_refusals_foreseen.spread(await replica(home, "p"), HOSTNAME, minDomains=2))
        for _ in range(3):
            await test_pins.free(home)
            assert await test_pins.node_after(home, 15)
