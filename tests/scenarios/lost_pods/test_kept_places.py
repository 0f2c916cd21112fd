"""Devices that a running gang keeps for pods which it has lost: it says so, not too often, and not for ever."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.controller.messages import gang_messages
from scheduler.core.model import names
from tests.support import groups, live, mock_clusters
from tests.support.groups import Group, job, running

WRONG: dict[str, dict[str, Any]] = {
    "annotation": {"above": {"annotations": {names.GANG_NAME: "g", names.GANG_SIZE: "many"}}},
    "claim": {"more": {"resourceClaims": [{"name": "devices", "resourceClaimTemplateName": "odd"}]}},
}


def notes(cluster: mock_clusters.MockCluster, name: str) -> list[str]:
    """Return the Events GangIncomplete of an object."""
    own = (event for event in cluster.of("events") if event["involvedObject"]["name"] == name)
    return [event["message"] for event in own if event["reason"] == "GangIncomplete"]


@pytest.mark.parametrize("wrong", WRONG)
def test_an_invalid_gang_gives_the_devices_of_lost_pods_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wrong: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.create(mock_clusters.TEMPLATES, live.template("odd", 8, "none.example"))
        group = Group(cluster, "annotated", (3,))
        lost, *_ = group.make(0, 0, 0)
        await job(cluster, "next")
        group.delete(lost)
        [invalid] = group.make(0, **WRONG[wrong])
        await asyncio.sleep(100)
        assert group.status()["reason"] == "Invalid" and f"devices of {lost} are reserved" in group.status()["message"]
        assert not running(cluster, "next")
        await asyncio.sleep(30)
        assert (running(cluster), running(cluster, "next")) == (2, 1)
        assert group.status()["reason"] == "Invalid" and "are reserved" not in group.status()["message"]
        assert group.status()["phase"] == "Running"
        group.delete(invalid)
        group.make(0)
        cluster.end("next")
        await asyncio.sleep(15)
        assert running(cluster) == 3

    groups.run(tmp_path, monkeypatch, play, 3)


@pytest.mark.parametrize("returns", [True, False])
def test_a_gang_says_at_once_that_its_node_was_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, returns: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, "annotated", (2,))
        first, _ = group.make(0, 0)
        await asyncio.sleep(5)
        node = cluster.pods()[0]["spec"]["nodeName"]
        cluster.remove(node)
        await asyncio.sleep(2)
        assert f"lost node {node}" in group.status()["message"] and notes(cluster, first) == [group.status()["message"]]
        if returns:
            cluster.bring_back(node)
        await asyncio.sleep(2 if returns else 45)
        assert group.status()["message"] == ("" if returns else gang_messages.departed([node]))
        assert running(cluster) == 1 + returns

    groups.run(tmp_path, monkeypatch, play, 3)


def test_a_slow_restart_gets_an_event_a_minute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, "annotated", (6,))
        stays, *others = group.make(*[0] * 6)
        for pod in others:
            await asyncio.sleep(6)
            group.delete(pod)
        await asyncio.sleep(6)
        said = group.status()["message"]
        assert "is waiting for 5 of 6 pods" in said and len(notes(cluster, stays)) == 1
        await asyncio.sleep(60)
        assert notes(cluster, stays)[1:] == [said]

    groups.run(tmp_path, monkeypatch, play, 6)


def test_devices_of_a_node_that_is_gone_are_not_reported_to_be_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        group = Group(cluster, "annotated", (2,), owner="StatefulSet")
        *_, lost = group.make(0, 0)
        await asyncio.sleep(5)
        [node] = (pod["spec"]["nodeName"] for pod in cluster.of("pods") if pod["metadata"]["name"] == lost)
        cluster.taint(node, mock_clusters.CORDONED, True)
        cluster.delete("pods", lost, grace_s=0)
        there = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
        disk = {"nodeAffinity": {"required": {"nodeSelectorTerms": [there]}}}
        cluster.create("persistentvolumes", {"metadata": {"name": "d"}, "spec": disk})
        bound = {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}, "name": "d"}
        cluster.create("persistentvolumeclaims", {"metadata": bound, "spec": {"volumeName": "d"}})
        group.make(
            0, more={"volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": "d"}}]}, above={"name": lost}
        )
        await asyncio.sleep(5)
        cluster.delete("nodes", node)
        await asyncio.sleep(5)
        cluster.delete("persistentvolumeclaims", "d")
        await asyncio.sleep(20)
        assert "is waiting for" in group.status()["message"] and "are reserved" not in group.status()["message"]

    groups.run(tmp_path, monkeypatch, play, 3)
