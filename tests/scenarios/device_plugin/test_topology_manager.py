"""Kubelets that reject a pod unless its GPUs fit into as few NUMA nodes as possible."""

import asyncio
import copy

import pytest

from scheduler.inputs.cluster import topology_managers as policies
from tests.support import live, scenarios, topology_managers
from tests.support.mock_clusters import GPU, Gang

pytestmark = pytest.mark.slow


def run(tmp_path, monkeypatch, play, nodes, **settings):
    scenarios.run(tmp_path, monkeypatch, play, f"hgx-h100={nodes}@device-plugin", **settings)


def job(name, gpus, size=1, **more):
    return Gang(name, "job", size, gpus, resource=GPU, **more)


async def fill(cluster, node, prefix="small", **more):
    """Start eight jobs of one GPU on a node. The first four are on its first NUMA node."""
    for number in range(8):
        cluster.submit(job(f"{prefix}{number}", 1, node=node, **more))
        await asyncio.sleep(2)


async def end(cluster, numbers, prefix="small", pause_s=10):
    for number in numbers:
        cluster.end(f"{prefix}{number}")
    await asyncio.sleep(pause_s)


async def split(cluster, node, prefix="small", **more):
    """Leave two GPUs free on each NUMA node of a node."""
    await fill(cluster, node, prefix, **more)
    await end(cluster, (1, 3, 5, 7), prefix)


def is_running(cluster, gang):
    return any(pod["status"]["phase"] == "Running" for pod in cluster.pods(gang))


@pytest.mark.parametrize("policy", ["restricted", "single-numa-node"])
def test_with_published_zones_no_pod_is_rejected(tmp_path, monkeypatch, policy):
    async def play(cluster):
        kubelets, first = topology_managers.Kubelets(cluster, policy), scenarios.nodes(cluster)[0]
        await kubelets.export()
        await split(cluster, first)
        for name in "abc":
            cluster.submit(job(name, 4))
        await asyncio.sleep(70)
        cluster.submit(job("two", 2))
        await asyncio.sleep(10)
        assert all(is_running(cluster, name) for name in "abc") and not kubelets.rejected
        assert scenarios.nodes_of(cluster, "two") == [first]

    run(tmp_path, monkeypatch, play, 4)


def test_in_a_full_cluster_a_pod_waits_until_the_published_zones_admit_it(tmp_path, monkeypatch):
    async def play(cluster):
        kubelets, [node] = topology_managers.Kubelets(cluster), scenarios.nodes(cluster)
        await kubelets.export()
        await fill(cluster, node)
        cluster.submit(job("large", 4))
        await end(cluster, (1, 3, 5, 7), pause_s=200)
        assert "Topology Manager" in scenarios.message(cluster, "job-large")
        await end(cluster, (0,), pause_s=200)
        assert not is_running(cluster, "large")
        await end(cluster, (2,), pause_s=90)
        assert is_running(cluster, "large") and not kubelets.rejected

    run(tmp_path, monkeypatch, play, 1)


def test_a_dead_exporter_only_delays_a_pod(tmp_path, monkeypatch):
    async def play(cluster):
        kubelets, [node] = topology_managers.Kubelets(cluster), scenarios.nodes(cluster)
        await kubelets.export()
        kubelets.exporter.cancel()
        await fill(cluster, node)
        await end(cluster, range(4))
        cluster.submit(job("large", 4))
        await asyncio.sleep(120)
        assert is_running(cluster, "large")

    run(tmp_path, monkeypatch, play, 1)


