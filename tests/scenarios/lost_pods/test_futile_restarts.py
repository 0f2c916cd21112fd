"""A gang that has lost a pod is not evicted for a place that it could not use, or does not need."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common.apiserver import errors, paths
from scheduler.controller.writer import claim_writer
from scheduler.core.model import levels
from scheduler.inputs.workloads import plans
from tests.support import disruption_budgets, mock_clusters, scenarios
from tests.support.affinities import APART
from tests.support.disruption_budgets import BUDGETS
from tests.support.scenarios import in_racks_of_two, make_owned_pod, message, node_of, running_pods, zones
from tests.support.volumes import disk

ONE_PER_NODE = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [APART]}}}


@pytest.mark.parametrize("ends_s", [40, 400])
def test_a_successor_waits_for_the_pod_beside_which_it_may_not_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ends_s: float
) -> None:
    """The longer time is past the pod's grace period."""
    monkeypatch.setattr(mock_clusters, "END_S", ends_s)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        for name in "abc":
            make_owned_pod(cluster, name, 3, 1, ONE_PER_NODE)
        await asyncio.sleep(10)
        cluster.delete("pods", "a")
        make_owned_pod(cluster, "next", 3, 1, ONE_PER_NODE)
        await asyncio.sleep(ends_s - 5)
        assert running_pods(cluster) == {"b", "c"}
        await asyncio.sleep(15)
        assert running_pods(cluster) == {"next", "b", "c"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize("cordoned", [False, True])
def test_a_gang_moves_to_a_free_rack_only_if_the_node_of_its_ending_pod_is_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cordoned: bool
) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 25.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await in_racks_of_two(cluster)
        for name in "ab":
            make_owned_pod(cluster, name, 2, 1, ONE_PER_NODE, required_level="rack")
        await asyncio.sleep(10)
        cluster.taint(node_of(cluster, "a"), mock_clusters.CORDONED, cordoned)
        cluster.delete("pods", "a")
        make_owned_pod(cluster, "next", 2, 1, ONE_PER_NODE, required_level="rack")
        await asyncio.sleep(15)
        assert running_pods(cluster) == (set() if cordoned else {"b"})

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize("places", ["a", "ac"])
def test_a_running_pod_frees_capacity_only_if_its_volume_can_be_used_elsewhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, places: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        *_, spare = await zones(cluster, "aac")
        cluster.taint(spare, mock_clusters.CORDONED, True)
        disks = await disk(cluster, "first", "a"), await disk(cluster, "second", *places)
        for name, own in zip(("a", "b"), disks, strict=True):
            make_owned_pod(cluster, name, 2, 8, own)
        await asyncio.sleep(10)
        cluster.taint(spare, mock_clusters.CORDONED, False)
        cluster.taint(node_of(cluster, "a"), mock_clusters.CORDONED, True)
        cluster.delete("pods", "a", 0)
        make_owned_pod(cluster, "next", 2, 8, disks[0])
        await asyncio.sleep(30)
        assert running_pods(cluster) == ({"b"} if places == "a" else set())

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_nobody_is_evicted_for_a_successor_whose_node_is_about_to_be_free(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 25.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        important = ONE_PER_NODE | {"priority": 100}
        for name in "ab":
            make_owned_pod(cluster, name, 2, 1, important)
        make_owned_pod(cluster, "low-0", 1, 8, {})
        await asyncio.sleep(10)
        cluster.delete("pods", "a")
        make_owned_pod(cluster, "next", 2, 1, important)
        await asyncio.sleep(100)
        assert running_pods(cluster) == {"next", "b", "low-0"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_one_of_two_gangs_with_volumes_leaves_for_the_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await zones(cluster, "aaaa")
        disks = {name: await disk(cluster, name, "a") for name in ("x-0", "x-1", "y-0", "y-1")}
        for name, own in disks.items():
            make_owned_pod(cluster, name, 2, 8, own)
            await asyncio.sleep(5)
        for name in ("x-1", "y-1"):
            cluster.taint(node_of(cluster, name), mock_clusters.CORDONED, True)
            cluster.delete("pods", name, 0)
            make_owned_pod(cluster, f"{name[0]}-next", 2, 8, disks[name])
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"x-0", "x-next"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_a_volume_that_goes_with_its_pod_anchors_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    asked = {"storageClassName": "local", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}}
    scratch = {"volumes": [{"name": "tmp", "ephemeral": {"volumeClaimTemplate": {"spec": asked}}}]}

    async def play(cluster: mock_clusters.MockCluster) -> None:
        async def with_scratch(name: str, node: str) -> None:
            make_owned_pod(cluster, name, 2, 8, scratch, required_level="rack")
            await disk(cluster, f"{name}-tmp", node, key=levels.HOSTNAME)
            uid = cluster.store.get("pods", "default", name)["metadata"]["uid"]
            owner = {"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid, "controller": True}
            cluster.patch("persistentvolumeclaims", f"{name}-tmp", {"metadata": {"ownerReferences": [owner]}})

        await in_racks_of_two(cluster)
        first, second, third, _ = sorted(node["metadata"]["name"] for node in cluster.of("nodes"))
        await with_scratch("a", first)
        await with_scratch("b", second)
        await asyncio.sleep(10)
        assert running_pods(cluster) == {"a", "b"}
        cluster.taint(first, mock_clusters.CORDONED, True)
        cluster.delete("pods", "a", 0)
        await with_scratch("next", third)
        await asyncio.sleep(30)
        assert "b" not in running_pods(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_a_gang_stays_while_its_budget_forbids_the_move(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        definitions = paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions")
        await cluster.home.api.create(definitions, disruption_budgets.DEFINITION)
        await cluster.restart()
        await in_racks_of_two(cluster)
        for name in "ab":
            make_owned_pod(cluster, name, 2, 8, {}, required_level="rack")
        spec = {"maxUnavailable": 1, "selector": {"matchLabels": {"gang": "web"}}}
        cluster.create(BUDGETS, {"metadata": {"name": "guard"}, "spec": spec})
        await asyncio.sleep(10)
        cluster.taint(node_of(cluster, "a"), mock_clusters.CORDONED, True)
        cluster.delete("pods", "a", 0)
        make_owned_pod(cluster, "next", 2, 8, {}, required_level="rack")
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"b"}
        assert "PodDisruptionBudget guard protects its other pods" in message(cluster, "gang-web")
        cluster.delete(BUDGETS, "guard")
        await asyncio.sleep(40)
        assert "b" not in running_pods(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_a_further_pod_reads_which_rule_closes_the_nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for name in "abc":
            make_owned_pod(cluster, name, 2, 1, ONE_PER_NODE)
            await asyncio.sleep(10)
        assert "its podAntiAffinity allows only one of its pods for each value of kubernetes.io/hostname" in message(
            cluster, "gang-web"
        )

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_pod_that_was_bound_before_its_plan_failed_stays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both pods have missed the gate. One is bound as soon as its claim is written, and the other one is deleted then."""
    allocate_all = claim_writer.ClaimWriter.allocate_all

    async def play(cluster: mock_clusters.MockCluster) -> None:
        async def fail_once(writer: claim_writer.ClaimWriter, plan: plans.Plan, _: object) -> None:
            monkeypatch.setattr(claim_writer.ClaimWriter, "allocate_all", allocate_all)
            [planned] = (pod for pod in plan.pods if pod.name == "b")
            await allocate_all(writer, plan, [planned])
            binding = {"target": {"kind": "Node", "name": planned.node}}
            if not node_of(cluster, "b"):
                cluster.server.objects.bind(cluster.target("pods", "b", "binding"), binding, "kube-scheduler")
            cluster.delete("pods", "a", 0)
            make_owned_pod(cluster, "next", 2, 2, {})
            await asyncio.sleep(1)
            raise errors.ApiError(404, "NotFound", "the claim was deleted")

        cluster.own_devices()
        monkeypatch.setattr(claim_writer.ClaimWriter, "allocate_all", fail_once)
        await asyncio.sleep(5)
        for name in "ab":
            make_owned_pod(cluster, name, 2, 2, {"schedulingGates": []})
        await asyncio.sleep(60)
        assert "GangRolledBack" in {event["reason"] for event in cluster.of("events")}
        assert running_pods(cluster) == {"next", "b"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
