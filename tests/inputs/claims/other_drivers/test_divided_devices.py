"""The counters and capacities of another driver's devices count, and what plans do not foresee is learned soon."""

import asyncio
import itertools
import random

import pytest

from scheduler.inputs.claims.other_drivers import shared_counters
from scheduler.inputs.objects import resource_slices
from tests.support import live, mock_clusters, scenarios, volumes
from tests.support.other_drivers import DRIVER
from tests.support.scenarios import make_owned_pod, message
from tests.testbed.embedded import controllers

GROUP = ".resource.k8s.io"


def device(name, takes=0, bandwidth=0):
    entry = {"name": name, "attributes": {"name": {"string": name}}}
    if takes:
        entry["consumesCounters"] = [{"counterSet": "chip", "counters": {"cores": {"value": str(takes)}}}]
    if bandwidth:
        entry |= {"allowMultipleAllocations": True, "capacity": {"bandwidth": {"value": str(bandwidth)}}}
    return entry


def slices(node, devices, cores=4):
    spec = {"driver": DRIVER, "nodeName": node, "pool": {"name": node, "generation": 1, "resourceSliceCount": 2}}
    counters = [{"name": "chip", "counters": {"cores": {"value": str(cores)}}}]
    yield {"metadata": {"name": f"{node}-counters"}, "spec": spec | {"sharedCounters": counters}}
    yield {"metadata": {"name": f"{node}-devices"}, "spec": spec | {"devices": devices}}


def publish(cluster, *devices):
    selectors = [{"cel": {"expression": f"device.driver == '{DRIVER}'"}}]
    cluster.create(f"deviceclasses{GROUP}", {"metadata": {"name": DRIVER}, "spec": {"selectors": selectors}})
    nodes = sorted(node["metadata"]["name"] for node in cluster.of("nodes"))
    for item in itertools.chain(*(slices(node, list(devices)) for node in nodes)):
        cluster.create(f"resourceslices{GROUP}", item)
    return nodes


def asking(cluster, name="", bandwidth=0, count=1, gpus=1):
    """Return the claims of a pod with GPUs, and devices of the other driver."""
    template = live.template(f"port-{name}-{bandwidth}", count, DRIVER)
    exactly = template["spec"]["spec"]["devices"]["requests"][0]["exactly"]
    if name:
        exactly["selectors"] = [{"cel": {"expression": f"device.attributes['{DRIVER}'].name == '{name}'"}}]
    if bandwidth:
        exactly["capacity"] = {"requests": {"bandwidth": str(bandwidth)}}
    cluster.create(f"resourceclaimtemplates{GROUP}", template)
    templates = {"gpu": f"gpus-{gpus}", "port": template["metadata"]["name"]}
    return {"resourceClaims": [{"name": key, "resourceClaimTemplateName": value} for key, value in templates.items()]}


def pins(cluster, gang):
    return [controllers.pinned(pod) for pod in cluster.pods(gang) if not pod["metadata"].get("deletionTimestamp")]


def allocate(cluster, pod, name, bandwidth=0):
    """Do what kube-scheduler does with the claim for the other driver."""
    [claim] = [each for each in cluster.of(mock_clusters.CLAIMS) if each["metadata"]["name"].startswith(f"{pod}-port")]
    node = controllers.pinned(cluster.store.get("pods", "default", pod))
    give(cluster, claim["metadata"]["name"], node, name, bandwidth)
    return node


def give(cluster, claim_name, node, name, bandwidth):
    claim = cluster.store.get(mock_clusters.CLAIMS, "default", claim_name)
    row = {"request": claim["spec"]["devices"]["requests"][0]["name"], "driver": DRIVER, "pool": node, "device": name}
    row |= {"consumedCapacity": {"bandwidth": str(bandwidth)}} if bandwidth else {}
    there = {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]}
    allocation = {"devices": {"results": [row]}, "nodeSelector": there, "allocationTimestamp": "2026-01-01T00:00:00Z"}
    cluster.patch(mock_clusters.CLAIMS, claim_name, {"status": {"allocation": allocation}}, "status")


