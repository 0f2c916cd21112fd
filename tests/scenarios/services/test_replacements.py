"""A service keeps its GPUs while its replicas are replaced, and no longer than it wants them."""

import time

import pytest

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import patience
from scheduler.core.model import names
from scheduler.record import replays
from tests.scenarios.differential import sites
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.differential.service_controllers import NO_SURGE, RECREATE, ROLLING, STATEFUL
from tests.support import custom_resources, mock_clusters, scenarios

pytestmark = [pytest.mark.slow, pytest.mark.regression]


@pytest.mark.parametrize("before_muster", [False, True])
@pytest.mark.parametrize("strategy", [RECREATE, NO_SURGE, STATEFUL])
def test_a_restart_gives_no_gpus_to_a_waiting_job(strategy, before_muster, tmp_path):
    async def play(site):
        chat = await site.serve("chat", 2, 8, strategy=strategy)
        await site.manage()
        train = await site.train("train", 1, 1)
        chat.restart()
        await site.wait(60)
        assert len(chat.updated()) == 2 and not train.running()
        site.assert_settled()

    sites.run(play, "aa", managed=not before_muster, audit_folder=str(tmp_path))
    assert replays.replay(tmp_path).difference is None


@pytest.mark.parametrize("by_kueue", [False, True])
def test_no_gpus_are_reserved_for_a_replacement_that_kueue_has_to_admit(by_kueue):
    async def play(site):
        chat = await site.serve("chat", 1, 8, labels={"kueue.x-k8s.io/managed": "true"} if by_kueue else {})
        train = await site.train("train", 1, 8)
        chat.stopped = True
        site.cluster.delete("pods", name_of(chat.ready()[0]), 0)
        await site.wait(int(patience.REMAKE_S / 2))
        assert bool(train.running()) == by_kueue

    sites.run(play, "a")


def test_a_replacement_that_is_replaced_before_it_starts_passes_the_gpus_on():
    async def play(site):
        chat = await site.serve("chat", 1, 8, strategy=NO_SURGE)
        train = await site.train("train", 1, 8)
        for pause_s in (6, 30):
            chat.restart()
            await site.wait(pause_s)
        assert chat.updated() and not train.running()

    sites.run(play, "a")


def test_a_rolling_update_keeps_the_gpus_of_its_surge_until_it_is_done():
    async def play(site):
        chat = await site.serve("chat", 3, 8)
        chat.restart()
        await site.wait(2)
        train = await site.train("train", 1, 1)
        await site.wait(80)
        assert len(chat.updated()) == 3 and train.running()
        assert not site.events("RolloutBlocked")

    sites.run(play, "aaaa")


def test_a_default_rollout_finishes_on_full_nodes():
    async def play(site):
        chat = await site.serve("chat", 4, 4)
        await site.train("train", 1, 4)
        chat.restart()
        await site.wait(80)
        assert len(chat.updated()) == 4

    sites.run(play, "ab")


ENDS = {
    "deleted": lambda cluster, name: cluster.delete("pods", name),
    "force deleted": lambda cluster, name: cluster.delete("pods", name, 0),
    "failed": lambda cluster, name: cluster.patch("pods", name, {"status": {"phase": "Failed"}}, "status"),
}


@pytest.mark.parametrize("end", ENDS)
def test_a_replacement_gets_the_gpus_of_its_predecessor_and_preempts_nobody(end):
    async def play(site):
        chat = await site.serve("chat", 1, 8, priority=10)
        low, waiting = await site.train("low", 1, 8), await site.train("waiting", 1, 1)
        ENDS[end](site.cluster, name_of(chat.ready()[0]))
        await site.wait(30)
        assert len(chat.ready()) == 1 and not waiting.running() and not low.jobs[0].has_lost_pods
        assert not waiting.jobs[0].has_lost_pods
        site.assert_settled()

    sites.run(play, "aa")


def test_recreate_keeps_the_first_gpus_until_the_last_pod_has_ended():
    async def play(site):
        chat = await site.serve("chat", 2, 8, strategy=RECREATE, spec={"terminationGracePeriodSeconds": 120})
        await site.train("train", 1, 8)
        site.cluster._ended_at[chat.ready()[0]["metadata"]["uid"]] = time.monotonic() + 100
        chat.restart()
        await site.wait(80)
        assert "8 GPUs are reserved for a replica of Deployment default/chat" in scenarios.message(
            site.cluster, "job-train"
        )
        await site.wait(40)
        assert len(chat.updated()) == 2

    sites.run(play, "aa")


def test_the_first_pod_of_a_stateful_set_gets_the_gpus_of_one_that_has_to_wait_for_it():
    async def play(site):
        chat = await site.serve("chat", 2, 8, strategy=STATEFUL)
        await site.train("train", 1, 8)
        site.drain(chat.ready()[0]["spec"]["nodeName"])
        site.cluster.delete("pods", "chat-1")
        await site.wait(40)
        assert list(map(name_of, chat.ready())) == ["chat-0"]

    sites.run(play, "aa")


def test_a_new_leader_keeps_the_gpus_of_terminating_replicas():
    async def play(site):
        chat = await site.serve("chat", 1, 8, strategy=RECREATE)
        await site.train("train", 1, 8)
        chat.restart()
        await site.wait(4)
        await site.cluster.restart()
        await site.wait(30)
        assert chat.updated()

    sites.run(play, "a")