@pytest.mark.regression
@pytest.mark.parametrize("listed", [(4, 3), (4, 4)], ids=["before the exporter started", "afterwards"])
def test_a_failed_gpu_is_not_counted_as_free(tmp_path, monkeypatch, listed):
    async def play(cluster):
        kubelets, [first, second] = topology_managers.Kubelets(cluster), scenarios.nodes(cluster)
        kubelets.of[first].listed, kubelets.of[second].listed = listed, (3, 4)
        await kubelets.export()
        cluster.submit(job("three", 3, node=first))
        cluster.submit(job("one", 1, node=second))
        await asyncio.sleep(70)
        for node, zone in ((first, 1), (second, 0)):  # Both nodes have a fault, so that packing prefers the first.
            kubelets.of[node].failed = (zone,)
            cluster.advertise(node, 7)
        await asyncio.sleep(10)
        cluster.submit(job("later", 4))
        await asyncio.sleep(120)
        assert is_running(cluster, "later") and not kubelets.rejected

    run(tmp_path, monkeypatch, play, 2)


@pytest.mark.regression
@pytest.mark.parametrize("listed", [(0, 0), (4, 3)], ids=["before the device plugin", "before a repair"])
def test_a_rejection_protects_nodes_whose_exporter_started_too_early(tmp_path, monkeypatch, listed):
    async def play(cluster):
        kubelets, [first, second, *_] = topology_managers.Kubelets(cluster), scenarios.nodes(cluster)
        for kubelet in kubelets.of.values():
            kubelet.listed = listed
        await kubelets.export()
        await split(cluster, first)
        await split(cluster, second, "other")
        for name, gpus in (("a", 4), ("b", 4), ("whole", 8)):
            cluster.submit(job(name, gpus))
            await asyncio.sleep(30)
        assert kubelets.rejected == ["a"] and all(is_running(cluster, name) for name in ("a", "b", "whole"))

    run(tmp_path, monkeypatch, play, 4)


def test_the_pods_of_a_gang_must_be_aligned_together(tmp_path, monkeypatch):
    async def play(cluster):
        kubelets, [first, _] = topology_managers.Kubelets(cluster), scenarios.nodes(cluster)
        await kubelets.export()
        await fill(cluster, first)
        await end(cluster, (1, 2, 3, 5, 6, 7), pause_s=70)
        cluster.submit(job("gang", 2, size=3))
        await asyncio.sleep(30)
        assert scenarios.count_running(cluster, "gang") == 3 and not kubelets.rejected

    run(tmp_path, monkeypatch, play, 2)


def test_containers_are_aligned_one_by_one(tmp_path, monkeypatch):
    async def play(cluster):
        kubelets = topology_managers.Kubelets(cluster, "single-numa-node")
        await kubelets.export()
        cluster.submit(job("whole", 8))
        pod = live.on_plugin(live.pod("halves"), 4)
        pod["metadata"]["labels"] = {"gang": "halves"}
        pod["spec"]["containers"].append(copy.deepcopy(pod["spec"]["containers"][0]) | {"name": "second"})
        cluster.create("pods", pod)
        await asyncio.sleep(30)
        assert scenarios.running(cluster) == {"halves"} and not kubelets.rejected

    run(tmp_path, monkeypatch, play, 1)


@pytest.mark.parametrize("new_leader", [False, True])
def test_one_rejection_protects_later_pods_on_all_such_nodes(tmp_path, monkeypatch, new_leader):
    async def play(cluster):
        kubelets, [first, second, *_] = topology_managers.Kubelets(cluster), scenarios.nodes(cluster)
        await split(cluster, first)
        await split(cluster, second, "other")
        cluster.submit(job("a", 4))
        await asyncio.sleep(30)
        assert kubelets.rejected == ["a"]
        assert any(scenarios.last_event(cluster, node, "TopologyManagerRejected") for node in (first, second))
        cluster.end("a")
        await asyncio.sleep(10)
        if new_leader:
            await cluster.restart()
        for name, pause_s in (("b", 0), ("c", 0), ("d", policies.EVIDENCE_S)):
            await asyncio.sleep(pause_s)
            cluster.submit(job(name, 4))
        cluster.submit(job("one", 1, node=first))
        await asyncio.sleep(30)
        assert all(is_running(cluster, name) for name in ("b", "c", "d", "one")) and kubelets.rejected == ["a"]

    monkeypatch.setattr(policies, "CAUTION_S", 120.0)
    monkeypatch.setattr(policies, "EVIDENCE_S", 240.0)
    run(tmp_path, monkeypatch, play, 4)


