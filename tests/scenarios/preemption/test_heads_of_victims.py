"""The CPU of a member without devices gets free with its gang, and that of other pods does not."""

import asyncio

import pytest

from scheduler.core.model import levels, names
from tests.support import live, scenarios
from tests.support.scenarios import message, running_pods


def pod(cluster, name, gang, gpus, cpu, node=""):
    size, tenant = 2 if gang in ("low", "far") else 1, "owner" if gang == "own" else "guest"
    item = live.pod(name, gang, size, f"gpus-{gpus or 1}")
    item["metadata"]["labels"] = {"gang": gang, names.TENANT: tenant}
    item["spec"]["containers"][0]["resources"]["requests"]["cpu"] = str(cpu)
    item["spec"]["priority"] = -5 if gang == "lower" else 0
    if not gpus:
        del item["spec"]["resourceClaims"], item["spec"]["schedulingGates"]
        item["spec"]["nodeName"] = node
    elif node:
        item["spec"]["nodeSelector"] = {levels.HOSTNAME: node}
    cluster.create("pods", item)


@pytest.fixture
def lived(tmp_path, monkeypatch):
    def live_with(play, nodes):
        async def with_quotas(cluster):
            cluster.add_tenant("owner", 24)
            cluster.add_tenant("guest", 0, borrow=24)
            await asyncio.sleep(5)
            await play(cluster, *sorted(node["metadata"]["name"] for node in cluster.of("nodes")))

        scenarios.run(tmp_path, monkeypatch, with_quotas, f"hgx-h100={nodes}")

    return live_with


def test_a_borrower_leaves_whose_head_has_the_cpu(lived):
    async def play(cluster, node):
        pod(cluster, "head", "low", 0, 200, node)
        pod(cluster, "worker", "low", 8, 1)
        await asyncio.sleep(20)
        pod(cluster, "wanted", "own", 8, 100)
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"wanted"}

    lived(play, 1)


def test_a_borrower_stays_beside_a_pod_that_keeps_the_cpu_and_the_status_reports_it(lived):
    async def play(cluster, node):
        pod(cluster, "other", "", 0, 200, node)
        pod(cluster, "worker", "lone", 8, 1)
        await asyncio.sleep(20)
        pod(cluster, "wanted", "own", 8, 100)
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"other", "worker"}
        assert "preemption would not help" in message(cluster, "gang-own") and "lack 76 CPUs" in message(
            cluster, "gang-own"
        )

    lived(play, 1)


def test_a_borrower_leaves_whole_of_which_only_the_head_is_in_the_way(lived):
    """The head is on the first node, and its worker on another one, which the owner does not select."""

    async def play(cluster, first, second):
        pod(cluster, "head", "far", 0, 200, first)
        pod(cluster, "worker", "far", 8, 1, second)
        pod(cluster, "near", "near", 8, 1, first)
        await asyncio.sleep(20)
        pod(cluster, "wanted", "own", 8, 100, first)
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"wanted"}

    lived(play, 2)


async def contest_a_waiting_gang(cluster, node, head_cpu, wanted_cpu):
    """Have the owner ask for the GPUs that a borrower with a running head is about to get."""
    pod(cluster, "old", "old", 8, 1)
    pod(cluster, "head", "low", 0, head_cpu, node)
    await asyncio.sleep(20)
    cluster.patch("pods", "old", {"metadata": {"finalizers": ["example.com/hold"]}})
    cluster.delete("pods", "old", 100)
    pod(cluster, "worker", "low", 8, 1)
    pod(cluster, "lower", "lower", 8, 1)
    await asyncio.sleep(1)
    pod(cluster, "wanted", "own", 8, wanted_cpu)
    await asyncio.sleep(20)
    cluster.patch("pods", "old", {"metadata": {"finalizers": None}})
    await asyncio.sleep(120)


def test_a_head_leaves_too_whose_worker_still_waits_for_its_gpus(lived):
    async def play(cluster, node):
        await contest_a_waiting_gang(cluster, node, 200, 100)
        assert running_pods(cluster) == {"wanted"}

    lived(play, 1)


def test_a_waiting_gang_stays_whose_head_is_in_nobody_s_way(lived):
    async def play(cluster, node):
        await contest_a_waiting_gang(cluster, node, 1, 1)
        assert running_pods(cluster) == {"head", "wanted"} and len(cluster.pods("low")) == 2

    lived(play, 1)
