"""A gang evicts nobody while its head would have no node, and keeps its place in the queue meanwhile."""

import asyncio

import pytest

from scheduler.core.model import names
from tests.scenarios.preemption.head_pods import head_node, pod
from tests.support import live, mock_clusters, scenarios
from tests.support.scenarios import further, message, running_pods

IN_POOL = {"nodeSelector": {"pool": "heads"}}


def is_gated(cluster, name):
    return bool(cluster.store.get("pods", "default", name)["spec"].get("schedulingGates"))


@pytest.mark.parametrize("cause", ["cordon", "taint", "equal", "reclaim"])
def test_nobody_leaves_and_the_head_shows_to_autoscalers(tmp_path, monkeypatch, cause):
    async def play(cluster):
        gang = "own" if cause == "reclaim" else "x"
        if cause == "reclaim":
            cluster.add_tenant("owner", 24)
            cluster.add_tenant("guest", 0, borrow=24)
            await asyncio.sleep(5)
        elif cause != "equal":
            taint = mock_clusters.CORDONED if cause == "cordon" else {"key": "kept", "effect": "NoSchedule"}
            head_node(cluster, unschedulable=cause == "cordon", taints=[taint])
        pod(cluster, "y-0", 1, 4, 200)
        pod(cluster, "low-0", 1, 4)
        await asyncio.sleep(20)
        pod(cluster, f"{gang}-head", 2, 0, 100, **({} if cause == "equal" else IN_POOL))
        pod(cluster, f"{gang}-0", 2, 4)
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"y-0", "low-0"} and not is_gated(cluster, f"{gang}-head")
        assert f"pod {gang}-head, which needs no devices; preemption would" in message(cluster, f"gang-{gang}")

    scenarios.run(tmp_path, monkeypatch, play)


async def queue_with_head(cluster):
    head_node(cluster)
    pod(cluster, "top-0", 1, 8, priority=20)
    pod(cluster, "small-0", 1, 1)
    await asyncio.sleep(20)
    pod(cluster, "x-head", 3, 0, 100, **IN_POOL)
    for rank in range(2):
        pod(cluster, f"x-{rank}", 3, 8)
    await asyncio.sleep(60)


def test_a_restart_leaves_the_gate_on_a_head_that_has_capacity(tmp_path, monkeypatch):
    async def play(cluster):
        await queue_with_head(cluster)
        await cluster.restart()
        await asyncio.sleep(60)
        assert is_gated(cluster, "x-head")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_gang_whose_head_was_refused_for_a_while_starts_before_a_later_one(tmp_path, monkeypatch):
    async def play(cluster):
        await queue_with_head(cluster)
        for rank in range(2):
            pod(cluster, f"y-{rank}", 2, 8)
        pod(cluster, "other-0", 1, 0, 200, nodeName="cpu", schedulingGates=[], priority=10)
        await asyncio.sleep(5)
        cluster.patch("pods", "x-0", {"metadata": {"labels": {"some": "label"}}})
        await asyncio.sleep(5)
        refused = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
        refused["message"] = "0/3 nodes are available: 3 Insufficient cpu."
        cluster.patch("pods", "x-head", {"status": {"conditions": [refused]}}, "status")
        await asyncio.sleep(60)
        assert "kube-scheduler says" in message(cluster, "gang-x")
        cluster.delete("pods", "other-0", 0)
        cluster.server.objects.bind(
            cluster.target("pods", "x-head", "binding"), {"target": {"kind": "Node", "name": "cpu"}}, "test"
        )
        await asyncio.sleep(60)
        cluster.delete("pods", "top-0", 0)
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"x-head", "x-0", "x-1"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("gates", [[], [{"name": names.GATE}]])
def test_a_gang_takes_no_free_gpus_without_its_head_also_after_a_restart(tmp_path, monkeypatch, gates):
    async def play(cluster):
        pod(cluster, "low-0", 1, 1)
        await asyncio.sleep(20)
        pod(cluster, "x-head", 2, 0, schedulingGates=gates, **IN_POOL)
        pod(cluster, "x-0", 2, 4)
        await asyncio.sleep(60)
        await cluster.restart()
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"low-0"}

    scenarios.run(tmp_path, monkeypatch, play)


