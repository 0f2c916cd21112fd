"""The PodGroups of Volcano, KAI and coscheduling, and their pods."""

from collections.abc import Awaitable, Callable
from typing import Any

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, well_known
from scheduler.workloads.operators import batch_pod_groups
from tests.support import bodies, custom_resources, live, towns, truths

VOLCANO, KAI, SIGS = well_known.VOLCANO_POD_GROUP, well_known.KAI_POD_GROUP, well_known.SIGS_POD_GROUP
STORAGE = {kind: f"podgroups.{version.partition('/')[0]}" for kind, version in batch_pod_groups.VERSIONS.items()}
Play = Callable[[Callable[[towns.Town], Awaitable[None]], int], None]
PARTITION = "volcano.sh/partition-id"


def group(kind: str, spec: JsonDict, name: str = "g", **metadata: Any) -> JsonDict:
    metadata = {"namespace": "ml", "name": name, "uid": f"uid-{name}", **metadata}
    return {"apiVersion": batch_pod_groups.VERSIONS[kind], "kind": "PodGroup", "metadata": metadata, "spec": spec}


def marked(kind: str, task: str = "") -> JsonDict:
    if kind == KAI:
        return {"annotations": {names.KAI_GROUP: "g"}, "labels": {well_known.KAI_SUBGROUP: task}}
    return {"annotations": {names.VOLCANO_GROUPS[0]: "g", well_known.VOLCANO_TASK: task}, "labels": {}}


def of_tasks(kind: str, tasks: str) -> list[pods.Pod]:
    return [bodies.pod(f"{task}-{index}", **marked(kind, task)) for index, task in enumerate(tasks)]


def needed(seen: observed_gangs.ObservedGang) -> str:
    """Return the first letters of the pods without which a gang does not start."""
    assert seen.complete and seen.gang, seen
    return "".join(sorted(member.pod.name[0] for member in seen.members[: seen.gang.minimum]))


def make(town: towns.Town, name: str, metadata: JsonDict, gang: str = "g") -> None:
    pod = live.pod(name)
    pod["metadata"] |= metadata | {"labels": {"gang": gang, **metadata.get("labels", {})}}
    town.create("pods", pod)


def started(town: towns.Town, gang: str = "g") -> str:
    bound = (pod for pod in town.pods(gang) if pod["spec"].get("nodeName") and truths.alive(pod))
    return "".join(sorted(pod["metadata"]["name"][0] for pod in bound))


def said(town: towns.Town) -> str:
    return " ".join(event["message"] for event in town.of("events"))


async def serve(town: towns.Town, kind: str) -> None:
    await custom_resources.install(town.home, batch_pod_groups.VERSIONS[kind], "PodGroup")
    await town.restart()


def tier(name: str) -> JsonDict:
    return {"networkTopology": {"mode": "hard", "highestTierName": name}}


def of_subgroup(kind: str, name: str) -> JsonDict:
    return marked(kind, name) if kind == KAI else marked(kind, "t") | {"labels": {"app": "t", PARTITION: name}}


def subgroup(name: str, parent: str = "", level: str = "") -> JsonDict:
    wanted = {"topologyConstraint": {"topology": "t", "requiredTopologyLevel": level}} if level else {}
    return {"name": name, **({"parent": parent} if parent else {}), **wanted}


def pairs(called: str, **more: str) -> list[JsonDict]:
    return [{"name": name, "minMember": 2, **more} for name in called]