@pytest.mark.parametrize("before_muster", [False, True])
@pytest.mark.parametrize(("end", "idle_s"), [("scaled", 0), ("deleted", 0), ("stopped", int(patience.REMAKE_S))])
def test_gpus_that_no_replacement_takes_go_to_the_queue(end, idle_s, before_muster):
    async def play(site):
        chat = await site.serve("chat", 1, 8)
        await site.manage()
        train, chat.stopped = await site.train("train", 1, 8), True
        site.cluster.delete("pods", name_of(chat.ready()[0]))
        await site.wait(2)  # The watch of Deployments may lag behind that of pods.
        if end == "scaled":
            chat.scale(0)
        elif end == "deleted":
            site.cluster.delete(chat.storage, "chat")
        await site.wait(sites.END_S + idle_s + 6)
        assert train.running()
        site.assert_settled()

    sites.run(play, "a", managed=not before_muster)


def test_a_deleted_warm_replica_comes_back_before_a_higher_priority():
    async def play(site):
        await custom_resources.install(site.cluster.home, "inference.networking.k8s.io/v1", "InferencePool")
        metadata = {"name": "chat", "annotations": {names.WARM: "2"}}
        spec = {"selector": {"matchLabels": {"gang": "chat"}}}
        site.cluster.create("inferencepools.inference.networking.k8s.io", {"metadata": metadata, "spec": spec})
        await site.cluster.restart()
        chat = await site.serve("chat", 2, 8)
        await site.train("train", 1, 8, priority=1000)
        site.cluster.delete("pods", name_of(chat.ready()[0]))
        await site.wait(30)
        assert len(chat.ready()) == 2

    sites.run(play, "aa")


def test_before_maintenance_a_replica_is_replaced_but_none_is_added():
    async def play(site):
        chat = await site.serve("chat", 1, 4)
        spec = {"start": timestamps.timestamp(time.time() + 3 * 3600), "duration": "1h", "maintenance": True}
        spec["nodeSelector"] = {"kubernetes.io/hostname": "a0"}
        site.cluster.create("reservations.muster.dev", {"metadata": {"name": "work"}, "spec": spec})
        await site.wait(4)
        chat.scale(2)
        await site.wait(4)
        site.cluster.delete("pods", name_of(chat.ready()[0]))
        await site.wait(30)
        assert len(chat.ready()) == 1

    sites.run(play, "a")


def test_a_drained_replica_keeps_its_quota():
    async def play(site):
        site.quota(8)
        chat = await site.serve("chat", 1, 8)
        await site.train("train", 1, 8)
        site.drain(*chat.nodes())
        await site.wait(8)
        assert len(chat.ready()) == 1

    sites.run(play, "aa")


@pytest.mark.parametrize("cause", ["drain", "preemption"])
def test_a_replica_without_gpus_keeps_its_position_in_the_queue(cause):
    async def play(site):
        chat = await site.serve("chat", 1, 8)
        await site.train("train", 1, 8)
        if cause == "drain":
            site.drain("a0")
        else:
            await site.train("urgent", 1, 8, priority=1000, run_s=40)
        await site.wait(40)
        assert not chat.ready()
        site.cluster.taint("a0", mock_clusters.CORDONED, False)
        await site.wait(40)
        assert chat.ready()
        site.assert_settled()

    sites.run(play, "a", queue="skip")


@pytest.mark.parametrize(("gpus", "nodes", "remedy"), [(16, "aaa", "raise the tenant's quota"), (0, "aa", "capacity")])
def test_a_rollout_without_capacity_names_the_remedy(gpus, nodes, remedy):
    async def play(site):
        if gpus:
            site.quota(gpus)
        chat = await site.serve("chat", 2, 8, strategy=ROLLING)
        chat.restart()
        await site.wait(20)
        [on_service], on_pod = site.events("RolloutBlocked", "chat"), site.events("GangWaiting", "chat")[-1]
        for text in (on_service, on_pod):
            assert "the rollout of Deployment default/chat is blocked" in text
            assert "set maxSurge: 0 and maxUnavailable: 1 in spec.strategy.rollingUpdate" in text and remedy in text

    sites.run(play, nodes)


@pytest.mark.parametrize("model", [{}, {"gpuModel": "H100-SXM5-80GB"}])
def test_pods_that_started_during_an_outage_count_but_are_not_evicted(model):
    async def play(site):
        product = {"metadata": {"labels": {"nvidia.com/gpu.product": "NVIDIA-H100-80GB-HBM3"}}}
        for node in site.idle_nodes():
            site.cluster.patch("nodes", node, product)
        site.quota(8, **model)
        await site.cluster.home.stop()
        chat = await site.serve("chat", 2, 8)
        pods = list(map(name_of, chat.ready()))
        await site.cluster.restart()
        train = await site.train("train", 1, 8, priority=1000)
        await site.wait(90)
        assert site.cluster.store.get("tenants.muster.dev", "", "default")["status"]["used"] == 16
        assert not train.running() and list(map(name_of, chat.ready())) == pods
        assert ["tenant default is now using 16 GPUs" in text for text in site.events("QuotaExceeded")] == [True]
        chat.scale(0)
        await site.wait(10)
        assert train.running()

    sites.run(play, "aaa", time_limit="1m")


def test_pods_count_for_as_long_as_their_namespace_is_managed():
    async def play(site):
        chat = await site.serve("chat", 1, 2)
        await site.train("train", 2, 1)
        used = []
        for value in ("true", None, "true"):
            site.cluster.patch("namespaces", "default", {"metadata": {"labels": {names.MANAGED: value}}})
            await site.wait(2)
            used.append(scenarios.machine(site.cluster).ledger.used["default"])
        assert used == [4000, 0, 4000]
        await site.manage()
        chat.scale(3)
        await site.wait(10)
        assert len(sites.zones(chat)) == 3

    sites.run(play, "abc", managed=False)
