"""Claims with any attribute and with the devices of any driver, and shares whose size depends on the GPU."""

import asyncio
from collections import Counter

import pytest

from scheduler.core.model import names
from scheduler.core.model.machine_models import catalog
from tests.support import fleets, live, scenarios
from tests.support.fleets import exactly
from tests.support.mock_clusters import CLAIMS, TEMPLATES
from tests.testbed.fleet import vendor_slices
from tests.testbed.fleet.vendor_slices import DRANET, NUMA, NVIDIA, ROOT

pytestmark = [pytest.mark.slow, pytest.mark.regression]

H100 = catalog.build_node_of_model("hgx-h100", "n")
UNKNOWN, CPUS = "functions.example.com", "cpu.kubernetes.io"
SLICES, CLASSES = "resourceslices.resource.k8s.io", "deviceclasses.resource.k8s.io"
GPU, FUNCTION = exactly("gpu", NVIDIA), exactly("function", UNKNOWN)


@pytest.fixture
def play(tmp_path, monkeypatch):
    """Return a function that runs a scenario in a cluster that has Tenants and no nodes yet."""
    return lambda scene, **settings: scenarios.run(tmp_path, monkeypatch, scene, "", tenants=True, **settings)


def gpus(**attributes):
    """Return the GPUs of NVIDIA's driver, with further attributes that are functions of the index."""
    entries = vendor_slices.nvidia(H100)
    for index, entry in enumerate(entries):
        entry["attributes"] |= {NUMA if key == "numa" else key: value(index) for key, value in attributes.items()}
    return entries


def functions(each=1):
    roots = [gpu.pcie_root for gpu in H100.gpus]
    return [vendor_slices.device(f"vf-{i}-{j}", {ROOT: root}) for i, root in enumerate(roots) for j in range(each)]


