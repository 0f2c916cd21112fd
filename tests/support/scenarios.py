"""Runs a scenario on a `mock_clusters.MockCluster` in virtual time, and reads what came of it."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from tests.support import clocks, episodes, invariants, live, mock_clusters
from tests.support.cluster_nodes import ZONE
from tests.support.mock_clusters import Gang


def make_owned_pod(
    cluster: mock_clusters.MockCluster, name: str, size: int, gpus: int, spec: dict[str, Any], **notes: str
) -> None:
    """Make a pod of the gang web, or of the one that stands before a hyphen in its name."""
    gang = name.rpartition("-")[0] or "web"
    pod = live.pod(name, gang, size, f"gpus-{gpus}", **notes)
    made = cluster.store.get("configmaps", "default", gang) or cluster.create(
        "configmaps", {"metadata": {"name": gang}}
    )
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": gang, "uid": made["metadata"]["uid"], "controller": True}
    pod["metadata"] |= {"labels": {"gang": gang}, "ownerReferences": [owner]}
    pod["spec"] |= spec
    cluster.create("pods", pod)


def running_pods(cluster: mock_clusters.MockCluster) -> set[str]:
    return {pod["metadata"]["name"] for pod in cluster.pods() if invariants.alive(pod) and pod["spec"].get("nodeName")}


async def in_racks_of_two(cluster: mock_clusters.MockCluster) -> None:
    for number, name in enumerate(sorted(node["metadata"]["name"] for node in cluster.of("nodes"))):
        cluster.patch("nodes", name, {"metadata": {"labels": {"muster.dev/rack": f"r{number // 2}"}}})
    await asyncio.sleep(5)


def count_running(cluster, gang):
    return sum(invariants.alive(pod) and bool(pod["spec"].get("nodeName")) for pod in cluster.pods(gang))


def delay_deletion(cluster, gang, held=True):
    for pod in cluster.pods(gang):
        cluster.patch(
            "pods", pod["metadata"]["name"], {"metadata": {"finalizers": [mock_clusters.SLOW] if held else None}}
        )


def run_preempting(folder, monkeypatch, nodes, play):
    async def live_through():
        async with episodes.running_cluster(folder, f"hgx-h100={nodes}", {}) as cluster:
            await play(cluster)

    mock_clusters.quiet_scheduler(monkeypatch)
    clocks.run(live_through(), monkeypatch)


def running_names(cluster: mock_clusters.MockCluster) -> list[str]:
    return sorted(
        pod["metadata"]["name"] for pod in cluster.pods() if invariants.alive(pod) and pod["spec"].get("nodeName")
    )


async def zones(cluster: mock_clusters.MockCluster, values: str, busy: int = 0) -> list[str]:
    """Put each node into a zone, and fill the last ones with a gang each that bears the node's name."""
    names = sorted(node["metadata"]["name"] for node in cluster.of("nodes"))
    for name, value in zip(names, values, strict=True):
        cluster.patch("nodes", name, {"metadata": {"labels": {ZONE: value}}})
    for name in names[len(names) - busy :]:
        cluster.submit(Gang(name, "bare", 1, 8, node=name))
    await asyncio.sleep(5)
    return names


def node_of(cluster: mock_clusters.MockCluster, name: str) -> str:
    return cluster.store.get("pods", "default", name)["spec"].get("nodeName", "")


def nodes(cluster: mock_clusters.MockCluster) -> list[str]:
    return sorted(node["metadata"]["name"] for node in cluster.of("nodes"))


def last_event(cluster: mock_clusters.MockCluster, name: str, reason: str = "GangWaiting") -> str:
    """Return the last Event of a kind about an object, "" for none."""
    about = (event for event in cluster.of("events") if event["involvedObject"]["name"] == name)
    return str(["", *(event["message"] for event in about if event["reason"] == reason)][-1])


def run(
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
    play: Callable[[mock_clusters.MockCluster], Awaitable[None]],
    fleet: str = "hgx-h100=1",
    **given: Any,
) -> None:
    """Have something happen on a cluster."""

    async def lived() -> None:
        async with episodes.running_cluster(folder, fleet, given) as cluster:
            await play(cluster)

    mock_clusters.quiet_scheduler(monkeypatch)
    clocks.run(lived(), monkeypatch)


def machine(cluster: mock_clusters.MockCluster) -> Any:
    scheduler = cluster.home.scheduler
    assert scheduler is not None and scheduler.loop is not None
    return scheduler.loop.machine


def running(cluster: mock_clusters.MockCluster) -> set[str]:
    """Return the gangs that have nodes."""
    return {pod["metadata"]["labels"]["gang"] for pod in cluster.pods() if pod["spec"].get("nodeName")}


def message(cluster: mock_clusters.MockCluster, name: str) -> str:
    return next(
        str(item["status"]["message"]) for item in cluster.of(mock_clusters.RECORDS) if item["metadata"]["name"] == name
    )


def nodes_of(cluster: mock_clusters.MockCluster, gang: str) -> list[str]:
    return [pod["spec"].get("nodeName", "") for pod in cluster.pods(gang) if invariants.alive(pod)]


def further(cluster: mock_clusters.MockCluster, gang: str) -> str:
    """Return the causes that the message of a gang only counts, one to a line."""
    return "\n".join(cluster.home.further_causes(gang))
