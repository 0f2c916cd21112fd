"""What Muster does for a gang's own good ends no job, and keeps no GPU from others in vain."""

import asyncio

import pytest

from scheduler.controller.lifecycle import patience
from scheduler.inputs.objects import pods
from tests.scenarios.device_plugin.plugin_clusters import GPU, before_binding, fleet, gang, reject
from tests.support import invariants, mock_clusters, scenarios
from tests.support.permissions import without_suspension  # noqa: F401  a fixture
from tests.support.scenarios import count_running, message, nodes, nodes_of, running_pods
from tests.testbed.embedded import controllers

pytestmark = [pytest.mark.regression, pytest.mark.usefixtures("without_suspension")]

TOO_FEW = "because Job train has too few retries left: raise its backoffLimit"


def limit(cluster, retries):
    cluster.patch("jobs.batch", "train", {"spec": {"backoffLimit": retries}})


def count_failure(cluster):
    cluster.patch("jobs.batch", "train", {"status": {"failed": 1}}, "status")


def fail(cluster, pod):
    cluster.patch("pods", pod["metadata"]["name"], {"status": {"phase": "Failed"}}, "status")


async def fill_one_of_two_racks(cluster, kind="job"):
    """Run the gang `train` with three retries, and return its first pod."""
    for number, name in enumerate(nodes(cluster)):
        cluster.patch("nodes", name, {"metadata": {"labels": {"muster.dev/rack": f"r{number // 3}"}}})
    await asyncio.sleep(5)
    cluster.submit(gang("train", kind, 3, level="rack"))
    limit(cluster, 3)
    await asyncio.sleep(100)
    return cluster.pods("train")[0]


@pytest.mark.parametrize("fault", ["drained", "removed", "gpu lost"])
def test_a_gang_moves_only_with_a_retry_to_spare_and_keeps_its_gated_replacement(tmp_path, monkeypatch, fault):
    async def play(cluster):
        lost = await fill_one_of_two_racks(cluster)
        others, node = running_pods(cluster) - {lost["metadata"]["name"]}, lost["spec"]["nodeName"]
        if fault == "drained":
            cluster.taint(node, mock_clusters.CORDONED, True)
            cluster.delete("pods", lost["metadata"]["name"])
        elif fault == "removed":
            cluster.remove(node)
        else:
            cluster.advertise(node, 7)
            fail(cluster, lost)
        count_failure(cluster)
        await asyncio.sleep(150)
        assert running_pods(cluster) == others and TOO_FEW in message(cluster, "job-train")
        limit(cluster, 4)
        await asyncio.sleep(60)
        assert count_running(cluster, "train") == 3 and cluster.made["train"] == 6
        assert invariants.records(cluster)["job-train"] == ("Running", "Running", "")

    scenarios.run(tmp_path, monkeypatch, play, fleet(6))


@pytest.mark.parametrize("restarts", [False, True])
def test_more_retries_still_move_a_gang_whose_reservation_has_ended(tmp_path, monkeypatch, restarts):
    async def play(cluster):
        lost = await fill_one_of_two_racks(cluster)
        cluster.taint(lost["spec"]["nodeName"], mock_clusters.CORDONED, True)
        cluster.delete("pods", lost["metadata"]["name"])
        count_failure(cluster)
        await asyncio.sleep(patience.OWNER_S + 60)
        if restarts:
            await cluster.restart()
            await asyncio.sleep(30)
        assert count_running(cluster, "train") == 2 and TOO_FEW in message(cluster, "job-train")
        limit(cluster, 4)
        await asyncio.sleep(60)
        assert count_running(cluster, "train") == 3

    scenarios.run(tmp_path, monkeypatch, play, fleet(6))


def test_pods_without_a_controller_are_not_moved(tmp_path, monkeypatch):
    async def play(cluster):
        lost = await fill_one_of_two_racks(cluster, "bare")
        cluster.remove(lost["spec"]["nodeName"])
        await asyncio.sleep(100)
        cluster._make(cluster.gangs["train"])
        await asyncio.sleep(30)
        assert count_running(cluster, "train") == 2 and "no controller would recreate" in message(cluster, "gang-train")

    scenarios.run(tmp_path, monkeypatch, play, fleet(6))


