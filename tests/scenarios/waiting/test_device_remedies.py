"""A pod that waits for devices is told what really keeps it from them."""

import asyncio
from dataclasses import replace

import pytest

from scheduler.core.model import levels
from scheduler.core.model.machine_models import catalog
from tests.inputs.claims.link_claims import ISLAND
from tests.scenarios.device_sources import sources
from tests.support import live, scenarios
from tests.support.mock_clusters import MockCluster

TEMPLATES, SLICES = "resourceclaimtemplates.resource.k8s.io", "resourceslices.resource.k8s.io"


def claim(cluster: MockCluster, name: str, count: int, device_class: str = live.GPU_CLASS, *constraints) -> str:
    made = live.template(name, count, device_class)
    made["spec"]["spec"]["devices"]["constraints"] = list(constraints)
    cluster.create(TEMPLATES, made)
    return name


async def told(cluster: MockCluster, pod: dict) -> str:
    """Create a pod, and return the message of its condition once it has waited."""
    await asyncio.sleep(5)
    cluster.create("pods", pod | {"metadata": pod["metadata"] | {"labels": {"gang": "told"}}})
    await asyncio.sleep(90)
    conditions = cluster.store.get("pods", "default", pod["metadata"]["name"])["status"]["conditions"]
    return next(each.get("message", "bound") for each in conditions if each["type"] == "PodScheduled")


def node_with(cluster: MockCluster, product: str) -> str:
    return next(each["spec"]["nodeName"] for each in cluster.of(SLICES) if product in str(each["spec"].get("devices")))


@pytest.mark.parametrize(("storage", "is_about_mig"), [("1Gi", True), ("900Ti", False)])
def test_mig_mode_is_blamed_only_on_nodes_that_have_the_rest(tmp_path, monkeypatch, storage, is_about_mig):
    async def play(cluster: MockCluster) -> None:
        [node] = scenarios.nodes(cluster)
        cluster.patch("nodes", node, {"status": {"allocatable": {"ephemeral-storage": "100Gi"}}}, "status")
        machine = catalog.build_node_of_model("dgx-a100", node)
        machine = replace(machine, gpus=(replace(machine.gpus[0], mig_enabled=True), *machine.gpus[1:]))
        sources.publish(cluster, machine)
        pod = live.pod("replica", claim=claim(cluster, "some", 8 if is_about_mig else 2))
        pod["spec"]["containers"][0]["resources"]["requests"]["ephemeral-storage"] = storage
        text = await told(cluster, pod)
        assert ("MIG mode" in text, "ephemeral-storage" in text) == (is_about_mig, not is_about_mig), text

    scenarios.run(tmp_path, monkeypatch, play, "dgx-a100=1")


@pytest.mark.parametrize("selects", [True, False])
def test_a_constraint_is_named_if_the_selected_nodes_lack_its_attribute(tmp_path, monkeypatch, selects):
    async def play(cluster: MockCluster) -> None:
        pod = live.pod("pair", claim=claim(cluster, "linked", 2, live.GPU_CLASS, {"matchAttribute": ISLAND}))
        pod["spec"]["nodeSelector"] = {levels.HOSTNAME: node_with(cluster, "L40S") if selects else "misspelled"}
        text = await told(cluster, pod)
        assert (ISLAND in text, "correct its nodeSelector" in text) == (selects, not selects), text

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1,l40s-8=1")


def test_a_partition_beside_whole_gpus_is_told_about_mig_mode_and_its_feature_gate(tmp_path, monkeypatch):
    async def play(cluster: MockCluster) -> None:
        text = await told(cluster, live.pod("part", claim=claim(cluster, "part", 1, "mig.muster.dev")))
        assert "DRAPartitionableDevices" in text and "driver is running" not in text, text

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_pod_that_waits_for_nvlink_is_not_told_that_no_node_has_room(tmp_path, monkeypatch):
    async def play(cluster: MockCluster) -> None:
        for index in (0, 2):  # one GPU of each pair
            chosen = [{"cel": {"expression": f"device.attributes['gpu.muster.dev'].index == {index}"}}]
            cluster.create(TEMPLATES, live.template(f"only-{index}", 1, selectors=chosen))
            assert (
                await told(cluster, live.pod(f"short-{index}", claim=f"only-{index}", expected_seconds="900"))
                == "bound"
            )
        text = await told(cluster, live.pod("pair", claim=claim(cluster, "two-gpus", 2), expected_seconds="86400"))
        assert text.startswith("Muster is keeping this pod waiting for a faster") and "could start now" in text, text

    scenarios.run(tmp_path, monkeypatch, play, "a100-pcie-pairs=1")


@pytest.mark.parametrize("resource", ["rdma/rdma_shared_device_a", "nvidia.com/hostdev"])
def test_the_nics_of_a_device_plugin_are_counted_on_their_node(tmp_path, monkeypatch, resource):
    async def play(cluster: MockCluster) -> None:
        node = scenarios.nodes(cluster)[1]
        cluster.patch(
            "nodes", node, {"status": {"capacity": {resource: "1"}, "allocatable": {resource: "1"}}}, "status"
        )
        one, texts = claim(cluster, "single", 1), []
        for name in ("first", "second"):
            pod = live.pod(name, claim=one)
            pod["spec"]["containers"][0]["resources"]["limits"] = {resource: "1"}
            texts.append(await told(cluster, pod))
        assert scenarios.node_of(cluster, "first") == node and resource in texts[1], texts

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
