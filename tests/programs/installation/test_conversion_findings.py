"""`doctor` prints chart values that convert the resources which pods request, and none that would keep a pod from starting."""

import json
import re

import pytest

from scheduler.common.apiserver import paths
from scheduler.programs.installation import conversion_findings
from scheduler.programs.service import config
from tests.programs.installation import clusters_in_use
from tests.support import real_servers
from tests.testbed.fleet import vendor_slices
from tests.testbed.fleet.vendor_slices import DRANET, NVIDIA

GPU, IB, EFA = "nvidia.com/gpu", "rdma/ib", "vpc.amazonaws.com/efa"


async def examine(api):
    """Return the findings, and the conversions in the printed command, which the scheduler must accept."""
    found = await conversion_findings.examine(api, "muster-system")
    printed = re.search(r"'extendedResources=(.*)'", " ".join(each.remedy for each in found))
    values = json.loads(printed[1]) if printed else {}
    assert config.Config(extended_resources=",".join(map("=".join, values.items()))).claimed_resources == values
    return found, values


async def add_class(api, name, selector, **spec):
    spec["selectors"] = [{"cel": {"expression": selector}}]
    await api.create(paths.of(paths.RESOURCE, "deviceclasses"), {"metadata": {"name": name}, "spec": spec})


async def test_the_values_cover_gpus_time_slices_partitions_and_both_kinds_of_nic_plugin(api):
    offered = {GPU: "8", f"{GPU}.shared": "8", "nvidia.com/mig-1g.10gb": "7", IB: "1k", EFA: "4"}
    await clusters_in_use.node(api, "n", {"nvidia.com/gpu.replicas": "3"}, offered)
    await add_class(api, "small", "device.attributes['gpu.muster.dev'].profile == '1g.10gb'")
    await add_class(api, "other", "device.attributes['gpu.muster.dev'].profile == '1g.10gb+me'")
    await clusters_in_use.pod(api, "decode", limits={GPU: "2", IB: "1", "example.com/fuse": "1", "rdma/none": "0"})
    await clusters_in_use.pod(
        api,
        "train",
        initContainers=[{"name": "i", "image": "i", "resources": {"limits": {EFA: "4"}}}],
        limits={GPU: "8"},
    )
    await clusters_in_use.pod(api, "small", limits={"nvidia.com/mig-1g.10gb": "1", f"{GPU}.shared": "1"})
    await clusters_in_use.pod(api, "done", limits={GPU: "1", "rdma/old": "1"}, status={"phase": "Succeeded"})
    [finding], values = await examine(api)
    assert values == {
        GPU: "gpu.muster.dev",
        f"{GPU}.shared": "shared.muster.dev:333",
        "nvidia.com/mig-1g.10gb": "small",
        IB: "nic.muster.dev:per-gpu",
        EFA: "nic.muster.dev",
    }
    assert (
        finding.verdict == "ok" and f"{GPU} (2 pods)" in finding.observation and "driver.enabled=true" in finding.remedy
    )


async def test_resources_that_a_conversion_would_break_stay_with_their_plugins(api):
    await clusters_in_use.pod(api, "storage", limits={"rdma/storage": "1"})
    await clusters_in_use.pod(
        api, "train", limits={"amd.com/gpu": "1", "nvidia.com/hostdev": "1", "nvidia.com/mig-2g.20gb": "1", GPU: "1"}
    )
    found, values = await examine(api)
    assert list(values) == [GPU] and ["pods keep getting" in each.observation for each in found[1:]] == [True] * 4


async def test_the_values_keep_the_current_conversions_and_a_resource_that_no_node_has_is_a_warning(api):
    await clusters_in_use.node(api, "n")
    await clusters_in_use.publish(api, "n")
    await add_class(api, "functions", "true", extendedResourceName="example.com/sriov")
    scheduler = {"name": "main", "image": "muster", "args": [f"--extended-resources={GPU}=gpu.muster.dev,"]}
    labels = {"app.kubernetes.io/name": "muster-scheduler"}
    await clusters_in_use.pod(api, "muster-system/scheduler", labels=labels, containers=[scheduler])
    await clusters_in_use.pod(api, "plain", limits={GPU: "1", "example.com/sriov": "1"})
    assert await examine(api) == ([], {})
    await clusters_in_use.pod(api, "decode", limits={GPU: "1", IB: "1"})
    [finding], values = await examine(api)
    assert finding.verdict == "warn" and values == {GPU: "gpu.muster.dev", IB: "nic.muster.dev:per-gpu"}


@pytest.mark.parametrize(("server", "shared"), [("oci-gb200", {IB: "rdma:per-gpu"}), ("aws-p4d", {})])
async def test_the_shared_plugin_gives_way_to_dranet_only_if_each_gpu_has_a_nic(api, server, shared):
    await clusters_in_use.node(api, "n")
    for driver, entries in real_servers.CAPTURED[server]("n").items():
        await api.create(paths.of(paths.RESOURCE, "resourceslices"), vendor_slices.resource_slice(driver, "n", entries))
    await add_class(api, DRANET, "device.driver == 'dra.net'")
    await add_class(api, "rdma", "device.driver == 'dra.net' && device.attributes['dra.net'].rdma")
    await clusters_in_use.pod(api, "decode", limits={GPU: "1", IB: "1", EFA: "1"})
    assert (await examine(api))[1] == {GPU: NVIDIA, EFA: "rdma", **shared}


@pytest.mark.regression
@pytest.mark.parametrize(
    ("limits", "annotations", "why"),
    [
        ({"aws.amazon.com/neuron": "16", EFA: "8"}, {}, "together with GPUs"),
        ({GPU: "8", "rdma/compute": "1", "rdma/storage": "1"}, {}, "host-nic.muster.dev:per-gpu"),
        ({GPU: "8", "rdma/roce_gdr": "1"}, {conversion_findings.MULTUS: "macvlan"}, "Multus"),
    ],
)
async def test_nics_stay_with_their_plugin_if_a_pod_would_get_other_ones(api, limits, annotations, why):
    await clusters_in_use.pod(api, "train", limits=limits)
    await api.patch(paths.of("v1", "pods", "default", "train"), {"metadata": {"annotations": annotations}})
    found, values = await examine(api)
    assert values.keys() == limits.keys() & {GPU} and why in found[-1].observation
