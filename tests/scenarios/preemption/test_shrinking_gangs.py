"""Elastic gangs give up pods above their minimum for more important ones, and get them back."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from scheduler.endpoints.explain import history
from scheduler.record import gang_records, replays
from tests.support import live, mock_clusters, scenarios
from tests.support.custom_resources import SIGS, install
from tests.support.statuses import events_with_reason

LOW = [f"low-{index}" for index in range(4)]


async def members(home: live.Cluster, kind: str) -> list[dict[str, Any]]:
    """Create what describes four pods of which one suffices; return the pods."""
    if kind == "annotated":
        return [live.pod(name, "low", 4, min_member="1") for name in LOW]
    if kind == "PodGroup":
        group = {"apiVersion": SIGS, "kind": "PodGroup", "metadata": {"name": "low"}, "spec": {"minMember": 1}}
        await home.api.create(paths.of(SIGS, "podgroups", "default"), group)
        made = [live.pod(name) for name in LOW]
        for pod in made:
            pod["metadata"]["labels"] = {"scheduling.x-k8s.io/pod-group": "low"}
        return made
    spec = {"completionMode": "Indexed", "parallelism": 4, "completions": 4, "template": {}}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "low"}, "spec": spec}
    uid = (await home.api.create(paths.of("batch/v1", "jobs", "default"), job))["metadata"]["uid"]
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "low", "uid": uid, "controller": True}
    made = [live.pod(name, min_member="1") for name in LOW]
    for index, pod in enumerate(made):
        labels = {"batch.kubernetes.io/job-completion-index": str(index)}
        pod["metadata"] |= {"labels": labels, "ownerReferences": [owner]}
    return made


def important(name: str, **fields: Any) -> dict[str, Any]:
    pod = live.pod(name, **fields)
    pod["spec"]["priority"] = 1000
    return pod


async def uids(home: live.Cluster, *wanted: str) -> list[str]:
    there = await home.pods()
    return [there[name]["metadata"]["uid"] for name in wanted if "deletionTimestamp" not in there[name]["metadata"]]


@pytest.mark.parametrize("kind", ["annotated", "PodGroup", "Job"])
async def test_an_elastic_gang_gives_up_its_last_pods_and_grows_again(tmp_path: Path, kind: str) -> None:
    async with live.cluster(tmp_path) as home:
        await install(home, SIGS, "PodGroup")
        low = await members(home, kind)
        await home.create(*low)
        await home.start()
        await home.bound(*LOW)
        first = await uids(home, *LOW[:2])

        await home.create(*(important(f"high-{index}", gang="high", size=2) for index in range(2)))
        await home.bound("high-0", "high-1")
        assert set(await home.pods()) == {*LOW[:2], "high-0", "high-1"}
        await home.until(lambda: events_with_reason(home, "GangShrunk"))
        assert not await events_with_reason(home, "GangEvicted")

        await home.create(*low[2:])
        await home.stop()
        await home.start()
        for name in ("high-0", "high-1"):
            await home.api.delete(paths.of("v1", "pods", "default", name))
        await home.bound(*LOW)
        assert await uids(home, *LOW[:2]) == first


async def test_a_pod_that_is_given_up_comes_back_where_there_is_other_capacity(tmp_path: Path) -> None:
    """The more important pod needs one certain node. The old pod takes its time, and gets no other devices meanwhile."""
    async with live.cluster(tmp_path, "hgx-h100=5") as home:
        low = await members(home, "Job")
        low[3]["metadata"]["finalizers"] = ["test/slow"]
        await home.create(*low)
        await home.start(audit_folder=str(tmp_path / "audit"))
        nodes = await home.bound(*LOW)
        first = await uids(home, *LOW[:3])
        high = important("high")
        high["spec"]["nodeSelector"] = {"kubernetes.io/hostname": nodes["low-3"]}
        await home.create(high)

        async def marks() -> list[str]:
            pod = (await home.pods())["low-3"]
            conditions = pod["status"]["conditions"] if "deletionTimestamp" in pod["metadata"] else ()
            return [each["reason"] for each in conditions if each["type"] == names.DISRUPTED]

        async def marked() -> bool:
            return await marks() == ["PreemptedByPriority"]

        await home.until(marked)
        await asyncio.sleep(0.3)
        await home.api.patch(paths.of("v1", "pods", "default", "low-3"), {"metadata": {"finalizers": None}})
        assert await home.bound("high") == {"high": nodes["low-3"]}
        del low[3]["metadata"]["finalizers"]
        await home.create(low[3])
        await home.bound(*LOW)
        assert await uids(home, *LOW[:3]) == first
    assert replays.replay(tmp_path / "audit").difference is None
    record = gang_records.find(tmp_path / "audit", "default", ["job-low"], live.WAIT_S)
    assert record is not None
    said = [history.text(effect) for step in record.steps for effect in step.follows]
    assert any("the gang is left with 3 pods" in text for text in said)


def test_a_gang_does_not_grow_into_what_it_has_given_up_when_the_leader_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its pods end one after the other, and the new leader does not know for whom."""

    def running(cluster: mock_clusters.MockCluster, gang: str) -> set[str]:
        bound = (pod["metadata"] for pod in cluster.pods(gang) if pod["spec"].get("nodeName"))
        return {pod["name"] for pod in bound if "deletionTimestamp" not in pod}

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(mock_clusters.Gang("low", "job", 7, 8, least=3))
        await asyncio.sleep(40)
        before = running(cluster, "low")
        for name in before:
            cluster.patch("pods", name, {"metadata": {"finalizers": [mock_clusters.SLOW]}})
        cluster.submit(mock_clusters.Gang("high", "bare", 2, 8, priority=100))
        await asyncio.sleep(1)
        staying = running(cluster, "low")
        assert (len(before), len(staying)) == (5, 3)
        await cluster.restart()
        for name in sorted(before - staying):
            await asyncio.sleep(20)
            cluster.patch("pods", name, {"metadata": {"finalizers": None}})
        await asyncio.sleep(20)
        assert running(cluster, "low") == staying and len(running(cluster, "high")) == 2

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=5")