@pytest.mark.parametrize("retries", [0, 1])
@pytest.mark.parametrize("fault", ["outrun", "cordoned"])
def test_a_failed_start_costs_no_more_retries_than_the_job_has(tmp_path, monkeypatch, fault, retries):
    async def play(cluster):
        def spoil(_, node):
            if fault == "outrun":
                cluster.bind_foreign("thief", node, 1)
            else:
                cluster.taint(node, mock_clusters.CORDONED, True)

        def unless_cordoned(pod, bind=cluster.server.controllers._bind):
            return "unschedulable" if cluster.node(controllers.pinned(pod))["spec"].get("unschedulable") else bind(pod)

        cluster.server.controllers._bind = unless_cordoned
        before_binding(cluster, 1, spoil)
        cluster.submit(gang("train", "job", 2))
        limit(cluster, retries)
        await asyncio.sleep(patience.BIND_S + 60)
        assert cluster.made["train"] == 2 + retries and (retries or TOO_FEW in message(cluster, "job-train"))
        cluster.delete("pods", "thief")
        for node in nodes(cluster):
            cluster.taint(node, mock_clusters.CORDONED, False)
        await asyncio.sleep(60)
        assert count_running(cluster, "train") == 2 and cluster.made["train"] == 2 + retries

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


def test_independent_pods_share_the_retries_of_their_job(tmp_path, monkeypatch):
    async def play(cluster):
        await cluster.home.stop()
        cluster.submit(gang("train", "job", 4, 1))
        cluster.patch("jobs.batch", "train", {"spec": {"completions": 9, "backoffLimit": 2}})
        scenarios.delay_deletion(cluster, "train")  # as the Job controller does until it has counted a pod
        cluster.server.controllers._bind = lambda _: "refused"
        await cluster.home.start(**cluster.settings)
        await asyncio.sleep(2)
        cluster.taint(nodes(cluster)[0], mock_clusters.CORDONED, True)
        await asyncio.sleep(100)
        assert sum("deletionTimestamp" in pod["metadata"] for pod in cluster.pods()) == 2

    scenarios.run(tmp_path, monkeypatch, play, fleet(1))


def test_the_other_pods_stay_if_a_kubelet_has_used_the_last_retry(tmp_path, monkeypatch):
    async def play(cluster):
        reject(cluster, 1, "UnexpectedAdmissionError")
        cluster.submit(gang("train", "job", 2))
        limit(cluster, 1)
        await asyncio.sleep(160)
        assert count_running(cluster, "train") == 2 and cluster.made["train"] == 3

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))


def test_a_pod_without_retries_waits_for_its_driver(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("train", "job", 2, 8))
        limit(cluster, 0)
        await asyncio.sleep(30)
        cluster.withdraw(scenarios.node_of(cluster, "train-0"))
        cluster.patch(
            "pods", "train-0", {"status": {"conditions": [{"type": pods.SANDBOX, "status": "False"}]}}, "status"
        )
        await asyncio.sleep(patience.BIND_S + 60)
        assert cluster.made["train"] == 2 and TOO_FEW in message(cluster, "job-train")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize(("retries", "moves"), [(1, False), (2, True)])
def test_defragmentation_leaves_a_job_its_last_retry(tmp_path, monkeypatch, retries, moves):
    async def play(cluster):
        cluster.bind_foreign("theirs", nodes(cluster)[0], 4)
        cluster.bind_foreign("brief", nodes(cluster)[0], 4)
        await asyncio.sleep(5)
        cluster.submit(gang("train", "job", 1, 4))
        limit(cluster, retries)
        await asyncio.sleep(5)
        cluster.delete("pods", "brief", 0)
        await asyncio.sleep(5)
        cluster.submit(gang("large", "job", 1))
        await asyncio.sleep(100)
        assert (count_running(cluster, "large"), cluster.made["train"]) == (moves, 1 + moves)

    scenarios.run(tmp_path, monkeypatch, play, fleet(2), defragment="execute", move_after_s=0)


