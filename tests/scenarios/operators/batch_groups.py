"""The PodGroups of Volcano, KAI and coscheduling, and their pods."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, operators
from scheduler.inputs.workloads.operators import coscheduling, kai, koordinator, volcano
from tests.support import bodies, custom_resources, invariants, live, mock_clusters

VOLCANO, KAI, SIGS = volcano.KIND, kai.KIND, coscheduling.KIND
VERSIONS = {kind: operators.registry().kinds[kind].api_version for kind in (VOLCANO, KAI, koordinator.KIND, SIGS)}
STORAGE = {kind: f"podgroups.{version.partition('/')[0]}" for kind, version in VERSIONS.items()}
type Play = Callable[[Callable[[mock_clusters.MockCluster], Awaitable[None]], int], None]
PARTITION = "volcano.sh/partition-id"


def group(kind: str, spec: JsonDict, name: str = "g", **metadata: Any) -> JsonDict:
    metadata = {"namespace": "ml", "name": name, "uid": f"uid-{name}", **metadata}
    return {
        "apiVersion": operators.registry().kinds[kind].api_version,
        "kind": "PodGroup",
        "metadata": metadata,
        "spec": spec,
    }


def marked(kind: str, task: str = "") -> JsonDict:
    if kind == KAI:
        return {"annotations": {kai.GROUP: "g"}, "labels": {kai.SUBGROUP: task}}
    return {"annotations": {volcano.GROUPS[0]: "g", volcano.TASK: task}, "labels": {}}


def of_tasks(kind: str, tasks: str) -> list[pods.Pod]:
    return [bodies.pod(f"{task}-{index}", **marked(kind, task)) for index, task in enumerate(tasks)]


def needed(seen: observed_gangs.ObservedGang) -> str:
    """Return the first letters of the pods without which a gang does not start."""
    assert seen.complete and seen.gang, seen
    return "".join(sorted(member.pod.name[0] for member in seen.members[: seen.gang.min_pods_to_start]))


def make(cluster: mock_clusters.MockCluster, name: str, metadata: JsonDict, gang: str = "g") -> None:
    pod = live.pod(name)
    pod["metadata"] |= metadata | {"labels": {"gang": gang, **metadata.get("labels", {})}}
    cluster.create("pods", pod)


def started(cluster: mock_clusters.MockCluster, gang: str = "g") -> str:
    bound = (pod for pod in cluster.pods(gang) if pod["spec"].get("nodeName") and invariants.alive(pod))
    return "".join(sorted(pod["metadata"]["name"][0] for pod in bound))


def said(cluster: mock_clusters.MockCluster) -> str:
    return " ".join(event["message"] for event in cluster.of("events"))


async def serve(cluster: mock_clusters.MockCluster, kind: str) -> None:
    await custom_resources.install(cluster.home, operators.registry().kinds[kind].api_version, "PodGroup")
    await asyncio.sleep(1)


def tier(name: str) -> JsonDict:
    return {"networkTopology": {"mode": "hard", "highestTierName": name}}


def of_subgroup(kind: str, name: str) -> JsonDict:
    return marked(kind, name) if kind == KAI else marked(kind, "t") | {"labels": {"app": "t", PARTITION: name}}


def subgroup(name: str, parent: str = "", level: str = "") -> JsonDict:
    wanted = {"topologyConstraint": {"topology": "t", "requiredTopologyLevel": level}} if level else {}
    return {"name": name, **({"parent": parent} if parent else {}), **wanted}


def pairs(called: str, **more: str) -> list[JsonDict]:
    return [{"name": name, "minMember": 2, **more} for name in called]
