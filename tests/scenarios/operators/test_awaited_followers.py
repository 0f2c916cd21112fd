"""Nodes that are kept for the workers of a leader: who is told, and that each leader has its own under every scheduler."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.gang.reservations import missing_pod_nodes
from scheduler.inputs.workloads.operators import leader_worker_sets
from tests.support import live
from tests.support.cluster_nodes import nodes
from tests.support.owner_objects import created, define_sets, member
from tests.support.statuses import notes


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=4") as cluster:
        await define_sets(cluster)
        await cluster.start()
        yield cluster


def pod(owner: dict[str, Any], group: int, index: int) -> dict[str, Any]:
    labels = {
        leader_worker_sets.NAME: "first",
        leader_worker_sets.GROUP_INDEX: str(group),
        leader_worker_sets.WORKER_INDEX: str(index),
    }
    return member(f"first-{group}-{index}", owner, labels)


async def with_leaders(home: live.Cluster) -> dict[str, Any]:
    """Start two leaders; with one worker each they need all nodes."""
    group = {"size": 2, "workerTemplate": {"spec": live.pod("x")["spec"]}}
    spec = {"replicas": 2, "leaderWorkerTemplate": group, "startupPolicy": "LeaderReady"}
    owner = await created(home, leader_worker_sets.API, leader_worker_sets.KIND, spec)
    for number in range(2):
        await home.create(pod(owner, number, 0))
        await home.bound(f"first-{number}-0")
    return owner


async def said(home: live.Cluster, after_s: float) -> tuple[str, str, str]:
    await asyncio.sleep(after_s)
    status = (await home.placement("lws-first-0"))["status"]
    return status["phase"], status.get("reason", ""), status.get("message", "")


@pytest.mark.parametrize("restart", [False, True])
async def test_each_leader_keeps_a_node_of_its_own(home: live.Cluster, restart: bool) -> None:
    owner = await with_leaders(home)
    if restart:
        await home.stop()
    await home.create(live.pod("other"))
    if restart:
        await home.start()
    [note, *_] = await home.until(lambda: notes(home, "other"))
    assert "capacity is reserved for the remaining pods of LeaderWorkerSet default/first" in note
    await home.create(pod(owner, 0, 1), pod(owner, 1, 1))
    await home.bound("first-0-1", "first-1-1")


async def test_a_leader_reports_what_is_kept_until_its_worker_comes(home: live.Cluster) -> None:
    owner = await with_leaders(home)
    phase, reason, message = await said(home, 15)
    assert (phase, reason) == ("Running", "Reserved")
    assert any(message in note for note in await notes(home, "first-0-0"))
    await home.create(pod(owner, 0, 1))
    [node] = (await home.bound("first-0-1")).values()
    assert "1 more pod" in message and node in message
    assert await said(home, 1) == ("Running", "Running", "")
    await home.stop()
    await home.start()
    assert await said(home, 15) == ("Running", "Running", "")


async def test_a_leader_whose_worker_never_comes_reports_it(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(missing_pod_nodes, "LEADER_S", 30.0)
    owner = await with_leaders(home)
    ready = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    for leader in ("first-0-0", "first-1-0"):
        await home.api.patch(paths.of("v1", "pods", "default", leader, "status"), ready)
    _, reason, message = await said(home, 35)
    assert reason == "Incomplete" and "no capacity is reserved" in message
    await home.create(live.pod("other"), pod(owner, 0, 1))
    await home.bound("other", "first-0-1")
    assert await said(home, 1) == ("Running", "Running", "")


async def test_two_leaders_that_keep_the_last_node_do_not_block_each_other(home: live.Cluster) -> None:
    owner = await with_leaders(home)
    free = set(await nodes(home)).difference((await home.bound("first-0-0", "first-1-0")).values())
    await home.stop()
    await live.fail(home, min(free))
    await home.start()
    await home.create(pod(owner, 1, 1))
    assert await home.bound("first-1-1") == {"first-1-1": max(free)}


async def test_nothing_is_kept_for_workers_whose_new_leader_needs_their_node(home: live.Cluster) -> None:
    owner = await with_leaders(home)
    await home.create(pod(owner, 0, 1), pod(owner, 1, 1))
    await home.bound("first-0-1", "first-1-1")
    await home.api.delete(paths.of("v1", "pods", "default", "first-1-0"), grace_s=0)
    await asyncio.sleep(30)
    await home.create(pod(owner, 1, 0))
    await asyncio.sleep(1)
    await home.api.delete(paths.of("v1", "pods", "default", "first-1-1"), grace_s=0)
    await asyncio.sleep(5)
    assert (await home.pods())["first-1-0"]["spec"].get("nodeName")
