"""A node reboots and its driver stays away: its pod keeps the phase Running, and neither starts nor ends."""

import asyncio
from pathlib import Path

import pytest

from scheduler.inputs.objects import pods
from tests.support import mock_clusters, scenarios
from tests.support.affinities import APART
from tests.support.mock_clusters import Gang
from tests.support.scenarios import make_owned_pod, message, node_of, running_pods


def sandbox(cluster: mock_clusters.MockCluster, name: str, status: str) -> None:
    cluster.patch("pods", name, {"status": {"conditions": [{"type": pods.SANDBOX, "status": status}]}}, "status")


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("restarts", [False, True])
def test_the_driver_is_named_and_the_pod_is_evicted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, order: int, restarts: bool
) -> None:
    monkeypatch.setattr(mock_clusters, "END_S", 9000.0)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("web", "owned", 2, 8))
        await asyncio.sleep(300)
        node = node_of(cluster, "web-0")
        for step in (lambda: cluster.withdraw(node), lambda: sandbox(cluster, "web-0", "False"))[::order]:
            step()
            await asyncio.sleep(10)
        if restarts:
            await cluster.restart()
        await asyncio.sleep(15)
        assert ("publishes its devices" if restarts else "start the driver") in message(cluster, "gang-web")
        assert node in message(cluster, "gang-web")
        assert not any("deletionTimestamp" in pod["metadata"] for pod in cluster.pods())
        cluster.submit(Gang("large", "bare", 2, 8))
        await asyncio.sleep(600)
        assert [pod["metadata"]["name"] for pod in cluster.pods() if "deletionTimestamp" in pod["metadata"]] == [
            "web-0"
        ]
        assert "the kubelet needs their driver to terminate it" in message(cluster, "gang-large")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_a_pod_that_gets_its_sandbox_again_stays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(Gang("web", "owned", 2, 8))
        await asyncio.sleep(300)
        sandbox(cluster, "web-0", "False")
        await asyncio.sleep(150)
        assert "web-0" in message(cluster, "gang-web")
        sandbox(cluster, "web-0", "True")
        cluster.withdraw(node_of(cluster, "web-0"))
        await asyncio.sleep(600)
        assert (message(cluster, "gang-web"), len(cluster.pods())) == ("", 2)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_a_gang_without_gates_is_given_up_soon_after_a_claim_was_freed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """kube-scheduler frees the claim of a pod that it takes before others of its spread."""
    follow = mock_clusters.MockCluster._follow_claim

    def refuse_last(cluster: mock_clusters.MockCluster, pod: mock_clusters.Item) -> None:
        if pod["metadata"]["name"] == "a":
            follow(cluster, pod)
            return
        for claim in cluster.of(mock_clusters.CLAIMS):
            if claim["metadata"]["name"].startswith("b-") and claim.get("status", {}).get("allocation"):
                freed = dict.fromkeys(("allocation", "reservedFor", "devices"))
                cluster.patch(mock_clusters.CLAIMS, claim["metadata"]["name"], {"status": freed}, "status")
                refusal = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
                refusal["message"] = "0/2 nodes are available: 2 cannot allocate all claims"
                cluster.patch("pods", "b", {"status": {"conditions": [refusal]}}, "status")

    monkeypatch.setattr(mock_clusters.MockCluster, "_follow_claim", refuse_last)
    monkeypatch.setattr(mock_clusters, "_is_loose", lambda pod: "affinity" not in pod["spec"])

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.own_devices()
        spread = APART | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
        for name in "ab":
            make_owned_pod(cluster, name, 2, 8, {"schedulingGates": [], "topologySpreadConstraints": [spread]})
        await asyncio.sleep(30)
        assert not cluster.pods()
        for name in "cd":
            make_owned_pod(cluster, name, 2, 8, {})
        await asyncio.sleep(15)
        assert running_pods(cluster) == {"c", "d"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
