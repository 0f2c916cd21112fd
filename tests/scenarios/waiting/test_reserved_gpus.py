"""A gang that waits reads who keeps GPUs on which nothing runs."""

import asyncio
from pathlib import Path

import pytest

from scheduler.inputs.workloads import well_known
from tests.support import mock_clusters, scenarios, steps
from tests.support.mock_clusters import Gang
from tests.support.scenarios import message


@pytest.mark.parametrize("lost", [1, 2])
def test_gpus_that_are_kept_for_lost_pods_are_named_until_their_successors_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lost: int
) -> None:
    monkeypatch.setattr(mock_clusters, "REMAKE_S", 18.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("first", "job", 2, 8))
        await asyncio.sleep(60)
        cluster.submit(Gang("second", "job", 2, 8))
        await asyncio.sleep(60)
        assert "reserved" not in message(cluster, "job-second")
        for which in range(lost):
            steps.take(cluster, ("lose", "first", which, None))
        await asyncio.sleep(17)
        assert f"; {8 * lost} GPUs are reserved for Job default/first, which is missing pods" in message(
            cluster, "job-second"
        )
        await asyncio.sleep(20)
        assert scenarios.running(cluster) == {"first"}
        assert "reserved" not in message(cluster, "job-second")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_gang_reports_why_successors_do_not_get_what_is_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Kueue fails a pod that it would have to send to a tainted node."""
    monkeypatch.setattr(mock_clusters, "REMAKE_S", 40.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("first", "job", 2, 8))
        await asyncio.sleep(60)
        node = cluster.pods("first")[0]["spec"]["nodeName"]
        steps.take(cluster, ("taint", node, True))
        steps.take(cluster, ("lose", "first", 0, None))
        await asyncio.sleep(50)
        [successor] = (pod["metadata"]["name"] for pod in cluster.pods() if not pod["spec"].get("nodeName"))
        cluster.patch("pods", successor, {"status": {"phase": "Failed"}}, "status")
        await asyncio.sleep(20)
        said = message(cluster, "job-first")
        assert f"no new pod can start on {node} (has taint ops.example/service" in said and "FailedCreate" not in said
        assert said.endswith(f"1 pod failed without a node: see the conditions of {successor}")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(("indexed", "lost", "runs"), [(False, 0, 2), (True, 1, 2), (True, 0, 1)])
def test_a_pod_that_had_no_capacity_takes_the_gpus_of_a_failed_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, indexed: bool, lost: int, runs: int
) -> None:
    monkeypatch.setattr(mock_clusters, "REMAKE_S", 300.0)
    create = mock_clusters.MockCluster.create

    def numbered(cluster: mock_clusters.MockCluster, storage: str, item: mock_clusters.Item) -> mock_clusters.Item:
        if storage == "pods":
            item["metadata"]["annotations"][well_known.COMPLETION_INDEX] = item["metadata"]["name"].rpartition("-")[2]
        elif storage == "jobs.batch":
            item["spec"]["completionMode"] = "Indexed"
        return create(cluster, storage, item)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        monkeypatch.setattr(mock_clusters.MockCluster, "create", numbered if indexed else create)
        cluster.submit(Gang("elastic", "job", 3, 8, least=1))
        await asyncio.sleep(60)
        assert scenarios.running_names(cluster) == ["elastic-0", "elastic-1"]
        steps.take(cluster, ("fail", "elastic", lost))
        await asyncio.sleep(30)
        assert len(scenarios.running_names(cluster)) == runs

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_an_elastic_gang_reports_that_its_next_pod_lacks_capacity_and_no_quota(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("other", "job", 1, 8, tenant="b"))
        cluster.submit(Gang("elastic", "job", 5, 8, tenant="a", least=1))
        await asyncio.sleep(90)
        said = message(cluster, "job-elastic")
        assert (
            "tenant a is already using 8 of at most 16 GPUs" in said
            and "it allows one more pod, but that pod does not fit on any node" in said
        )

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2", tenants=True)


@pytest.mark.parametrize("case", [(8, 4, 4, 1, 4), (4, 1, 2, 1, 2), (9, 1, 4, 3, 4), (4, 3, 3, 2, 1)])
def test_only_pods_that_fit_stand_in_and_no_gpu_that_the_minimum_needs_is_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: tuple[int, ...]
) -> None:
    size, least, nodes, failed, runs = case
    monkeypatch.setattr(mock_clusters, "REMAKE_S", 300.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("elastic", "job", size, 8, least=least))
        await asyncio.sleep(60)
        cluster.submit(Gang("other", "job", 1, 8))
        await asyncio.sleep(30)
        for name in scenarios.running_names(cluster)[-failed:]:
            cluster.patch("pods", name, {"status": {"phase": "Failed"}}, "status")
        await asyncio.sleep(30)
        assert len(scenarios.running_names(cluster)) == runs
        assert "elastic-0" in scenarios.running_names(cluster)
        await asyncio.sleep(400)
        assert [name.partition("-")[0] for name in scenarios.running_names(cluster)] == ["elastic"] * nodes

    scenarios.run(tmp_path, monkeypatch, play, f"hgx-h100={nodes}")


def test_only_a_job_that_is_too_large_is_told_how_its_pods_start_one_by_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("many", "job", 3, 8))
        cluster.submit(Gang("wide", "job", 2, 16))
        cluster.submit(Gang("meant", "owned", 3, 8))
        await asyncio.sleep(10)
        assert "set muster.dev/min-member on it" in message(cluster, "job-many")
        assert "min-member" not in message(cluster, "job-wide") + message(cluster, "gang-meant")
        cluster.patch("jobs.batch", "many", {"metadata": {"annotations": {"muster.dev/min-member": "1"}}})
        await asyncio.sleep(10)
        assert scenarios.running(cluster) == {"many"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
