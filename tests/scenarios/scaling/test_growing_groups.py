"""A gang of which not all pods or claims are there starts with whole segments, and with what a ResourceQuota allows."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.inputs.workloads.operators import coscheduling
from scheduler.inputs.workloads.operators.spark import applications
from tests.support import live, mock_clusters, scenarios
from tests.support.mock_clusters import Gang
from tests.support.scenarios import in_racks_of_two, message, running_pods
from tests.testbed.embedded import controllers

CLAIMS = "count/resourceclaims.resource.k8s.io"


def fill_quota(cluster: mock_clusters.MockCluster, resource: str, count: int) -> None:
    assert cluster.home.scheduler and cluster.home.scheduler.loop
    quota = {"metadata": {"name": "team"}, "status": {key: {resource: str(count)} for key in ("hard", "used")}}
    cluster.home.scheduler.loop.cache.store["resourcequotas"]["default", "team"] = quota  # type: ignore[index]


@pytest.mark.parametrize("kind", ["group", "job"])
@pytest.mark.parametrize("least", [3, 6])
def test_the_pods_that_have_claims_start_if_they_are_the_minimum(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, least: int
) -> None:
    refused, make_claims = {"big-0", "big-4", "big-7"}, controllers.Controllers._make_claims

    def within_quota(self: controllers.Controllers, pod: Any) -> None:
        make_claims(self, None if pod and pod["metadata"]["name"] in refused else pod)

    monkeypatch.setattr(controllers.Controllers, "_make_claims", within_quota)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        fill_quota(cluster, CLAIMS, 5)
        cluster.submit(Gang("big", kind, 8, 1, least=least))
        await asyncio.sleep(60)
        assert len(running_pods(cluster)) == (5 if least == 3 else 0)
        assert "ResourceQuota team" in message(cluster, f"{'job' if kind == 'job' else 'sigs-podgroup'}-big")
        while refused:
            cluster.patch("pods", refused.pop(), {"metadata": {"labels": {"tried": "again"}}})
        await asyncio.sleep(30)
        assert len(running_pods(cluster)) == 8

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize(("least", "runs"), [(0, 0), (3, 5), (6, 0)])
def test_a_job_starts_with_the_pods_that_its_quota_allows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, least: int, runs: int
) -> None:
    make, most = mock_clusters.MockCluster._make, [5]
    monkeypatch.setattr(
        mock_clusters.MockCluster, "_make", lambda cluster, gang: len(cluster.pods()) < most[0] and make(cluster, gang)
    )

    async def play(cluster: mock_clusters.MockCluster) -> None:
        fill_quota(cluster, "pods", 5)
        cluster.submit(Gang("big", "job", 8, 1, least=least))
        await asyncio.sleep(60)
        assert len(running_pods(cluster)) == runs
        assert "ResourceQuota team" in message(cluster, "job-big")
        most[0] = 8
        cluster.control()
        await asyncio.sleep(30)
        assert len(running_pods(cluster)) == 8

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_part_that_waits_starts_also_if_the_quota_has_capacity_by_then(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make = mock_clusters.MockCluster._make
    monkeypatch.setattr(
        mock_clusters.MockCluster, "_make", lambda cluster, gang: cluster.made[gang.name] < 5 and make(cluster, gang)
    )

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("first", "bare", 1, 8))
        fill_quota(cluster, "pods", 6)
        await asyncio.sleep(10)
        cluster.submit(Gang("big", "job", 8, 1, least=3))
        await asyncio.sleep(60)
        fill_quota(cluster, "secrets", 6)
        cluster.patch("pods", "big-1", {"metadata": {"labels": {"seen": "again"}}})
        await asyncio.sleep(1)
        cluster.delete("pods", "first-0", 0)
        await asyncio.sleep(30)
        assert len(running_pods(cluster)) == 5

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("masters", [0, 1, 2])
def test_a_group_waits_for_the_pod_that_makes_its_segment_whole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, masters: int
) -> None:
    def make(cluster: mock_clusters.MockCluster, name: str, **notes: str) -> None:
        pod = live.pod(name, claim="gpus-4", **notes)
        pod["metadata"]["labels"] = {coscheduling.GROUP: "train"}
        cluster.create("pods", pod)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await in_racks_of_two(cluster)
        for number in range(masters):
            make(cluster, f"master-{number}", role="master")
        for number in range(5):
            make(cluster, f"worker-{number}", role="worker", segment_size="2", segment_level="rack")
        cluster.create("podgroups.scheduling.x-k8s.io", {"metadata": {"name": "train"}, "spec": {"minMember": 4}})
        await asyncio.sleep(60)
        assert not running_pods(cluster)
        assert "waiting for 1 more pod: segments of 2" in message(cluster, "sigs-podgroup-train")
        make(cluster, "worker-5", role="worker", segment_size="2", segment_level="rack")
        await asyncio.sleep(10)
        assert len(running_pods(cluster)) == masters + 6
        make(cluster, "worker-6", role="worker", segment_size="2", segment_level="rack")
        await asyncio.sleep(900)
        assert "worker-6" not in running_pods(cluster)
        make(cluster, "zone-master", role="master")
        await asyncio.sleep(30)
        assert "zone-master" in running_pods(cluster)
        cluster.delete("pods", "worker-0", 0)
        make(cluster, "worker-0", role="worker", segment_size="2", segment_level="rack")
        await asyncio.sleep(30)
        assert {name for name in running_pods(cluster) if "worker" in name} == {
            f"worker-{number}" for number in range(6)
        }
        cluster.delete("pods", "worker-6", 0)
        cluster.delete("pods", "worker-5", 0)
        await asyncio.sleep(300)
        assert "segments" not in message(cluster, "sigs-podgroup-train")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=6")


@pytest.mark.parametrize(("size", "never"), [(2, False), (3, True)])
def test_a_gang_reports_that_it_can_never_be_whole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int, never: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("other", "bare", 1, 8))
        await asyncio.sleep(10)
        cluster.submit(Gang("big", "group", size, 8, least=1))
        await asyncio.sleep(60)
        assert message(cluster, "sigs-podgroup-big").startswith("1 pod is running")
        assert ("pods can never run together" in scenarios.further(cluster, "sigs-podgroup-big")) is never

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("drivers", [1, 2])
def test_executors_read_that_drivers_have_their_gpus(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, drivers: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for index, role in enumerate([*["driver"] * drivers, "executor"]):
            pod = live.pod(f"p-{index}", claim=f"gpus-{8 // drivers}")
            pod["metadata"]["labels"] = {
                applications.ROLE: role,
                applications.APPLICATION: f"app-{index % drivers}",
            }
            cluster.create("pods", pod)
            await asyncio.sleep(30)
        [waits] = (event["message"] for event in cluster.of("events") if event["reason"] == "GangWaiting")
        assert ("2 Spark drivers without a running executor" in waits, "never" in waits) == (drivers == 2,) * 2

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_group_below_its_minimum_reports_how_many_pods_that_needs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("big", "job", 4, 8, least=3))
        await asyncio.sleep(20)
        for pod in cluster.pods("big")[:2]:
            cluster.taint(pod["spec"]["nodeName"], mock_clusters.CORDONED, True)
            cluster.delete("pods", pod["metadata"]["name"], 0)
        await asyncio.sleep(60)
        assert message(cluster, "job-big").startswith(
            "2 pods are running, 2 more are waiting (it needs 1 to reach its minimum): "
        )

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")
