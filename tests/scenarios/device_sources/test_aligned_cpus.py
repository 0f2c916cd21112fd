"""Claims for GPUs and for CPUs of dra.cpu on one NUMA node."""

import asyncio
from collections import Counter

import pytest

from tests.inputs.claims.link_claims import ISLAND, NUMA, PAIR, RAIL, match
from tests.inputs.claims.pod_requests import GPU, NIC
from tests.support import live, scenarios
from tests.support.fleets import exactly
from tests.support.mock_clusters import CLAIMS, TEMPLATES
from tests.testbed.fleet import vendor_slices
from tests.testbed.fleet.vendor_slices import CPUS

pytestmark = pytest.mark.slow

CAPACITY = f"{CPUS}/cpu"


def cpus(count, name="c"):
    return exactly(name, CPUS, capacity={"requests": {CAPACITY: str(count)}})


async def publish(cluster, devices=None, nodes=None):
    cluster.create("deviceclasses.resource.k8s.io", vendor_slices.device_class(CPUS))
    cluster.create("deviceclasses.resource.k8s.io", live.device_class(NIC, "nic"))
    for node in nodes or scenarios.nodes(cluster):
        item = vendor_slices.resource_slice(CPUS, node, devices or vendor_slices.cpus(56, 56))
        cluster.create("resourceslices.resource.k8s.io", item)
    await asyncio.sleep(3)


async def submit(cluster, name, *requests, constraints=(match(NUMA),), size=1, priority=0, **notes):
    devices = {"requests": list(requests), "constraints": list(constraints)}
    cluster.create(TEMPLATES, {"metadata": {"name": name}, "spec": {"spec": {"devices": devices}}})
    for rank in range(size):
        pod = live.pod(f"{name}-{rank}" if size > 1 else name, name if size > 1 else "", size, claim=name, **notes)
        pod["metadata"]["labels"] = {"gang": name}
        pod["spec"]["priority"] = priority
        cluster.create("pods", pod)
    await asyncio.sleep(8)


def results(cluster):
    """Return the results of each pod's claim, after checking that no NUMA node gives out more CPUs than it has."""
    allocated = (claim for claim in cluster.of(CLAIMS) if (claim.get("status") or {}).get("allocation"))
    rows = {
        (claim["metadata"].get("ownerReferences") or [claim["metadata"]])[0]["name"]: (
            claim["status"]["allocation"]["devices"]["results"]
        )
        for claim in allocated
    }
    used = Counter()
    for row in (row for own in rows.values() for row in own if row["driver"] == CPUS and "shareID" in row):
        used[row["pool"], row["device"]] += int(row["consumedCapacity"][CAPACITY])
    assert max(used.values(), default=0) <= 56
    return rows


