"""Events, statuses and `explain` promise only the links that the pods can use, and name what a pod lacks."""

import asyncio
import contextlib
import re
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from scheduler.common.apiserver import paths
from scheduler.controller.messages import link_messages
from scheduler.core.model import nodes
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from scheduler.endpoints.explain import explain_links, unit_links
from tests.support import live
from tests.support import vendor_clusters as vendors
from tests.support.cluster_nodes import SLICES
from tests.testbed.fleet import vendor_slices

pytestmark = pytest.mark.usefixtures("virtual_time")

CHANNELS = "compute-domain.nvidia.com"
H100, GB200 = "NVIDIA-H100-80GB-HBM3", "NVIDIA-GB200"
BEST = link_messages.QUALITIES["best"]


async def add_plugin_node(home, name, product, gpus, rack=""):
    labels = {"nvidia.com/gpu.product": product} | ({"nvidia.com/gpu.clique": rack} if rack else {})
    channels = {CHANNELS: [vendor_slices.device("channel-0", {"type": "channel", "id": 0})]}
    await vendors.add_node(home, name, channels if rack else {}, labels)
    amounts = {"nvidia.com/gpu": str(gpus), "rdma/ib": "63", "example.com/dongle": "9"}
    await home.api.patch(f"/api/v1/nodes/{name}/status", {"status": {"capacity": amounts, "allocatable": amounts}})


@contextlib.asynccontextmanager
async def with_driver(folder, *kinds, lacks=()):
    async with vendors.cluster(folder) as home:
        await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), live.device_class("nic.muster.dev", "nic"))
        for at, kind in enumerate(kinds):
            machine = replace(catalog.build_node_of_model(kind, f"n{at}"), lacks=lacks)
            if kind == "gb200-nvl72":
                machine = replace(machine, gpus=tuple(replace(gpu, fabric_id="rack.1") for gpu in machine.gpus))
            await vendors.add_node(home, machine.name, {})
            for item in node_slices.encode_node_as_slices(machine):
                await home.api.create(SLICES, item)
        await home.start()
        yield home


async def submit(home, *pods):
    """Create some pods, and return the text of the first Event about their placement or wait."""
    await home.create(*pods)

    async def find():
        items, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
        own = (item for item in items if item["regarding"]["name"] == pods[0]["metadata"]["name"])
        return next((item["note"] for item in own if item["reason"].startswith("Gang")), None)

    return await home.until(find)


async def claim(home, name, pods, gpus, nics=0, constraints=()):
    wanted = [("gpus", live.GPU_CLASS, gpus), ("nics", "nic.muster.dev", nics)]
    asked = (vendors.request(each, kind, count=count) for each, kind, count in wanted if count)
    await home.create(vendors.template(name, *asked, constraints=constraints))
    return await submit(home, *(vendors.gang(name, pods, name) if pods > 1 else [live.pod(name, claim=name)]))


def plugin_gang(size, gpus, container=None, spec=None, limits=None, notes=None):
    pods = [live.on_plugin(pod, gpus) for pod in vendors.gang("train", size, "")]
    for pod in pods:
        pod["metadata"]["annotations"] |= notes or {}
        pod["spec"] |= spec or {}
        pod["spec"]["containers"][0] |= container or {}
        pod["spec"]["containers"][0]["resources"]["limits"] |= limits or {}
    return pods


def explained(home):
    loop = home.scheduler.loop
    (gang,) = loop.tracked.values()
    return explain_links.of_gang(loop, gang)


def template_of_guide():
    """Return the claims in the pod template of the guide to NVL72 racks, and the name of the ComputeDomain's template."""
    guide = (Path(__file__).parents[3] / "docs/guides/topology.md").read_text().partition("## Use NVL72 racks")[2]
    domain, pod = map(yaml.safe_load, re.findall(r"```yaml\n(.*?)```", guide, re.DOTALL))
    return {"resourceClaims": pod["template"]["spec"]["resourceClaims"]}, domain["spec"]["channel"][
        "resourceClaimTemplate"
    ]["name"]


CLAIM, TEMPLATE = template_of_guide()


@pytest.mark.parametrize(
    ("more", "has_channel"),
    [
        pytest.param({"limits": {"rdma/ib": "1"}}, False, marks=pytest.mark.regression),
        ({"spec": CLAIM}, True),
        ({"container": {"env": [{"name": "NVIDIA_IMEX_CHANNELS", "value": "0"}]}}, True),
    ],
    ids=["none", "compute-domain", "variable"],
)
async def test_trays_are_connected_by_nvlink_only_with_a_channel(tmp_path, more, has_channel):
    async with vendors.cluster(tmp_path, CHANNELS) as home:
        await home.create(vendors.template(TEMPLATE, vendors.request("channel", CHANNELS)))
        for name in "ab":
            await add_plugin_node(home, name, GB200, 4, "rack.1")
        await home.start()
        event = await submit(home, *plugin_gang(2, 4, **more))
        assert ("GB/s" in event, "pods are connected by NVLink" in event, BEST in event) == (has_channel,) * 3
        assert ("create a ComputeDomain" in event) != has_channel
        assert bool((await home.placement("gang-train"))["spec"]["plan"]["bandwidthMBs"]) == has_channel
        for _ in range(2):
            links = explained(home)
            assert (links.between, links.quality) == (("nvlink", "best") if has_channel else ("network", "worse"))
            await home.stop()
            await home.start()
            await asyncio.sleep(20)


