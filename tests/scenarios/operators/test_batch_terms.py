"""Volcano's cooldown, KAI's minimum of a Job, and the times and budgets that Muster does not read."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import names
from scheduler.inputs.workloads.operators import kai, volcano
from scheduler.programs.service import extender_preemption
from tests.scenarios.operators.batch_groups import STORAGE, VOLCANO, marked, said, serve, started
from tests.support import invariants, live, mock_clusters, scenarios
from tests.support.groups import job


def create(
    cluster: mock_clusters.MockCluster, name: str, priority: int = 0, size: int = 1, **metadata: dict[str, str]
) -> None:
    """Create a pod of the gang that is called as its first letter."""
    pod = live.pod(name, name[0], size)
    pod["spec"]["priority"] = priority
    pod["metadata"]["labels"] = {"gang": name[0]} | metadata.get("labels", {})
    pod["metadata"]["annotations"] |= metadata.get("annotations", {})
    cluster.create("pods", pod)


@pytest.mark.parametrize(
    ("written", "meanwhile"), [("labels", ""), ("annotations", "restart"), ("annotations", "loss")]
)
def test_a_gang_stays_until_its_cooldown_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, written: str, meanwhile: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for name in ("z-0", "z-1"):
            create(cluster, name, size=2, **{written: {volcano.COOLDOWN: "5m"}})
        await asyncio.sleep(10)
        for name in ("a-0", "a-1"):
            create(cluster, name, priority=100, size=2)
        await asyncio.sleep(20)
        if meanwhile == "restart":
            await cluster.restart()
        elif meanwhile == "loss":
            cluster.delete("pods", "z-1")
        await asyncio.sleep(250)
        assert started(cluster, "z") and not started(cluster, "a")
        assert "is not read" not in said(cluster)
        assert (
            "cannot preempt workloads during their cooldown: gang default/gang-z until"
            in invariants.records(cluster)["gang-a"][2]
        )
        assert cluster.home.scheduler is not None and cluster.home.scheduler.loop is not None
        assert cluster.pods("z")[0]["metadata"]["uid"] not in extender_preemption.HoldersByPod(
            cluster.home.scheduler.loop
        )
        await asyncio.sleep(90)
        assert started(cluster, "a") == "aa"

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_cooldown_that_is_no_time_protects_nobody_and_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        create(cluster, "z-0", annotations={volcano.COOLDOWN: "600"})
        await asyncio.sleep(10)
        create(cluster, "a-0", priority=100)
        await asyncio.sleep(60)
        assert started(cluster, "a") and f"{volcano.COOLDOWN} is not read" in said(cluster)

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize(
    ("key", "on_group"),
    [("sla-waiting-time", False), ("volcano.sh/sla-waiting-time", True), ("volcano.sh/jdb-min-available", True)],
)
def test_terms_without_effect_are_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, key: str, on_group: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, VOLCANO)
        metadata = {"name": "g", "annotations": {key: "1"} if on_group else {}}
        cluster.create(STORAGE[VOLCANO], {"metadata": metadata, "spec": {"minMember": 1}})
        pod = live.pod("a-0")
        pod["metadata"]["annotations"] |= marked(VOLCANO)["annotations"] | ({} if on_group else {key: "1"})
        cluster.create("pods", pod)
        await asyncio.sleep(20)
        assert f"{key} is not read" in said(cluster)

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize(
    ("least", "own", "runs", "named"),
    [("2", {}, 2, False), ("9", {}, 0, False), ("two", {}, 0, True), ("2", {names.MIN_MEMBER: "3"}, 0, True)],
)
def test_a_job_starts_with_its_minimum_for_kai(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, least: str, own: dict[str, Any], runs: int, named: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await job(cluster, "other", 2)
        cluster.submit(mock_clusters.Gang("g", "job", 4, 8))
        cluster.patch("jobs.batch", "g", {"metadata": {"annotations": {kai.MIN_MEMBER: least} | own}})
        await asyncio.sleep(30)
        assert len(started(cluster)) == runs
        assert (f"{kai.MIN_MEMBER} is not read" in said(cluster)) == named
        cluster.delete("jobs.batch", "other")
        await asyncio.sleep(60)
        assert len(started(cluster)) == 4

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize(("idle", "size", "named"), [(0, 1, True), (64, 1, True), (64, 2, False)])
def test_the_owner_of_a_quota_learns_which_borrower_stays(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, idle: int, size: int, named: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.add_tenant("a", 8, borrow=8)
        cluster.add_tenant("b", 8 * size)
        cluster.add_tenant("c", idle)
        await asyncio.sleep(5)
        for gang in ("first", "second"):
            cluster.submit(mock_clusters.Gang(gang, "job", 1, 8, priority=9, tenant="a"))
            await asyncio.sleep(10)
        cluster.submit(mock_clusters.Gang("owner", "job", size, 8, tenant="b"))
        await asyncio.sleep(30)
        phase, _, text = invariants.records(cluster)["job-owner"]
        assert phase == "Waiting"
        assert ("cannot preempt workloads during their minimum runtime: Job default/" in text) == named

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2", min_runtime="1h")