def numas(cluster, pod, requests=""):
    """Return the NUMA nodes of a pod's devices on an HGX node."""
    rows = [row for row in results(cluster).get(pod, ()) if row["request"] in requests or not requests]
    return {int(row["device"][-1]) // (1 if row["driver"] == CPUS else 4) for row in rows}


@pytest.mark.parametrize("new_leader", [False, True])
def test_each_pod_gets_a_gpu_where_its_cpus_are_free(tmp_path, monkeypatch, new_leader):
    async def play(cluster):
        await publish(cluster)
        await submit(cluster, "a", exactly("g", GPU), cpus(40))
        if new_leader:
            await cluster.restart()
        for name, count in (("b", 40), ("c", 20), ("d", 16)):
            await submit(cluster, name, exactly("g", GPU), cpus(count))
        first, second = numas(cluster, "a"), numas(cluster, "b")
        assert (first, second) in (({0}, {1}), ({1}, {0})) and len(numas(cluster, "d")) == 1
        assert results(cluster)["a"][1]["consumedCapacity"] == {CAPACITY: "40"}
        assert scenarios.running(cluster) == {"a", "b", "d"}
        cluster.delete("pods", "b")
        await asyncio.sleep(1)
        results(cluster)
        await asyncio.sleep(20)
        assert numas(cluster, "c") == second

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_wait_for_the_cpus_of_one_numa_node_is_explained(tmp_path, monkeypatch):
    async def play(cluster):
        await publish(cluster)
        await submit(cluster, "gang", exactly("g", GPU), cpus(30), size=3)
        assert not scenarios.running(cluster)
        assert "agree in numaNode, including those of class dra.cpu" in scenarios.message(cluster, "gang-gang")

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_gang_fills_both_numa_nodes_of_the_nodes_that_have_the_driver(tmp_path, monkeypatch):
    async def play(cluster):
        _, second = scenarios.nodes(cluster)
        await publish(cluster, nodes=[second])
        wanted = exactly("g", GPU, 2), exactly("n", NIC), cpus(28)
        await submit(cluster, "gang", *wanted, constraints=[match(NUMA), match(PAIR, "g")], size=4)
        assert scenarios.nodes_of(cluster, "gang") == [second] * 4
        assert sorted(tuple(numas(cluster, f"gang-{rank}")) for rank in range(4)) == [(0,), (0,), (1,), (1,)]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_pod_with_a_whole_node_gets_cpus_beside_each_half(tmp_path, monkeypatch):
    async def play(cluster):
        await publish(cluster)
        wanted = exactly("a", GPU, 4), cpus(50, "x"), exactly("b", GPU, 4), cpus(50, "y")
        await submit(cluster, "pod", *wanted, constraints=[match(NUMA, "ax"), match(NUMA, "by"), match(ISLAND, "ab")])
        assert sorted(tuple(numas(cluster, "pod", half)) for half in ("ax", "by")) == [(0,), (1,)]

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.regression
@pytest.mark.parametrize("new_leader", [False, True])
def test_gpus_with_the_nics_of_their_rails_share_one_request_for_cpus(tmp_path, monkeypatch, new_leader):
    async def play(cluster):
        await publish(cluster)
        pairs = exactly("a", GPU), exactly("m", NIC), exactly("b", GPU), exactly("n", NIC)
        ties = [match(NUMA), match(RAIL, "am"), match(RAIL, "bn")]
        for name, count in (("first", 35), ("second", 35), ("large", 22), ("small", 21)):
            await submit(cluster, name, *pairs, cpus(count), constraints=ties)
            if new_leader and name == "second":
                await cluster.restart()
        assert scenarios.running(cluster) == {"first", "second", "small"}
        for name, rows in results(cluster).items():
            index = {row["request"]: row["device"][-1] for row in rows}
            assert len(numas(cluster, name)) == 1 and (index["a"], index["b"]) == (index["m"], index["n"])

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.regression
def test_separate_ties_through_the_cpus_are_planned_together(tmp_path, monkeypatch):
    async def play(cluster):
        await publish(cluster)
        ties = [match(NUMA, "gc"), match(NUMA, "nc"), match(PAIR, "g")]
        await submit(cluster, "pod", exactly("g", GPU, 2), exactly("n", NIC), cpus(8), constraints=ties)
        assert len(results(cluster)["pod"]) == 4 and len(numas(cluster, "pod")) == 1

    scenarios.run(tmp_path, monkeypatch, play)


def test_cpus_that_kube_scheduler_has_allocated_are_not_given_again(tmp_path, monkeypatch):
    async def play(cluster):
        [node] = scenarios.nodes(cluster)
        await publish(cluster)
        cluster.create(CLAIMS, {"metadata": {"name": "etl"}, "spec": {"devices": {"requests": [cpus(50)]}}})
        row = {"request": "c", "driver": CPUS, "pool": node, "device": "cpudevnuma000"}
        row |= {"shareID": "00000000-0000-4000-8000-000000000000", "consumedCapacity": {CAPACITY: "50"}}
        term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
        allocation = {"devices": {"results": [row]}, "nodeSelector": {"nodeSelectorTerms": [term]}}
        cluster.patch(CLAIMS, "etl", {"status": {"allocation": allocation}}, "status")
        await submit(cluster, "pod", exactly("g", GPU), cpus(10))
        assert numas(cluster, "pod") == {1}

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_preemptor_waits_for_the_cpus_of_its_victim(tmp_path, monkeypatch):
    async def play(cluster):
        await publish(cluster)
        for name in "ab":
            await submit(cluster, name, exactly("g", GPU), cpus(30))
        await cluster.restart()
        for name in "ab":
            scenarios.delay_deletion(cluster, name)
        await submit(cluster, "urgent", exactly("g", GPU, 2), cpus(40), priority=100)
        await asyncio.sleep(20)
        assert "urgent" not in results(cluster)
        for name in "ab":
            scenarios.delay_deletion(cluster, name, held=False)
        await asyncio.sleep(60)
        assert len(numas(cluster, "urgent")) == 1 and len(scenarios.running(cluster)) == 2

    scenarios.run(tmp_path, monkeypatch, play)


def test_single_cpus_are_near_the_gpu_with_or_without_a_constraint(tmp_path, monkeypatch):
    async def play(cluster):
        await publish(cluster, [vendor_slices.device(f"cpudev{cpu}", {NUMA: 1 - cpu // 2}) for cpu in range(4)])
        await submit(cluster, "untied", exactly("g", GPU), exactly("c", CPUS, 2), constraints=())
        await submit(cluster, "tied", exactly("g", GPU), exactly("c", CPUS, 2))
        await submit(cluster, "late", exactly("g", GPU), exactly("c", CPUS), constraints=())
        given = [[row["device"] for row in rows] for rows in results(cluster).values()]
        halves = sorted((int(gpu[-1]) // 4, *own) for gpu, *own in given)
        assert halves == [(0, "cpudev2", "cpudev3"), (1, "cpudev0", "cpudev1")]
        assert scenarios.running(cluster) == {"untied", "tied"}

    scenarios.run(tmp_path, monkeypatch, play)