@pytest.mark.regression
def test_a_burst_loses_one_pod(tmp_path, monkeypatch):
    async def play(cluster):
        kubelets = topology_managers.Kubelets(cluster)
        await split(cluster, scenarios.nodes(cluster)[0])
        for name in "abc":
            cluster.submit(job(name, 4))
            await asyncio.sleep(1)
        await asyncio.sleep(60)
        assert all(is_running(cluster, name) for name in "abc") and kubelets.rejected == ["a"]

    run(tmp_path, monkeypatch, play, 4)


def test_a_node_that_has_rejected_a_pod_gets_it_again_only_after_a_change(tmp_path, monkeypatch):
    async def play(cluster):
        kubelets, [node] = topology_managers.Kubelets(cluster), scenarios.nodes(cluster)
        await split(cluster, node)
        cluster.submit(job("large", 4))
        await asyncio.sleep(policies.CAUTION_S + 200)
        assert kubelets.rejected == ["large"], "nothing has changed on the node"
        await end(cluster, (0, 2), pause_s=30)
        assert is_running(cluster, "large")

    monkeypatch.setattr(policies, "CAUTION_S", 120.0)
    run(tmp_path, monkeypatch, play, 1)


def test_a_pod_that_the_kubelet_would_admit_waits_for_a_limited_time(tmp_path, monkeypatch):
    async def play(cluster):
        kubelets, [node] = topology_managers.Kubelets(cluster), scenarios.nodes(cluster)
        await split(cluster, node)
        cluster.submit(job("large", 4))
        await asyncio.sleep(20)
        await end(cluster, (0, 2), pause_s=30)
        assert not is_running(cluster, "large"), "the two other pods could be on either NUMA node"
        await asyncio.sleep(policies.CAUTION_S)
        assert is_running(cluster, "large") and kubelets.rejected == ["large"]

    monkeypatch.setattr(policies, "CAUTION_S", 120.0)
    run(tmp_path, monkeypatch, play, 1)


@pytest.mark.parametrize("is_full", [False, True])
def test_a_preemptor_gets_aligned_gpus(tmp_path, monkeypatch, is_full):
    async def play(cluster):
        kubelets, [node] = topology_managers.Kubelets(cluster), scenarios.nodes(cluster)
        await kubelets.export()
        for number in range(8):
            cluster.submit(job(f"small{number}", 1, node=node, priority=number % 2))
            await asyncio.sleep(2)
        await end(cluster, () if is_full else (0, 2, 4, 6), pause_s=70)
        cluster.submit(job("urgent", 4, priority=100))
        await asyncio.sleep(400)
        assert is_running(cluster, "urgent") and not kubelets.rejected

    run(tmp_path, monkeypatch, play, 1)


def test_an_owner_reclaims_aligned_gpus_in_a_full_cluster(tmp_path, monkeypatch):
    async def play(cluster):
        kubelets, [node] = topology_managers.Kubelets(cluster), scenarios.nodes(cluster)
        for name, nominal in (("owner", 8), ("guest", 0)):
            spec = {"quotas": [{"nominal": nominal}], "namespaces": ["default"]}
            cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
        await kubelets.export()
        for number in range(8):
            cluster.submit(job(f"small{number}", 1, node=node, tenant="guest", priority=number % 2))
            await asyncio.sleep(2)
        await asyncio.sleep(70)
        assert len(scenarios.running(cluster)) == 8
        cluster.submit(job("owed", 4, tenant="owner"))
        await asyncio.sleep(400)
        assert is_running(cluster, "owed") and not kubelets.rejected

    run(tmp_path, monkeypatch, play, 1)
