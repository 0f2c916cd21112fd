"""What is published of the endpoints of pools."""

import orjson
import pytest

from muster_gateway.endpoints import pool_views
from tests.gateway.endpoints import objects

OWNED = {"key": "muster.dev/owned", "effect": "NoSchedule"}
LOST = {"key": "gpu.muster.dev/gpu-lost", "effect": "NoExecute"}
WORN = {"key": "gpu.muster.dev/ecc", "value": "storm", "effect": "NoSchedule"}


def endpoints(name="ml/chat", **kinds):
    value = pool_views.view(pool_views.ClusterObjects(**{"pools": [objects.pool()], **kinds}))
    assert orjson.loads(orjson.dumps(value)) == value  # plain JSON
    return {endpoint["address"]: endpoint for endpoint in value["pools"][name]["endpoints"]}


def test_an_endpoint_is_joined_with_its_devices():
    placed = {"muster.dev/decision-id": "d1"}
    known = endpoints(
        pods=[objects.pod("a", "10.0.0.1", node="n1", claim="a-gpu", tenant="research", annotations=placed)],
        claims=[objects.claim("a-gpu", "n1", "gpu-1")],
        slices=[objects.resource_slice("n1", objects.gpu(0, "n1"), objects.gpu(1, "n1", taints=[OWNED]))],
    )
    assert known == {
        "10.0.0.1:8000": {
            "address": "10.0.0.1:8000",
            "pod": "ml/a",
            "uid": "uid-a",
            "decision": "d1",
            "tenant": "research",
            "node": "n1",
            "claims": ["ml/a-gpu"],
            "devices": ["gpu.muster.dev/n1/gpu-1"],
            "gpus": ["GPU-n1-1"],
            "gpu_milli": 1000,
        }
    }


def test_pods_count_when_ready_present_and_selected():
    pods = [objects.pod(name, f"10.0.0.{i}") for i, name in enumerate(["ready", "unready", "deleted", "other"])]
    pods[1]["status"]["conditions"][0]["status"] = "False"
    pods[2]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    pods[3]["metadata"]["labels"]["app"] = "other"
    elsewhere = objects.pod("elsewhere", "10.0.0.9")
    elsewhere["metadata"]["namespace"] = "default"
    assert list(endpoints(pods=[*pods, elsewhere])) == ["10.0.0.0:8000"]


@pytest.mark.parametrize(
    ("annotations", "ports"),
    [
        ({}, [8000, 8001]),
        ({"inference.networking.k8s.io/active-ports": "8001, 9000, x"}, [8001]),
        ({"inference.networking.k8s.io/active-ports": "8001", "llm-d.ai/active-ports": "8000"}, [8000]),
        ({"inference.networking.k8s.io/active-ports": ""}, []),
    ],
)
def test_each_active_port_is_an_endpoint(annotations, ports):
    pods = [objects.pod("a", "fd00::7", annotations=annotations)]
    known = endpoints(pools=[objects.pool(ports=(8000, 8001))], pods=pods)
    assert list(known) == [f"[fd00::7]:{port}" for port in ports]


def test_pools_of_the_former_api_group_are_read_and_give_way_to_present_ones():
    former = {
        "apiVersion": "inference.networking.x-k8s.io/v1alpha2",
        "metadata": {"name": "chat", "namespace": "ml"},
        "spec": {"selector": {"app": "chat"}, "targetPortNumber": 9000},
    }
    pods = [objects.pod("a", "10.0.0.1")]
    assert list(endpoints(pools=[former], pods=pods)) == ["10.0.0.1:9000"]
    assert list(endpoints(pools=[objects.pool(), former], pods=pods)) == ["10.0.0.1:8000"]


@pytest.mark.parametrize(
    ("taints", "tolerations", "fault"),
    [
        ([], [], ""),
        ([OWNED, {"key": "x", "effect": "None"}], [], ""),
        ([WORN], [], "NoSchedule"),
        ([LOST, WORN], [], "NoExecute"),
        ([LOST, WORN], [{"key": LOST["key"], "operator": "Exists"}], "NoSchedule"),
        ([LOST, WORN], [{"operator": "Exists"}], ""),
        ([WORN], [{"key": WORN["key"], "value": "other"}], "NoSchedule"),
    ],
)
def test_a_fault_is_a_taint_that_the_claim_does_not_tolerate(taints, tolerations, fault):
    known = endpoints(
        pods=[objects.pod("a", "10.0.0.1", node="n1", claim="c")],
        claims=[objects.claim("c", "n1", "gpu-0", tolerations=tolerations)],
        slices=[
            objects.resource_slice("n1", objects.gpu(0, "n1", taints=taints), generation=2),
            objects.resource_slice("n1", objects.gpu(0, "n1", taints=[LOST])),  # is replaced
        ],
    )
    assert known["10.0.0.1:8000"].get("fault", "") == fault


