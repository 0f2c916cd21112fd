"""Claims for NICs on real servers, whose front-end and storage ports only go to requests that select them."""

import asyncio
from collections import Counter

import pytest

from scheduler.core.model import names
from tests.scenarios.device_sources import sources
from tests.scenarios.device_sources.nic_clusters import CHART
from tests.scenarios.device_sources.sources import CLASSES, SLICES
from tests.support import fleets, live, scenarios
from tests.support.fleets import exactly
from tests.support.mock_clusters import CLAIMS, TEMPLATES
from tests.support.real_servers import SERVERS, SRIOV
from tests.testbed.fleet import vendor_slices
from tests.testbed.fleet.vendor_slices import DRANET, NVIDIA

pytestmark = pytest.mark.slow

MUSTER, RAILS, HOST_PORTS = "gpu.muster.dev", "nic.muster.dev", "host-nic.muster.dev"
DELL, H800 = SERVERS["dell-r760xa"], SERVERS["h800-interleaved"]


@pytest.fixture
def play(tmp_path, monkeypatch):
    return lambda scene: scenarios.run(tmp_path, monkeypatch, scene, "")


def install(cluster, *classes):
    for each in classes:
        cluster.delete(CLASSES, each["metadata"]["name"])
        cluster.create(CLASSES, each)


