"""Which gangs a tenant's quota covers, and so who is evicted. Most cases use the tenants of the guide for 16 nodes."""

import asyncio
from dataclasses import replace

import pytest

from scheduler.core.model import names
from tests.scenarios.differential import node_pools
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.preemption.team_sites import HIGH, LOW, SETTLE_S, run
from tests.support import scenarios
from tests.support.mixed_cases import POOL, Case, Node, Pod

pytestmark = [pytest.mark.regression, pytest.mark.slow]


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.mark.parametrize("meanwhile", [long("nothing"), "new leader", long("new pod"), "new pod, new leader"])
def test_the_job_that_started_last_is_the_borrower(meanwhile):
    async def play(teams):
        await teams.submit("pretrain", "sweep")
        if "new pod" in meanwhile:
            node_pools.evict(teams.cluster, teams.cluster.pods("pretrain")[0], "EvictionByEvictionAPI")
            assert await teams.lost(40) == {"pretrain"}
        if "new leader" in meanwhile:
            await teams.cluster.restart()
        assert teams.running("pretrain", "sweep") == [6, 6]
        await teams.submit("finetune")
        assert await teams.lost() == {"sweep"}
        assert teams.running("finetune") == [6]

    run(play)


def test_a_rollout_does_not_turn_a_service_into_a_borrower():
    async def play(teams):
        chat = await teams.service("chat", "a", 2, 8, strategy="no surge")
        await teams.job("first", "a", 1)
        await teams.job("second", "a", 1)
        chat.restart()
        assert await teams.lost() == {"chat"} and len(chat.updated()) == 2
        await teams.job("owner", "b", 2)
        assert await teams.lost() == {"first", "second"}
        assert teams.running("chat", "owner") == [2, 2]

    run(play, 4, a=16, b=16)


def test_a_new_leader_evicts_the_borrower_that_has_notice():
    async def play(teams):
        await teams.job("early", "a", 1)
        await teams.job("late", "a", 1, annotations={names.NOTICE_PERIOD: "1m"})
        await teams.job("owner", "b", 1)
        assert names.EVICTION_TIME in teams.cluster.pods("late")[0]["metadata"]["annotations"]
        await teams.cluster.restart()
        assert not await teams.lost(20)
        assert await teams.lost() == {"late"}
        assert teams.running("owner") == [1]

    run(play, 2, a=8, b=8)


@pytest.mark.long
@pytest.mark.parametrize("borrowers", [(), ("debug",)], ids=["control", "loan"])
def test_a_low_priority_loan_of_one_gpu_does_not_expose_the_job_that_fills_the_quota(borrowers):
    async def play(teams):
        await teams.usual_day()
        teams.leave_idle(5)
        await teams.submit(*borrowers, "finetune")
        assert not await teams.lost()
        assert teams.running("pretrain", "finetune", "debug") == [6, 0, len(borrowers)]

    run(play)


@pytest.mark.parametrize(("idle", "borrows", "lost"), [long(2, False, set()), (2, True, set()), (3, True, {"small"})])
def test_an_owner_gets_back_only_what_was_borrowed(idle, borrows, lost):
    async def play(teams):
        await teams.job("long", "a", 3)
        teams.leave_idle(idle)
        if borrows:
            await teams.job("small", "a", 1, 1)
        await teams.job("owner", "b", 3)
        assert await teams.lost() == lost
        assert teams.running("long", "owner") == [3, 3 if idle == 3 else 0]

    run(play, 6, a=24, b=24)


def test_a_waiting_job_takes_the_cover_from_a_small_one_that_can_borrow():
    async def play(teams):
        await teams.usual_day()
        await teams.submit("ablation", "check", "finetune")
        assert await teams.lost() == {"ablation"}
        assert teams.running("finetune", "check") == [6, 1]

    run(play)


def test_a_covered_job_reclaims_for_a_lost_pod_although_its_team_borrows():
    async def play(teams):
        await teams.job("train", "a", 2)
        await teams.job("small", "a", 1, 1)
        await teams.job("theirs", "b", 1, 7)
        await teams.job("borrower", "b", 1, priority=LOW)
        assert teams.running("train", "small", "theirs", "borrower") == [2, 1, 1, 1]
        drained, stays = teams.cluster.pods("train")
        teams.site.drain(drained["spec"]["nodeName"])
        assert await teams.lost() == {"train", "borrower"}
        assert teams.running("train") == [2] and name_of(stays) in scenarios.running_pods(teams.cluster)

    run(play, 4, a=16, b=8, idle=8)


def test_an_urgent_pod_evicts_a_small_borrower_and_not_the_large_job_of_its_team():
    """Seven GPUs are free, but `notebooks` does not lend them."""

    async def play(teams):
        await teams.usual_day()
        await teams.submit("finetune", "eval")
        assert teams.running("pretrain", "finetune", "eval") == [6, 6, 3]
        await teams.submit("probe")
        assert await teams.lost() == {"eval"}
        assert teams.running("probe") == [1]

    run(play)


