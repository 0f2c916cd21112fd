"""Another pod takes the GPUs between plan and binding, or the kubelet rejects a pod: no half gang stays."""

import asyncio

import pytest

from scheduler.controller.lifecycle import patience
from scheduler.controller.writer import placement_writer, pod_writer
from tests.scenarios.device_plugin import plugin_clusters
from tests.scenarios.device_plugin.plugin_clusters import all_gated, before_binding, fleet, gang, used
from tests.support import invariants, live, mock_clusters, scenarios
from tests.support.scenarios import count_running, last_event, nodes, nodes_of


def outrun(cluster, number=1):
    before_binding(cluster, number, lambda _, node: cluster.bind_foreign("thief", node, 1))


def test_all_pods_are_deleted_at_once_where_the_gang_fits_no_more(tmp_path, monkeypatch):
    async def play(cluster):
        outrun(cluster)
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(mock_clusters.END_S + 2)
        assert sum(used(cluster).values()) == 1
        assert "(default/thief), so train-" in last_event(cluster, "train", "GangNotBound")
        await asyncio.sleep(60)
        assert all_gated(cluster, "train", 2)
        cluster.delete("pods", "thief")
        await asyncio.sleep(30)
        assert count_running(cluster, "train") == 2

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


def test_only_the_pinned_pod_is_replaced_where_another_node_is_free(tmp_path, monkeypatch):
    async def play(cluster):
        outrun(cluster)
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(60)
        assert count_running(cluster, "train") == 2 and cluster.made["train"] == 3

    scenarios.run(tmp_path, monkeypatch, play, fleet(3))


@pytest.mark.parametrize("fault", ["outrun", "rejected"])
@pytest.mark.parametrize("restarts", [False, True])
def test_the_bound_pods_go_if_the_replacement_finds_no_node_after_all(tmp_path, monkeypatch, fault, restarts):
    async def play(cluster):
        outrun(cluster) if fault == "outrun" else plugin_clusters.reject(cluster, 1, "UnexpectedAdmissionError")
        cluster.submit(gang("train", "job", 2))
        while cluster.made["train"] < 2 or count_running(cluster, "train") != 1:
            await asyncio.sleep(0.01)
        planned = {pod["node"] for pod in cluster.of(mock_clusters.RECORDS)[0]["spec"]["plan"]["pods"]}
        (spare,) = set(nodes(cluster)) - planned
        cluster._remade_at["train"] = asyncio.get_running_loop().time() + 10
        await asyncio.sleep(3)
        assert count_running(cluster, "train") == 1
        cluster.bind_foreign("second-thief", spare, 1)
        if restarts:
            await cluster.restart()
        await asyncio.sleep(30)
        # A new leader tries the node again whose kubelet has rejected a pod.
        assert count_running(cluster, "train") == (2 if restarts and fault == "rejected" else 0)

    scenarios.run(tmp_path, monkeypatch, play, fleet(3))


@pytest.mark.parametrize("thief_ends", [True, False])
def test_pods_that_nobody_recreates_wait_for_the_other_pod_and_then_go(tmp_path, monkeypatch, thief_ends):
    async def play(cluster):
        outrun(cluster)
        cluster.submit(gang("train", "bare", 2))
        await asyncio.sleep(patience.BIND_S / 2)
        assert len(cluster.pods("train")) == 2
        if thief_ends:
            cluster.delete("pods", "thief")
        await asyncio.sleep(patience.BIND_S)
        assert count_running(cluster, "train") == len(cluster.pods("train")) == (2 if thief_ends else 0)

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


@pytest.mark.parametrize("reason", ["OutOfnvidia.com/gpu", "UnexpectedAdmissionError"])
@pytest.mark.parametrize(("kind", "size", "running"), [("job", 2, 0), ("job", 3, 2), ("bare", 3, 0)])
def test_a_kubelet_rejects_a_pod(tmp_path, monkeypatch, reason, kind, size, running):
    async def play(cluster):
        plugin_clusters.reject(cluster, 1, reason, deleted=reason == "UnexpectedAdmissionError")
        cluster.submit(gang("train", kind, 2))
        await asyncio.sleep(40)
        assert count_running(cluster, "train") == running
        await asyncio.sleep(120)
        assert count_running(cluster, "train") == (2 if kind == "job" else 0)

    scenarios.run(tmp_path, monkeypatch, play, fleet(size))


@pytest.mark.parametrize(
    ("kind", "deleted", "restarts"), [("job", False, False), ("job", True, False), ("bare", False, True)]
)
def test_a_gang_that_has_run_keeps_its_pods_when_a_kubelet_rejects_one_after_a_reboot(
    tmp_path, monkeypatch, kind, deleted, restarts
):
    async def play(cluster):
        cluster.submit(gang("train", kind, 2))
        await asyncio.sleep(100)
        if restarts:
            await cluster.restart()
            await asyncio.sleep(5)
        stays, lost = (pod["metadata"]["name"] for pod in cluster.pods("train"))
        cluster.patch("pods", lost, {"status": {"phase": "Failed", "reason": "UnexpectedAdmissionError"}}, "status")
        if deleted:
            cluster.delete("pods", lost, 0)
        await asyncio.sleep(200)
        assert stays in scenarios.running_pods(cluster) and count_running(cluster, "train") == (
            2 if kind == "job" else 1
        )

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