@pytest.mark.parametrize("lacks", [(), (nodes.IMEX_CHANNEL,)], ids=["given", "left-to-compute-domains"])
async def test_the_channel_of_musters_driver_counts(tmp_path, lacks):
    async with with_driver(tmp_path, "gb200-nvl72", "gb200-nvl72", lacks=lacks) as home:
        event = await claim(home, "train", 2, 4)
        assert ("GB/s" in event, "no IMEX channel" in event) == (not lacks, bool(lacks))


@pytest.mark.parametrize(
    ("more", "words"),
    [
        ({}, "no bandwidth is predicted, because pods that request no RDMA NIC"),
        ({"limits": {"rdma/ib": "1"}}, "the kubelet chooses the NICs (rdma/ib)"),
        ({"limits": {"example.com/dongle": "1"}}, "Muster has not reserved NICs"),
        ({"notes": {"k8s.v1.cni.cncf.io/networks": "rail-0"}}, "Muster has not reserved NICs"),
        ({"container": {"securityContext": {"privileged": True}}}, "Muster has not reserved NICs"),
    ],
    ids=["none", "plugin", "unknown-resource", "multus", "privileged"],
)
async def test_the_bandwidth_between_nodes_depends_on_how_the_pods_get_nics(tmp_path, more, words):
    async with vendors.cluster(tmp_path) as home:
        for name in "ab":
            await add_plugin_node(home, name, H100, 8)
        await home.start()
        event = await submit(home, *plugin_gang(2, 8, **more))
        assert words in event and words in explained(home).text
        assert ("GB/s" in event, "predicted up to" in event, BEST not in event) == (bool(more),) * 3


async def test_a_standalone_pod_is_told_that_the_kubelet_chooses_its_nic(tmp_path):
    async with vendors.cluster(tmp_path) as home:
        await add_plugin_node(home, "a", H100, 8)
        await home.start()
        pod = live.on_plugin(live.pod("decode"), 1)
        pod["spec"]["containers"][0]["resources"]["limits"]["rdma/ib"] = "1"
        assert "the kubelet chooses the NICs (rdma/ib)" in await submit(home, pod)


async def test_a_gang_on_a_slower_network_is_not_called_the_best(tmp_path):
    async with with_driver(tmp_path, "hgx-h100", "l40s-8") as home:
        assert BEST in await claim(home, "whole", 1, 8, 8)
        event = await claim(home, "pair", 2, 1, 1)
        assert "on node n1" in event and "the best place has faster links between the pods; no such place" in event


async def test_a_pod_that_lacks_nics_is_told_how_many_are_free(tmp_path):
    async with with_driver(tmp_path, "hgx-h100", "hgx-h100") as home:
        await claim(home, "gpus", 1, 8)
        await claim(home, "nics", 1, 1, 7)
        assert (await claim(home, "both", 1, 2, 2)).endswith(
            "a pod needs 2 NICs, and the nodes with enough free GPUs have at most 1 free NIC; "
            "wait for running workloads to end, or request fewer NICs"
        )


async def test_a_claim_for_too_large_an_island_is_told_the_largest(tmp_path):
    async with with_driver(tmp_path, "h100-pcie-pairs") as home:
        event = await claim(home, "three", 1, 3, constraints=[{"matchAttribute": "gpu.muster.dev/nvlinkIsland"}])
        assert "no node has 3 suitable GPUs in one NVLink island, as its claim requires; the most is 2" in event


@pytest.mark.parametrize(("gpus", "pods", "is_named"), [(7, 2, True), (4, 2, False), (7, 3, False)])
async def test_a_node_that_has_lost_a_gpu_is_named_if_the_gang_would_fit_with_it(tmp_path, gpus, pods, is_named):
    async with vendors.cluster(tmp_path) as home:
        await add_plugin_node(home, "short", H100, gpus)
        await add_plugin_node(home, "whole", H100, 8)
        await home.start()
        event = await submit(home, *plugin_gang(pods, 8))
        assert ("node short has only" in event, "request fewer GPUs" in event) == (is_named, not is_named)


@pytest.mark.parametrize(
    ("racks", "gpus", "more", "expected", "words"),
    [
        (("", ""), 4, {}, ("node", "network"), "separate pods cannot use the NVLinks of their node"),
        (("", ""), 8, {"limits": {"rdma/ib": "1"}}, ("cluster", "rdma"), "spread across 2 nodes"),
        (("", ""), 8, {"limits": {"example.com/dongle": "1"}}, ("cluster", "unknown"), "cannot tell"),
        (("rack.1", "rack.1"), 4, {"spec": CLAIM}, ("nvlink-domain", "nvlink"), "across 2 nodes"),
        (("rack.1", "rack.1"), 4, {}, ("nvlink-domain", "network"), "no IMEX channel"),
        (("rack.1", "rack.2"), 4, {"spec": CLAIM}, ("cluster", "network"), "spread across 2"),
    ],
    ids=["node", "rdma", "unknown", "channel", "no-channel", "racks"],
)
async def test_the_link_between_two_roles(tmp_path, racks, gpus, more, expected, words):
    async with vendors.cluster(tmp_path, CHANNELS) as home:
        await home.create(vendors.template(TEMPLATE, vendors.request("channel", CHANNELS)))
        for name, rack in zip("ab", racks, strict=True):
            await add_plugin_node(home, name, GB200 if rack else H100, 4 if rack else 8, rack)
        await home.start()
        for pod in plugin_gang(2, gpus, **more):
            await submit(home, pod | {"metadata": {"name": pod["metadata"]["name"]}})
        loop = home.scheduler.loop
        prefill, decode = loop.tracked.values()
        [link] = unit_links.between_roles(loop, {"prefill": [prefill], "decode": [decode]})
        assert (link.level, link.transport) == expected
        assert words in link.text
