"""Pods that KubeRay and Kubeflow make from templates with the annotations of a gang."""

import asyncio
from pathlib import Path

import pytest

from scheduler.core.model import names
from scheduler.inputs.workloads import identities
from scheduler.inputs.workloads.operators import ray
from tests.scenarios.operators.batch_groups import make, said, started
from tests.support import live, mock_clusters, scenarios

GANG = {names.GANG_NAME: "g", names.GANG_SIZE: "3"}


@pytest.mark.parametrize("roles", [False, True])
@pytest.mark.parametrize("least", [{names.MIN_MEMBER: "2"}, {names.GANG_SIZE: "2"}])
def test_a_gang_that_starts_in_part_has_its_head(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, roles: bool, least: dict[str, str]
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for name, kind in (("head", "head"), ("a", "worker"), ("b", "worker")):
            role = {names.ROLE: "head" if kind == "head" else "gpu-group"} if roles else {}
            make(cluster, name, {"annotations": GANG | least | role, "labels": {ray.NODE_TYPE: kind}})
        await asyncio.sleep(30)
        assert started(cluster) == "ah", said(cluster)
        cluster.delete("pods", "b")
        await cluster.restart()
        await asyncio.sleep(30)
        assert started(cluster) == "ah", said(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("more", [{}, {names.MIN_MEMBER: "2", names.RANK: "0", names.ROLE: "head"}])
def test_the_cleanup_of_a_ray_cluster_waits_for_no_workers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, more: dict[str, str]
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        make(cluster, "cleanup", {"annotations": GANG | more, "labels": {ray.NODE_TYPE: "redis-cleanup"}})
        await asyncio.sleep(30)
        assert started(cluster) == "c", said(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


def test_a_cleanup_without_devices_loses_its_gate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        pod = live.pod("cleanup", "g", 3)
        pod["metadata"]["labels"] = {"gang": "g", ray.NODE_TYPE: "redis-cleanup"}
        del pod["spec"]["resourceClaims"]
        cluster.create("pods", pod)
        await asyncio.sleep(10)
        [made] = cluster.pods("g")
        assert not made["spec"].get("schedulingGates") and names.GANG_SIZE not in said(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


def test_the_workload_of_a_job_of_volcano_waits_for_no_job_of_kubernetes() -> None:
    owner = {"apiVersion": "batch.volcano.sh/v1alpha1", "kind": "Job", "name": "a", "uid": "1", "controller": True}
    assert identities.of_workload({"metadata": {"name": "job-a", "ownerReferences": [owner]}}) is None


@pytest.mark.parametrize("roles", [False, True])
@pytest.mark.parametrize("nodes", [3, 4])
def test_pods_run_on_while_their_head_moves_up_and_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, roles: bool, nodes: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        async def add(name: str, kind: str = "worker") -> None:
            role = {names.ROLE: "head" if kind == "head" else "gpu-group"} if roles else {}
            make(cluster, name, {"annotations": GANG | role, "labels": {ray.NODE_TYPE: kind}})
            await asyncio.sleep(20)

        await add("head", "head")
        for name in "abc":
            await add(name)
        assert started(cluster) == ("abch" if nodes == 4 else "abh")
        cluster.delete("pods", "a")
        await asyncio.sleep(30)
        await add("d")
        assert started(cluster) == ("bcdh" if nodes == 4 else "bch")
        ranks = {pod["metadata"]["annotations"].get(names.PLANNED_RANK) for pod in cluster.pods("g")}
        assert ranks - {None} == set(map(str, range(nodes)))

    scenarios.run(tmp_path, monkeypatch, play, f"hgx-h100={nodes}")
