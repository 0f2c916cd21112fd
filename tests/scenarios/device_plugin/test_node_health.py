"""Faulty nodes are avoided, remembered and reported; planned work and broken jobs mark no node."""

import asyncio
import time

import pytest

from scheduler.controller.writer import pod_writer
from scheduler.core.gang.parts import node_faults
from scheduler.core.model import names
from tests.scenarios.device_plugin.plugin_clusters import GPU, all_gated, fleet, gang
from tests.scenarios.differential import sites
from tests.support import invariants, mock_clusters, scenarios
from tests.support.scenarios import last_event, machine, message, nodes, nodes_of

pytestmark = pytest.mark.regression

START_ERROR = {"terminated": {"reason": "StartError", "message": "nvidia-container-cli: nvml error: unknown error"}}
REJECTED = {"phase": "Failed", "reason": "UnexpectedAdmissionError"}
NOT_STARTED = {"phase": "Failed", "containerStatuses": [{"name": "main", "state": START_ERROR}]}
CRASHING = {
    "containerStatuses": [
        {"name": "main", "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": START_ERROR}
    ]
}
DEVICES = [{"resourceID": "GPU-0", "health": "Healthy"}, {"resourceID": "GPU-1", "health": "Unhealthy"}]
XID = {"containerStatuses": [{"name": "main", "allocatedResourcesStatus": [{"name": GPU, "resources": DEVICES}]}]}


def fail_pods(cluster, broken, status):
    """Have fresh pods fail on the nodes in `broken`, and return a list that collects the node of each."""
    kubelet, failed = cluster._kubelet, []

    def admit(pod):
        if pod["spec"].get("nodeName") in broken and pod["status"].get("phase") == "Pending":
            failed.append(pod["spec"]["nodeName"])
            cluster.patch("pods", pod["metadata"]["name"], {"status": status}, "status")
        else:
            kubelet(pod)

    cluster._kubelet = admit
    return failed


def set_condition(cluster, node, kind, status):
    conditions = [{"type": "Ready", "status": "True"}, {"type": kind, "status": status}]
    cluster.patch("nodes", node, {"status": {"conditions": conditions}}, "status")


async def next_node(cluster):
    """Return the node that a new pod gets."""
    await asyncio.sleep(5)
    cluster.submit(gang("probe", "bare", 1, 1))
    await asyncio.sleep(5)
    [node] = nodes_of(cluster, "probe")
    cluster.end("probe")
    await asyncio.sleep(5)
    return node