def in_socket(own):
    """Return the list form of numaNode on a machine with four NUMA nodes in each socket."""
    return {"ints": [own, *(other for other in range(own // 4 * 4, own // 4 * 4 + 4) if other != own)]}


async def add_node(cluster, name, devices, **labels):
    cluster.create(
        "nodes", {"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, **labels}}, "spec": {}}
    )
    cluster.patch("nodes", name, {"status": fleets.node_object(name)["status"]}, "status")
    for driver, entries in devices.items():
        for entry in entries if driver == NVIDIA else ():
            entry["attributes"]["uuid"] = {"string": f"GPU-{name}-{entry['name']}"}
        if not cluster.store.get(CLASSES, "", driver):
            cluster.create(CLASSES, vendor_slices.device_class(driver))
        cluster.create(SLICES, vendor_slices.resource_slice(driver, name, entries))
    await asyncio.sleep(5)


async def submit(cluster, name, *requests, match="", distinct="", size=1, **spec):
    constraints = [{"matchAttribute": match}] * bool(match) + [{"distinctAttribute": distinct}] * bool(distinct)
    devices = {"requests": list(requests), "constraints": constraints}
    cluster.create(TEMPLATES, {"metadata": {"name": f"for-{name}"}, "spec": {"spec": {"devices": devices}}})
    for rank in range(size):
        pod = live.pod(f"{name}-{rank}", name, size, f"for-{name}")
        pod["metadata"]["labels"] = {"gang": name, names.TENANT: "a"}
        pod["spec"] |= spec
        cluster.create("pods", pod)
    await asyncio.sleep(10)


def results(cluster, gang):
    """Return the allocation results of each of a gang's pods that has some."""
    own = (claim for claim in cluster.of(CLAIMS) if claim["metadata"]["name"].startswith(f"{gang}-"))
    return [given["devices"]["results"] for claim in own if (given := (claim.get("status") or {}).get("allocation"))]


def devices(cluster, gang):
    return sorted(sorted(row["device"] for row in rows) for rows in results(cluster, gang))


def test_each_pod_gets_the_gpus_of_one_nvswitch_partition(play):
    async def scene(cluster):
        await add_node(cluster, "n", {NVIDIA: gpus(partition4=lambda index: {"int": 1 + index // 2 % 2})})
        await submit(cluster, "job", exactly("gpus", NVIDIA, 4), match=f"{NVIDIA}/partition4", size=2)
        assert devices(cluster, "job") == [[f"gpu-{i}" for i in own] for own in ((0, 1, 4, 5), (2, 3, 6, 7))]

    play(scene)


def test_lists_match_if_they_have_a_common_element_and_differ_if_they_have_none(play):
    async def scene(cluster):
        own = (3, 3, 1, 1, 7, 7, 5, 5)
        nics = [vendor_slices.device(f"nic-{i}", {ROOT: H100.gpus[i].pcie_root}) for i in range(8)]
        for index, nic in enumerate(nics):
            nic["attributes"][NUMA] = in_socket(own[index] - 1)
        await add_node(cluster, "n", {NVIDIA: gpus(numa=lambda index: in_socket(own[index])), DRANET: nics})
        await submit(cluster, "apart", exactly("gpus", NVIDIA, 4), distinct=NUMA)
        assert not devices(cluster, "apart") and "differ in numaNode" in scenarios.message(cluster, "gang-apart")
        await submit(cluster, "four", exactly("gpus", NVIDIA, 4), match=NUMA)
        await submit(cluster, "pair", GPU, exactly("nic", DRANET), match=NUMA)
        sockets = [{int(name[-1]) // 4 for name in devices(cluster, gang)[0]} for gang in ("four", "pair")]
        assert sockets in ([{0}, {1}], [{1}, {0}])

    play(scene)


@pytest.mark.parametrize("match", ["", ROOT])
def test_each_gpu_gets_a_function_of_the_card_beside_it(play, match):
    async def scene(cluster):
        await add_node(cluster, "n", {NVIDIA: gpus(), UNKNOWN: functions(8)})
        await submit(cluster, "job", GPU, FUNCTION, match=match, size=8)
        roots = {entry["name"]: entry["attributes"][ROOT] for entry in (*gpus(), *functions(8))}
        assert len({function for _, function in devices(cluster, "job")}) == 8
        assert all(roots[gpu] == roots[function] for gpu, function in devices(cluster, "job"))

    play(scene)


@pytest.mark.parametrize("new_leader", [False, True])
def test_a_function_is_given_once_and_a_preemptor_waits_until_it_is_free(play, new_leader):
    async def scene(cluster):
        await add_node(cluster, "n", {NVIDIA: gpus(), UNKNOWN: [functions()[0], functions()[7]]})
        await submit(
            cluster,
            "first",
            GPU,
            exactly(
                "function",
                UNKNOWN,
                1,
                f"device.attributes['resource.kubernetes.io'].pcieRoot == '{H100.gpus[0].pcie_root}'",
            ),
        )
        await submit(cluster, "second", GPU, FUNCTION, match=ROOT, priority=50)
        if new_leader:
            await cluster.restart()
        await submit(cluster, "third", GPU, FUNCTION, match=ROOT)
        assert [devices(cluster, gang)[0][1] for gang in ("first", "second")] == ["vf-0-0", "vf-7-0"]
        assert not devices(cluster, "third")
        scenarios.delay_deletion(cluster, "first")
        await submit(cluster, "urgent", GPU, FUNCTION, match=ROOT, priority=20)
        await asyncio.sleep(20)
        assert not devices(cluster, "urgent")
        scenarios.delay_deletion(cluster, "first", held=False)
        await asyncio.sleep(60)
        assert scenarios.running(cluster) == {"second", "urgent"} and devices(cluster, "urgent")[0][1] == "vf-0-0"

    play(scene)


def test_a_function_that_kube_scheduler_has_allocated_is_not_given_again(play):
    async def scene(cluster):
        await add_node(cluster, "n", {NVIDIA: gpus(), UNKNOWN: [functions()[0], functions()[7]]})
        await submit(cluster, "early", GPU)
        cluster.create(CLAIMS, {"metadata": {"name": "theirs"}, "spec": {"devices": {"requests": [FUNCTION]}}})
        term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n"]}]}
        row = {"request": "function", "driver": UNKNOWN, "pool": "n", "device": "vf-0-0"}
        allocation = {"devices": {"results": [row]}, "nodeSelector": {"nodeSelectorTerms": [term]}}
        cluster.patch(CLAIMS, "theirs", {"status": {"allocation": allocation}}, "status")
        await submit(cluster, "job", GPU, FUNCTION)
        assert devices(cluster, "job")[0][1] == "vf-7-0"

    play(scene)


def test_a_gang_starts_when_a_node_with_the_other_driver_joins(play):
    async def scene(cluster):
        await add_node(cluster, "a", {NVIDIA: gpus(), UNKNOWN: functions()[:1]})
        await add_node(cluster, "b", {NVIDIA: gpus()})
        await submit(cluster, "job", GPU, FUNCTION, match=ROOT, size=2)
        assert not devices(cluster, "job")
        await add_node(cluster, "c", {NVIDIA: gpus(), UNKNOWN: functions()[7:]})
        await asyncio.sleep(10)
        assert sorted(scenarios.nodes_of(cluster, "job")) == ["a", "c"]

    play(scene)


@pytest.mark.parametrize(("driver", "capacity"), [("dra.cpu", "dra.cpu/cpu"), (CPUS, "cpu")])
def test_cpus_are_counted_as_their_driver_spells_them_also_in_fractions(play, driver, capacity):
    async def scene(cluster):
        shared = {"allowMultipleAllocations": True}
        cpus = [vendor_slices.device(f"numa{i}", {NUMA: i}, **{capacity: "55"}) | shared for i in range(2)]
        await add_node(cluster, "n", {NVIDIA: gpus(), driver: cpus})
        wanted = GPU, exactly("cpus", driver, capacity={"requests": {capacity: "27500m"}})
        await submit(cluster, "job", *wanted, match=NUMA, size=3)
        await cluster.restart()
        for name in ("last", "late"):
            await submit(cluster, name, *wanted, match=NUMA)
        assert scenarios.running(cluster) == {"job", "last"}
        given = [rows for gang in ("job", "last") for rows in results(cluster, gang)]
        assert all(int(gpu["device"][-1]) // 4 == int(own["device"][-1]) for gpu, own in given)
        assert [own["consumedCapacity"] for _, own in given] == [{capacity: "27500000000n"}] * 4

    play(scene)


def test_a_device_of_no_single_node_is_refused_as_a_limit_of_muster(play):
    async def scene(cluster):
        await add_node(cluster, "n", {NVIDIA: gpus(), UNKNOWN: []})
        item = vendor_slices.resource_slice(UNKNOWN, "fabric", functions())
        del item["spec"]["nodeName"]
        cluster.create(SLICES, item | {"spec": item["spec"] | {"allNodes": True}})
        await submit(cluster, "job", GPU, FUNCTION)
        [note] = {event["message"] for event in cluster.of("events") if event["reason"] == "GangInvalid"}
        assert "Muster allocates a claim as a whole, and cannot allocate devices of functions" in note

    play(scene)


SHARE = exactly("gpu", NVIDIA, capacity={"requests": {"memory": "16Gi"}})


@pytest.mark.parametrize("selector", [{}, {"shares": "true"}])
def test_a_node_without_sharing_does_not_turn_shares_into_whole_gpus(play, selector):
    async def scene(cluster):
        await add_node(cluster, "shares", {NVIDIA: vendor_slices.nvidia_shared(H100)}, shares="true")
        await add_node(cluster, "whole", {NVIDIA: gpus()})
        for number in range(8):
            await submit(cluster, f"job{number}", SHARE, nodeSelector=selector)
        rows = [row for number in range(8) for own in results(cluster, f"job{number}") for row in own]
        assert list(Counter((row["pool"], row["consumedCapacity"]["memory"]) for row in rows).items()) == [
            (("shares", str(16 << 30)), 8)
        ]
        assert len({row["device"] for row in rows}) == 2
        # A quota is charged for the largest alternative.
        requests = {placed.gang.roles[0].request for placed in scenarios.machine(cluster).placed_gangs}
        assert [[each.gpu_milli for each in own.alternatives] for own in requests] == [[] if selector else [1000]]

    play(scene)


def test_a_share_takes_a_whole_gpu_once_its_pod_may_use_a_node_without_sharing(play):
    async def scene(cluster):
        await add_node(cluster, "shares", {NVIDIA: vendor_slices.nvidia_shared(H100)[:1]}, team="a")
        await add_node(cluster, "whole", {NVIDIA: gpus()})
        await submit(cluster, "big", GPU, nodeSelector={"team": "a"})
        await submit(cluster, "job", SHARE, nodeSelector={"team": "a"})
        assert not results(cluster, "job")
        cluster.patch("nodes", "whole", {"metadata": {"labels": {"team": "a"}}})
        await asyncio.sleep(20)
        assert scenarios.nodes_of(cluster, "job") == ["whole"]

    play(scene)


@pytest.mark.parametrize(
    ("shares", "words"),
    [("abc", "was cut off; use fewer constraints or requests in its claims"), ("ab", "even when empty")],
)
def test_untried_groupings_of_shares_are_reported_as_a_limit_of_muster(play, shares, words):
    async def scene(cluster):
        await add_node(cluster, "n", {NVIDIA: vendor_slices.nvidia_shared(H100), UNKNOWN: functions()})
        asked = (SHARE | {"name": name} for name in shares)
        tie = {"matchAttribute": ROOT, "requests": ["a", "functions"]}  # Each root has only one function.
        claim = {"requests": [*asked, exactly("functions", UNKNOWN, 2)], "constraints": [tie]}
        cluster.create(TEMPLATES, {"metadata": {"name": "shares"}, "spec": {"spec": {"devices": claim}}})
        pod = live.pod("job-0", "job", 1, "shares")
        pod["metadata"]["labels"] = {"gang": "job", names.TENANT: "a"}
        cluster.create("pods", pod)
        await asyncio.sleep(10)
        assert words in scenarios.message(cluster, "gang-job")

    play(scene)
