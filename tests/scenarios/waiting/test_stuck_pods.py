"""Pods that would wait for good beside idle nodes, or be waited for in vain."""

import asyncio
import copy
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import levels
from scheduler.inputs.workloads.operators import jobsets
from tests.support import affinities, invariants, live, mock_clusters, owner_objects, scenarios, volumes
from tests.support.affinities import on_one_node
from tests.support.mock_clusters import Gang
from tests.support.scenarios import nodes_of
from tests.support.statuses import notes
from tests.support.volumes import storage
from tools.demo import jobset


@pytest.mark.parametrize("case", ["replaced", "restart", "driver returns", "prepared", "no controller"])
def test_a_pod_whose_driver_has_gone_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: str) -> None:
    kubelet = mock_clusters.MockCluster._kubelet

    def hold(cluster: mock_clusters.MockCluster, pod: dict[str, Any]) -> None:
        if pod["metadata"]["name"] != "train-1" or pod["metadata"].get("deletionTimestamp"):
            kubelet(cluster, pod)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("train", "bare" if case == "no controller" else "job", 2, 8))
        await asyncio.sleep(15)
        cluster.withdraw(invariants.seen(cluster)["train-1"].node)
        await asyncio.sleep(50)
        assert "train-1" in invariants.seen(cluster)
        if case == "restart":
            await cluster.restart()
        elif case == "driver returns":
            cluster.publish()
        elif case == "prepared":
            conditions = [{"type": "PodReadyToStartContainers", "status": "True"}]
            cluster.patch("pods", "train-1", {"status": {"conditions": conditions}}, "status")
        await asyncio.sleep(100)
        bound = {name for name, pod in invariants.seen(cluster).items() if pod.node}
        assert bound == {"train-0", "train-2" if case in ("replaced", "restart") else "train-1"}

    monkeypatch.setattr(mock_clusters.MockCluster, "_kubelet", hold)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3", bind_s=60)


@pytest.mark.parametrize(
    ("reason", "words"),
    [
        ("CreateContainerConfigError", 'configmap "settings" not found'),
        ("ImagePullBackOff", "image typo can't be pulled"),
    ],
)
def test_a_pod_that_can_not_start_is_named_and_its_like_evict_nobody(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, reason: str, words: str
) -> None:
    kubelet, broken = mock_clusters.MockCluster._kubelet, True
    waiting = {"reason": reason, "message": 'configmap "settings" not found'}

    def stall(cluster: mock_clusters.MockCluster, pod: dict[str, Any]) -> None:
        name = pod["metadata"]["name"]
        if not (broken and name.startswith("web")):
            kubelet(cluster, pod)
        elif pod["spec"].get("nodeName") and "containerStatuses" not in pod["status"]:
            containers = [{"name": "main", "image": "typo", "state": {"waiting": waiting}}]
            cluster.patch("pods", name, {"status": {"containerStatuses": containers}}, "status")

    def said(cluster: mock_clusters.MockCluster, pod: str) -> str:
        return " ".join(event["message"] for event in cluster.of("events") if event["involvedObject"]["name"] == pod)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        nonlocal broken
        cluster.submit(Gang("low", "bare", 1, 8))
        made = cluster.create("configmaps", {"metadata": {"name": "web"}})
        owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "web", "uid": made["metadata"]["uid"]}
        for name in ("web-0", "web-1"):
            await asyncio.sleep(10)
            pod = live.pod(name, claim="gpus-8")
            pod["metadata"] |= {"labels": {"gang": "web"}, "ownerReferences": [owner | {"controller": True}]}
            pod["spec"]["priority"] = 1000
            cluster.create("pods", pod)
        await asyncio.sleep(60)
        assert scenarios.running(cluster) == {"low", "web"}
        assert f"1 pod is bound and can't start, web-0: {words}" in said(cluster, "web-0")
        assert "it will not preempt other workloads while pod web-0 can't start" in said(cluster, "web-1")
        broken = False
        cluster.control()
        await asyncio.sleep(60)
        assert all(nodes_of(cluster, "web")) and not cluster.pods("low")

    monkeypatch.setattr(mock_clusters.MockCluster, "_kubelet", stall)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def _member(owner: dict[str, Any], job: int, index: int) -> dict[str, Any]:
    """Return a pod of an exclusive Job; only the leader has the affinity."""
    pod, gang = owner_objects.jobset_member("a", index), "stays" if job else "train"
    pod["metadata"] |= {"name": f"train-a-{job}-{index}", "ownerReferences": [owner]}
    pod["metadata"]["labels"] |= {"gang": gang, jobsets.JOB_INDEX: str(job)}
    pod["spec"] = live.pod("", claim="gpus-4")["spec"]
    return pod if index else on_one_node(pod, gang)


