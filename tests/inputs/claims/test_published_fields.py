"""Fields of slices, classes and pod statuses that decide what a claim gets, as kube-scheduler reads them."""

from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import claims
from scheduler.inputs.claims import pod_requests
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import device_classes, nodes, pod_resources, resource_slices
from tests.inputs.claims.shared_gpus import BY_MEMORY, NVIDIA, divided, published
from tests.support import clocks, cluster_nodes, fleets, live, nvidia_devices, statuses

SIZES = {"default": "10Gi", "validValues": ["10Gi", "20Gi"]}


def told(*devices: dict[str, Any], **more: Any) -> fleet.Fleet:
    made = fleet.Fleet()
    made.update(nodes.read(fleets.node_object("n")))
    made.update(resource_slices.read(published("n", *devices, **more)))
    made.refresh()
    return made


def milli(policy: dict[str, Any], memory: str, *counts: int) -> int:
    capacity = {"requests": {"memory": memory} if memory else {}}
    specs = {
        f"c{place}": fleets.spec(fleets.exactly("g", NVIDIA, count, capacity=capacity))
        for place, count in enumerate(counts)
    }
    node = told(divided(policy), divided(policy, 1))
    return pod_requests.of(fleets.pod(), specs, fleets.device_classes(), node).gpu_milli


@pytest.mark.parametrize(
    ("policy", "memory", "expected"),
    [(BY_MEMORY, "", 1000), (BY_MEMORY, "1Gi", 50), (BY_MEMORY, "3Gi", 100), (SIZES, "", 250), (SIZES, "11Gi", 500)],
)
def test_a_request_takes_what_the_policy_says(policy: dict[str, Any], memory: str, expected: int) -> None:
    assert milli(policy, memory, 1) == expected


@pytest.mark.parametrize("counts", [(2,), (1, 1)])
def test_a_pod_with_several_gpus_gets_them_whole_unless_it_names_a_capacity(counts: tuple[int, ...]) -> None:
    assert milli(SIZES, "", *counts) == 1000
    assert milli(SIZES, "1Gi", *counts) == 250 * len(counts)


def test_a_gpu_does_not_suit_whose_policy_has_no_such_amount() -> None:
    with pytest.raises(pod_requests.RequestError, match="no device in the cluster matches"):
        milli(SIZES, "21Gi", 1)


@clocks.virtual
async def test_pods_that_ask_for_memory_share_a_gpu_that_is_published_for_that(tmp_path: Path) -> None:
    slices = cluster_nodes.SLICES
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        [node] = await cluster_nodes.nodes(home)
        for item in (await home.api.list(slices))[0]:
            await home.api.delete(f"{slices}/{item['metadata']['name']}")
        await home.api.create(slices, published(node, divided(BY_MEMORY)))
        selectors = [{"cel": {"expression": fleets.CLASSES[NVIDIA]}}]
        theirs = live.device_class(NVIDIA) | {"spec": {"selectors": selectors}}
        await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), theirs)
        await home.create(live.template("small", 1, NVIDIA, capacity={"requests": {"memory": "9Gi"}}))
        await home.start()
        await home.create(*(live.pod(name, claim="small") for name in "abcd"))
        await home.bound(*"abcd")
        await home.create(live.pod("more", claim="small"))
        assert "GangWaiting" in " ".join(await home.until(lambda: statuses.notes(home, "more")))
        listed, _ = await home.api.list(paths.of(paths.RESOURCE, "resourceclaims", "default"))
        given = [item["status"]["allocation"] for item in listed if item.get("status", {}).get("allocation")]
        assert [each["devices"]["results"][0]["consumedCapacity"]["memory"] for each in given] == [str(10 << 30)] * 4


def test_results_repeat_the_calls_that_the_kubelet_skips() -> None:
    node = told(nvidia_devices.nvidia_gpu(0), skipNodeOperations=["*"])
    assert node.machine("n") is None and resource_slices.CAN_SKIP in node._decoder.problems["n"]
    item = fleets.node_object("n")
    item["status"]["declaredFeatures"] = ["DRAOptionalNodeOperations"]
    node.update(nodes.read(item))
    node.refresh()
    assert node.binding_conditions(claims.Allocation(NVIDIA, "n", "gpu-0", "g")) == {"skipNodeOperations": ["*"]}


@pytest.mark.parametrize(
    ("groups", "planned"), [((["a"], ["a", "b"]), True), ((["a"], ["b"]), False), ((["a"], []), False)]
)
def test_partitions_that_exclude_each_other_are_refused(groups: tuple[list[str], ...], planned: bool) -> None:
    def using(own: list[str]) -> dict[str, Any]:
        return {"consumesCounters": [{"counterSet": "gpu-0", "compatibilityGroups": own}]}

    parts = [nvidia_devices.nvidia_mig(0, "1g.5gb", 19, start, 1) | using(own) for start, own in enumerate(groups)]
    node = told(nvidia_devices.nvidia_gpu(0) | using(["whole"]), *parts)
    assert (node.machine("n") is not None) == planned
    assert planned or "compatibilityGroups" in node._decoder.problems["n"]


def test_the_newest_class_stands_for_an_extended_resource() -> None:
    created = {"a": "2026-01-01T00:00:00Z", "c": "2026-02-01T00:00:00Z", "b": "2026-02-01T00:00:00Z"}
    spec = {"extendedResourceName": "example.com/gpu"}
    items = ({"metadata": {"name": name, "creationTimestamp": at}, "spec": spec} for name, at in created.items())
    chosen = device_classes.of_resource(map(device_classes.read, items), "example.com/gpu")
    assert chosen is not None and chosen.name == "b"


def test_what_devices_take_of_their_node_counts_for_their_pod() -> None:
    overhead = {"name": "memory", "perPod": "1Gi", "perContainer": "512Mi"}
    claim = {"containers": ["a", "b"], "mapping": [{"name": "cpu", "quantity": "8"}], "overhead": [overhead]}
    spec = {"containers": [{"name": "a", "resources": {"requests": {"cpu": "1"}}}, {"name": "b"}]}
    needed = pod_resources.read(spec, {"nodeAllocatableResourceClaimStatuses": [claim]})
    assert (needed.cpu_milli, needed.memory_mib) == (9000, 2048)
    former = {"containers": ["a", "b"], "resources": {"cpu": "8", "memory": "2Gi"}}
    assert pod_resources.read(spec, {"nodeAllocatableResourceClaimStatuses": [former]}) == needed
    of_pod = {"containerName": "", "requests": {"cpu": "8", "memory": "2Gi"}, "limits": {"cpu": "9"}}
    of_container = {"containerName": "a", "requests": {"memory": "512Mi"}}
    assert pod_resources.read(spec, {"extraNodeAllocatableResources": [of_container, of_pod]}) == needed
