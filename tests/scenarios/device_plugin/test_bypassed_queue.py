"""Nobody is evicted for GPUs that pending pods without the gate would take."""

import pytest

from scheduler.controller.writer import devices_free
from scheduler.core.model import levels, names
from tests.scenarios.differential import sites
from tests.support import live, scenarios
from tests.support.cluster_nodes import ZONE

pytestmark = pytest.mark.slow


def tenant(site, name, **quota):
    spec = {"quotas": [quota], "namespaces": ["default"]}
    site.cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})


async def pending(site, gpus, message="", **spec):
    """Create the pod `stray` without the gate, with the priority of the preemptors, and let kube-scheduler refuse it."""
    pod = live.on_plugin(live.pod("stray", gated=False), gpus)
    pod["spec"] |= spec
    pod["metadata"]["labels"] = {"gang": "stray"}
    site.cluster.create("pods", pod)
    if message:
        await site.cluster.home.refuse("stray", message)
    await site.wait(2)


def in_zone(zone):
    terms = [{"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}]
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}


@pytest.mark.regression
def test_a_job_from_before_the_label_costs_no_other_job_its_gpus_and_is_named():
    async def play(site):
        tenant(site, "default", nominal=16, borrowingLimit=0)
        proper = await site.train("a", 2, 8, ignores_disruptions=True)
        site.cluster.within("").patch("namespaces", "default", {"metadata": {"labels": {names.MANAGED: None}}})
        await site.wait(60)
        await site.cluster.home.stop()
        site.managed = False
        over = await site.train("over", 20, 8, ignores_disruptions=True)
        site.managed = True
        await site.label_again()
        await site.cluster.home.start()
        assert len(over.running()) == 14
        tenant(site, "other", nominal=64)
        own = await site.train("own", 2, 8, labels={names.TENANT: "other"})
        for _ in range(2):
            await site.wait(10)
            assert len(proper.running()) == 2 and not site.events("GangEvicted")
            assert "Job default/over bypassed Muster's queue" in scenarios.message(site.cluster, "job-own")
            await site.cluster.restart()
        over.delete()
        await site.wait(20)
        assert len(own.running()) == len(proper.running()) == 2 and not site.events("GangEvicted")

    sites.run(play, "a" * 16)


@pytest.mark.regression
def test_a_service_preempts_as_soon_as_the_pending_pod_is_gone():
    async def play(site):
        low = await site.train("low", 1, 8, priority=-1)
        await pending(site, 1)
        chat = await site.serve("chat", 1, 8)
        assert low.running()
        site.cluster.delete("pods", "stray")
        await site.wait(30)
        assert chat.ready()

    sites.run(play, "a")


@pytest.mark.parametrize(
    ("victims", "needs", "stray"),
    [
        pytest.param([(1, 8)], 4, {"gpus": 4}, id="the node has enough for both"),
        pytest.param([(2, 8)], 8, {"gpus": 8}, id="the victim has a node for each"),
        pytest.param([(1, 4), (1, 4)], 4, {"gpus": 8}, id="the victim frees too little for it"),
        pytest.param([(1, 8)], 8, {"gpus": 16}, id="it fits on no node"),
        pytest.param([(1, 8)], 8, {"gpus": 8, "affinity": in_zone("z")}, id="its nodes are missing"),
        pytest.param([(1, 8), (1, 8)], 8, {"gpus": 8, "affinity": in_zone("a")}, id="it wants only the first node"),
        pytest.param([(1, 8), (1, 8)], 8, {"gpus": 8, "affinity": in_zone("b")}, id="it wants only the second node"),
    ],
)
def test_a_preemption_that_helps_takes_place(victims, needs, stray):
    async def play(site):
        whole = {"priority": -1, "topology": ("min-member", str(victims[0][0]))}
        lower = [await site.train(f"low{number}", *size, **whole) for number, size in enumerate(victims)]
        await pending(site, **stray)
        urgent = await site.train("urgent", 1, needs)
        await site.wait(30)
        assert urgent.running() and sum(each.jobs[0].has_lost_pods for each in lower) == 1

    sites.run(play, "ab"[: sum(pods * gpus for pods, gpus in victims) // 8])


async def lend_all(site, nodes):
    tenant(site, "default", nominal=0)
    tenant(site, "other", nominal=8 * nodes)
    return [await site.train(f"lent{number}", 1, 8, ignores_disruptions=True) for number in range(nodes)]


def between_pods(kind, gang, key):
    terms = [{"topologyKey": key, "labelSelector": {"matchLabels": {"gang": gang}}}]
    return {"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}


@pytest.mark.regression
@pytest.mark.parametrize(
    ("spec", "protects"),
    [
        (between_pods("podAffinity", "nobody", levels.HOSTNAME), False),
        (between_pods("podAntiAffinity", "stray", ZONE), False),
        (between_pods("podAntiAffinity", "stray", levels.HOSTNAME), True),
    ],
)
def test_an_obstacle_counts_although_a_full_cluster_hides_it(spec, protects):
    async def play(site):
        [lent] = await lend_all(site, 1)
        await pending(site, 1, "0/1 nodes are available: 1 Insufficient nvidia.com/gpu.", **spec)
        await site.train("own", 1, 8, labels={names.TENANT: "other"})
        assert bool(lent.running()) is protects

    sites.run(play, "a")


@pytest.mark.regression
@pytest.mark.parametrize("serves", [False, True], ids=["job", "service and new leader"])
def test_one_pending_pod_delays_a_reclaim_only_by_minutes(serves, monkeypatch):
    monkeypatch.setattr(devices_free, "COMPETITOR_BIND_S", sites.STEP_S + 1)  # The mock binds only once in each step.

    async def play(site):
        lent = await lend_all(site, 3)
        await pending(site, 1)
        await site.label_again()
        own = await (site.serve if serves else site.train)("own", 1, 8, labels={names.TENANT: "other"})
        if serves:
            await site.cluster.restart()
        await site.wait(240)
        assert all(each.running() for each in lent)
        await site.wait(160)
        assert own.ready() if serves else own.running()
        assert sum(len(each.running()) for each in lent) == 1

    sites.run(play, "aaa")


def test_a_pod_that_waits_for_its_volume_protects_nobody():
    async def play(site):
        low = await site.train("low", 1, 8, priority=-1)
        await pending(site, 8, "0/1 nodes are available: pod has unbound immediate PersistentVolumeClaims")
        await site.train("urgent", 1, 8)
        assert not low.running()

    sites.run(play, "a")


@pytest.mark.parametrize("competes", [False, True])
def test_a_gang_preempts_for_a_lost_pod_only_if_that_gets_the_gpus(competes):
    async def play(site):
        train = await site.train("train", 2, 8)
        low = await site.train("low", 1, 8, priority=-1)
        await pending(site, 8 if competes else 16)
        site.drain(train.running()[0]["spec"]["nodeName"])
        await site.wait(60)
        assert (len(low.running()), len(train.running())) == ((1, 1) if competes else (0, 2))

    sites.run(play, "aaa")


@pytest.mark.parametrize("competes", [False, True])
def test_a_resumable_job_moves_only_if_the_waiting_one_gets_its_node(competes):
    async def play(site):
        resumable = {"ignores_disruptions": True, "annotations": {names.RESUMABLE: "true"}}
        _, middle, _ = [await site.train(name, 1, 4, **resumable) for name in ("first", "middle", "last")]
        middle.delete()
        await pending(site, 8 if competes else 16)
        await site.train("large", 1, 8)
        await site.wait(90)
        assert bool(site.events("GangEvicted")) is not competes

    sites.run(play, "aa", move_after_s=1)