@pytest.mark.parametrize(
    "case",
    [
        (REJECTED, 7, 1, 0, 0),
        (REJECTED, 8, 1, 2, 1),
        (NOT_STARTED, 8, 1, 2, 1),
        (REJECTED, 8, 8, 0, 2),
        (REJECTED, 8, 1, 0, 2),
    ],
    ids=["after an XID", "rejected", "not started", "full cluster", "burst"],
)
def test_ten_jobs_beside_a_node_that_fails_every_pod(tmp_path, monkeypatch, case):
    status, allocatable, gpus, pause_s, failures = case

    async def play(cluster):
        bad = await next_node(cluster)
        failed = fail_pods(cluster, [bad], status)
        cluster.advertise(bad, allocatable)
        await asyncio.sleep(1)
        for number in range(10):
            cluster.submit(gang(f"j{number}", "job", 1, gpus))
            await asyncio.sleep(pause_s)
        await asyncio.sleep(120)
        assert len(failed) == failures
        assert len(scenarios.running_pods(cluster)) == min(10, 24 // gpus)
        assert bad in last_event(cluster, bad, "NodeUnhealthy")

    scenarios.run(tmp_path, monkeypatch, play, fleet(4))


@pytest.mark.parametrize(("delay_s", "failures"), [(5, 2), (15, 8)])
def test_a_burst_waits_for_slow_bindings_but_not_for_ever(tmp_path, monkeypatch, delay_s, failures):
    ungate_all = pod_writer.PodWriter.ungate_all

    async def slowly(*arguments):
        await asyncio.sleep(delay_s)
        await ungate_all(*arguments)

    async def play(cluster):
        failed = fail_pods(cluster, [await next_node(cluster)], REJECTED)
        monkeypatch.setattr(pod_writer.PodWriter, "ungate_all", slowly)
        for number in range(10):
            cluster.submit(gang(f"j{number}", "job", 1, 1))
        await asyncio.sleep(40)
        assert len(failed) == failures

    scenarios.run(tmp_path, monkeypatch, play, fleet(4))


def test_a_node_that_failed_starts_is_tried_again(tmp_path, monkeypatch):
    async def play(cluster):
        [bad] = broken = nodes(cluster)[:1]
        cluster.submit(gang("control", "bare", 1, node=nodes(cluster)[1]))
        await asyncio.sleep(5)
        fail_pods(cluster, broken, REJECTED)
        for name in "abc":
            cluster.submit(gang(name, "bare", 1, node=bad))
            await asyncio.sleep(5)
        broken.clear()
        await cluster.restart()
        await asyncio.sleep(60)
        assert all_gated(cluster, "c", 1)
        await asyncio.sleep(600)
        assert nodes_of(cluster, "c") == [bad]
        assert not machine(cluster).faults.signals and bad in machine(cluster).faults.repaired_at

    scenarios.run(tmp_path, monkeypatch, play, fleet(3))


def test_a_job_that_fails_everywhere_marks_no_node(tmp_path, monkeypatch):
    async def play(cluster):
        failed = fail_pods(cluster, nodes(cluster), NOT_STARTED)
        cluster.submit(gang("broken", "job", 1))
        await asyncio.sleep(60)
        assert len(set(failed)) > 1 and not machine(cluster).faults

    scenarios.run(tmp_path, monkeypatch, play, fleet(6))


def test_a_replacement_leaves_the_node_that_could_not_start_its_pod(tmp_path, monkeypatch):
    async def play(cluster):
        failed = fail_pods(cluster, [await next_node(cluster)], NOT_STARTED)
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(60)
        assert len(failed) == 1 and scenarios.count_running(cluster, "train") == 2

    scenarios.run(tmp_path, monkeypatch, play, fleet(4))


@pytest.mark.parametrize("by_command", [True, False])
def test_a_fault_excludes_is_remembered_and_is_forgotten(tmp_path, monkeypatch, by_command):
    monkeypatch.setattr(node_faults, "REPAIR_MEMORY_S", 300)

    async def play(cluster):
        bad = await next_node(cluster)
        set_condition(cluster, bad, "FanFailed", "True")
        await asyncio.sleep(1)
        cluster.submit(gang("all", "job", 3))
        await asyncio.sleep(10)
        assert all_gated(cluster, "all", 3) and "FanFailed=True" in message(cluster, "job-all")
        set_condition(cluster, bad, "FanFailed", "False")
        await asyncio.sleep(10)
        assert bad in nodes_of(cluster, "all")
        cluster.end("all")
        await cluster.restart()
        assert await next_node(cluster) != bad
        if by_command:
            cluster.patch("nodes", bad, {"metadata": {"annotations": {names.FAULTS_CLEARED: "new fan"}}})
        else:
            await asyncio.sleep(300)
        assert await next_node(cluster) == bad
        await cluster.restart()
        assert await next_node(cluster) == bad

    scenarios.run(tmp_path, monkeypatch, play, fleet(3), health_signals="condition:FanFailed=True:exclude")


def test_a_widespread_signal_is_reported_and_not_obeyed(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(gang("all", "job", 4))
        for status in ("False", "True"):
            cluster.end("all")
            for node in nodes(cluster)[:3]:
                set_condition(cluster, node, "AcceleratedHardwareReady", status)
                await asyncio.sleep(5)
            cluster.submit(gang("all", "job", 4))
            await asyncio.sleep(10)
            assert scenarios.count_running(cluster, "all") == 4
        assert "AcceleratedHardwareReady" in last_event(cluster, nodes(cluster)[0], "HealthSignalIgnored")
        assert not machine(cluster).faults

    scenarios.run(tmp_path, monkeypatch, play, fleet(4), health_signals="strict")


def test_planned_work_is_no_failure_but_a_crash_is(tmp_path, monkeypatch):
    async def play(cluster):
        node = nodes(cluster)[0]

        async def reboot():
            for ready in (False, True):
                cluster.ready(node, ready)
                await asyncio.sleep(60)

        for taint in (mock_clusters.CORDONED, {"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}):
            cluster.taint(node, taint, True)
            await reboot()
            cluster.taint(node, taint, False)
        for state, allocatable in (("success", 0), ("pending", 7), ("success", 8)):
            cluster.patch("nodes", node, {"metadata": {"labels": {"nvidia.com/mig.config.state": state}}})
            cluster.advertise(node, allocatable)
            await asyncio.sleep(60)
        cluster.remove(node)
        await asyncio.sleep(60)
        cluster.bring_back(node)
        await reboot()  # It joins before it is ready.
        assert not machine(cluster).faults and not last_event(cluster, node, "NodeUnhealthy")
        await reboot()
        assert list(machine(cluster).faults.repaired_at) == [node]

    scenarios.run(tmp_path, monkeypatch, play, fleet(3))


def test_a_warning_ends_when_the_healthy_gpus_suffice_again(tmp_path, monkeypatch):
    async def play(cluster):
        node = nodes(cluster)[0]
        for name in ("stays", "ends"):
            cluster.submit(gang(name, "job", 2, 2, node=node))
        await asyncio.sleep(10)
        cluster.advertise(node, 7)
        await asyncio.sleep(10)
        assert "only 7 of these devices are healthy" in message(cluster, "job-stays")
        cluster.end("ends")
        await asyncio.sleep(30)
        assert not message(cluster, "job-stays")

    scenarios.run(tmp_path, monkeypatch, play, fleet(3))


FAULTS = {
    "GPU-1 as Unhealthy": lambda cluster, pod, node: cluster.patch("pods", pod, {"status": XID}, "status"),
    "only 7 of these devices are healthy": lambda cluster, pod, node: cluster.advertise(node, 7),
    "GPUMissing": lambda cluster, pod, node: set_condition(cluster, node, "GPUMissing", "True"),
    "StartError": lambda cluster, pod, node: cluster.patch("pods", pod, {"status": CRASHING}, "status"),
    "is not ready": lambda cluster, pod, node: cluster.ready(node, False),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_gang_reports_its_fault_and_is_repaired_on_request(tmp_path, monkeypatch, fault):
    async def play(cluster):
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(10)
        pod, other = scenarios.running_names(cluster)
        node = scenarios.node_of(cluster, pod)
        FAULTS[fault](cluster, pod, node)
        await asyncio.sleep(2)
        assert invariants.records(cluster)["job-train"][:2] == ("Running", "Unhealthy")
        for text in (message(cluster, "job-train"), last_event(cluster, "train", "GangUnhealthy")):
            assert f"pod {pod} on node {node}" in text and fault in text
        await asyncio.sleep(60)
        assert scenarios.running_names(cluster) == [pod, other]
        cluster.patch("jobs.batch", "train", {"metadata": {"annotations": {names.REPLACE_UNHEALTHY: "true"}}})
        await asyncio.sleep(60)
        assert other in scenarios.running_names(cluster) and scenarios.count_running(cluster, "train") == 2
        assert (node in nodes_of(cluster, "train")) == (fault == "is not ready")
        cluster.ready(node, True)
        await asyncio.sleep(10)
        assert invariants.records(cluster)["job-train"][1] == "Running"

    scenarios.run(tmp_path, monkeypatch, play, fleet(3), dead_node_after="0")


def test_a_gang_with_waiting_pods_reports_its_fault_too(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(gang("train", "job", 3, least=1))
        await asyncio.sleep(10)
        cluster.patch("pods", scenarios.running_names(cluster)[0], {"status": XID}, "status")
        await asyncio.sleep(2)
        assert "GPU-1" in last_event(cluster, "train", "GangUnhealthy")
        assert "GPU-1" in message(cluster, "job-train")

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


def test_a_strict_notice_of_maintenance_reserves_its_node_and_evicts_nobody(tmp_path, monkeypatch):
    async def play(cluster):
        node, label = nodes(cluster)[0], "cloud.google.com/scheduled-maintenance-time"
        cluster.submit(gang("early", "bare", 1, 1, node=node))
        await asyncio.sleep(5)
        cluster.patch("nodes", node, {"metadata": {"labels": {label: str(int(time.time()) + 60)}}})
        await asyncio.sleep(1)
        cluster.submit(gang("late", "job", 2, 1, node=node))
        await asyncio.sleep(120)
        assert all_gated(cluster, "late", 2) and "maintenance:" in message(cluster, "job-late")
        assert nodes_of(cluster, "early") == [node]
        cluster.patch("nodes", node, {"metadata": {"labels": {label: None}}})
        await asyncio.sleep(5)
        assert nodes_of(cluster, "late") == [node] * 2 and not machine(cluster).faults

    scenarios.run(tmp_path, monkeypatch, play, fleet(2), health_signals="strict")


@pytest.mark.parametrize("jobs", [4, 12])
def test_jobs_that_start_nowhere_close_no_node(tmp_path, monkeypatch, jobs):
    async def play(cluster):
        failed = fail_pods(cluster, broken := nodes(cluster), NOT_STARTED)
        for number in range(jobs):
            cluster.submit(gang(f"j{number}", "bare", 1, 1))
        await asyncio.sleep(30)
        broken.clear()
        cluster.submit(gang("control", "job", 8))
        await asyncio.sleep(10)
        assert len(failed) == jobs and scenarios.count_running(cluster, "control") == 8

    scenarios.run(tmp_path, monkeypatch, play, fleet(8))


@pytest.mark.parametrize("plugin_stops", [False, True])
def test_the_loss_of_the_last_gpu_is_told_from_a_stopped_plugin(tmp_path, monkeypatch, plugin_stops):
    async def play(cluster):
        for node in nodes(cluster):
            cluster.advertise(node, 1, 1)
        await asyncio.sleep(5)
        cluster.submit(gang("train", "job", 1, 1))
        cluster.patch("jobs.batch", "train", {"metadata": {"annotations": {names.REPLACE_UNHEALTHY: "true"}}})
        await asyncio.sleep(10)
        [node] = nodes_of(cluster, "train")
        cluster.advertise(node, 0, 1)
        await asyncio.sleep(310)
        assert invariants.records(cluster)["job-train"][1] == "Running"
        if plugin_stops:
            cluster.advertise(node, 0, 0)
        await asyncio.sleep(30)
        assert invariants.records(cluster)["job-train"][1] == ("Running" if plugin_stops else "Unhealthy")
        assert bool(last_event(cluster, "train", "GangUnhealthy")) != plugin_stops
        await asyncio.sleep(60)
        assert scenarios.count_running(cluster, "train") == 1 and (nodes_of(cluster, "train") == [node]) == plugin_stops

    scenarios.run(tmp_path, monkeypatch, play, fleet(3))


@pytest.mark.parametrize("bad", [0, 1])
def test_a_sweep_loses_few_pods_to_a_node_that_starts_none(bad):
    async def play(site):
        await site.train("rest", 2, 8)
        failed = fail_pods(site.cluster, [sorted(site.idle_nodes())[bad]], NOT_STARTED)
        sweep = await site.train("sweep", 4, 4, completions=20, retries=99, run_s=6)
        await site.wait(160)
        assert len(failed) in (2, 3) and sweep.end == "Completed"

    sites.run(play, "aaaa")