@pytest.mark.parametrize("action", ["Count", "Ignore"])
def test_defragmentation_moves_independent_pods_only_if_that_costs_no_retries(tmp_path, monkeypatch, action):
    async def play(cluster):
        cluster.bind_foreign("theirs", nodes(cluster)[0], 4)
        cluster.bind_foreign("brief", nodes(cluster)[0], 4)
        await asyncio.sleep(5)
        cluster.submit(gang("train", "job", 4, 1))
        policy = {"rules": [{"action": action, "onPodConditions": [{"type": "DisruptionTarget"}]}]}
        cluster.patch(
            "jobs.batch", "train", {"spec": {"completions": 9, "backoffLimit": 2, "podFailurePolicy": policy}}
        )
        await asyncio.sleep(5)
        cluster.delete("pods", "brief", 0)
        await asyncio.sleep(5)
        cluster.submit(gang("large", "job", 1))
        await asyncio.sleep(100)
        assert (count_running(cluster, "large"), cluster.made["train"]) == ((1, 8) if action == "Ignore" else (0, 4))

    scenarios.run(tmp_path, monkeypatch, play, fleet(2), defragment="execute", move_after_s=0)


@pytest.mark.parametrize(
    ("resource", "size", "delay_s"),
    [(GPU, 2, 0), (GPU, 2, 30), (GPU, 1, 0), ("nvidia.com/gpu.shared", 2, 0), ("", 2, 0)],
)
def test_a_reservation_that_is_too_small_for_its_pod_is_freed(tmp_path, monkeypatch, resource, size, delay_s):
    monkeypatch.setattr(mock_clusters, "REMAKE_S", 80.0)

    async def play(cluster):
        for node in nodes(cluster) if resource not in (GPU, "") else ():
            cluster.advertise(node, 0, 0)
            cluster.advertise(node, 8, 8, resource)
        cluster.submit(gang("train", "job", size, resource=resource))
        await asyncio.sleep(100)
        lost = cluster.pods("train")[0]
        node = lost["spec"]["nodeName"]
        fail(cluster, lost)
        await asyncio.sleep(delay_s)
        cluster.advertise(node, 7, 8, resource) if resource else cluster.taint_device(node, True)
        cluster.submit(gang("small", "job", 1, 4, resource))
        await asyncio.sleep(8)
        assert nodes_of(cluster, "small") == [node] and count_running(cluster, "train") == size - 1
        cluster.end("small")
        cluster.advertise(node, 8, 8, resource) if resource else cluster.taint_device(node, False)
        await asyncio.sleep(100)
        assert count_running(cluster, "train") == size and cluster.made["train"] == size + 1

    scenarios.run(tmp_path, monkeypatch, play, fleet(size) if resource else f"hgx-h100={size}")


@pytest.mark.parametrize(
    ("resource", "holder"),
    [
        (GPU, "8 GPUs are reserved for Job default/train"),
        (
            "nvidia.com/gpu.shared",
            "Job default/train, which is missing pods, has reserved 8 nvidia.com/gpu.shared",
        ),
    ],
)
def test_a_usable_reservation_stays_and_its_holder_is_named(tmp_path, monkeypatch, resource, holder):
    async def play(cluster):
        for node in nodes(cluster):
            cluster.advertise(node, 0, 0)
            cluster.advertise(node, 8, 8, resource)
        cluster.submit(gang("train", "job", 3, resource=resource))
        await asyncio.sleep(100)
        _, broken, healthy = cluster.pods("train")
        cluster.taint(broken["spec"]["nodeName"], mock_clusters.CORDONED, True)
        fail(cluster, broken)
        fail(cluster, healthy)
        await asyncio.sleep(30)
        cluster.submit(gang("waits", "job", 1, resource=resource))
        await asyncio.sleep(30)
        assert holder in message(cluster, "job-waits")

    scenarios.run(tmp_path, monkeypatch, play, fleet(3))