def add_node(cluster, name, slices):
    cluster.create("nodes", {"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}, "spec": {}})
    cluster.patch("nodes", name, {"status": fleets.node_object(name)["status"]}, "status")
    for item in slices:
        cluster.create(SLICES, item)


def add_vendor_node(cluster, name, server, driver, entries):
    install(cluster, vendor_slices.device_class(NVIDIA), vendor_slices.device_class(driver))
    parts = [entries[start : start + 128] for start in range(0, len(entries), 128)]
    slices = [vendor_slices.resource_slice(driver, name, part) for part in parts]
    for number, item in enumerate(slices):
        item["metadata"]["name"] += f"-{number}"
        item["spec"]["pool"]["resourceSliceCount"] = len(slices)
    add_node(cluster, name, [vendor_slices.resource_slice(NVIDIA, name, server.nvidia_devices(name)), *slices])


async def submit(cluster, name, size, *requests):
    await asyncio.sleep(5)
    devices = {"requests": list(requests)}
    cluster.create(TEMPLATES, {"metadata": {"name": f"for-{name}"}, "spec": {"spec": {"devices": devices}}})
    for rank in range(size):
        pod = live.pod(f"{name}-{rank}", name, size, f"for-{name}")
        pod["metadata"]["labels"] = {"gang": name}
        cluster.create("pods", pod)
    await asyncio.sleep(10)


def ports(cluster, server, gang, request="nic"):
    """Return the names of the ports that one request of a gang's pods has got."""
    claims = (claim for claim in cluster.of(CLAIMS) if claim["metadata"]["name"].startswith(f"{gang}-"))
    given = ((claim.get("status") or {}).get("allocation") for claim in claims)
    rows = (row for each in given if each for row in each["devices"]["results"])
    return sorted(server.port_of(row["device"]).name for row in rows if row["request"] == request)


def selecting(name, device_class, expression, count=1):
    request = exactly(name, device_class, count)
    request["exactly"]["selectors"] = [{"cel": {"expression": expression}}]
    return request


@pytest.mark.regression
def test_a_gang_gets_only_rails_and_the_other_ports_have_a_class_of_their_own(play):
    async def scene(cluster):
        install(cluster, *CHART.values())
        for node in "ab":
            add_node(cluster, node, DELL.muster_slices(node))
        await submit(cluster, "both", 1, exactly("gpu", MUSTER), exactly("nic", RAILS), exactly("storage", HOST_PORTS))
        await submit(cluster, "gang", 3, exactly("gpu", MUSTER), exactly("nic", RAILS))
        await submit(cluster, "late", 1, exactly("gpu", MUSTER), exactly("nic", RAILS))
        assert sorted(ports(cluster, DELL, "both") + ports(cluster, DELL, "gang")) == sorted(DELL.rails * 2)
        assert ports(cluster, DELL, "both", "storage")[0] not in DELL.rails
        assert scenarios.running(cluster) == {"both", "gang"} and "NIC" in scenarios.message(cluster, "gang-late")
        await submit(cluster, "loader", 1, exactly("gpu", MUSTER), exactly("nic", HOST_PORTS, 4))
        assert ports(cluster, DELL, "loader") == ["dpu0", "dpu1", "ocp0", "ocp1"]

    play(scene)


def test_a_pod_keeps_its_front_end_port_through_the_upgrade_that_hides_such_ports(play):
    async def scene(cluster):
        former = DELL.muster_slices("a")
        for device in (device for item in former for device in item["spec"].get("devices", ())):
            device["attributes"].pop("network", None)
        install(cluster, CHART[MUSTER], live.device_class(RAILS, "nic"))
        add_node(cluster, "a", former)
        dpu = selecting("nic", RAILS, f"device.attributes['{MUSTER}'].interface == 'dpu0'")
        await submit(cluster, "old", 1, exactly("gpu", MUSTER), dpu)
        assert ports(cluster, DELL, "old") == ["dpu0"]

        install(cluster, *CHART.values())
        await cluster.restart()
        await submit(cluster, "during", 1, exactly("gpu", MUSTER), exactly("nic", RAILS))
        sources.withdraw(cluster, "a")
        for item in DELL.muster_slices("a"):
            cluster.create(SLICES, item)
        await cluster.restart()
        await submit(cluster, "after", 1, exactly("gpu", MUSTER), exactly("nic", RAILS))
        await submit(cluster, "rest", 1, exactly("gpu", MUSTER), exactly("nic", HOST_PORTS, 3))
        assert sorted(ports(cluster, DELL, "during") + ports(cluster, DELL, "after")) == DELL.rails
        assert ports(cluster, DELL, "old") + ports(cluster, DELL, "rest") == ["dpu0", "dpu1", "ocp0", "ocp1"]
        assert scenarios.running(cluster) == {"old", "during", "after", "rest"}

    play(scene)


def test_a_request_for_dranet_gets_other_ports_only_if_it_selects_them(play):
    async def scene(cluster):
        for node in "abc":
            add_vendor_node(cluster, node, DELL, DRANET, DELL.dranet_devices())
        await asyncio.sleep(5)
        for node, rails in zip("abc", ("rail*", "rail*", "rail1"), strict=True):
            cluster.patch("nodes", node, {"metadata": {"annotations": {names.RAILS: rails}}})
        gpu, with_rdma = exactly("gpu", NVIDIA), selecting("nic", DRANET, f"device.attributes['{DRANET}'].rdma")
        await submit(cluster, "all", 1, gpu, exactly("nic", DRANET, 6))
        assert len(ports(cluster, DELL, "all")) == 6, "no node has as many rails"
        cluster.delete("pods", "all-0")
        await submit(cluster, "gang", 5, gpu, with_rdma)
        await submit(cluster, "late", 1, gpu, with_rdma)
        assert ports(cluster, DELL, "gang") == ["rail0"] * 2 + ["rail1"] * 3 and not ports(cluster, DELL, "late")
        await submit(
            cluster, "dpu", 1, gpu, selecting("nic", DRANET, f"device.attributes['{DRANET}'].ifName == 'dpu1'")
        )
        assert ports(cluster, DELL, "dpu") == ["dpu1"]

    play(scene)


@pytest.mark.regression
def test_every_card_counts_on_a_node_with_hundreds_of_virtual_functions(play):
    async def scene(cluster):
        add_vendor_node(cluster, "a", H800, SRIOV, H800.sriov_devices(32))
        await submit(cluster, "first", 4, exactly("gpu", NVIDIA), exactly("nic", SRIOV, 2))
        await cluster.restart()
        await submit(cluster, "second", 1, exactly("gpu", NVIDIA, 4), exactly("nic", SRIOV, 8))
        used = Counter(ports(cluster, H800, "first") + ports(cluster, H800, "second"))
        assert used == dict.fromkeys(H800.rails, 2) and len(sources.allocated(cluster)) == 24

    play(scene)


@pytest.mark.regression
def test_two_requests_that_exceed_the_rails_together_get_other_ports_for_the_smaller(play):
    async def scene(cluster):
        add_vendor_node(cluster, "a", H800, DRANET, H800.dranet_devices())
        await submit(
            cluster, "job", 1, exactly("gpu", NVIDIA, 4), exactly("storage", DRANET), exactly("nic", DRANET, 8)
        )
        assert ports(cluster, H800, "job") == sorted(H800.rails) and ports(cluster, H800, "job", "storage") == ["front"]

    play(scene)


def test_a_claim_that_selects_a_storage_port_among_the_rails_is_told_the_class(play):
    async def scene(cluster):
        install(cluster, *CHART.values())
        add_node(cluster, "a", DELL.muster_slices("a"))
        slow = selecting("nic", RAILS, f"device.attributes['{MUSTER}'].gbps == 200")
        await submit(cluster, "old", 1, exactly("gpu", MUSTER), slow)
        await asyncio.sleep(120)
        assert any(f"request the class {HOST_PORTS}" in event["message"] for event in cluster.of("events"))

    play(scene)