@pytest.mark.parametrize("shared", [0, 2])
def test_a_partition_is_not_planned_where_another_has_its_counters(tmp_path, monkeypatch, shared):
    async def play(cluster):
        publish(cluster, device("small", 3, shared), device("whole", 4, shared))
        make_owned_pod(cluster, "first-0", 1, 1, asking(cluster, "small", shared // 2))
        await asyncio.sleep(5)
        taken = allocate(cluster, "first-0", "small", shared // 2)
        await asyncio.sleep(5)
        whole = asking(cluster, "whole", shared)
        make_owned_pod(cluster, "second-0", 1, 1, whole)
        await asyncio.sleep(5)
        assert pins(cluster, "second") not in ([taken], [None])
        make_owned_pod(cluster, "third-0", 1, 1, whole)
        await asyncio.sleep(5)
        assert pins(cluster, "third") == [None]
        cluster.delete("pods", "first-0", 0)
        await asyncio.sleep(10)
        assert pins(cluster, "third") == [taken]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_node_gets_as_many_pods_as_the_bandwidth_of_its_device_serves(tmp_path, monkeypatch):
    async def play(cluster):
        nodes = publish(cluster, device("nic", bandwidth=100))
        forty = asking(cluster, bandwidth=40)
        for rank in range(4):
            make_owned_pod(cluster, f"web-{rank}", 4, 1, forty)
        await asyncio.sleep(5)
        assert sorted(pins(cluster, "web")) == sorted(nodes * 2)
        for rank in range(4):
            allocate(cluster, f"web-{rank}", "nic", 40)
        await asyncio.sleep(5)
        make_owned_pod(cluster, "more-0", 1, 1, asking(cluster, bandwidth=30))
        make_owned_pod(cluster, "less-0", 1, 1, asking(cluster, bandwidth=20))
        await asyncio.sleep(5)
        assert pins(cluster, "more") == [None] != pins(cluster, "less")
        assert f"lacks 10 % of the bandwidth (100) of a device of class {DRIVER}" in message(cluster, "gang-more")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(("nodes", "bound"), [(2, 0), (2, 1), (1, 0)])
def test_pods_whose_claim_can_not_be_allocated_start_anew_if_other_nodes_have_capacity(
    tmp_path, monkeypatch, nodes, bound
):
    """They share a node again unless one of them was bound beside the other. Their volume is not to blame."""

    async def play(cluster):
        publish(cluster, device("a"), device("b"))
        volumes.disk_class(cluster, "disks.example.com")
        ports = [asking(cluster)] * 2
        ports = [port | {"volumes": volumes.claim(cluster, f"data-{rank}")} for rank, port in enumerate(ports)]
        for rank in range(2):
            make_owned_pod(cluster, f"web-{rank}", 2, 1, ports[rank])
        await asyncio.sleep(5)
        [first] = set(pins(cluster, "web"))
        if bound:
            allocate(cluster, "web-0", "a")
        await asyncio.sleep(60)
        assert len(pins(cluster, "web")) == (2 if nodes == 1 else 0)
        if nodes > 1:
            for rank in range(2):
                make_owned_pod(cluster, f"web-{rank + 2}", 2, 1, ports[rank])
            await asyncio.sleep(20)
            chosen = set(pins(cluster, "web"))
            assert (len(chosen - {None}), first in chosen) == (1 + bound, bool(bound))

    scenarios.run(tmp_path, monkeypatch, play, f"hgx-h100={nodes}")


def test_pods_get_nodes_of_their_own_when_a_second_node_takes_none_and_are_told_so(tmp_path, monkeypatch):
    """Only the first try is cut short."""

    async def play(cluster):
        publish(cluster, device("a"), device("b"))
        port = asking(cluster)
        for turn, (stays_s, gone_s) in enumerate([(30, 40), (280, 50), (30, 0)]):
            for rank in range(2):
                make_owned_pod(cluster, f"web-{turn}{rank}", 2, 1, port)
            await asyncio.sleep(stays_s)
            assert len(pins(cluster, "web")) == 2
            await asyncio.sleep(gone_s)
        said = message(cluster, "gang-web")
        assert (
            "lacks 1 node without another pod of the same gang" in said
            and "its pods are placed on separate nodes until" in said
        )

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize("selected", ["", "nic"])
def test_a_gang_is_evicted_for_one_that_asks_for_another_amount(tmp_path, monkeypatch, selected):
    async def play(cluster):
        [node] = publish(cluster, device("nic", bandwidth=128))
        make_owned_pod(cluster, "low-0", 1, 1, asking(cluster, bandwidth=96))
        await asyncio.sleep(5)
        allocate(cluster, "low-0", "nic", 96)
        make_owned_pod(cluster, "high-0", 1, 1, asking(cluster, selected, bandwidth=64) | {"priority": 1000})
        await asyncio.sleep(60)
        assert (pins(cluster, "low"), pins(cluster, "high")) == ([], [node])

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_claim_that_goes_with_its_pod_opens_no_node_that_has_refused_it(tmp_path, monkeypatch):
    async def play(cluster):
        publish(cluster, device("a"))
        volumes.disk_class(cluster, "disks.example.com")
        port = asking(cluster)
        make_owned_pod(cluster, "web-0", 1, 1, port | {"volumes": volumes.claim(cluster, "first")})
        await asyncio.sleep(5)
        refusing = pins(cluster, "web")
        await asyncio.sleep(60)
        cluster.delete("persistentvolumeclaims", "first")
        make_owned_pod(cluster, "web-1", 1, 1, port | {"volumes": volumes.claim(cluster, "second")})
        await asyncio.sleep(20)
        assert pins(cluster, "web") not in (refusing, [None], [])

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_share_keeps_its_size_when_a_larger_device_comes(tmp_path, monkeypatch):
    async def play(cluster):
        first, second = publish(cluster, device("nic", bandwidth=100))
        cluster.patch(f"resourceslices{GROUP}", f"{second}-devices", {"spec": {"devices": []}})
        half = asking(cluster, bandwidth=50) | {"nodeSelector": {"kubernetes.io/hostname": first}}
        make_owned_pod(cluster, "first-0", 1, 1, half)
        await asyncio.sleep(5)
        allocate(cluster, "first-0", "nic", 50)
        cluster.patch(
            f"resourceslices{GROUP}", f"{second}-devices", {"spec": {"devices": [device("nic", bandwidth=400)]}}
        )
        for name in ("second", "third"):
            await asyncio.sleep(5)
            make_owned_pod(cluster, f"{name}-0", 1, 1, half)
        await asyncio.sleep(5)
        assert (pins(cluster, "second"), pins(cluster, "third")) == ([first], [None])

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_request_that_takes_nothing_leaves_all(tmp_path, monkeypatch):
    async def play(cluster):
        nic = device("nic", bandwidth=100)
        nic["capacity"]["bandwidth"]["requestPolicy"] = {"default": "0", "validRange": {"min": "0"}}
        nodes = publish(cluster, nic)
        for rank, amount in enumerate((0, 100)):
            make_owned_pod(cluster, f"web-{rank}", 2, 1, asking(cluster, bandwidth=amount))
        await asyncio.sleep(5)
        assert pins(cluster, "web") == nodes * 2

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("shared", [False, True])
def test_unequal_requests_that_start_together_count_against_each_other(tmp_path, monkeypatch, shared):
    async def play(cluster):
        nodes = publish(cluster, device("nic", bandwidth=100) | {"allowMultipleAllocations": shared})
        for rank, amount in enumerate((50, 60)):
            make_owned_pod(cluster, f"web-{rank}", 2, 1, asking(cluster, bandwidth=amount))
        await asyncio.sleep(5)
        assert sorted(pins(cluster, "web")) == nodes

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(
    ("devices", "starts"),
    [([device("whole", 4), *(device(f"s{i}", 1) for i in range(4))], True), ([device("nic", bandwidth=100)], False)],
    ids=["partitions behind the whole", "one shared device"],
)
def test_a_request_for_two_devices_needs_two(tmp_path, monkeypatch, devices, starts):
    async def play(cluster):
        publish(cluster, *devices)
        make_owned_pod(cluster, "web-0", 1, 1, asking(cluster, bandwidth=0 if starts else 10, count=2))
        await asyncio.sleep(5)
        assert (pins(cluster, "web") != [None]) == starts

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("seed", range(30))
def test_a_device_is_blocked_if_it_and_the_allocated_ones_overdraw_the_counter(seed):
    draw = random.Random(seed)
    cores, sizes = draw.randint(4, 8), {f"d{i}": draw.randint(1, 4) for i in range(6)}
    published = slices("n", [device(name, size) for name, size in sizes.items()], cores)
    [layout] = shared_counters.layouts(map(resource_slices.read, published)).values()
    held = frozenset(draw.sample(list(sizes), draw.randint(0, 2)))
    over = {name for name in sizes.keys() - held if sum(sizes[each] for each in {name, *held}) > cores}
    assert shared_counters.blocked(layout, held) == over


def test_a_fraction_of_a_capacity_that_a_claim_has_is_not_planned_again(tmp_path, monkeypatch):
    async def play(cluster):
        [node] = publish(cluster, device("nic", bandwidth=1))
        share = asking(cluster, bandwidth="600m")
        spec = next(
            each for each in cluster.of(f"resourceclaimtemplates{GROUP}") if "port" in each["metadata"]["name"]
        )["spec"]
        cluster.create(mock_clusters.CLAIMS, {"metadata": {"name": "other-port"}, "spec": spec["spec"]})
        give(cluster, "other-port", node, "nic", "600m")
        make_owned_pod(cluster, "web-0", 1, 1, share)
        await asyncio.sleep(5)
        assert pins(cluster, "web") == [None]
        cluster.delete(mock_clusters.CLAIMS, "other-port")
        await asyncio.sleep(10)
        assert pins(cluster, "web") == [node]

    scenarios.run(tmp_path, monkeypatch, play)
