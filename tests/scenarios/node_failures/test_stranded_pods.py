"""A node closes, or refuses a pod, between the pod's release and its binding."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from tests.support import clocks, live
from tests.support.cluster_pods import allocated, owned

LONG_AGO = "2020-01-01T00:00:00Z"
CLOSURES: dict[str, dict[str, Any]] = {
    "cordon": {"unschedulable": True},
    "taint": {"taints": [{"key": "repair", "effect": "NoSchedule"}]},
    "refusal": {},
}


async def member(home: live.Cluster, name: str, claim: str = "eight") -> dict[str, Any]:
    """Return a pod of a gang of two that is bound when it is released."""
    pod = await owned(home, name, gang="train", size=2, claim=claim)
    del pod["spec"]["schedulerName"]
    return pod


async def strand(home: live.Cluster, name: str, how: str) -> str:
    """Keep a pod off its planned node until it is given up, and return that node."""
    node: str = (await allocated(home, name))["status"]["allocation"]["devices"]["results"][0]["pool"]
    await asyncio.sleep(1)
    await home.api.patch(paths.of("v1", "nodes", "", node), {"spec": CLOSURES[how]}, client.MERGE)
    await home.refuse(name)
    await asyncio.sleep(25)
    return node


@pytest.mark.parametrize("restarts", ["never", "before", "after the release"])
@pytest.mark.parametrize("how", CLOSURES)
@clocks.virtual
async def test_a_running_gang_loses_only_the_replacement(how: str, restarts: str, tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        await home.start(bind_s=20.0)
        await home.create(await member(home, "a"), await member(home, "b"))
        await home.bound("a", "b")
        await home.api.patch(paths.of("v1", "pods", "default", "a", "status"), {"status": {"startTime": LONG_AGO}})
        await asyncio.sleep(15)
        if restarts == "before":
            await home.stop()
            await home.start(bind_s=20.0)
        await home.api.delete(paths.of("v1", "pods", "default", "b"), grace_s=0)
        await home.create(await owned(home, "c", gang="train", size=2))
        if restarts == "after the release":
            await asyncio.sleep(2)
            await home.stop()
            await home.start(bind_s=20.0)
        node = await strand(home, "c", how)
        assert set(await home.pods()) == {"a"}
        await home.create(await member(home, "d"))
        assert (await home.bound("a", "d"))["d"] != node


@pytest.mark.parametrize(("nodes", "claim"), [(2, "eight"), (1, "one")])
@pytest.mark.parametrize("how", ["cordon", "taint"])
@clocks.virtual
async def test_a_node_that_opens_again_is_used_at_once(how: str, nodes: int, claim: str, tmp_path: Path) -> None:
    async with live.cluster(tmp_path, f"hgx-h100={nodes}") as home:
        await home.start(bind_s=20.0)
        await home.create(await member(home, "a", claim), await owned(home, "b", gang="train", size=2, claim=claim))
        node = await strand(home, "b", how)
        assert not await home.pods(), "a gang that has never been whole leaves whole"
        await home.create(await member(home, "c", claim), await member(home, "d", claim))
        await home.api.patch(paths.of("v1", "nodes", "", node), {"spec": dict.fromkeys(CLOSURES[how])}, client.MERGE)
        await asyncio.sleep(10)
        assert set(await home.claims()) == {"c", "d"}
