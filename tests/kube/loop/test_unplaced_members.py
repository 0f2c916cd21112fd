"""A gang takes no devices while kube-scheduler has no room for a member that needs none."""

import asyncio
from pathlib import Path

import pytest

from scheduler.kube.loop import patience
from scheduler.kube.loop.gang_phases import unplaced_members
from tests.kube import live
from tests.kube.days import clocks
from tests.kube.loop.test_members_and_bindings import bind, driver, free_gpus, nodes, status

FULL = "0/4 nodes are available: 4 Insufficient cpu."
BESIDE = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"role": "worker"}}}


def head(size=2, **spec):
    pod = driver("head", "ray", size)
    pod["spec"] |= {"schedulerName": "nobody"} | spec
    return pod


@pytest.mark.parametrize("after_s", [None, 0.5], ids=["refused-first", "refused-last"])
@clocks.virtual
async def test_workers_wait_for_a_head_without_room(tmp_path: Path, after_s) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await home.create(head())
        if after_s is None:
            await home.refuse("head", FULL)
        await home.create(live.pod("w", "ray", 2))
        if after_s is not None:
            await asyncio.sleep(after_s)
            await home.refuse("head", FULL)
        await asyncio.sleep(patience.SAY_S)
        said = await home.until(status(home, "gang-ray", "waiting for room for pod head"))
        assert said["message"].endswith(FULL) and free_gpus(home) == 32
        await bind(home, "head", (await nodes(home))[3])
        await home.bound("w")


@clocks.virtual
async def test_a_gang_leaves_the_queue_when_its_head_loses_its_room(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await home.create(*(live.pod(f"other-{i}") for i in range(4)))
        await home.bound(*(f"other-{i}" for i in range(4)))
        await home.create(head(), live.pod("w", "ray", 2))
        await home.until(status(home, "gang-ray", "lacks"))
        await home.refuse("head", FULL)
        await asyncio.sleep(1)
        await home.api.delete("/api/v1/namespaces/default/pods/other-0", grace_s=0)
        await asyncio.sleep(patience.SAY_S)
        assert free_gpus(home) == 8


@pytest.mark.parametrize(
    ("pod", "verdict"),
    [
        (head(), ""),
        (head(), "0/4 nodes are available: pre-filter pod head cannot find enough sibling pods"),
        (head(affinity={"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [BESIDE]}}), FULL),
        (head(size=1), FULL),
    ],
    ids=["no-verdict", "waits-for-the-gang", "runs-beside-workers", "above-the-size"],
)
@clocks.virtual
async def test_other_heads_hold_nobody_up(tmp_path: Path, pod, verdict) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start()
        await home.create(pod)
        if verdict:
            await home.refuse("head", verdict)
        await home.create(live.pod("w", "ray", int(pod["metadata"]["annotations"]["muster.dev/gang-size"])))
        await asyncio.sleep(unplaced_members.VERDICT_S + 1)
        assert free_gpus(home) == 24


@clocks.virtual
async def test_a_gang_makes_room_for_its_head_too(tmp_path: Path) -> None:
    """kube-scheduler can't evict a gang of several nodes, so the head would wait for less important work."""
    async with live.cluster(tmp_path) as home:
        await home.start(preempt="execute")
        await home.create(*(live.pod(f"low-{i}", "low", 4) for i in range(4)))
        await home.bound(*(f"low-{i}" for i in range(4)))
        worker = live.pod("w", "ray", 2)
        worker["spec"]["priority"] = 10
        await home.create(head(priority=10))
        await home.refuse("head", FULL)
        await home.create(worker)
        await home.bound("w")
