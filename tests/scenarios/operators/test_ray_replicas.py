"""A replica of a Ray worker group with several hosts starts whole, though the PodGroup has only a sum."""

import asyncio
import json
from pathlib import Path

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.inputs.workloads import observed_gangs
from scheduler.inputs.workloads.operators import coscheduling, ray
from scheduler.inputs.workloads.operators.yunikorn import TASK_GROUP, TASK_GROUPS
from tests.scenarios.operators.batch_groups import (
    KAI,
    SIGS,
    STORAGE,
    VOLCANO,
    group,
    make,
    marked,
    needed,
    serve,
    started,
)
from tests.support import bodies, mock_clusters, scenarios
from tests.support.groups import job, running


def of_ray(kind: str, name: str) -> JsonDict:
    """Return the marks of a pod: ``a1`` is host 1 of replica a, ``s1`` is of a group with single hosts, ``h`` the head."""
    labels = {ray.NODE_TYPE: "head" if name == "h" else "worker", ray.GROUP: name[0]}
    if name[0] not in "hs":
        labels |= {ray.GROUP: "big", ray.REPLICA: name[0], ray.HOST: name[1]}
    return {"labels": labels | {coscheduling.GROUP: "g"}} if kind == SIGS else marked(kind) | {"labels": labels}


def seen(kind: str, least: int, pods: str) -> observed_gangs.ObservedGang:
    members = (bodies.pod(name, **of_ray(kind, name)) for name in pods.split())
    return bodies.Cluster(group(kind, {"minMember": least})).gang(*members)


@pytest.mark.parametrize("kind", [SIGS, VOLCANO])
@pytest.mark.parametrize(
    ("least", "pods", "wanted", "size"),
    [
        (4, "h s0 s1 s2 a0 a1", "aahs", 6),
        (3, "h a0 a1 b0 b1", "aah", 5),
        (4, "h a0 a1 b0 b1 c0 c1", "aabbh", 7),
        (4, "h a0 b0 b1 b2", "bbbh", 4),
    ],
)
def test_a_cluster_needs_whole_replicas(kind: str, least: int, pods: str, wanted: str, size: int) -> None:
    whole = seen(kind, least, pods)
    assert (needed(whole), len(whole.members)) == (wanted, size)


def with_task(kind: str, name: str, minimums: dict[str, int]) -> JsonDict:
    """Return the marks of a pod whose group has a minimum for each worker group; YuniKorn's has no object."""
    labels = of_ray(VOLCANO, name)["labels"]
    task = labels[ray.GROUP]
    if kind != "YuniKorn":
        own = marked(kind, task)
        return own | {"labels": own["labels"] | labels}
    listed = json.dumps([{"name": each, "minMember": least} for each, least in minimums.items()])
    return {"labels": labels | {"applicationId": "g"}, "annotations": {TASK_GROUPS: listed, TASK_GROUP: task}}


@pytest.mark.parametrize("kind", [VOLCANO, KAI, "YuniKorn"])
@pytest.mark.parametrize(
    ("least", "pods", "wanted"),
    [(2, "h a0 a1 b0 b1", "aah"), (1, "h a0 a1 a2 a3", "aaaah"), (3, "h a0 a1 b0 b1 c0 c1", "aabbh")],
)
def test_the_minimum_of_a_task_is_made_up_of_whole_replicas(kind: str, least: int, pods: str, wanted: str) -> None:
    minimums = {"h": 1, "big": least}
    spec: JsonDict = {"minMember": 1 + least}
    if kind == KAI:
        spec["subGroups"] = [{"name": name, "minMember": count} for name, count in minimums.items()]
    else:
        spec["minTaskMember"] = minimums
    cluster = bodies.Cluster() if kind == "YuniKorn" else bodies.Cluster(group(kind, spec))
    assert (
        needed(cluster.gang(*(bodies.pod(name, **with_task(kind, name, minimums)) for name in pods.split()))) == wanted
    )


def test_the_submitter_of_a_ray_job_leaves_replicas_whole() -> None:
    minimums = {"h": 1, "big": 1, "submitter": 0}
    own = with_task("YuniKorn", "h", minimums)
    submitter = {"labels": {"applicationId": "g"}, "annotations": own["annotations"] | {TASK_GROUP: "submitter"}}
    members = [bodies.pod(name, **with_task("YuniKorn", name, minimums)) for name in ("h", "a0", "a1")]
    assert needed(bodies.Cluster().gang(*members, bodies.pod("x", **submitter))) == "aah"


