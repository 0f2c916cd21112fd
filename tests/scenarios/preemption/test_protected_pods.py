"""Volcano's mark protects single pods: an elastic gang gives up its others, and never leaves whole."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from scheduler.inputs.workloads.operators import kai, ray, volcano
from tests.scenarios.operators.batch_groups import STORAGE, VOLCANO, Play, make, marked, said, serve, started
from tests.support import mock_clusters, scenarios
from tests.support.groups import job, running

MARK = {volcano.PREEMPTABLE: "false"}
WORDS = "on some pods protects the minimum pods of their gang and all earlier ranks"


@pytest.fixture
def lived(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Play:
    return lambda play, nodes: scenarios.run(tmp_path, monkeypatch, play, f"hgx-h100={nodes}")


async def start(
    cluster: mock_clusters.MockCluster, protected: str, least: int, mark: JsonDict = MARK, tenant: str = ""
) -> None:
    """Run the pods a to d, each on a node."""
    await serve(cluster, VOLCANO)
    labels = {names.TENANT: tenant} if tenant else {}
    cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": least}})
    for name in "abcd":
        notes = marked(VOLCANO)["annotations"] | (mark if name in protected else {})
        make(cluster, name, {"annotations": notes, "labels": labels})
    await asyncio.sleep(10)
    assert started(cluster) == "abcd"


@pytest.mark.parametrize("restart", [False, True])
@pytest.mark.parametrize(
    ("protected", "least", "size", "stay"),
    [("cd", 2, 1, "acd"), ("d", 2, 2, "ad"), ("bcd", 1, 1, "bcd"), ("bcd", 1, 2, "abcd"), ("d", 4, 1, "abcd")],
)
def test_only_unprotected_pods_above_the_minimum_leave(
    lived: Play, protected: str, least: int, size: int, stay: str, restart: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await start(cluster, protected, least)
        if restart:
            await cluster.restart()
        await job(cluster, "urgent", size, priority=100)
        await asyncio.sleep(60)
        assert started(cluster) == stay
        assert running(cluster, "urgent") == (0 if stay == "abcd" else size)
        assert (WORDS in said(cluster)) == (stay == "abcd")

    lived(play, 4)


@pytest.mark.parametrize(
    ("mark", "above"),
    [
        ({kai.PREEMPTIBILITY: kai.PROTECTED}, {}),
        (MARK, MARK),
        (MARK, {names.PREEMPTIBLE: "false"}),
    ],
)
def test_other_marks_protect_the_whole_gang(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mark: JsonDict, above: JsonDict
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await start(cluster, "ab", 2, mark)
        cluster.patch(STORAGE[VOLCANO], "g", {"metadata": {"annotations": above}})
        await job(cluster, "urgent", priority=100)
        await asyncio.sleep(60)
        assert started(cluster) == "abcd" and "(they are not preemptible)" in said(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize(("workers", "size"), [("xya", 1), ("xyabc", 1), ("xyabc", 3)])
def test_the_overflow_workers_of_ray_leave_and_its_baseline_stays(lived: Play, workers: str, size: int) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, VOLCANO)
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": 3}})
        for name in f"h{workers}":
            group = "head" if name == "h" else "baseline" if name in "xy" else "overflow"
            labels = {ray.GROUP: group, ray.NODE_TYPE: "head" if name == "h" else "worker"}
            notes = {volcano.GROUPS[0]: "g"} | (MARK if group == "baseline" else {})
            make(cluster, name, {"annotations": notes, "labels": labels})
        await asyncio.sleep(10)
        await job(cluster, "urgent", size, priority=100)
        await asyncio.sleep(60)
        assert running(cluster, "urgent") == size and len(started(cluster)) == 1 + len(workers) - size
        assert set("hxy") <= set(started(cluster))

    lived(play, 1 + len(workers))


def test_protected_pods_above_the_minimum_of_their_task_come_before_those_of_other_tasks(lived: Play) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, VOLCANO)
        spec = {"minMember": 2, "minTaskMember": {"a": 1, "z": 1}}
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": spec})
        for number, task in enumerate("aaazz"):
            notes = marked(VOLCANO, task)["annotations"] | (MARK if task == "z" else {})
            make(cluster, f"{task}-{number}", {"annotations": notes})
        await job(cluster, "urgent", 2, priority=100)
        await asyncio.sleep(60)
        assert started(cluster) == "azz" and running(cluster, "urgent") == 2

    lived(play, 5)


def test_they_leave_for_a_gang_that_waited_while_no_leader_evicted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await start(cluster, "cd", 2)
        await job(cluster, "urgent", priority=100)
        cluster.settings["preempt"] = "execute"
        await cluster.restart()
        await asyncio.sleep(60)
        assert started(cluster) == "acd" and running(cluster, "urgent")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4", preempt="never")


@pytest.mark.parametrize("lost", [False, True])
def test_they_leave_for_the_pod_that_a_running_gang_lacks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lost: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await start(cluster, "cd", 2)
        await job(cluster, "urgent", 2, priority=100)
        if lost:
            pod = cluster.pods("urgent")[0]
            cluster.taint(pod["spec"]["nodeName"], mock_clusters.CORDONED, True)
            cluster.delete("pods", pod["metadata"]["name"])
        else:
            cluster.resize("urgent", 3)
        await asyncio.sleep(100)
        assert started(cluster) == "acd" and running(cluster, "urgent") == (2 if lost else 3)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=6")


@pytest.mark.parametrize(("tenant", "size", "stay"), [("b", 1, "acd"), ("b", 3, ""), ("a", 1, "acd")])
def test_they_give_back_quota(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tenant: str, size: int, stay: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.add_tenant("a", 8, borrow=24)
        cluster.add_tenant("b", 24)
        await start(cluster, "cd", 2, tenant="a")
        cluster.submit(mock_clusters.Gang("urgent", "job", size, 8, 100 if tenant == "a" else 0, tenant))
        await asyncio.sleep(60)
        assert started(cluster) == stay and running(cluster, "urgent") == size

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")
