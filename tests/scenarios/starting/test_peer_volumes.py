"""The first of some pods that have to run beside each other starts where the volumes of the others can be used."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import levels
from tests.support import live, mock_clusters, scenarios
from tests.support.cluster_nodes import ZONE
from tests.support.scenarios import node_of, zones
from tests.support.volumes import disk


def near(name: str, key: str = ZONE, **spec: Any) -> dict[str, Any]:
    pod = live.pod(name, claim="gpus-2")
    pod["metadata"].setdefault("labels", {})["gang"] = "near"
    term = {"labelSelector": {"matchLabels": {"gang": "near"}}, "topologyKey": key}
    pod["spec"] |= {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}, **spec}
    return pod


@pytest.mark.parametrize("case", ["zone", "own volume in both zones", "fellow asks for one node", "two fellows"])
def test_the_first_pod_waits_where_all_can_follow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: str) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        _, second, home = await zones(cluster, "cbc" if case == "fellow asks for one node" else "abc", busy=2)
        if case == "fellow asks for one node":
            fellows = [near("disk", levels.HOSTNAME, **await disk(cluster, "d", home, key=levels.HOSTNAME))]
        else:
            fellows = [near("disk", **await disk(cluster, "d", "c"))]
        if case == "two fellows":
            fellows.append(near("wide", **await disk(cluster, "w", "a", "c")))
        own = await disk(cluster, "own", "a", "c") if case == "own volume in both zones" else {}
        for pod in (*fellows, near("first", **own)):
            cluster.create("pods", pod)
            await asyncio.sleep(5)
        for name in (second, home):
            await asyncio.sleep(100)
            cluster.end(name)
        await asyncio.sleep(100)
        assert {pod["spec"].get("nodeName") for pod in cluster.pods("near")} == {home}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize("case", ["its selector", "its gate", "own selector", "claim is lost", "taint", "is drawn"])
def test_a_fellow_that_cannot_come_does_not_count(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: str) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        other, home = await zones(cluster, "bc", busy=1)
        place = {"own selector": "d", "taint": home}.get(case, "c")
        fellow = near("disk", **await disk(cluster, "d", place, key=levels.HOSTNAME if place == home else ZONE))
        if case == "claim is lost":
            cluster.patch("persistentvolumeclaims", "d", {"status": {"phase": "Lost"}}, "status")
        if case == "taint":
            cluster.taint(home, {"key": "retired", "effect": "NoSchedule"}, True)
        if case == "is drawn":
            [term] = fellow["spec"]["affinity"]["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
            term["labelSelector"] = {"matchExpressions": [{"key": "gang", "operator": "In", "values": ["near", home]}]}
        if case == "its selector":
            fellow["spec"]["nodeSelector"] = {"pool": "retired"}
        if case == "its gate":
            fellow["spec"].setdefault("schedulingGates", []).append({"name": "example.com/hold"})
        cluster.create("pods", fellow)
        await asyncio.sleep(30)
        cluster.create("pods", near("first", priority=1000, nodeSelector={ZONE: "b"} if case == "own selector" else {}))
        await asyncio.sleep(30)
        assert node_of(cluster, "first") == other
        assert cluster.pods(home)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_the_first_pod_evicts_nobody_for_a_fellow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        other, home = await zones(cluster, "bc", busy=1)
        cluster.create("pods", near("disk", **await disk(cluster, "d", "c")))
        await asyncio.sleep(5)
        cluster.create("pods", near("first", priority=1000))
        await asyncio.sleep(660)
        assert node_of(cluster, "first") == other
        assert cluster.pods(home)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("both", [False, True])
def test_autoscalers_see_only_the_pods_that_know_the_zone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, both: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await zones(cluster, "bb")
        cluster.create("pods", near("disk", **await disk(cluster, "d", "c")))
        await asyncio.sleep(5)
        cluster.create("pods", near("first", **await disk(cluster, "own", "c") if both else {}))
        await asyncio.sleep(90)
        reasons = {pod["metadata"]["name"]: pod["status"]["conditions"][0]["reason"] for pod in cluster.pods("near")}
        assert reasons == {"disk": "Unschedulable", "first": "Unschedulable" if both else "SchedulingGated"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
