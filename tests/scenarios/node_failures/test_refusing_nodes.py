"""A node that has refused pods keeps their gang waiting only for a while."""

import asyncio

import pytest

from tests.support import live, mock_clusters
from tests.support.scenarios import count_running, delay_deletion, run_preempting


def _reject(cluster, pod):
    cluster.patch("pods", pod["metadata"]["name"], {"status": {"phase": "Failed", "reason": "OutOfcpu"}}, "status")


@pytest.mark.parametrize("size", [1, 2])
def test_a_refusal_counts_although_the_pod_is_deleted_at_once(size, tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("job", "job", size, 8))
        await asyncio.sleep(5)
        refused = cluster.pods("job")[0]
        _reject(cluster, refused)
        cluster.delete("pods", refused["metadata"]["name"], 0)
        await asyncio.sleep(20)
        assert count_running(cluster, "job") == size
        assert refused["spec"]["nodeName"] not in [pod["spec"]["nodeName"] for pod in cluster.pods("job")]

    run_preempting(tmp_path, monkeypatch, 3, play)


@pytest.mark.parametrize(("rejected", "nodes", "within_s"), [(1, 1, 70), (4, 1, 70), (4, 2, 20)])
def test_pods_that_a_kubelet_refuses_may_share_a_node_again(rejected, nodes, within_s, tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("job", "job", 4, 2))
        await asyncio.sleep(5)
        for pod in cluster.pods("job")[:rejected]:
            _reject(cluster, pod)
            await asyncio.sleep(0.5)
        await asyncio.sleep(within_s)
        assert count_running(cluster, "job") == 4

    run_preempting(tmp_path, monkeypatch, nodes, play)


def test_unbound_pods_that_need_one_node_get_another(tmp_path, monkeypatch):
    async def play(cluster):
        with monkeypatch.context() as patched:
            patched.setattr(cluster.server.controllers, "_bind", lambda _: "")
            cluster.settings["bind_s"] = 20.0
            await cluster.restart()
            cluster.submit(mock_clusters.Gang("job", "job", 2, 4, level="node"))
            await cluster.home.refuse("job-0")
            await asyncio.sleep(25)
        cluster.submit(mock_clusters.Gang("other", "bare", 1, 1))
        await asyncio.sleep(15)
        assert (count_running(cluster, "job"), cluster.made["job"]) == (2, 4)

    run_preempting(tmp_path, monkeypatch, 2, play)


def test_a_pod_that_no_kubelet_admits_does_not_empty_the_cluster(tmp_path, monkeypatch):
    async def play(cluster):
        for name in "abcd":
            cluster.submit(mock_clusters.Gang(name, "bare", 1, 8))
        await asyncio.sleep(3)
        cluster.submit(mock_clusters.Gang("high", "owned", 1, 8, 100))
        for _ in range(200):
            await asyncio.sleep(2)
            for pod in cluster.pods("high"):
                if pod["status"]["phase"] == "Running":
                    _reject(cluster, pod)
        assert sum(count_running(cluster, name) for name in "abcd") == 2
        assert any("it will not preempt other workloads until" in str(pod["status"]) for pod in cluster.pods("high"))

    run_preempting(tmp_path, monkeypatch, 4, play)


@pytest.mark.parametrize(
    "change", [{"metadata": {"labels": {"pool": "b"}}}, {"spec": {"taints": [mock_clusters.SERVICE]}}]
)
def test_no_pod_is_ungated_for_a_node_that_changed_while_its_victim_ended(change, tmp_path, monkeypatch):
    suiting = {"metadata": {"labels": {"pool": "a"}}, "spec": {"taints": None}}
    low = {"tolerations": [{"key": mock_clusters.SERVICE["key"], "operator": "Exists"}]}

    async def play(cluster):
        node = cluster.of("nodes")[0]["metadata"]["name"]
        cluster.patch("nodes", node, suiting)
        for name, spec in (("low", low), ("high", {"priority": 100, "nodeSelector": {"pool": "a"}})):
            pod = live.pod(name)
            pod["spec"] |= spec
            pod["metadata"] |= {"labels": {"gang": name}, "finalizers": [mock_clusters.SLOW]}
            cluster.create("pods", pod)
            await asyncio.sleep(3)
        cluster.patch("nodes", node, change)
        await asyncio.sleep(3)
        delay_deletion(cluster, "low", False)
        await asyncio.sleep(10)
        assert cluster.pods("high")[0]["spec"].get("schedulingGates")
        cluster.patch("nodes", node, suiting)
        await asyncio.sleep(10)
        assert count_running(cluster, "high") == 1

    run_preempting(tmp_path, monkeypatch, 1, play)


def test_devices_are_not_kept_on_a_node_that_lost_its_label(tmp_path, monkeypatch):
    """They are kept for the moment in which the gang's driver is given to kube-scheduler."""

    async def play(cluster):
        node = cluster.of("nodes")[0]["metadata"]["name"]
        monkeypatch.setattr(cluster, "_open_node", lambda: "")
        monkeypatch.setattr(cluster.server.controllers, "_schedule", lambda *_: None)
        cluster.submit(mock_clusters.Gang("led", "bare", 1, 8, driver=True, node=node))
        await asyncio.sleep(0.5)
        cluster.patch("nodes", node, {"metadata": {"labels": {"kubernetes.io/hostname": "other"}}})
        await asyncio.sleep(10)
        assert cluster.pods("led")[0]["spec"].get("schedulingGates")

    run_preempting(tmp_path, monkeypatch, 1, play)
