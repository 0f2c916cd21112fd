"""Users hear of what keeps their pods from running as they wrote them, and what helps."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.controller.messages import gang_messages
from scheduler.core.model import levels, names
from tests.support import groups, live, mock_clusters
from tests.support.statuses import notes


@pytest.mark.parametrize("end", ["driver returns", "pod starts", "pod is deleted"])
def test_a_gang_names_the_pod_whose_driver_went_before_it_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    kubelet, held = mock_clusters.MockCluster._kubelet, {"g-1"}

    def hold(cluster: mock_clusters.MockCluster, pod: dict[str, Any]) -> None:
        if pod["metadata"]["name"] not in held or pod["metadata"].get("deletionTimestamp"):
            kubelet(cluster, pod)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = groups.Group(cluster, "annotated", (2,))
        group.make(0, 0)
        await asyncio.sleep(15)
        [node] = (pod["spec"]["nodeName"] for pod in cluster.pods() if pod["metadata"]["name"] in held)
        cluster.withdraw(node)
        await asyncio.sleep(5)
        said = group.status()["message"]
        assert said.startswith(f"{gang_messages.NO_DRIVER} {node}") and "not started (g-1):" in said
        if end == "driver returns":
            cluster.publish()
        elif end == "pod starts":
            cluster.patch("pods", "g-1", {"status": {"phase": "Running"}}, "status")
        else:
            group.delete("g-1")
            group.make(0)
        await asyncio.sleep(30)
        assert (group.status()["reason"], group.status()["message"], groups.running(cluster)) == ("Running", "", 2)
        assert (node in {pod["spec"]["nodeName"] for pod in cluster.pods()}) is (end != "pod is deleted")

    monkeypatch.setattr(mock_clusters.MockCluster, "_kubelet", hold)
    groups.run(tmp_path, monkeypatch, play, 3)


def ruled(name: str, kind: str, label: str, claim: str = "one", gang: str = "") -> dict[str, Any]:
    """Return a pod with a required rule about the pods whose names begin with the same letter."""
    pod = live.pod(name, gang, 3 if gang else 0, claim)
    pod["metadata"]["labels"] = {"app": name[0]}
    term = {"topologyKey": label, "labelSelector": {"matchLabels": {"app": name[0]}}}
    pod["spec"]["affinity"] = {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    return pod


@pytest.mark.parametrize("label", ["topology.kubernetes.io/hostname", levels.HOSTNAME, "topology.kubernetes.io/zone"])
async def test_an_anti_affinity_over_a_label_of_no_node_is_named(tmp_path: Path, label: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        await home.create(ruled("a", "podAntiAffinity", label))
        await home.bound("a")
        await asyncio.sleep(5)
        warned = f"no node has the label {label}" in " ".join(await notes(home, "a"))
        assert warned is (label == "topology.kubernetes.io/hostname")


async def test_lone_pods_that_outgrow_the_node_of_their_first_hear_of_gangs(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        await home.create(ruled("a0", "podAffinity", levels.HOSTNAME, "eight"))
        await home.bound("a0")
        await home.create(ruled("a1", "podAffinity", levels.HOSTNAME))
        assert names.GANG_NAME in " ".join(await home.until(lambda: notes(home, "a1")))
        await home.create(*(ruled(f"b{i}", "podAffinity", levels.HOSTNAME, gang="b") for i in range(3)))
        assert len(set((await home.bound("b0", "b1", "b2")).values())) == 1
