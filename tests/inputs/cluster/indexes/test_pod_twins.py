"""A pod that is read as the copy of its twin is the pod that the whole event gives."""

import copy
import random
from collections import defaultdict
from typing import Any

import msgspec
import orjson
import pytest

from scheduler.common.apiserver import watch
from scheduler.core.gang import events
from scheduler.core.model import names
from scheduler.core.snapshot import snapshots
from scheduler.inputs.cluster import foreign_usage
from scheduler.inputs.cluster.indexes import pod_twins
from scheduler.inputs.objects import pods

TERM = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "zone"}
SPREAD = TERM | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "matchLabelKeys": ["hash"]}
LARGER = {"cpu": "3", "memory": "2Gi"}
TRUE = {"status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}

CHANGES: list[tuple[str, str, Any]] = [
    ("metadata", "namespace", "other"),
    ("metadata", "labels", {"app": "db"}),
    ("metadata", "labels", None),
    ("metadata", "annotations", {"cni/address": "10.0.0.7"}),
    ("metadata", "annotations", {names.PLANNED_RANK: "0"}),
    ("metadata", "deletionTimestamp", "2026-01-02T00:00:00Z"),
    ("metadata", "finalizers", ["foregroundDeletion"]),
    ("metadata", "ownerReferences", [{"apiVersion": "v1", "kind": "A", "name": "a", "uid": "u", "controller": True}]),
    ("spec", "priority", 7),
    ("spec", "nodeName", ""),
    ("spec", "overhead", {"cpu": "250m"}),
    ("spec", "resources", {"requests": {"cpu": "2"}}),
    ("spec", "affinity", {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [TERM]}}),
    ("spec", "topologySpreadConstraints", [SPREAD]),
    ("spec", "resourceClaims", [{"name": "gpu", "resourceClaimName": "one"}]),
    ("spec", "volumes", [{"name": "data", "persistentVolumeClaim": {"claimName": "kube-api-access-abcde"}}]),
    ("spec", "volumes", [{"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}]),
    ("spec", "volumes", [{"name": "data", "gcePersistentDisk": {"pdName": "disk"}}]),
    ("spec", "volumes", [{"name": "data", "gcePersistentDisk": {"pdName": "kube-api-access-abcde"}}]),
    ("spec", "nodeSelector", {"nodeName": "n0"}),
    ("spec", "nodeSelector", {"name": "kube-api-access-abcde"}),
    ("spec", "initContainers", [{"name": "side", "restartPolicy": "Always", "resources": {"requests": {"cpu": "1"}}}]),
    ("status", "phase", "Pending"),
    ("status", "phase", "Succeeded"),
    ("status", "phase", "Failed"),
    ("status", "reason", "OutOfcpu"),
    ("status", "nominatedNodeName", "n9"),
    ("status", "allocatedResources", LARGER),
    ("status", "resources", {"requests": LARGER}),
    ("status", "containerStatuses", [{"name": "main", "allocatedResources": LARGER}]),
    ("status", "containerStatuses", [{"name": "main", "resources": {"requests": {"cpu": "500m"}}}]),
    ("status", "initContainerStatuses", [{"name": "side", "resources": {"requests": LARGER}}]),
    ("status", "conditions", [TRUE | {"type": "PodResizePending", "reason": "Infeasible"}]),
    ("status", "conditions", [TRUE | {"type": names.DISRUPTED, "reason": "Preempted", "message": names.EVICTED_BY}]),
    ("status", "extendedResourceClaimStatus", {"requestMappings": [{"resourceName": "example.com/gpu"}]}),
]


def made(number: int) -> dict[str, Any]:
    token, time = f"kube-api-access-{number:05}", f"2026-01-01T00:00:{number % 60:02}Z"
    mount = {"name": token, "readOnly": True}
    container = {"name": "main", "resources": {"requests": {"cpu": "1"}}, "volumeMounts": [mount]}
    metadata = {"namespace": "ml", "name": f"web-{number}", "uid": f"u{number}", "resourceVersion": str(number)}
    state = {"name": "main", "containerID": f"c{number}", "state": {"running": {"startedAt": time}}}
    return {
        "metadata": metadata | {"creationTimestamp": time, "labels": {"app": "web", "hash": "a"}},
        "spec": {
            "volumes": [{"name": token, "projected": {}}],
            "containers": [container],
            "nodeName": f"n{number % 3}",
        },
        "status": {"phase": "Running", "startTime": time, "podIP": f"10.0.0.{number}", "containerStatuses": [state]},
    }


def twin(item: dict[str, Any], whole: pod_twins.Read = pods.read) -> pods.Pod | None:
    line = orjson.dumps({"type": "MODIFIED", "object": item})
    _, change = watch._skimming(pods.Skimmed)(line)
    assert isinstance(change, watch.Changed)
    return pod_twins.read(line, change.item, whole)


@pytest.mark.parametrize("largest_sum", [False, True])
def test_a_copy_is_what_the_whole_event_says(largest_sum: bool) -> None:
    def whole(item: dict[str, Any]) -> pods.Pod:
        return pods.read(item, largest_sum)

    draw, copies = random.Random(14), 0
    for number in range(3000):
        item = made(number)
        for part, key, value in draw.sample(CHANGES, draw.randrange(4)):
            item[part][key] = copy.deepcopy(value)
        pod = twin(item, whole)
        assert pod in (None, whole(item))
        copies += pod is not None
    assert copies > 1500


def test_the_pods_of_a_workload_are_read_once() -> None:
    read = []

    def whole(item: dict[str, Any]) -> pods.Pod:
        read.append(item)
        return pods.read(item)

    assert [twin(made(number), whole) for number in range(20)] == [pods.read(made(number)) for number in range(20)]
    assert len(read) == 1


def test_twins_are_compared_by_every_field_that_is_read() -> None:
    asked: dict[str, set[str]] = defaultdict(set)

    def recording(part: str, entries: dict[str, Any]) -> dict[str, Any]:
        def noted(method: str) -> Any:
            return lambda self, key, *rest: asked[part].add(key) or getattr(dict, method)(self, key, *rest)

        return type(part, (dict,), {name: noted(name) for name in ("get", "__getitem__", "__contains__")})(entries)

    item = made(1)
    item["status"]["containerStatuses"] = [recording("container", item["status"]["containerStatuses"][0])]
    item["status"]["conditions"] = [recording("condition", TRUE | {"type": names.DISRUPTED})]
    pods.read({part: recording(part, entries) for part, entries in item.items()}, largest_sum=True)
    asked["container"] -= {"ports", "restartPolicy"}  # only the spec has these
    kinds = pod_twins._Metadata, pod_twins._Status, pod_twins._Container, pod_twins._Condition
    for part, kind in zip(("metadata", "status", "container", "condition"), kinds, strict=True):
        assert set() < asked[part] <= {each.encode_name for each in msgspec.structs.fields(kind)}


def test_only_holders_that_follow_each_other_and_hold_the_same_are_one_event() -> None:
    small, large = snapshots.Grant(0, cpu_milli=1), snapshots.Grant(0, cpu_milli=2)
    rest = [
        events.Occupied("c", "n0", large),
        events.Occupied("d", "n0", large, yields=1),
        events.Vacated("e"),
        events.Vacated("f"),
        events.Occupied("g", "n0", small),
    ]
    follows = [events.Occupied("a", "n0", small), events.Occupied("b", "n1", small), *rest]
    assert list(foreign_usage.together(follows)) == [
        events.Occupied("a", "n0", small, also_there=(("b", "n1"),)),
        *rest,
    ]