@pytest.mark.parametrize(("jobs", "pause_s"), [(1, 3), (1, 60), (2, 3)])
@pytest.mark.parametrize("room", ["now", "later"])
def test_an_exclusive_job_moves_whole_from_a_domain_that_is_closed_to_its_next_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, room: str, jobs: int, pause_s: float
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await jobset.define(cluster.home.api)
        await cluster.restart()
        role = owner_objects.replicated("a", 2) | {"replicas": jobs}
        role["template"]["spec"]["template"]["spec"] = live.pod("", claim="gpus-4")["spec"]
        kind = {"apiVersion": jobsets.API, "kind": "JobSet"}
        metadata = {"name": "train", "annotations": {jobsets.EXCLUSIVE: levels.HOSTNAME}}
        made = cluster.create(owner_objects.JOBSETS, kind | {"metadata": metadata, "spec": {"replicatedJobs": [role]}})
        owner = kind | {"name": "train", "uid": made["metadata"]["uid"], "controller": True}
        members = [_member(owner, job, index) for index in range(2) for job in range(jobs)]
        for pod in members:
            await owner_objects.create_and_wait(cluster, pod)
        leader, follower, staying = members[0], members[jobs], cluster.pods("stays")
        assert len(staying) == 2 * (jobs - 1) and all(nodes_of(cluster, "stays"))
        [home] = set(nodes_of(cluster, "train"))
        if room == "later":
            cluster.submit(Gang("other", "bare", 1, 4))
        cluster.taint(home, mock_clusters.CORDONED, True)
        cluster.delete("pods", leader["metadata"]["name"])
        await asyncio.sleep(pause_s)
        await owner_objects.create_and_wait(cluster, leader, 10)
        if room == "later":  # the leader alone would fit
            assert sorted(nodes_of(cluster, "train")) == ["", home]
            cluster.end("other")
            await asyncio.sleep(45)
        [there] = nodes_of(cluster, "train")
        assert there not in ("", home)
        await owner_objects.create_and_wait(cluster, follower)
        assert nodes_of(cluster, "train") == [there, there] and cluster.pods("stays") == staying

    scenarios.run(tmp_path, monkeypatch, play, f"hgx-h100={jobs + 1}")


def test_a_gang_that_keeps_together_by_affinity_moves_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    create = mock_clusters.MockCluster.create

    def drawn(cluster: mock_clusters.MockCluster, storage: str, item: dict[str, Any]) -> dict[str, Any]:
        return create(cluster, storage, on_one_node(item, "train") if storage == "pods" else item)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("train", "job", 2, 4))
        await asyncio.sleep(10)
        [home] = set(nodes_of(cluster, "train"))
        cluster.taint(home, mock_clusters.CORDONED, True)
        cluster.delete("pods", "train-0")
        await asyncio.sleep(60)
        first, second = nodes_of(cluster, "train")
        assert first == second not in ("", home)

    monkeypatch.setattr(mock_clusters.MockCluster, "create", drawn)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(("count", "running"), [(3, 3), (5, 4)])
