"""A pod's owner and labels say which service it belongs to."""

import pytest

from scheduler.objects import pods
from scheduler.workloads import services, well_known
from scheduler.workloads.operators import leader_worker_sets


def service_of(kind, owner, labels):
    own = services.membership(pods.Pod("ml", "pod", "uid", "1", labels, {}, pods.Owner("apps/v1", kind, owner, "uid")))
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
    assert found == services.named("ml", services.WARM_POOL, name)
