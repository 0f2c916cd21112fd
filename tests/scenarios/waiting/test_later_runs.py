"""What a run says of later ones, and which place in the queue an evicted gang has: both take hours to show."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from tests.support import mock_clusters, steps
from tests.support.mock_clusters import Gang
from tests.support.scenarios import machine, run, running


def test_failed_and_deleted_runs_are_learned_as_in_a_replay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for number, (word, ran_s, learned) in enumerate(
            [("fail", 10, 1), ("succeed", 180, 2), ("fail", 900, 3), ("end", 60, 4)]
        ):
            name = f"run-{number}"
            cluster.submit(Gang(name, "bare", 1, 8))
            await asyncio.sleep(ran_s)
            assert running(cluster) == {name}
            steps.take(cluster, (word, name))
            await asyncio.sleep(10)
            steps.take(cluster, ("end", name))
            await asyncio.sleep(30)
            assert machine(cluster).run_time_history.learned == learned, (word, ran_s)

    run(tmp_path, monkeypatch, play)


def test_an_evicted_gang_keeps_its_place_while_its_job_makes_a_pause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The Job controller makes the next pods up to ten minutes after some have failed."""
    monkeypatch.setattr(mock_clusters, "REMAKE_S", 60.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("first", "job", 1, 8))
        await asyncio.sleep(600)
        cluster.submit(Gang("second", "job", 1, 8))
        await asyncio.sleep(60)
        cluster.submit(Gang("urgent", "bare", 1, 8, priority=100))
        await asyncio.sleep(300)
        assert running(cluster) == {"urgent"}
        steps.take(cluster, ("end", "urgent"))
        await asyncio.sleep(60)
        assert running(cluster) == {"first"}

    run(tmp_path, monkeypatch, play)


def test_nothing_is_kept_for_an_evicted_pod_that_nobody_makes_anew(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """There is room for it on the other machine, but no controller brings it there."""

    async def play(cluster: mock_clusters.MockCluster) -> None:
        for number in range(4):
            cluster.submit(Gang(f"half-{number}", "bare", 1, 4))
        await asyncio.sleep(60)
        for node in {pod["spec"]["nodeName"]: pod for pod in cluster.pods()}.values():
            steps.take(cluster, ("end", node["metadata"]["labels"]["gang"]))
        await asyncio.sleep(60)
        cluster.submit(Gang("urgent", "bare", 1, 8, priority=100))
        await asyncio.sleep(30)
        cluster.submit(Gang("next", "bare", 1, 4))
        await asyncio.sleep(10)
        assert running(cluster) >= {"urgent", "next"}

    run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_new_leader_does_not_roll_back_a_job_whose_pods_still_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its devices, its quota and its record stay its own while its controller makes the next pods."""
    monkeypatch.setattr(mock_clusters, "END_S", 40.0)

    def status(cluster: mock_clusters.MockCluster, name: str) -> dict[str, Any]:
        return next(
            dict(item["status"]) for item in cluster.of(mock_clusters.RECORDS) if item["metadata"]["name"] == name
        )

    async def play(cluster: mock_clusters.MockCluster) -> None:
        for name in ("first", "second"):
            cluster.submit(Gang(name, "job", 2, 8, tenant="a"))
            await asyncio.sleep(60)
        for pod in cluster.pods("first"):
            cluster.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(3)
        await cluster.restart()
        await asyncio.sleep(4)
        assert status(cluster, "job-first")["reason"] == "Running"
        assert status(cluster, "job-second")["reason"] == "TenantQuotaExceeded"
        await asyncio.sleep(20)
        assert status(cluster, "job-first")["reason"] == "DevicesInUse"
        await asyncio.sleep(60)
        assert running(cluster) == {"first"} and status(cluster, "job-first")["reason"] == "Running"

    run(tmp_path, monkeypatch, play, "hgx-h100=2", tenants=True)