def test_the_first_lone_pod_goes_where_its_fellows_fit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int, running: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("busy", "job", 3, 2, level="node"))
        await asyncio.sleep(10)
        await cluster.home.stop()
        for number in range(count):
            cluster.create("pods", on_one_node(live.pod(f"near-{number}", claim="gpus-2"), "near"))
        await cluster.home.start(**cluster.settings)
        await asyncio.sleep(20)
        assert sum(map(bool, nodes_of(cluster, "near"))) == running

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(("replicas", "tied"), [(3, False), (2, True)])
def test_the_first_pod_of_a_statefulset_goes_where_those_fit_that_are_not_made_yet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, replicas: int, tied: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("busy", "job", 2, 2, level="node"))
        made = cluster.create("statefulsets.apps", {"metadata": {"name": "web"}, "spec": {"replicas": replicas}})
        owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": made["metadata"]["uid"]}
        await asyncio.sleep(10)
        [idle] = {node["metadata"]["name"] for node in cluster.of("nodes")} - set(nodes_of(cluster, "busy"))
        for number in range(replicas if tied else 0):
            claim = storage("PersistentVolumeClaim", f"data-web-{number}", status={"phase": "Bound"})
            claim["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
            there = {"matchExpressions": [{"key": levels.HOSTNAME, "operator": "In", "values": [idle]}]}
            spec = {"nodeAffinity": {"required": {"nodeSelectorTerms": [there]}}} if number else {}
            disk = storage("PersistentVolume", f"disk-{number}", spec=spec)
            await cluster.home.api.create(paths.of("v1", "persistentvolumes"), disk)
            claim["spec"] = {"volumeName": f"disk-{number}"}
            await cluster.home.api.create(paths.of("v1", "persistentvolumeclaims", "default"), claim)
        for number in range(replicas):
            await asyncio.sleep(10)
            pod = on_one_node(live.pod(f"web-{number}", claim="gpus-2"), "near")
            pod["metadata"]["ownerReferences"] = [owner | {"controller": True}]
            if tied:
                pod["spec"]["volumes"] = [{"name": "d", "persistentVolumeClaim": {"claimName": f"data-web-{number}"}}]
            cluster.create("pods", pod)
        await asyncio.sleep(10)
        assert nodes_of(cluster, "near") == [idle] * replicas

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("replicas", [0, 1])
def test_the_pod_of_a_statefulset_counts_as_ending_if_no_other_follows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, replicas: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        made = cluster.create("statefulsets.apps", {"metadata": {"name": "web"}, "spec": {"replicas": 1}})
        owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": made["metadata"]["uid"]}
        pod = live.pod("web-0", claim="gpus-8")
        pod["metadata"] |= {"labels": {"gang": "web"}, "ownerReferences": [owner | {"controller": True}]}
        cluster.create("pods", pod)
        await asyncio.sleep(10)
        cluster.delete("pods", "web-0")
        await asyncio.sleep(1)
        cluster.patch("statefulsets.apps", "web", {"spec": {"replicas": replicas}})
        await asyncio.sleep(1)
        cluster.submit(Gang("next", "job", 1, 8))
        await asyncio.sleep(10)
        assert ("held by terminating pods" in invariants.records(cluster)["job-next"][2]) is (replicas == 0)

    monkeypatch.setattr(mock_clusters, "END_S", 28.0)
    scenarios.run(tmp_path, monkeypatch, play)


def _of_set(cluster: mock_clusters.MockCluster, name: str, claim: str, nodes: list[str]) -> dict[str, Any]:
    """Make a StatefulSet, and return its pod, which may use only some nodes."""
    made = cluster.create("statefulsets.apps", {"metadata": {"name": name}, "spec": {"replicas": 1}})
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": name, "uid": made["metadata"]["uid"]}
    pod = on_one_node(live.pod(f"{name}-0", claim=claim), "near")
    pod["metadata"]["ownerReferences"] = [owner | {"controller": True}]
    pod["spec"]["nodeSelector"] = {name: "yes"}
    for node in nodes:
        cluster.patch("nodes", node, {"metadata": {"labels": {name: "yes"}}})
    return pod


@pytest.mark.parametrize("closed", [True, False])
def test_lone_pods_that_are_made_anew_meet_where_each_may_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, closed: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        home, other, last = sorted(node["metadata"]["name"] for node in cluster.of("nodes"))
        both = _of_set(cluster, "any", "gpus-2", [home, other, last]), _of_set(cluster, "picky", "gpus-4", [home, last])
        await asyncio.sleep(5)
        for pod in both:
            cluster.create("pods", copy.deepcopy(pod))
        await asyncio.sleep(10)
        assert nodes_of(cluster, "near") == [home, home]
        cluster.taint(home, mock_clusters.CORDONED, closed)
        for pod in both:
            cluster.delete("pods", pod["metadata"]["name"], grace_s=0)
        await asyncio.sleep(1)
        for pod in both:
            cluster.create("pods", copy.deepcopy(pod))
        await asyncio.sleep(30)
        assert nodes_of(cluster, "near") == [last if closed else home] * 2

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_a_successor_that_waits_stays_when_the_node_of_its_predecessor_goes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        home = min(node["metadata"]["name"] for node in cluster.of("nodes"))
        pod = _of_set(cluster, "web", "gpus-2", [home])
        cluster.create("pods", copy.deepcopy(pod))
        await asyncio.sleep(10)
        cluster.taint(home, mock_clusters.CORDONED, True)
        cluster.delete("pods", "web-0", grace_s=0)
        await asyncio.sleep(1)
        uid = cluster.create("pods", pod)["metadata"]["uid"]
        await asyncio.sleep(1)
        cluster.remove(home)
        await asyncio.sleep(60)
        assert [each["metadata"]["uid"] for each in cluster.pods("near")] == [uid]
        cluster.bring_back(home)
        await asyncio.sleep(60)
        assert nodes_of(cluster, "near") == [home]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("label", [levels.HOSTNAME, "topology.kubernetes.io/zone", "pool"])
def test_a_pod_whose_fellow_came_first_and_runs_far_from_its_volume_hears_what_helps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, label: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        names = sorted(node["metadata"]["name"] for node in cluster.of("nodes"))
        for number, name in enumerate(names):
            value = name if label == levels.HOSTNAME else f"part-{number}"
            cluster.patch("nodes", name, {"metadata": {"labels": {label: value}}})
        first, late = _of_set(cluster, "first", "gpus-2", names), _of_set(cluster, "late", "gpus-2", names)
        for pod in (first, late):
            pod["spec"]["affinity"]["podAffinity"][affinities.REQUIRED][0]["topologyKey"] = label
        await asyncio.sleep(5)
        cluster.create("pods", copy.deepcopy(first))
        await asyncio.sleep(10)
        [other] = set(names) - set(nodes_of(cluster, "near"))
        late["spec"] |= await volumes.volume(cluster.home, [], [other])
        cluster.create("pods", late)
        await asyncio.sleep(30)
        said = scenarios.last_event(cluster, "late-0")
        assert all(words in said for words in ("the nodes of its volume", "its podAffinity", "delete the running ones"))
        cluster.delete("pods", "first-0", grace_s=0)
        await asyncio.sleep(1)
        cluster.create("pods", first)
        await asyncio.sleep(60)
        assert nodes_of(cluster, "near") == [other, other]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("first", ["plain", "disk"])
@pytest.mark.parametrize("then", ["room", "a node comes", "no node comes"])
def test_a_pod_without_a_volume_keeps_to_the_zone_of_its_fellow_with_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first: str, then: str
) -> None:
    """Their node is deleted, and each StatefulSet makes its pod again in its own time."""
    zone = "topology.kubernetes.io/zone"

    async def play(cluster: mock_clusters.MockCluster) -> None:
        other, spare, home = names = sorted(node["metadata"]["name"] for node in cluster.of("nodes"))
        own = {"metadata": {"labels": {zone: "c", "shelf": "a"}}}
        for name in names:
            cluster.patch("nodes", name, own if name == home else {"metadata": {"labels": {zone: "b"}}})
        both = {name: _of_set(cluster, name, "gpus-2", names) for name in ("disk", "plain")}
        both["disk"]["spec"] |= await volumes.volume(cluster.home, [], [home])
        for pod in both.values():
            pod["spec"]["affinity"]["podAffinity"][affinities.REQUIRED][0]["topologyKey"] = zone
            await asyncio.sleep(5)
            cluster.create("pods", copy.deepcopy(pod))
        await asyncio.sleep(10)
        assert nodes_of(cluster, "near") == [home, home]
        if then == "room":
            cluster.patch("nodes", spare, own)
        cluster.delete("nodes", home)
        await asyncio.sleep(45)
        for name in both:
            cluster.delete("pods", f"{name}-0", grace_s=0)
        for name in sorted(both, key=lambda name: name != first):
            await asyncio.sleep(1)
            cluster.create("pods", copy.deepcopy(both[name]))
        await asyncio.sleep(120)
        if then != "room":
            assert nodes_of(cluster, "near") == ["", ""]
            assert any("the volume of pod disk-0" in note for note in await notes(cluster.home, "plain-0"))
        if then == "a node comes":
            cluster.patch("nodes", spare, own)
        await asyncio.sleep(600 if then == "no node comes" else 40)
        where = sorted(nodes_of(cluster, "near"))
        assert where in ([["", other], ["", spare]] if then == "no node comes" else [[spare, spare]])

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_a_pod_that_only_an_ending_one_ties_is_told_to_wait(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        old = on_one_node(live.pod("near-0", claim="gpus-2"), "near")
        old["metadata"]["finalizers"] = ["example.com/slow"]
        cluster.create("pods", old)
        await asyncio.sleep(5)
        [node] = nodes_of(cluster, "near")
        cluster.patch("nodes", node, {"spec": {"unschedulable": True}})
        cluster.delete("pods", "near-0", grace_s=live.LONG_S)
        await asyncio.sleep(1)
        cluster.create("pods", on_one_node(live.pod("near-1", claim="gpus-2"), "near"))
        await asyncio.sleep(5)
        said = scenarios.last_event(cluster, "near-1")
        assert "are terminating" in said
        assert "delete the running ones" not in said

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_pod_that_gets_no_sandbox_is_named_until_it_has_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The slices of a driver that is down may stay, so nothing else shows that the pod can't start."""
    kubelet = mock_clusters.MockCluster._kubelet

    def hold(cluster: mock_clusters.MockCluster, pod: dict[str, Any]) -> None:
        if pod["metadata"]["name"] != "train-1":
            kubelet(cluster, pod)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        async def reported(status: str, seconds: float) -> str:
            conditions = [{"type": "PodReadyToStartContainers", "status": status}]
            cluster.patch("pods", "train-1", {"status": {"conditions": conditions}}, "status")
            await asyncio.sleep(seconds)
            return invariants.records(cluster)["job-train"][2]

        cluster.submit(Gang("train", "job", 2, 8))
        await asyncio.sleep(15)
        node = invariants.seen(cluster)["train-1"].node
        assert not await reported("False", 80)
        assert f"not started after 120 s (train-1 on {node}" in await reported("False", 500)
        assert invariants.seen(cluster)["train-1"].node == node
        assert not await reported("True", 5)

    monkeypatch.setattr(mock_clusters.MockCluster, "_kubelet", hold)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")
