"""A workload keeps its claim on GPUs while its pods do not exist, under any leader, and for a bounded time."""

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.lifecycle import patience
from scheduler.core.model import names
from scheduler.record import replays
from tests.scenarios.differential import cases, group_controllers, sites
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.differential.service_controllers import RECREATE, ROLLING, STATEFUL
from tests.support import live, mock_clusters, scenarios

pytestmark = [pytest.mark.slow, pytest.mark.regression]

any_leader = pytest.mark.parametrize("restarts", [pytest.param(False, marks=pytest.mark.long), True])


def node_of(job) -> str:
    return job.running()[0]["spec"]["nodeName"]


@pytest.mark.parametrize("restart_s", [None, pytest.param(4, marks=pytest.mark.long), 16])
@pytest.mark.parametrize("pods", [pytest.param(1, marks=pytest.mark.long), 2])
def test_a_drained_gang_gets_the_spare_node_before_a_later_job(pods, restart_s, tmp_path):
    async def play(site):
        gang = await site.train("gang", pods, 8, ignores_disruptions=True)
        site.drain(node_of(gang))
        await site.wait(2)
        small = site.add_job(cases.Workload("small", (1,), 1))
        if restart_s:
            await site.wait(restart_s - 2)
            await site.cluster.restart()
        await site.wait(40)
        assert len(gang.running()) == pods and not small.worked_s
        site.assert_settled()

    sites.run(play, "a" * (pods + 1), audit_folder=str(tmp_path))
    assert replays.replay(tmp_path).difference is None


@any_leader
def test_a_missing_pod_gets_the_next_free_node_before_a_waiting_job(restarts):
    async def play(site):
        gang, other = await site.train("gang", 2, 8), await site.train("other", 1, 8)
        small, gang.stopped = await site.train("small", 1, 1), True
        site.drain(node_of(gang))
        await site.wait(20)
        if restarts:
            await site.cluster.restart()
        other.delete()
        await site.wait(60)
        gang.stopped = False
        await site.wait(20)
        assert len(gang.running()) == 2 and not small.worked_s

    sites.run(play, "aaa")


def test_an_unhealthy_pod_that_is_replaced_gets_the_node_that_it_was_evicted_for():
    async def play(site):
        gang = await site.train("gang", 2, 8, annotations={names.REPLACE_UNHEALTHY: "true"})
        node = site.cluster.node(node_of(gang))
        conditions = [*node["status"]["conditions"], {"type": "KernelDeadlock", "status": "True"}]
        site.cluster.patch("nodes", name_of(node), {"status": {"conditions": conditions}}, "status")
        while len(gang.running()) == 2 and site.now < 200:
            await site.wait(2)
        small = await site.train("small", 1, 1)
        await site.wait(20)
        assert gang.jobs[0].has_lost_pods and len(gang.running()) == 2 and not small.worked_s

    sites.run(play, "aaa", health_signals="strict")


def test_a_drained_stateful_set_gets_the_spare_node():
    async def play(site):
        chat = await site.serve("chat", 1, 8, strategy=STATEFUL)
        site.drain(*chat.nodes())
        await site.wait(2)
        small = await site.train("small", 1, 1)
        await site.wait(10)
        assert chat.ready() and not small.worked_s

    sites.run(play, "aa")


@pytest.mark.long
@pytest.mark.parametrize("spare", ["", "a"])
def test_a_pod_that_never_comes_evicts_nobody_and_loses_its_claim(spare):
    async def play(site):
        gang, low = await site.train("gang", 2, 8, priority=10), await site.train("low", 1, 8)
        gang.stopped = True
        site.drain(node_of(gang))
        await site.wait(2)
        small = await site.train("small", 1, 1)
        await site.wait(int(patience.OWNER_S) + 10)
        assert not low.jobs[0].has_lost_pods and bool(small.running()) == bool(spare)
        assert not scenarios.machine(site.cluster).reservations.with_purpose("missing_pods")

    sites.run(play, "aaa" + spare)


@pytest.mark.parametrize("startup", ["LeaderReady", pytest.param("LeaderCreated", marks=pytest.mark.long)])
@pytest.mark.parametrize(("size", "gpus"), [(2, 8), pytest.param(4, 4, marks=pytest.mark.long)])
def test_two_groups_that_become_one_keep_their_gpus(startup, size, gpus):
    async def play(site):
        chat = site.services["chat"] = await group_controllers.create(site.cluster, startup, 2, 2, 4)
        await site.wait(16)
        small = await site.train("small", 1, 1)
        assert len(chat.updated()) == 4
        chat.update(1, size, gpus)
        await site.wait(50)
        assert len(chat.updated()) == size and not small.worked_s
        site.assert_settled()

    sites.run(play, "aa")


