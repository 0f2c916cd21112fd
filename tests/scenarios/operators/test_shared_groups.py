"""Gangs that reach the minimum of their group only together start together. Each pod fills a node."""

import asyncio
from pathlib import Path

import pytest

from scheduler.core.model import names
from scheduler.inputs.workloads.operators import coscheduling
from tests.support import clocks, episodes, groups, invariants, live, mock_clusters
from tests.support.groups import job, running


def group(cluster: mock_clusters.MockCluster, name: str, least: int, priority: int = 0) -> None:
    cluster.create(
        groups.NATIVE,
        {"metadata": {"name": name}, "spec": {"schedulingPolicy": {"gang": {"minCount": least}}, "priority": priority}},
    )


def gang(cluster: mock_clusters.MockCluster, name: str, size: int, priority: int = 0) -> None:
    """Make a gang in the PodGroup that has the first letter of its name."""
    for index in range(size):
        pod = live.pod(f"{name}-{index}", name, size)
        pod["metadata"]["labels"] = {"gang": name[0]}
        pod["spec"]["schedulingGroup"] = {"podGroupName": name[0]}
        pod["spec"]["priority"] = priority
        cluster.create("pods", pod)


def ungated(cluster: mock_clusters.MockCluster, name: str) -> int:
    return sum(names.PLANNED_RANK in pod["metadata"].get("annotations", {}) for pod in cluster.pods(name))


def end(cluster: mock_clusters.MockCluster, name: str) -> None:
    cluster.delete("jobs.batch", name)
    del cluster.gangs[name]
    for pod in cluster.pods(name):
        cluster.delete("pods", pod["metadata"]["name"])


def test_none_starts_until_enough_have_capacity(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await job(cluster, "first")
        group(cluster, "g", 4)
        gang(cluster, "g1", 2)
        gang(cluster, "g2", 2)
        for _ in range(2):
            await asyncio.sleep(150)
            assert ungated(cluster, "g") == 0
            assert "capacity for 2 more pods of PodGroup default/g" in str(invariants.records(cluster))
            await cluster.restart()
        end(cluster, "first")
        await asyncio.sleep(30)
        assert running(cluster) == 4

    groups.run(tmp_path, monkeypatch, play, 4)


@pytest.mark.parametrize(("low", "free"), [(2, 0), (1, 1), (1, 2)])
def test_none_evicts_until_that_frees_capacity_for_enough(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, low: int, free: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await job(cluster, "equal", 4 - low - free, priority=100)
        await job(cluster, "low", low)
        before = [pod["metadata"]["uid"] for pod in cluster.pods("low")]
        group(cluster, "g", 4, 100)
        gang(cluster, "g1", 2, 100)
        gang(cluster, "g2", 2, 100)
        await asyncio.sleep(100)
        assert [pod["metadata"]["uid"] for pod in cluster.pods("low") if invariants.alive(pod)] == before
        end(cluster, "equal")
        await asyncio.sleep(100)
        assert (running(cluster), running(cluster, "low")) == (4, 0)

    groups.run(tmp_path, monkeypatch, play, 4)


def test_two_groups_do_not_keep_a_half_each(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await job(cluster, "first", 2)
        group(cluster, "g", 4)
        group(cluster, "h", 4)
        for name, size in (("g1", 1), ("g2", 3), ("h1", 1), ("h2", 3)):
            gang(cluster, name, size)
            await asyncio.sleep(2)
        end(cluster, "first")
        await asyncio.sleep(30)
        assert sorted((running(cluster, name), ungated(cluster, name)) for name in "gh") == [(0, 0), (4, 4)]
        first, second = sorted("gh", key=lambda name: -running(cluster, name))
        for pod in cluster.pods(first):
            cluster.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(90)
        assert running(cluster, second) == 4

    groups.run(tmp_path, monkeypatch, play, 4)


def test_nothing_is_kept_beside_a_gang_that_never_fits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group(cluster, "g", 5)
        gang(cluster, "g1", 2)
        gang(cluster, "g2", 3)
        await asyncio.sleep(20)
        await job(cluster, "next", 2)
        assert (running(cluster, "next"), ungated(cluster, "g")) == (2, 0)

    groups.run(tmp_path, monkeypatch, play, 2)


def test_a_job_with_the_name_of_its_pod_group_waits_for_the_rest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def make(cluster: mock_clusters.MockCluster, name: str) -> None:
        spec = {"parallelism": 1, "completions": 1, "template": {"spec": {"containers": []}}}
        uid = cluster.create("jobs.batch", {"metadata": {"name": name}, "spec": spec})["metadata"]["uid"]
        pod = live.pod(f"{name}-0")
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": uid, "controller": True}
        pod["metadata"] |= {"labels": {"gang": "g", coscheduling.GROUP: "g"}, "ownerReferences": [owner]}
        cluster.create("pods", pod)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.create(groups.SIGS, {"metadata": {"name": "g"}, "spec": {"minMember": 2}})
        await asyncio.sleep(1)
        make(cluster, "g")
        await asyncio.sleep(20)
        assert running(cluster) == 0 and "1 more pod of PodGroup default/g" in invariants.records(cluster)["job-g"][2]
        make(cluster, "other")
        await asyncio.sleep(10)
        assert running(cluster) == 2

    groups.run(tmp_path, monkeypatch, play, 2)


@pytest.mark.parametrize("small", ["fleet", "quota"])
@clocks.virtual
async def test_a_group_that_never_fits_keeps_nothing(
    small: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mock_clusters.quiet_scheduler(monkeypatch)
    fleet = "hgx-h100=3" if small == "fleet" else "hgx-h100=4"
    async with episodes.running_cluster(tmp_path, fleet, {"groups": True, "tenants": small == "quota"}) as cluster:
        for name in ("g1", "g2"):
            cluster.submit(mock_clusters.Gang(name, "bare", 2, 8, tenant="a", group="g", together=4))
        await asyncio.sleep(20)
        cluster.submit(mock_clusters.Gang("late", "bare", 2, 8, tenant="a"))
        await asyncio.sleep(20)
        said = invariants.records(cluster)
        assert said["gang-late"][0] == "Running"
        larger = "a larger cluster" if small == "fleet" else "a larger quota"
        assert all(larger in said[name][2] for name in ("gang-g1", "gang-g2"))
