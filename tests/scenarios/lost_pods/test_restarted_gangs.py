"""All pods of a gang, or of a stage of it, are made anew while another gang waits for their devices."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import levels
from scheduler.inputs.objects import service_specs
from scheduler.inputs.workloads.operators import jobsets, leader_worker_sets
from tests.support import bodies, live, mock_clusters, owner_objects, scenarios
from tests.support.mock_clusters import Gang
from tests.support.owner_objects import JOBSETS, create_and_wait
from tools.demo import jobset

type Live = Callable[[Callable[[mock_clusters.MockCluster], Awaitable[None]]], None]


@pytest.fixture
def lived(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Live:
    return lambda play: scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


async def apply_jobset(
    cluster: mock_clusters.MockCluster, exclusive: bool, level: str = "cluster", claim: str = "eight"
) -> list[dict[str, Any]]:
    """Run a JobSet of a leader and a pod that comes after it, and return their manifests."""
    await jobset.define(cluster.home.api)
    await cluster.restart()
    seats = [("a", 0), ("a", 1)] if exclusive else [("a", 0), ("b", 0)]
    roles = [owner_objects.replicated(name, 2 if exclusive else 1) for name in dict(seats)]
    for role in roles:
        role["template"]["spec"]["template"]["spec"] = live.pod("", claim=claim)["spec"]
    order = {} if exclusive else {"startupPolicy": {"startupPolicyOrder": "InOrder"}}
    metadata = {"name": "train", "annotations": {jobsets.EXCLUSIVE: level} if exclusive else {}}
    spec = {"replicatedJobs": roles, **order}
    kind = {"apiVersion": jobsets.API, "kind": "JobSet"}
    uid = cluster.create(JOBSETS, kind | {"metadata": metadata, "spec": spec})["metadata"]["uid"]
    members = [owner_objects.jobset_member(*seat) for seat in seats]
    for member in members:
        member["metadata"]["labels"]["gang"] = "train"
        member["spec"] = live.pod("", claim=claim)["spec"]
        member["metadata"]["ownerReferences"] = [kind | {"name": "train", "uid": uid, "controller": True}]
        await create_and_wait(cluster, member)
    return members


async def lose_all(cluster: mock_clusters.MockCluster) -> None:
    for pod in cluster.pods("train"):
        cluster.delete("pods", pod["metadata"]["name"])
    await asyncio.sleep(mock_clusters.END_S + 1)


def bound(cluster: mock_clusters.MockCluster, gang: str) -> int:
    return sum(bool(pod["spec"].get("nodeName")) for pod in cluster.pods(gang))


def statuses(cluster: mock_clusters.MockCluster) -> dict[str, dict[str, Any]]:
    return {record["metadata"]["name"]: record["status"] for record in cluster.of(mock_clusters.RECORDS)}


@pytest.mark.parametrize("exclusive", [False, True])
@pytest.mark.parametrize("then", ["follower", "nothing", "leader lost"])
def test_a_leader_that_is_made_anew_keeps_the_capacity_of_its_followers(
    lived: Live, exclusive: bool, then: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        leader, follower = await apply_jobset(cluster, exclusive)
        cluster.submit(Gang("next", "job", 1, 8))
        await lose_all(cluster)
        await create_and_wait(cluster, leader, wait_s=60)
        assert (bound(cluster, "train"), bound(cluster, "next")) == (1, 0)
        [later] = (status for name, status in statuses(cluster).items() if "." in name)
        assert later["phase"] == "Waiting" and "reserved for replacements for up to 600 s" in later["message"]
        if then == "follower":
            await create_and_wait(cluster, follower)
            assert bound(cluster, "train") == 2
            assert [status["phase"] for name, status in statuses(cluster).items() if "train" in name] == ["Running"] * 2
            return
        if then == "leader lost":
            await lose_all(cluster)
        await asyncio.sleep(550 if then == "nothing" else 30)
        assert bound(cluster, "next")

    lived(play)


def test_a_follower_that_selects_another_domain_than_its_leader_has_is_told_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        _, follower = await apply_jobset(cluster, exclusive=True, level=levels.HOSTNAME, claim="gpus-4")
        [home] = {pod["spec"]["nodeName"] for pod in cluster.pods("train")}
        cluster.delete("pods", follower["metadata"]["name"], grace_s=0)
        await asyncio.sleep(5)
        [other] = {node["metadata"]["name"] for node in cluster.of("nodes")} - {home}
        await create_and_wait(
            cluster, follower | {"spec": follower["spec"] | {"nodeSelector": {levels.HOSTNAME: other}}}
        )
        message = statuses(cluster)["jobset-train.a.0"]["message"]
        assert f"its leader runs in {home}, and its pods select no node there: delete them" in message

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_evicted_followers_without_pods_do_not_wait_beside_their_leader(lived: Live) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        leader, _ = await apply_jobset(cluster, exclusive=True)
        cluster.submit(Gang("urgent", "job", 2, 8, priority=10))
        await asyncio.sleep(5)
        await create_and_wait(cluster, leader, wait_s=10)
        assert bound(cluster, "urgent") == 2 and set(statuses(cluster)) == {"job-urgent", "jobset-train"}
        cluster.end("urgent")
        await asyncio.sleep(10)
        assert bound(cluster, "train") == 1

    lived(play)


@pytest.mark.parametrize("kind", ["ReplicaSet", "Job"])
@pytest.mark.parametrize("comes", [True, False])
def test_an_annotated_gang_keeps_its_devices_while_its_controller_makes_all_pods_anew(
    lived: Live, kind: str, comes: bool
) -> None:
    """So does a Deployment with the strategy Recreate, by another ReplicaSet."""

    async def run(cluster: mock_clusters.MockCluster, attempt: int) -> None:
        name = "train" if kind == "Job" else f"train-{attempt}"
        version = "batch/v1" if kind == "Job" else "apps/v1"
        owner = {"apiVersion": version, "kind": kind, "name": name, "controller": True}
        owner["uid"] = cluster.of("jobs.batch")[0]["metadata"]["uid"]  # else the garbage collector deletes the pods
        for number in range(2):
            pod = live.pod(f"train-{attempt}-{number}", "train", 2)
            pod["metadata"] |= {"labels": {"gang": "train"}, "ownerReferences": [owner]}
            await create_and_wait(cluster, pod, wait_s=1)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.create("jobs.batch", {"metadata": {"name": "train"}, "spec": {"parallelism": 2, "completions": 2}})
        await run(cluster, 0)
        cluster.submit(Gang("next", "job", 1, 8))
        await lose_all(cluster)
        if comes:
            await run(cluster, 1)
        await asyncio.sleep(25)
        assert (bound(cluster, "train"), bound(cluster, "next")) == ((2, 0) if comes else (0, 1))

    lived(play)


def test_a_failed_leader_is_named_while_it_keeps_followers_from_being_made(lived: Live) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        leader, follower = await apply_jobset(cluster, exclusive=True)
        name = leader["metadata"]["name"]
        await cluster.home.api.patch(f"/api/v1/namespaces/default/pods/{name}/status", {"status": {"phase": "Failed"}})
        cluster.delete("pods", follower["metadata"]["name"], grace_s=0)
        await create_and_wait(cluster, leader | {"metadata": leader["metadata"] | {"name": "second"}}, wait_s=30)
        assert f"delete the failed leader {name}" in statuses(cluster)["jobset-train.a.0"]["message"]
        cluster.delete("pods", name, grace_s=0)
        await asyncio.sleep(30)
        assert "failed leader" not in statuses(cluster)["jobset-train.a.0"]["message"]

    lived(play)


@pytest.mark.parametrize(
    ("policy", "restarts", "ends"),
    [(None, 0, True), ({"maxRestarts": 1}, 0, False), ({"maxRestarts": 1}, 1, False), ({"rules": [{}]}, 0, False)],
)
def test_nothing_is_kept_for_a_jobset_that_has_no_restart_left(lived: Live, policy, restarts, ends) -> None:
    """After a restart the failed Job is of the attempt before."""

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await jobset.define(cluster.home.api)
        await cluster.restart()
        role, kind = owner_objects.replicated("a", 2), {"apiVersion": jobsets.API, "kind": "JobSet"}
        role["template"]["spec"]["template"]["spec"] = live.pod("")["spec"]
        status = {"restarts": restarts, "restartsCountTowardsMax": restarts}
        spec = {"replicatedJobs": [role], "failurePolicy": policy}
        uid = cluster.create(JOBSETS, kind | {"metadata": {"name": "train"}, "spec": spec})["metadata"]["uid"]
        owners = [kind | {"name": "train", "uid": uid, "controller": True}]
        metadata = {"name": "train-a-0", "labels": {jobsets.ATTEMPT: "0"}, "ownerReferences": owners}
        cluster.create("jobs.batch", {"metadata": metadata, "spec": role["template"]["spec"]})
        for index in range(2):
            member = owner_objects.jobset_member("a", index) | {"spec": live.pod("")["spec"]}
            member["metadata"]["labels"] |= {"gang": "train", jobsets.ATTEMPT: "0"}
            member["metadata"]["ownerReferences"] = owners
            await create_and_wait(cluster, member)
        cluster.submit(Gang("next", "job", 1, 8))
        for sub in ("", "status"):
            cluster.patch(JOBSETS, "train", {"status": status}, sub)
        cluster.patch(
            "jobs.batch",
            "train-a-0",
            {"status": {"conditions": [{"type": "FailureTarget", "status": "True"}]}},
            "status",
        )
        cluster.delete("pods", cluster.pods("train")[0]["metadata"]["name"], 0)
        await asyncio.sleep(30)
        assert bound(cluster, "next") == ends

    lived(play)


@pytest.mark.parametrize(
    ("replicas", "text"),
    [(1, "has 1 replica, but its group needs 2"), (2, ""), (3, "has 3 replicas, but its group needs 2")],
)
def test_workers_of_a_leader_that_were_scaled_by_hand_are_named(replicas: int, text: str) -> None:
    leader = bodies.pod(
        "m-0", labels={leader_worker_sets.WORKER_INDEX: "0"}, annotations={leader_worker_sets.SIZE: "3"}
    )
    spec = service_specs.read_stateful_set({"metadata": {}, "spec": {"replicas": replicas, "ordinals": {"start": 1}}})
    objects = bodies.Objects(pods=[leader], stateful_sets={"m-0": spec.ordinals})
    said = leader_worker_sets.LeaderWorkerSet().describe_pod_creation_obstacle(
        leader_worker_sets.replica(leader.namespace, "m", "0"), objects
    )
    assert text in said and bool(said) == bool(text)
