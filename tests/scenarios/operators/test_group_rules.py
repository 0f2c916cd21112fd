"""What kube-scheduler asks of the pods of a PodGroup holds for their gang, whoever owns them."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import names
from tests.support import groups, invariants, live, mock_clusters
from tests.support.groups import Group, job, running

NEVER = {"preemptionPolicy": "Never"}


@pytest.mark.parametrize(
    ("kind", "specs", "field"),
    [
        ("native", ({"priority": 9}, {}, {}), "spec.priority"),
        ("native", ({}, {"priority": 9}, {"priority": 9}), "spec.priority"),
        ("composite", ({"priority": 9}, {"priority": 9}, {"priority": 10}), "spec.priority"),
        ("composite", (NEVER, {}, {}), "spec.preemptionPolicy"),
        ("native", ({}, {}, NEVER), "spec.preemptionPolicy"),
        ("native", ({}, {}, {"schedulerName": "second"}), "spec.schedulerName"),
    ],
)
def test_a_group_that_kube_scheduler_refuses_gets_no_devices_and_evicts_nobody(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, specs: tuple[dict[str, Any], ...], field: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await job(cluster, "low", priority=-1)
        own, *of_pods = specs
        group = Group(cluster, kind, (2,), own)
        for spec in of_pods:
            group.make(0, more=spec)
        await asyncio.sleep(10)
        assert (running(cluster), running(cluster, "low")) == (0, 1)
        assert field in group.status()["message"]

    groups.run(tmp_path, monkeypatch, play, 2)


def _job_in(cluster: mock_clusters.MockCluster, name: str, size: int, group: str) -> None:
    """Make a Job whose template names a PodGroup, and its pods."""
    template = {"spec": {"containers": [], "schedulingGroup": {"podGroupName": group}}}
    spec = {"parallelism": size, "completions": size, "template": template}
    uid = cluster.create("jobs.batch", {"metadata": {"name": name}, "spec": spec})["metadata"]["uid"]
    for index in range(size):
        pod = live.pod(f"{name}-{index}")
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": uid, "controller": True}
        pod["metadata"] |= {"labels": {"gang": "g"}, "ownerReferences": [owner]}
        pod["spec"]["schedulingGroup"] = {"podGroupName": group}
        cluster.create("pods", pod)


@pytest.mark.parametrize(("kind", "named"), [("native", ("g", "g")), ("composite", ("g0", "g1"))])
def test_jobs_of_one_group_start_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, named: tuple[str, str]
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await job(cluster, "first")
        Group(cluster, kind, (1, 2))
        _job_in(cluster, "learner", 1, named[0])
        _job_in(cluster, "actors", 2, named[1])
        await asyncio.sleep(10)
        assert running(cluster) == 0
        cluster.delete("jobs.batch", "first")
        del cluster.gangs["first"]
        for pod in cluster.pods("first"):
            cluster.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(60)
        assert running(cluster) == 3
        await cluster.restart()
        await asyncio.sleep(10)
        assert running(cluster) == 3 and len(list(cluster.of(invariants.RECORDS))) == 1
        for name in ("learner", "actors"):
            cluster.delete("jobs.batch", name)
        for pod in cluster.pods("g"):
            cluster.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(150)
        await job(cluster, "last", 3)
        assert running(cluster, "last") == 3

    groups.run(tmp_path, monkeypatch, play, 3)


def test_a_small_job_starts_beside_one_that_has_the_minimum_of_their_group(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        Group(cluster, "native", (2,))
        _job_in(cluster, "learner", 1, "g")
        await asyncio.sleep(10)
        assert running(cluster) == 0
        _job_in(cluster, "actors", 2, "g")
        await asyncio.sleep(10)
        assert running(cluster) == 3
        cluster.delete("jobs.batch", "actors")
        for index in range(2):
            cluster.delete("pods", f"actors-{index}")
        await asyncio.sleep(200)
        assert running(cluster) == 1
        assert [item["status"]["phase"] for item in cluster.of(invariants.RECORDS)] == ["Running"]

    groups.run(tmp_path, monkeypatch, play, 3)


def test_gangs_that_share_a_group_reach_its_minimum_together(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, "native", (4,))
        for name, expected in (("one", 0), ("two", 4)):
            group.make(0, 0, above={"annotations": {names.GANG_NAME: name, names.GANG_SIZE: "2"}})
            await asyncio.sleep(10)
            assert running(cluster) == expected

    groups.run(tmp_path, monkeypatch, play, 4)