@pytest.mark.parametrize(
    ("selector", "fault"),
    [
        ({"pool": "n1"}, "NoExecute"),
        ({}, "NoExecute"),
        ({"driver": objects.DRIVER, "device": "gpu-1"}, ""),
        ({"deviceClassName": "big"}, ""),
        (None, ""),
    ],
)
def test_taints_of_administrators_count(selector, fault):
    known = endpoints(
        pods=[objects.pod("a", "10.0.0.1", node="n1", claim="c")],
        claims=[objects.claim("c", "n1", "gpu-0")],
        taint_rules=[{"metadata": {"name": "r"}, "spec": {"deviceSelector": selector, "taint": LOST}}],
    )
    assert known["10.0.0.1:8000"].get("fault", "") == fault


def test_claims_of_a_pod_are_known_by_their_reservation_too():
    shared = objects.claim("of-the-group", "n1", "gpu-0")
    shared["status"]["reservedFor"] = [{"resource": "pods", "name": "a", "uid": "uid-a"}]
    known = endpoints(pods=[objects.pod("a", "10.0.0.1", node="n1")], claims=[shared])
    assert known["10.0.0.1:8000"]["devices"] == ["gpu.muster.dev/n1/gpu-0"]


def test_partitions_and_shares_count_as_parts_of_gpus():
    part = objects.gpu(1, "n1")
    part["attributes"] |= {
        "type": {"string": "mig"},
        "parentUUID": {"string": "GPU-n1-1"},
        "productName": {"string": "NVIDIA A30"},
        "profile": {"string": "1g.6gb"},
    }
    shared = objects.claim("c", "n1", "gpu-0", "gpu-1")
    shared["status"]["allocation"]["devices"]["results"][0]["consumedCapacity"] = {"milli": "300"}
    known = endpoints(
        pods=[objects.pod("a", "10.0.0.1", node="n1", claim="c")],
        claims=[shared],
        slices=[objects.resource_slice("n1", objects.gpu(0, "n1"), part)],
    )
    assert known["10.0.0.1:8000"]["gpu_milli"] == 300 + 250


def test_a_server_of_several_pods_has_the_devices_of_all():
    """A fault of a worker's GPU is one of the whole server."""
    pods = [objects.pod(f"chat-{i}", f"10.0.0.{i}", node=f"n{i}", claim=f"c{i}") for i in range(3)]
    for number, pod in enumerate(pods):
        labels = {"leaderworkerset.sigs.k8s.io/group-key": "g", "leaderworkerset.sigs.k8s.io/worker-index": str(number)}
        pod["metadata"]["labels"] = labels | ({"app": "chat"} if number == 0 else {})
    known = endpoints(
        pods=pods,
        claims=[objects.claim(f"c{i}", f"n{i}", "gpu-0") for i in range(3)],
        slices=[
            objects.resource_slice(f"n{i}", objects.gpu(0, f"n{i}", taints=[LOST] if i == 2 else [])) for i in range(3)
        ],
    )
    [endpoint] = known.values()
    assert (endpoint["gpus"], endpoint["gpu_milli"]) == ([f"GPU-n{i}-0" for i in range(3)], 3000)
    assert endpoint["fault"] == "NoExecute"


def test_gpus_of_a_device_plugin_are_charged_too():
    pod = objects.pod("a", "10.0.0.1")
    limits = ({"nvidia.com/gpu": "2", "cpu": "8"}, {"nvidia.com/mig-3g.40gb": 1})
    pod["spec"]["containers"] = [{"resources": {"limits": each}} for each in limits]
    view = pool_views.view(pool_views.ClusterObjects([objects.pool()], [pod]))
    assert view["pools"]["ml/chat"]["endpoints"][0]["gpu_milli"] == 2428