def test_replicas_of_a_task_group_come_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for name in ("h", "a0", "a1", "b0", "b1"):
            make(cluster, name, with_task("YuniKorn", name, {"h": 1, "big": 2}))
        await asyncio.sleep(40)
        assert started(cluster) == "aah", "one node is free"
        await cluster.restart()
        await asyncio.sleep(40)
        assert started(cluster) == "aah"
        for name in ("a0", "a1"):
            cluster.delete("pods", name)
        await asyncio.sleep(40)
        assert started(cluster) == "bbh"

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_a_cluster_waits_for_the_pods_of_a_replica() -> None:
    assert seen(SIGS, 4, "h s0 s1 a0").waiting_for.startswith("1 of 2 pods of replica a")


@pytest.mark.parametrize(("kind", "least"), [(VOLCANO, 1), (SIGS, 3)], ids=["scales from zero", "one replica at least"])
def test_replicas_come_and_go_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, least: int) -> None:
    async def create(cluster: mock_clusters.MockCluster, *names: str) -> None:
        for name in names:
            make(cluster, name, of_ray(kind, name))
        await asyncio.sleep(40)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        if kind == VOLCANO:  # a mock cluster has the other kind
            await serve(cluster, kind)
        cluster.create(STORAGE[kind], {"metadata": {"name": "g"}, "spec": {"minMember": least}})
        await create(cluster, "h", "a0", "a1")
        await create(cluster, "b0", "b1")
        assert started(cluster) == "aah", "one node is free"
        await cluster.restart()
        await asyncio.sleep(40)
        assert started(cluster) == "aah"
        for name in ("a0", "a1"):  # as KubeRay does when one of them fails
            cluster.delete("pods", name)
        await create(cluster, "c0", "c1")
        assert started(cluster) in ("bbh", "cch")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize("least", [1, 3])
def test_a_cluster_gives_up_a_replica_above_its_sum(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, least: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.create(STORAGE[SIGS], {"metadata": {"name": "g"}, "spec": {"minMember": least}})
        for names in (("h", "b0", "b1"), ("a0", "a1")):
            for name in names:
                make(cluster, name, of_ray(SIGS, name))
            await asyncio.sleep(40)
        assert started(cluster) == "aabbh"
        await job(cluster, "urgent", priority=100)
        await asyncio.sleep(60)
        assert started(cluster) in ("aah", "bbh") and running(cluster, "urgent")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=5")


@pytest.mark.parametrize("half", ["a", "c"])
def test_half_a_replica_that_an_earlier_release_has_started_leaves_before_a_whole_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, half: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.create(STORAGE[SIGS], {"metadata": {"name": "g"}, "spec": {"minMember": 3}})
        with monkeypatch.context() as earlier:
            earlier.setattr(ray, "_ray_hosts", lambda _: {})
            for names in (("h", "b0", "b1"), (f"{half}0", f"{half}1")):
                for name in names:
                    make(cluster, name, of_ray(SIGS, name))
                await asyncio.sleep(40)
        assert sorted(started(cluster)) == sorted(f"bbh{half}")
        await cluster.restart()
        await asyncio.sleep(40)
        await job(cluster, "urgent", priority=100)
        await asyncio.sleep(60)
        assert started(cluster) == "bbh" and running(cluster, "urgent")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize(("pods", "stay"), [("h a0 a1", "h"), ("h s0 a0 a1", "hs")])
def test_the_last_replica_leaves_before_the_head(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pods: str, stay: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.create(STORAGE[SIGS], {"metadata": {"name": "g"}, "spec": {"minMember": 1}})
        for name in pods.split():
            make(cluster, name, of_ray(SIGS, name))
        await asyncio.sleep(40)
        assert started(cluster) == f"aa{stay}"
        cluster.submit(mock_clusters.Gang("urgent", "bare", 2, 8, priority=100))
        await asyncio.sleep(60)
        assert started(cluster) == stay and running(cluster, "urgent")

    scenarios.run(tmp_path, monkeypatch, play, f"hgx-h100={len(pods.split())}")
