"""Pods that name their group in the way of another scheduler start together, or are told that they do not."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import operators
from scheduler.inputs.workloads.groups import unread_keys
from scheduler.inputs.workloads.operators import kai, koordinator, ray, volcano, yunikorn
from scheduler.inputs.workloads.operators.spark import applications
from tests.support import bodies, invariants, live, mock_clusters, scenarios
from tests.support.groups import job, running

EARLY, KOORDINATOR, YUNIKORN = (
    "pod-group.scheduling.sigs.k8s.io",
    "gang.scheduling.koordinator.sh",
    "yunikorn.apache.org",
)
VOLCANO = "scheduling.k8s.io/group-name"


def early(least: object, prefix: str = EARLY) -> dict[str, str]:
    return {f"{prefix}/name": "g", f"{prefix}/min-available": str(least)}


def tasks(own: str, **minimums: int) -> dict[str, str]:
    listed = json.dumps([{"name": name, "minMember": least} for name, least in minimums.items()])
    return {f"{YUNIKORN}/app-id": "g", yunikorn.TASK_GROUP: own} | ({yunikorn.TASK_GROUPS: listed} if minimums else {})


@pytest.mark.parametrize(
    "marked",
    [
        {"labels": early(2)},
        {"labels": early(2, "pod-group.scheduling.x-k8s.io")},
        {"annotations": early(2, KOORDINATOR)},
        {"labels": {EARLY: "g"}, "annotations": {f"{KOORDINATOR}/min-available": "2"}},
        {"annotations": {"armadaproject.io/gangId": "g", "armadaproject.io/gangCardinality": "2"}},
        {"annotations": tasks("workers", workers=2)},
    ],
)
def test_pods_that_carry_their_minimum_are_one_gang(marked: dict[str, Any]) -> None:
    members = [bodies.pod(name, **marked) for name in "abc"]
    assert bodies.Cluster().gang(members[0]).waiting_for == "1 of 2 pods"
    whole = bodies.Cluster().gang(*members)
    assert (
        whole.complete
        and whole.gang
        and (whole.gang.name, whole.gang.size, whole.gang.min_pods_to_start) == ("ml/group-g", 3, 2)
    )


def test_each_task_group_starts_with_its_own_minimum() -> None:
    claims = (pods.ClaimRef("devices", "claim"),)
    first = bodies.pod("first", annotations=tasks("a", a=1, b=1), claims=claims)
    second, third = (bodies.pod(f"of-{own}", annotations=tasks(own), claims=claims) for own in "ab")
    assert yunikorn.TASK_GROUPS in bodies.Cluster().gang(second).waiting_for
    assert bodies.Cluster().gang(first, second).waiting_for == "1 pod of task group b"
    whole = bodies.Cluster().gang(first, second, third)
    assert whole.complete and whole.gang and (whole.gang.size, whole.gang.min_pods_to_start) == (3, 2)
    assert [(role.name, role.count) for role in whole.gang.roles] == [("b", 1), ("a", 2)]


@pytest.mark.parametrize(
    ("notes", "words"),
    [
        *(
            ({key: "g"}, f"{key} does not form a gang")
            for key in (*volcano.GROUPS, kai.GROUP, *operators.registry().name_keys)
        ),
        (early(1, KOORDINATOR) | {koordinator.LINKED_GROUPS: '["ml/g", "far/h"]'}, "does not wait for far/h"),
        (tasks("a", a=2) | {f"{YUNIKORN}/app-id": ""}, "this pod starts alone"),
    ],
)
def test_a_pod_of_a_group_that_is_not_planned_starts_and_is_notified(notes: dict[str, str], words: str) -> None:
    seen = bodies.Cluster().gang(bodies.pod("a", annotations=notes))
    assert seen.complete and words in "".join(unread_keys.of(seen, bodies.Cluster().objects))


def test_a_driver_of_spark_with_devices_starts_before_the_executors_that_it_makes() -> None:
    claims, notes = (pods.ClaimRef("devices", "claim"),), tasks("driver", driver=1, executor=4)
    driver = bodies.pod("driver", labels={applications.ROLE: "driver"}, annotations=notes, claims=claims)
    assert bodies.Cluster().gang(driver).complete
    assert bodies.Cluster().gang(driver, bodies.pod("e", annotations=tasks("executor"), claims=claims)).complete


@pytest.mark.parametrize("notes", [early(""), tasks("a", a=2) | {f"{YUNIKORN}/app-id": "g-uniqueautogen"}])
def test_a_pod_that_its_scheduler_takes_for_no_member_starts_alone(notes: dict[str, str]) -> None:
    seen = bodies.Cluster().gang(bodies.pod("a", annotations=notes))
    assert seen.complete and seen.identity.kind == "Pod"


@pytest.mark.parametrize(
    ("notes", "words"),
    [
        (early("half"), "is not a number of pods"),
        (tasks("a") | {yunikorn.TASK_GROUPS: '{"a": 2}'}, "is not a list of task groups"),
    ],
)
def test_a_minimum_that_can_not_be_read_is_refused(notes: dict[str, str], words: str) -> None:
    assert words in bodies.Cluster().gang(bodies.pod("a", annotations=notes)).problem


def test_pods_that_need_no_others_or_run_already_are_left_as_they_are() -> None:
    runs = bodies.pod("a", annotations={VOLCANO: "g", names.PLANNED_RANK: "0"}, gates=(), node="n")
    named = bodies.pod("a", annotations={VOLCANO: "g", names.GANG_NAME: "a", names.GANG_SIZE: "1"})
    for pod in (runs, named, bodies.pod("a", labels=early(1))):
        seen = bodies.Cluster().gang(pod)
        assert seen.complete and seen.identity.owner == "a"


@pytest.mark.parametrize(
    ("notes", "gang", "warned"),
    [
        (early(2), "job-train", False),
        (early(3), "group-g", False),
        ({VOLCANO: "train"}, "job-train", False),
        ({VOLCANO: "g"}, "job-train", True),
    ],
)
def test_a_job_is_its_own_gang_unless_its_group_needs_more(notes: dict[str, str], gang: str, warned: bool) -> None:
    cluster = bodies.Cluster(bodies.job("train", bodies.job_spec(2, notes=notes)))
    seen = cluster.gang(*bodies.job_pods("train", range(2), annotations=notes))
    assert (seen.identity.name, seen.problem, any(unread_keys.of(seen, cluster.objects))) == (gang, "", warned)


@pytest.mark.parametrize(("notes", "others"), [(early(2), 0), (early(5), 3), ({VOLCANO: "decode-1-a"}, 0)])
def test_a_replica_that_is_less_than_its_group_needs_others(notes: dict[str, str], others: int) -> None:
    cluster, members = bodies.Cluster(bodies.lws(2)), bodies.lws_pods(1, range(2), 2, annotations=notes)
    seen = cluster.gang(*members)
    assert seen.complete and (seen.share.others if seen.share else 0) == others


def job_in(cluster: mock_clusters.MockCluster, name: str, size: int, labels: dict[str, str]) -> None:
    template = {"metadata": {"labels": labels}, "spec": {"containers": []}}
    spec = {"parallelism": size, "completions": size, "template": template}
    uid = cluster.create("jobs.batch", {"metadata": {"name": name}, "spec": spec})["metadata"]["uid"]
    for index in range(size):
        pod = live.pod(f"{name}-{index}")
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": uid, "controller": True}
        pod["metadata"] |= {"labels": {"gang": "g", **labels}, "ownerReferences": [owner]}
        cluster.create("pods", pod)


def test_two_jobs_of_one_group_start_together(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await job(cluster, "first")
        job_in(cluster, "learner", 1, early(3))
        await asyncio.sleep(10)
        job_in(cluster, "actors", 2, early(3))
        await asyncio.sleep(10)
        assert running(cluster) == 0
        cluster.delete("jobs.batch", "first")
        del cluster.gangs["first"]
        cluster.delete("pods", cluster.pods("first")[0]["metadata"]["name"])
        await asyncio.sleep(30)
        assert running(cluster) == 3
        await cluster.restart()
        await job(cluster, "next")
        lost = cluster.pods("g")[0]["metadata"]
        cluster.delete("pods", lost["name"])
        await asyncio.sleep(30)
        assert not running(cluster, "next"), "its devices are reserved"
        again = live.pod("again")
        again["metadata"] |= {"labels": {"gang": "g", **early(3)}, "ownerReferences": lost["ownerReferences"]}
        cluster.create("pods", again)
        await asyncio.sleep(10)
        assert running(cluster) == 3
        for pod in cluster.pods("g"):
            cluster.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(60)
        assert running(cluster, "next")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_a_small_job_starts_beside_one_that_has_the_minimum(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        job_in(cluster, "learner", 1, early(2))
        await asyncio.sleep(10)
        assert running(cluster) == 0
        job_in(cluster, "actors", 2, early(2))
        await asyncio.sleep(10)
        assert running(cluster) == 3

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize("workers", [0, 1])
def test_the_head_of_an_incomplete_group_starts_only_if_it_may_be_the_one_that_makes_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, workers: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        def make(name: str) -> None:
            pod = live.pod(name)
            pod["metadata"]["labels"] = {"gang": "g", **early(3)}
            if name == "head":
                del pod["spec"]["resourceClaims"]
            cluster.create("pods", pod)

        def is_gated() -> bool:
            return any(
                pod["spec"].get("schedulingGates") for pod in cluster.pods("g") if pod["metadata"]["name"] == "head"
            )

        for name in ("head", "w-0")[: 1 + workers]:
            make(name)
        await asyncio.sleep(60)
        assert is_gated() is bool(workers)
        for name in ("w-0", "w-1")[workers:]:
            make(name)
        await asyncio.sleep(10)
        assert running(cluster) == 2 and not is_gated()

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_jobs_that_an_older_release_started_apart_run_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        with monkeypatch.context() as older:
            older.setattr(operators.registry(), "name_keys", [])
            job_in(cluster, "learner", 1, early(3))
            job_in(cluster, "actors", 2, early(3))
            await asyncio.sleep(10)
            before = {pod["metadata"]["uid"] for pod in cluster.pods("g")}
        await cluster.restart()
        await job(cluster, "next")
        await asyncio.sleep(200)
        assert running(cluster) == 3 and {pod["metadata"]["uid"] for pod in cluster.pods("g")} == before
        assert not running(cluster, "next")
        assert {name for name, record in invariants.records(cluster).items() if "Running" in record} == {"group-g"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_executors_join_their_driver_as_it_makes_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for count, role in enumerate(("driver", "executor", "executor"), 1):
            pod, notes = live.pod(f"p-{count}"), tasks(role, driver=1, executor=2) if count == 1 else tasks(role)
            pod["metadata"] |= {"labels": {"gang": "g", applications.ROLE: role}, "annotations": notes}
            cluster.create("pods", pod)
            await asyncio.sleep(30)
            assert running(cluster) == count

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize(("second", "words"), [("driver", "2 Spark drivers without"), ("executor", ""), ("ending", "")])
def test_executors_are_told_of_drivers_that_have_their_cpu_and_wait_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, second: str, words: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for index, role in enumerate(("driver", second, "executor")):
            pod, application = live.pod(f"p-{index}", claim="one"), "a" if index != 1 or role == "executor" else "b"
            pod["metadata"]["labels"] = {"gang": "g", applications.ROLE: role, "spark-app-selector": application}
            pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "100"
            if role != "executor":
                del pod["spec"]["resourceClaims"], pod["spec"]["schedulingGates"]
                pod["spec"]["nodeName"] = cluster.of("nodes")[0]["metadata"]["name"]
            cluster.create("pods", pod)
            if role == "ending":
                cluster.patch("pods", f"p-{index}", {"metadata": {"finalizers": [mock_clusters.SLOW]}})
                cluster.delete("pods", f"p-{index}", 600)
            await asyncio.sleep(30)
        [waits] = (event["message"] for event in cluster.of("events") if event["reason"] == "GangWaiting")
        assert "InsufficientCPU" in waits and words in waits and ("may never end" in waits) == bool(words)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


@pytest.mark.parametrize(
    ("minimums", "words", "started"),
    [
        ((2, 2), "", 2),
        ((2, 3, 2), "is 3 on pod p-1 and 2 on pod p-0, and Muster uses the largest value", 3),
        ((2, 3), "is 3 on pod p-1 and 2 on pod p-0, and Muster uses the largest value", 0),
        ((1, 2), "is 1 on pod p-0, which therefore starts alone, outside the gang", 1),
    ],
)
def test_pods_of_one_group_with_different_minimums_are_notified(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, minimums: tuple[int, ...], words: str, started: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for index, least in enumerate(minimums):
            pod = live.pod(f"p-{index}")
            pod["metadata"]["labels"] = {"gang": "g", **early(least)}
            cluster.create("pods", pod)
        await asyncio.sleep(60)
        messages = [event["message"] for event in cluster.of("events") if "min-available" in event["message"]]
        assert running(cluster) == started and bool(messages) == bool(words) and all(words in text for text in messages)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize(
    ("named", "waits"), [("x", "1 of 2 pods"), ("xx", ""), ("ax", "1 of 2 pods of task group a"), ("aax", "")]
)
def test_pods_of_a_task_group_that_is_not_listed_are_notified_and_start_without_others(named: str, waits: str) -> None:
    claims, cluster = (pods.ClaimRef("devices", "claim"),), bodies.Cluster()
    members = [bodies.pod(f"p{index}", annotations=tasks(own, a=2), claims=claims) for index, own in enumerate(named)]
    seen = cluster.gang(*members)
    assert seen.waiting_for == waits
    assert f"is x, but {yunikorn.TASK_GROUPS} lists only a;" in "".join(unread_keys.of(seen, cluster.objects))


def test_the_cluster_of_a_ray_job_does_not_wait_for_its_submitter() -> None:
    """The names of head and submitter are those of ``utils/constant.go`` in KubeRay 1.5 to 1.7."""
    minimums, claims = {"headgroup": 1, "gpus": 1, "submittergroup": 1}, (pods.ClaimRef("devices", "claim"),)
    head, worker = (
        bodies.pod(kind, annotations=tasks(own, **minimums), labels={ray.NODE_TYPE: kind}, claims=claims)
        for kind, own in (("head", "headgroup"), ("worker", "gpus"))
    )
    assert bodies.Cluster().gang(head).waiting_for == "1 pod of task group gpus"
    assert bodies.Cluster().gang(head, worker).complete