@pytest.mark.parametrize(("kind", "priority", "pods"), [("service", HIGH, 2), ("service", LOW, 1), ("job", HIGH, 1)])
def test_only_a_service_of_higher_priority_preempts_a_covered_job_when_a_node_is_missing(kind, priority, pods):
    async def play(teams):
        await getattr(teams, kind)("ours", "a", 2, 8, priority=priority)
        await teams.job("first", "b", 1, priority=LOW)
        await teams.job("second", "b", 1, priority=LOW)
        teams.site.drain(teams.cluster.pods("ours")[0]["spec"]["nodeName"])
        assert len(await teams.lost() - {"ours"}) == pods - 1
        assert teams.running("ours") == [pods]
        said = (each["message"] for each in teams.cluster.of("events") if each["reason"] == "GangEvicted")
        assert any("quotas add up to more than the usable GPUs" in text for text in said) == (pods == 2)

    run(play, 4, a=16, b=16)


@pytest.mark.parametrize(
    ("launchers", "priority", "bystander"), [long(0, 10, False), long(1, 20, False), long(1, 10, False), (1, 10, True)]
)
def test_a_launcher_gets_the_cpus_of_a_gang_past_its_soft_limit(tmp_path, monkeypatch, launchers, priority, bystander):
    """A lower-priority pod on a node that is too small for the launcher makes no difference."""
    overdue = Case("overdue", (Node("a"), Node("a"), Node("a", gpus=1, cpus=2)), (Pod("worker", 14, 8),) * 2)
    arriving = replace(overdue, name="arriving", pods=(Pod("worker", 8, 8),) * 2 + (Pod("launcher", 4),) * launchers)

    async def play(cluster):
        async def submit(case, priority, **annotations):
            spec = {"schedulerName": names.SCHEDULER, "nodeSelector": {POOL: overdue.name}, "priority": priority}
            for index in range(len(case.pods)):
                pod = case.pod_item(index, **spec)
                pod["metadata"]["annotations"] |= annotations
                cluster.create("pods", pod)
            await asyncio.sleep(SETTLE_S)
            assert scenarios.count_running(cluster, case.name) == len(case.pods)

        for node in overdue.node_items():
            node_pools.join(cluster, node)
        await submit(overdue, 10, **{names.SOFT_TIME_LIMIT: "1m"})
        if bystander:
            await submit(replace(overdue, name="bystander", pods=(Pod("worker", 1, 1),)), 1)
        await submit(arriving, priority)
        assert scenarios.count_running(cluster, "bystander") == bystander

    scenarios.run(tmp_path, monkeypatch, play, "", bind_pods=True)


def test_a_borrower_returns_after_a_rollout_that_cannot_proceed_without_its_quota():
    """With three replicas, none may be unavailable. The free GPUs are not lent, and `eval` is covered."""

    async def play(teams):
        chat = await teams.usual_day()
        await teams.submit("ablation", "eval")
        chat.restart()
        assert await teams.lost(400) == {"chat", "ablation"}
        assert len(chat.updated()) == 3 and teams.running("ablation", "eval") == [6, 3]

    run(play)


@pytest.mark.parametrize(("gpus", "lost"), [(8, {"chat"}), long(4, {"chat", "borrower"})])
def test_an_optional_surge_evicts_no_larger_gang(gpus, lost):
    async def play(teams):
        await teams.job("borrower", "b", 1, gpus)
        if gpus < 8:
            await teams.job("rest", "a", 1, 8 - gpus)
        chat = await teams.service("chat", "a", 4, 4)
        chat.restart()
        assert await teams.lost(400) == lost
        assert len(chat.updated()) == 4 and teams.running("borrower") == [1]

    run(play, 3, a=24, b=0)


@pytest.mark.parametrize("kind", ["service", long("protected")])
def test_one_gpu_that_cannot_borrow_costs_no_large_job_when_a_node_is_missing(kind):
    async def play(teams):
        await teams.job("long", "a", 3)
        if kind == "service":
            await teams.service("small", "a", 1, 1)
        else:
            await teams.job("small", "a", 1, 1, LOW, annotations={names.PREEMPTIBLE: "false"})
        teams.leave_idle(1)
        await teams.job("owner", "b", 3)
        assert not await teams.lost()

    run(play, 6, a=24, b=24)


def test_a_job_of_independent_pods_loses_only_what_it_borrows():
    async def play(teams):
        await teams.site.train("shards", 3, 8, labels={names.TENANT: "a"}, annotations={names.MIN_MEMBER: "1"})
        await teams.job("large", "b", 2)
        await teams.job("small", "b", 1)
        await teams.site.wait(SETTLE_S)
        assert teams.running("shards", "large", "small") == [2, 0, 1]

    run(play, 3, a=16, b=24)


def test_a_large_job_of_low_priority_takes_no_cover_from_whole_nodes_of_its_team():
    async def play(teams):
        await teams.job("urgent", "a", 1, priority=HIGH)
        await teams.job("filler", "a", 3, priority=LOW)
        await teams.job("owner", "b", 1)
        assert await teams.lost() == {"filler"}

    run(play, 4, a=24, b=8)


def test_a_service_of_one_gpu_does_not_keep_its_team_from_reclaiming():
    async def play(teams):
        await teams.job("covered", "a", 2)
        await teams.job("borrower", "a", 2)
        await teams.service("board", "b", 1, 1)
        await teams.job("owner", "b", 2)
        assert await teams.lost() == {"borrower"}
        assert teams.running("owner") == [2]

    run(play, 5, a=16, b=16)