@pytest.mark.parametrize("created", [False, True], ids=["no pods", "gated pods"])
@pytest.mark.parametrize("strategy", [RECREATE, pytest.param(STATEFUL, marks=pytest.mark.long)])
def test_a_new_leader_keeps_the_quota_of_replicas_that_are_gone(strategy, created):
    async def play(site):
        site.quota(16)
        chat = await site.serve("chat", 2, 8, strategy=strategy)
        small = await site.train("small", 1, 1)
        chat.restart()
        await site.wait(2)
        chat.stopped, site.has_standby = not created, True
        await site.cluster.home.stop()
        await site.wait(20)
        await site.cluster.restart()
        await site.wait(6)
        chat.stopped = False
        await site.wait(40)
        assert len(chat.updated()) == 2 and not small.worked_s
        site.assert_settled()

    sites.run(play, "aaa")


@pytest.mark.parametrize("kind", ["service", "job"])
def test_a_new_leader_waits_only_briefly_for_a_workload_without_pods(kind):
    async def play(site):
        first = await (site.serve if kind == "service" else site.train)("first", 1, 8)
        small = await site.train("small", 1, 1)
        first.stopped = True
        for name in map(name_of, site.cluster.pods("first")):
            site.cluster.delete("pods", name, 0)
        await site.wait(2)
        await site.cluster.restart()
        await site.wait(16)
        assert "reserved for" in scenarios.message(site.cluster, "job-small")
        await site.wait(14)
        assert small.running() and list(site.cluster.home.scheduler.loop.tracked) == ["default/job-small"]
        site.assert_settled()

    sites.run(play, "a")


@pytest.mark.parametrize("strategy", [ROLLING, pytest.param(STATEFUL, marks=pytest.mark.long)])
def test_a_drained_replica_keeps_its_position_under_a_new_leader(strategy):
    async def play(site):
        chat = await site.serve("chat", 1, 8, strategy=strategy)
        later = await site.train("later", 1, 8)
        site.drain("a0")
        await site.wait(50)
        await site.cluster.restart()
        site.cluster.taint("a0", mock_clusters.CORDONED, False)
        await site.wait(10)
        assert chat.ready() and not later.worked_s

    sites.run(play, "a", queue="skip")


@any_leader
def test_a_job_that_recreates_all_its_pods_keeps_its_gpus(restarts):
    async def play(site):
        gang, later = await site.train("gang", 2, 8), await site.train("later", 1, 1)
        for pod in gang.running():
            site.cluster.delete("pods", name_of(pod))
        await site.wait(16)
        if restarts:
            await site.cluster.restart()
        await site.wait(20)
        assert len(gang.running()) == 2 and not later.worked_s

    sites.run(play, "aa")


@any_leader
def test_no_gang_starts_where_an_evicted_one_will_preempt_it_on_its_return(restarts):
    async def play(site):
        gang = await site.train("gang", 3, 8, priority=10, ignores_disruptions=True)
        await site.train("low", 1, 8)
        small = await site.train("small", 1, 1)
        there = {"nodeSelector": {"kubernetes.io/hostname": node_of(gang)}}
        await site.serve("urgent", 1, 8, priority=20, spec=there)
        await site.wait(8)
        if restarts:
            await site.cluster.restart()
        assert not gang.running()
        await site.wait(70)
        assert len(gang.running()) == 3 and not small.worked_s

    sites.run(play, "aaaa")


def test_the_start_of_a_gang_outlasts_its_pods_and_its_leader():
    async def play(site):
        def start() -> float:
            core = site.cluster.home.scheduler.loop.core
            return core.epoch_s + core.machine.placed_gangs["default/job-gang"].started_at

        gang = await site.train("gang", 1, 8, ignores_disruptions=True)
        first = start()
        site.cluster.delete("pods", name_of(gang.running()[0]))
        await site.wait(sites.END_S + 4)
        await site.cluster.restart()
        await site.wait(14)
        replaced = start()
        await site.cluster.restart()
        assert gang.running() and [replaced, start()] == pytest.approx([first] * 2, abs=1e-3)

    sites.run(play, "a")


@pytest.mark.long
@pytest.mark.parametrize("startup", ["LeaderReady", "LeaderCreated"])
def test_a_new_leader_keeps_the_gpus_of_a_group_that_has_no_pods(startup):
    async def play(site):
        chat = site.services["chat"] = await group_controllers.create(site.cluster, startup, 1, 2, 8)
        await site.wait(16)
        small = await site.train("small", 1, 1)
        for pod in chat.updated():
            site.cluster.delete("pods", name_of(pod), 0)
        await site.cluster.restart()
        await site.wait(30)
        assert len(chat.updated()) == 2 and not small.worked_s

    sites.run(play, "aa")


async def test_a_missing_replica_with_a_claim_template_gets_its_devices(tmp_path):
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.manage()
        spec = {"replicas": 1, "template": {"spec": live.pod("chat", gated=False)["spec"]}}
        await home.api.create(
            paths.of("apps/v1", "deployments", "default"), {"metadata": {"name": "chat"}, "spec": spec}
        )
        await home.start()
        assert [each.gang.gpus for each in home.scheduler.loop.machine.placed_gangs] == [8]
