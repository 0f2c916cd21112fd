"""What is left of a subgroup of KAI gives its devices to waiting gangs, if its PodGroup works without it."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.writer import evictors
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads.groups import task_minimums
from scheduler.inputs.workloads.operators import kai
from tests.scenarios.operators.batch_groups import KAI, STORAGE, make, marked, pairs, said, serve, started
from tests.support import bodies, live, mock_clusters, scenarios
from tests.support.groups import job, running


async def lose_pod(
    cluster: mock_clusters.MockCluster, spec: JsonDict, notes: JsonDict | None = None, subgroups: str = "ab"
) -> JsonDict:
    """Start subgroups of two, of which all but the first lose a pod with its node; return the metadata for successors."""
    await serve(cluster, KAI)
    uid = cluster.create("configmaps", {"metadata": {"name": "g"}})["metadata"]["uid"]
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "g", "uid": uid, "controller": True}
    cluster.create(
        STORAGE[KAI], {"metadata": {"name": "g"}, "spec": {"minSubGroup": 1, "subGroups": pairs(subgroups)} | spec}
    )
    for name in (f"{subgroup}-{index}" for subgroup in subgroups for index in range(2)):
        metadata = marked(KAI, name[0]) | {"ownerReferences": [owner]}
        metadata["annotations"] |= notes or {}
        make(cluster, name, metadata)
    await asyncio.sleep(20)
    assert started(cluster) == "".join(sorted(subgroups * 2))
    for lost in (f"{subgroup}-1" for subgroup in subgroups[1:]):
        [node] = [pod["spec"]["nodeName"] for pod in cluster.pods("g") if pod["metadata"]["name"] == lost]
        await cluster.home.api.patch(f"/api/v1/nodes/{node}", {"spec": {"unschedulable": True}})
        cluster.delete("pods", lost)
    return metadata


@pytest.mark.parametrize("recreated", ["", "gpus-8", "gpus-4"])
def test_the_rest_leaves_once_a_gang_waits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, recreated: str) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        metadata = await lose_pod(cluster, {})
        if recreated:
            successor = live.pod("b-2", claim=recreated)
            successor["metadata"] |= metadata | {"labels": {"gang": "g", **metadata["labels"]}}
            cluster.create("pods", successor)
        await asyncio.sleep(300)
        assert started(cluster) == "aab"
        cluster.submit(mock_clusters.Gang("next", "job", 1, 8, 0))
        for _ in range(600):
            await asyncio.sleep(0.1)
            if started(cluster) != "aab":
                break
        if recreated:  # while the evicted pod still ends
            make(cluster, "b-3", metadata)
        await asyncio.sleep(60)
        assert started(cluster) == "aa" and running(cluster, "next") and "subgroup b is below" in said(cluster)
        for node in cluster.of("nodes"):
            await cluster.home.api.patch(
                f"/api/v1/nodes/{node['metadata']['name']}", {"spec": {"unschedulable": False}}
            )
        await asyncio.sleep(30)
        assert started(cluster) == "aa"
        cluster.delete("jobs.batch", "next")
        del cluster.gangs["next"]
        cluster.delete("pods", cluster.pods("next")[0]["metadata"]["name"])
        await asyncio.sleep(60)
        assert started(cluster) == ("aabb" if recreated else "aa")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize(
    ("spec", "notes", "after_s"),
    [
        ({}, {}, 90),
        ({"stalenessGracePeriod": "10m"}, {}, 500),
        ({"stalenessGracePeriod": "-1s"}, {}, 800),
        ({"minSubGroup": 2}, {}, 300),
        ({"preemptibility": "non-preemptible"}, {}, 300),
        ({}, {"karpenter.sh/do-not-disrupt": "true"}, 300),
    ],
)
def test_the_rest_stays_in_its_grace_period_or_if_it_is_needed_or_protected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, spec: JsonDict, notes: JsonDict, after_s: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await lose_pod(cluster, spec, notes)
        await job(cluster, "next")
        await asyncio.sleep(after_s)
        assert started(cluster) == "aab"

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize(("preempt", "size", "priority"), [("offer", 1, 0), ("execute", 1, -1), ("execute", 2, 0)])
def test_the_rest_stays_for_a_gang_that_may_evict_nobody_or_needs_more(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, preempt: str, size: int, priority: int
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await lose_pod(cluster, {})
        await job(cluster, "next", size, priority)
        await asyncio.sleep(300)
        assert started(cluster) == "aab"

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4", preempt=preempt)


def test_the_reason_outlasts_that_of_the_eviction_api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    mark, seen = evictors.Evictor._set_eviction_condition, []

    async def play(cluster: mock_clusters.MockCluster) -> None:
        async def look_and_mark(self: evictors.Evictor, pod: pods.Pod, condition: evictors.Condition) -> None:
            for item in (item for item in cluster.pods("g") if "deletionTimestamp" in item["metadata"]):
                theirs = {"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}
                others = [each for each in item["status"]["conditions"] if each["type"] != theirs["type"]]
                seen.append(pods.read(item | {"status": {"conditions": [theirs, *others]}}))
            await mark(self, pod, condition)

        monkeypatch.setattr(evictors.Evictor, "_set_eviction_condition", look_and_mark)
        await lose_pod(cluster, {})
        await job(cluster, "next")
        await asyncio.sleep(200)
        assert [(pod.disrupted, pod.evicted) for pod in seen] == [(task_minimums.STALE, "")]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize(
    ("waiting", "claims", "stale"),
    [("b", (), []), ("b", (pods.ClaimRef("gpu"),), ["b"]), ("ab", (), []), ("a", (), [])],
)
def test_a_pending_pod_without_devices_saves_its_subgroup_and_makes_none_spare(
    waiting: str, claims: tuple[pods.ClaimRef, ...], stale: list[str]
) -> None:
    group = kai.PodGroup("ml", "g", {"spec": {"minSubGroup": 1, "subGroups": pairs("ab")}})
    placed = {"annotations": {"muster.dev/planned-rank": "0"}, "gates": (), "node": "n"}
    there = ["a-0", "b-0", *(["a-1"] if "a" not in waiting else [])]
    members = [bodies.pod(name, **marked(KAI, name[0]) | placed) for name in there]
    members += [bodies.pod(f"{name}-1", **marked(KAI, name), claims=claims) for name in waiting]
    assert list(group.stale(members)) == stale


def test_two_subgroups_leave_for_a_gang_that_needs_both(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await lose_pod(cluster, {}, subgroups="abc")
        await job(cluster, "next", 2)
        await asyncio.sleep(400)
        assert (started(cluster), running(cluster, "next")) == ("aa", 2)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=6")