def test_a_new_leader_leaves_a_gang_that_has_run_for_long_its_pods(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(patience.BIND_S + 10)
        stays, lost = cluster.pods("train")
        cluster.delete("pods", lost["metadata"]["name"], 0)
        cluster.bind_foreign("thief", lost["spec"]["nodeName"], 1)
        await cluster.restart()
        await asyncio.sleep(100)
        assert scenarios.running_pods(cluster) == {stays["metadata"]["name"], "thief"}

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


def test_a_gang_that_has_run_keeps_its_pods_when_a_replacement_is_outrun(tmp_path, monkeypatch):
    async def play(cluster):
        outrun(cluster, 2)
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(30)
        stays, lost = (pod["metadata"]["name"] for pod in cluster.pods("train"))
        cluster.delete("pods", lost)
        await asyncio.sleep(100)
        assert scenarios.running_pods(cluster) == {stays, "thief"}
        cluster.delete("pods", "thief")
        await asyncio.sleep(60)
        assert count_running(cluster, "train") == 2 and stays in scenarios.running_pods(cluster)

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


def test_a_pod_in_the_queue_of_kube_scheduler_goes_first_and_nothing_is_ungated(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(gang("ends", "bare", 2))
        await asyncio.sleep(5)
        cluster.submit(gang("train", "job", 2))
        pod = live.on_plugin(live.pod("queued", gated=False), 1)
        cluster.create("pods", pod | {"metadata": {"name": "queued", "labels": {"gang": "queued"}}})
        cluster.end("ends")
        while cluster.pods("ends"):
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.5)
        cluster.server.objects.bind(
            cluster.target("pods", "queued", "binding"), {"target": {"name": nodes(cluster)[0]}}, "other"
        )
        await asyncio.sleep(60)
        assert all_gated(cluster, "train", 2) and cluster.made["train"] == 2

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


def test_nothing_is_ungated_if_the_gpus_go_while_the_record_is_written(tmp_path, monkeypatch):
    async def play(cluster):
        write = placement_writer.PlacementWriter.write

        async def slow(self, workload, plan):
            cluster.bind_foreign("thief", plan.pods[0].node, 1)
            await asyncio.sleep(0.5)
            return await write(self, workload, plan)

        monkeypatch.setattr(placement_writer.PlacementWriter, "write", slow)
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(60)
        assert all_gated(cluster, "train", 2) and cluster.made["train"] == 2
        assert "first (default/thief)" in last_event(cluster, "train", "GangRolledBack")

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


@pytest.mark.parametrize("ungated", [0, 1])
@pytest.mark.parametrize("taken", [False, True])
def test_a_leader_dies_between_the_record_and_the_last_gate(tmp_path, monkeypatch, ungated, taken):
    async def play(cluster):
        ungate_all = pod_writer.PodWriter.ungate_all

        async def die(self, whole, planned):
            await ungate_all(self, whole, list(planned)[:ungated])
            await asyncio.Event().wait()

        with monkeypatch.context() as patched:
            patched.setattr(pod_writer.PodWriter, "ungate_all", die)
            cluster.submit(gang("train", "job", 2))
            await asyncio.sleep(5)
            await cluster.home.stop()
        assert count_running(cluster, "train") == ungated
        if taken:
            cluster.bind_foreign("thief", next(node for node in nodes(cluster) if not used(cluster)[node]), 1)
        await cluster.home.start(**cluster.settings)
        await asyncio.sleep(60)
        assert all_gated(cluster, "train", 2) if taken else count_running(cluster, "train") == 2
        assert cluster.made["train"] == (4 if taken and ungated else 2)

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


def test_a_replacement_that_missed_the_gate_is_counted_where_it_was_bound(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(5)
        (spare,) = set(nodes(cluster)) - set(nodes_of(cluster, "train"))
        monkeypatch.setattr(live, "pod", lambda *args, pod=live.pod, **notes: pod(*args, gated=False, **notes))
        cluster.delete("pods", cluster.pods("train")[1]["metadata"]["name"])
        await asyncio.sleep(20)
        (late,) = (pod["metadata"]["name"] for pod in cluster.pods("train") if not pod["spec"].get("nodeName"))
        cluster.server.objects.bind(
            cluster.target("pods", late, "binding"), {"target": {"name": spare}}, "kube-scheduler"
        )
        await asyncio.sleep(20)
        held = scenarios.machine(cluster)
        assert held.snapshot.free_gpu_count == 8 and not held.snapshot.free_mask[held.scoring.topology.row[spare]]
        assert invariants.records(cluster)["job-train"] == ("Running", "Running", "")

    scenarios.run(tmp_path, monkeypatch, play, fleet(3))