BESIDE_CACHE = {"labelSelector": {"matchLabels": {"gang": "cache"}}, "topologyKey": "kubernetes.io/hostname"}


@pytest.mark.parametrize("cached", [False, True])
def test_nobody_leaves_for_a_head_whose_affinity_finds_no_pod(tmp_path, monkeypatch, cached):
    async def play(cluster):
        pod(cluster, "low-0", 1, 8)
        if cached:
            pod(
                cluster,
                "cache-0",
                1,
                0,
                nodeName=cluster.of("nodes")[0]["metadata"]["name"],
                schedulingGates=[],
                priority=10,
            )
        await asyncio.sleep(20)
        pod(
            cluster,
            "x-head",
            2,
            0,
            affinity={"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [BESIDE_CACHE]}},
        )
        pod(cluster, "x-0", 2, 4)
        await asyncio.sleep(60)
        assert ("low-0" in running_pods(cluster)) != cached

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


@pytest.mark.parametrize(("cpu", "evicts"), [(210, False), (150, True)])
def test_nobody_leaves_for_a_head_that_fits_only_without_its_worker(tmp_path, monkeypatch, cpu, evicts):
    async def play(cluster):
        pod(cluster, "low-0", 1, 8)
        await asyncio.sleep(20)
        pod(cluster, "x-head", 2, 0, cpu)
        pod(cluster, "x-0", 2, 4, 20)
        await asyncio.sleep(60)
        assert ("low-0" in running_pods(cluster)) != evicts

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


def test_a_gang_keeps_its_gpus_while_its_large_head_is_being_bound(tmp_path, monkeypatch):
    async def play(cluster):
        other = cluster.of("nodes")[1]["metadata"]["name"]
        pod(cluster, "low-0", 1, 1, nodeSelector={"kubernetes.io/hostname": other})
        await asyncio.sleep(5)
        pod(cluster, "x-head", 2, 0, 210)
        pod(cluster, "x-0", 2, 8, 20)
        await asyncio.sleep(0.01)
        pod(cluster, "z-0", 1, 8, 20, priority=10)
        async with asyncio.timeout(10):
            while is_gated(cluster, "x-head"):
                await asyncio.sleep(0.05)
        await asyncio.sleep(0.2)
        cluster.server.objects.bind(
            cluster.target("pods", "x-head", "binding"), {"target": {"kind": "Node", "name": other}}, "test"
        )
        await asyncio.sleep(20)
        assert "x-0" in running_pods(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


async def with_launcher(cluster, gang, **spec):
    """Make a gang of three pods with 42 CPUs each, and bind its launcher as kube-scheduler would."""
    node = cluster.of("nodes")[0]["metadata"]["name"]
    pod(cluster, f"{gang}-head", 3, 0, 42, **spec)
    for rank in range(2):
        pod(cluster, f"{gang}-{rank}", 3, 1, 42, **spec)
    for _ in range(20):
        await asyncio.sleep(0.2)
        if not is_gated(cluster, f"{gang}-head"):
            await asyncio.sleep(0.2)
            target = {"target": {"kind": "Node", "name": node}}
            cluster.server.objects.bind(cluster.target("pods", f"{gang}-head", "binding"), target, "test")
            break
    await asyncio.sleep(5)


@pytest.mark.parametrize("preempt", ["offer", "execute"])
def test_a_gang_takes_the_cpu_of_another_one_s_launcher_only_where_that_gang_leaves(tmp_path, monkeypatch, preempt):
    async def play(cluster):
        await with_launcher(cluster, "low")
        await with_launcher(cluster, "x")
        workers = {name for name in running_pods(cluster) if not name.endswith("head")}
        assert workers == ({"x-0", "x-1"} if preempt == "execute" else {"low-0", "low-1"})
        assert preempt == "execute" or is_gated(cluster, "x-0")

    scenarios.run(tmp_path, monkeypatch, play, preempt=preempt)


def test_a_gang_that_may_evict_waits_for_the_cpu_that_its_launcher_takes(tmp_path, monkeypatch):
    async def play(cluster):
        pod(cluster, "low-0", 1, 1, 126)
        await asyncio.sleep(5)
        await with_launcher(cluster, "x")
        assert running_pods(cluster) == {"x-head", "x-0", "x-1"}

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_gang_that_less_important_ones_overtake_is_told_for_how_long(tmp_path, monkeypatch):
    async def play(cluster):
        pod(cluster, "y-0", 1, 4)
        await asyncio.sleep(5)
        pod(cluster, "x-0", 1, 8)
        await asyncio.sleep(20)
        assert "start before it" not in further(cluster, "gang-x")
        pod(cluster, "later-0", 1, 2)
        await asyncio.sleep(60)
        assert "reserve nodes for it once it has waited for 4 h" in further(cluster, "gang-x")

    scenarios.run(tmp_path, monkeypatch, play, preempt="never")


def test_a_gang_leaves_whole_for_the_cpu_of_its_head_alone(tmp_path, monkeypatch):
    async def play(cluster):
        first = cluster.of("nodes")[0]["metadata"]["name"]
        for gang, cpu in (("low", 200), ("small", 1)):
            pod(cluster, f"{gang}-head", 2, 0, cpu, nodeName=first, schedulingGates=[])
            pod(cluster, f"{gang}-0", 2, 1, nodeSelector={"kubernetes.io/hostname": first})
        await asyncio.sleep(20)
        for rank in range(2):
            pod(cluster, f"x-{rank}", 2, 4, 120)
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"small-head", "small-0", "x-0", "x-1"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("order", [1, -1])
def test_the_least_important_gang_whose_head_is_in_the_way_leaves_alone(tmp_path, monkeypatch, order):
    async def play(cluster):
        for (gang, priority), node in zip((("mid", 9), ("low", 0)), cluster.of("nodes")[::order], strict=True):
            name = node["metadata"]["name"]
            there = {"nodeSelector": {"kubernetes.io/hostname": name}}
            pod(cluster, f"{gang}-head", 2, 0, 200, nodeName=name, schedulingGates=[], priority=priority)
            pod(cluster, f"{gang}-0", 2, 4, priority=priority, **there)
            await asyncio.sleep(100)
            pod(cluster, f"by{gang}-0", 1, 4, **there)
        await asyncio.sleep(20)
        pod(cluster, "x-0", 1, 4, 100)
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"mid-head", "mid-0", "bymid-0", "bylow-0", "x-0"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_an_elastic_gang_only_shrinks_beside_a_gang_that_leaves_for_its_head(tmp_path, monkeypatch):
    async def play(cluster):
        first, second = (node["metadata"]["name"] for node in cluster.of("nodes"))
        here, there = ({"nodeSelector": {"kubernetes.io/hostname": name}} for name in (first, second))
        pod(cluster, "low-head", 2, 0, 200, nodeName=first, schedulingGates=[])
        pod(cluster, "low-0", 2, 8, **there)
        for rank in range(4):
            item = live.pod(f"e-{rank}", "e", 4, "gpus-2", min_member="2")
            item["metadata"]["labels"], item["spec"] = {"gang": "e"}, item["spec"] | here
            cluster.create("pods", item)
        await asyncio.sleep(20)
        pod(cluster, "x-0", 1, 2, 100, **here)
        await asyncio.sleep(60)
        assert running_pods(cluster) == {"e-0", "e-1", "e-2", "x-0"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_no_gang_leaves_for_cpu_that_less_important_pods_have(tmp_path, monkeypatch):
    async def play(cluster):
        pod(cluster, "cpu-0", 1, 0, 110, nodeName=cluster.of("nodes")[0]["metadata"]["name"], schedulingGates=[])
        pod(cluster, "mid-0", 1, 4, 108, priority=5)
        pod(cluster, "low-0", 1, 4, 2)
        await asyncio.sleep(20)
        pod(cluster, "x-0", 1, 4, 56)
        await asyncio.sleep(20)
        assert (
            "low-0" not in running_pods(cluster) and "mid-0" in running_pods(cluster) and not is_gated(cluster, "x-0")
        )

    scenarios.run(tmp_path, monkeypatch, play)
