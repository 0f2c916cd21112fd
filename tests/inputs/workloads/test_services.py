"""A pod's owner and labels say which service it belongs to."""

from dataclasses import replace

import pytest

from scheduler.inputs.objects import pods, service_specs
from scheduler.inputs.workloads import services, well_known
from scheduler.inputs.workloads.operators import leader_worker_sets


def service_of(kind, owner, labels):
    own = services.service_membership_of_pod(
        pods.Pod("ml", "pod", "uid", "1", labels, {}, pods.Owner("apps/v1", kind, owner, "uid"))
    )
    return own and own.service


@pytest.mark.parametrize(
    ("kind", "owner", "labels", "expected"),
    [
        ("ReplicaSet", "chat-b-7d4b9", {"pod-template-hash": "7d4b9"}, "Deployment ml/chat-b"),
        ("ReplicaSet", "chat-7d4b9", {"rollouts-pod-template-hash": "7d4b9"}, "Rollout ml/chat"),
        ("ReplicaSet", "chat-7d4b9", {}, "ReplicaSet ml/chat-7d4b9"),
        ("StatefulSet", "chat", {}, "StatefulSet ml/chat"),
        (
            "StatefulSet",
            "chat-0",
            {leader_worker_sets.NAME: "chat", leader_worker_sets.GROUP_INDEX: "0"},
            "LeaderWorkerSet ml/chat",
        ),
        ("Sandbox", "claimed-x2k4p", {}, "None"),
        ("Job", "train", {}, "None"),
    ],
)
def test_the_service_of_a_pod(kind, owner, labels, expected):
    assert str(service_of(kind, owner, labels)) == expected


@pytest.mark.parametrize("length", [5, 56, 57, 58, 63])
def test_a_warm_pool_is_found_although_the_api_server_shortens_generated_names(length):
    name = "a" * length
    found = service_of("Sandbox", f"{name}-"[:58] + "x2k4p", {well_known.SANDBOX_POOL: "hash"})
    assert found == services.build_service_name("ml", services.WARM_POOL, name)


@pytest.mark.parametrize(
    ("read", "spec", "revisions", "blocked"),
    [
        (service_specs.read_deployment, {}, "aab", True),
        (service_specs.read_deployment, {}, "aba", True),
        (service_specs.read_deployment, {}, "aaa", False),
        (service_specs.read_deployment, {"paused": True}, "abb", False),
        (service_specs.read_stateful_set, {"updateStrategy": {"type": "OnDelete"}}, "aab", False),
        (service_specs.read_stateful_set, {"updateStrategy": {"rollingUpdate": {"partition": 2}}}, "aab", False),
        (service_specs.read_stateful_set, {"updateStrategy": {"rollingUpdate": {"partition": 1}}}, "aab", True),
    ],
)
def test_whether_the_newest_of_three_replicas_blocks_a_rollout_by_waiting(read, spec, revisions, blocked):
    pod = pods.Pod("ml", "pod", "uid", "1", {}, {}, pods.Owner("apps/v1", "ReplicaSet", "chat", "uid"))
    members = [replace(pod, created=str(age), node="node" * (age < 2), ready=age < 2) for age in range(3)]
    replicas = [services.Replica(each.created, own, (each,)) for each, own in zip(members, revisions, strict=True)]
    wanted = read({"metadata": {}, "spec": {"replicas": 3} | spec})
    service = services.Service(
        services.build_service_name("ml", "Deployment", "chat"), wanted, replicas, terminating=[pod]
    )
    assert service.is_rollout_blocked(()) is blocked
