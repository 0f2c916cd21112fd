"""No pod of a gang starts while victims keep another one off its node, though its devices are free."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import levels
from scheduler.inputs.workloads import well_known
from tests.support import live, mock_clusters, scenarios
from tests.support.scenarios import in_racks_of_two, make_owned_pod, message, running_pods
from tests.testbed.embedded import controllers

RACK = "muster.dev/rack"


def apart(*gangs: str, over: str = levels.HOSTNAME) -> dict[str, Any]:
    selector = {"matchExpressions": [{"key": "gang", "operator": "In", "values": list(gangs)}]}
    terms = [{"labelSelector": selector, "topologyKey": over}]
    return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}


def cpus(count: int) -> dict[str, Any]:
    return {"containers": [{"name": "main", "image": "test", "resources": {"requests": {"cpu": str(count)}}}]}


@pytest.mark.parametrize(
    ("nodes", "victim", "own"),
    [
        (2, {}, apart("old", "web")),
        (2, apart("web"), apart("web")),
        (2, cpus(150), cpus(150)),
        (4, {}, apart("old", "web", over=RACK)),
        (4, apart("web", over=RACK), apart("web", over=RACK)),
    ],
)
def test_a_gang_starts_whole_when_its_victim_has_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, nodes: int, victim: dict[str, Any], own: dict[str, Any]
) -> None:
    """In racks, the gang can't have the node of its victim."""
    monkeypatch.setattr(mock_clusters, "END_S", 25.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await in_racks_of_two(cluster)
        for name, spec in (("gap-a", {}), ("old-a", victim)):
            make_owned_pod(cluster, name, 1, 1, spec)
            await asyncio.sleep(5)
        cluster.delete("pods", "gap-a", 0)  # the gang gets this GPU, and none of its victim
        await asyncio.sleep(5)
        cluster.taint(cluster.pods("old")[0]["spec"]["nodeName"], mock_clusters.SERVICE, nodes > 2)
        for name in "ab":
            make_owned_pod(cluster, name, 2, 1, own | {"priority": 100})
        await asyncio.sleep(20)
        assert cluster.pods("old")[0]["metadata"]["deletionTimestamp"]
        assert all(pod["spec"]["schedulingGates"] for pod in cluster.pods("web"))
        assert (
            message(cluster, "gang-web")
            == "waiting: its pods can run on their nodes when the following have terminated: pod old-a"
        )
        await asyncio.sleep(10)
        assert running_pods(cluster) == {"a", "b"}

    scenarios.run(tmp_path, monkeypatch, play, f"hgx-h100={nodes}")


def test_a_victim_that_hangs_keeps_a_gang_off_its_node_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 9000.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        spare = min(node["metadata"]["name"] for node in cluster.of("nodes"))
        cluster.taint(spare, mock_clusters.SERVICE, True)
        await asyncio.sleep(5)
        make_owned_pod(cluster, "old-a", 1, 1, {})
        await asyncio.sleep(10)
        for name in "ab":
            make_owned_pod(cluster, name, 2, 1, apart("old", "web") | {"priority": 100})
        await asyncio.sleep(1800)
        assert all(pod["spec"]["schedulingGates"] for pod in cluster.pods("web"))
        assert "podAntiAffinity" in message(cluster, "gang-web")
        cluster.taint(spare, mock_clusters.SERVICE, False)
        await asyncio.sleep(15)
        assert running_pods(cluster) == {"a", "b"}
        assert cluster.pods("old")[0]["spec"]["nodeName"] not in {
            pod["spec"]["nodeName"] for pod in cluster.pods("web")
        }

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_a_victim_that_has_nothing_of_a_pod_is_not_waited_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 3500.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        make_owned_pod(cluster, "keep-a", 1, 4, {"priority": 200})
        make_owned_pod(cluster, "old-a", 1, 4, {"terminationGracePeriodSeconds": 3600})
        await asyncio.sleep(10)
        make_owned_pod(cluster, "a", 1, 4, {"priority": 100})
        await asyncio.sleep(30)
        cluster.delete("pods", "keep-a", 0)
        await asyncio.sleep(30)
        assert running_pods(cluster) == {"a"}

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_gang_waits_for_the_pod_slot_of_its_victim(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 25.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.patch(
            "nodes", cluster.of("nodes")[0]["metadata"]["name"], {"status": {"allocatable": {"pods": "2"}}}, "status"
        )
        for name in ("gap-a", "old-a"):
            make_owned_pod(cluster, name, 1, 2, {})
            await asyncio.sleep(5)
        cluster.delete("pods", "gap-a", 0)
        await asyncio.sleep(5)
        for name in "ab":
            make_owned_pod(cluster, name, 2, 1, {"priority": 100})
        await asyncio.sleep(20)
        assert message(cluster, "gang-web").startswith("waiting: its pods can run on their nodes when")
        await asyncio.sleep(10)
        assert running_pods(cluster) == {"a", "b"}

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("case", ["spare", "no spare", "victim is due", "rival"])
def test_a_gang_leaves_slow_victims_of_kube_scheduler_only_for_a_node_with_capacity(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: str
) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 95.0 if case == "victim is due" else 5.0)
    spare = case == "spare"
    bind = controllers.Controllers._bind
    full, _, new = (f"sim-b00-r00-n0{number}" for number in range(3))
    monkeypatch.setattr(
        controllers.Controllers,
        "_bind",
        lambda self, pod: "Insufficient cpu" if controllers.pinned(pod) == full else bind(self, pod),
    )

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.taint(new, mock_clusters.SERVICE, True)
        cluster.create(
            "pods", {"metadata": {"name": "slow", "labels": {"gang": ""}}, "spec": cpus(150) | {"nodeName": full}}
        )
        await asyncio.sleep(5)
        for name in "ab":
            make_owned_pod(cluster, name, 2, 8, cpus(100) | {"priority": 100})
        await asyncio.sleep(2)
        [unbound] = {"a", "b"} - running_pods(cluster)
        cluster.patch("pods", unbound, {"status": {"nominatedNodeName": full}}, "status")
        cluster.taint(new, mock_clusters.SERVICE, case == "no spare")
        if case == "victim is due":
            cluster.delete("pods", "slow", 95)
        for name in ("big-0", "big-1") if case == "rival" else ():
            make_owned_pod(cluster, name, 2, 8, {"priority": 200, "preemptionPolicy": "Never"})
        await asyncio.sleep(30)
        assert len(running_pods(cluster) - {"slow"}) == 1
        await asyncio.sleep(60)
        assert sum("deletionTimestamp" not in pod["metadata"] for pod in cluster.pods("web")) == (0 if spare else 2)
        if spare:
            for name in "cd":
                make_owned_pod(cluster, name, 2, 8, cpus(100) | {"priority": 100})
            await asyncio.sleep(5)
            assert running_pods(cluster) >= {"c", "d"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize("size", [0, 2], ids=["lone replicas", "gang"])
@pytest.mark.parametrize("ends", [False, True])
def test_a_rollout_reads_of_max_unavailable_only_while_no_old_pod_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int, ends: bool
) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 500.0)

    def replica(cluster: mock_clusters.MockCluster, name: str, revision: str) -> None:
        uid = cluster.store.get("configmaps", "default", revision)["metadata"]["uid"]  # or the pod would be collected
        pod = live.pod(name, "web" if size else "", size, "gpus-1")
        owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": f"web-{revision}", "uid": uid}
        labels = {"gang": "web", well_known.TEMPLATE_HASH: revision}
        pod["metadata"] |= {"labels": labels, "ownerReferences": [owner | {"controller": True}]}
        pod["spec"] |= apart("web") | {"terminationGracePeriodSeconds": 600}
        cluster.create("pods", pod)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        for revision in ("old", "new"):
            cluster.create("configmaps", {"metadata": {"name": revision}})
        for name in "ab":
            replica(cluster, name, "old")
        await asyncio.sleep(10)
        if ends:
            cluster.delete("pods", "a")
        for name in "cd":
            replica(cluster, name, "new")
        await asyncio.sleep(90)
        said = " ".join(event["message"] for event in cluster.of("events") if event["reason"] == "GangWaiting")
        assert ("maxUnavailable" in said, "terminating" in said) == (not ends, ends), said

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_preemptor_does_not_exchange_its_devices_for_others_of_the_same_victim(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 25.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        for name, gpus, priority in (("old-a", 8, 50), ("low-a", 1, 10), ("a", 1, 100)):
            make_owned_pod(cluster, name, 1, gpus, {"priority": priority})
            await asyncio.sleep(5)
        placed_gangs = cluster.home.scheduler.loop.machine.placed_gangs
        planned = {each.gang.name: each.placement for each in placed_gangs}
        assert len(planned) == 2
        await asyncio.sleep(15)
        assert {each.gang.name: each.placement for each in placed_gangs} == planned
        await asyncio.sleep(10)
        assert running_pods(cluster) == {"a", "low-a"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


def test_a_preemptor_keeps_its_devices_if_the_free_ones_would_go_to_another_gang(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 60.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        make_owned_pod(cluster, "old-a", 1, 8, {"terminationGracePeriodSeconds": 90})
        make_owned_pod(cluster, "keep-a", 1, 8, {"priority": 200})
        await asyncio.sleep(5)
        for prefix, spec in (("", {"priority": 100}), ("top-", {"priority": 150, "preemptionPolicy": "Never"})):
            for name in "ab":
                make_owned_pod(cluster, prefix + name, 2, 8, spec)
            await asyncio.sleep(5)
        cluster.delete("pods", "keep-a", 0)
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"a", "b"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")
