"""Muster knows which work would not restart after an eviction, and such a task can decline to borrow."""

import pytest

from scheduler.core.model import names
from tests.scenarios.preemption.team_sites import run
from tests.support import scenarios

pytestmark = [pytest.mark.regression, pytest.mark.slow]

OWN_QUOTA = {names.MAY_BORROW: "false"}


@pytest.mark.parametrize("new_leader", [False, True])
def test_a_task_waits_for_its_own_quota_beside_idle_gpus_and_survives_a_reclaim(new_leader):
    async def play(teams):
        await teams.task("first", "a", annotations=OWN_QUOTA)
        if new_leader:
            await teams.cluster.restart()
        await teams.task("second", "a", annotations=OWN_QUOTA)
        assert teams.running("first", "second") == [1, 0]
        assert f'it does not borrow, because it has {names.MAY_BORROW}: "false"' in teams.reason("second")
        await teams.job("borrower", "a", 1)
        teams.cluster.delete("pods", "first")
        assert await teams.lost(30) == {"first"}
        await teams.job("owner", "b", 1)
        await teams.job("urgent", "a", 1, priority=1000)
        assert await teams.lost() == {"borrower"}
        assert teams.running("second", "owner") == [1, 1]

    run(play, 2, a=8, b=8)


def test_a_job_can_decline_to_borrow_and_starts_when_its_tenant_gets_quota():
    async def play(teams):
        await teams.job("train", "a", 2, annotations=OWN_QUOTA)
        assert teams.running("train") == [0]
        teams.cluster.within("").patch("tenants.muster.dev", "a", {"spec": {"quotas": [{"nominal": 16}]}})
        await teams.site.wait(20)
        assert teams.running("train") == [2]

    run(play, 3, a=8, b=8)


@pytest.mark.parametrize("new_leader", [False, True])
def test_annotating_a_running_borrower_takes_no_quota_from_its_owner(new_leader):
    async def play(teams):
        await teams.task("late", "a")
        teams.cluster.patch("pods", "late", {"metadata": {"annotations": OWN_QUOTA}})
        await teams.site.wait(10)
        if new_leader:
            await teams.cluster.restart()
        await teams.job("owner", "b", 1)
        await teams.site.wait(60)
        assert teams.running("late", "owner") == [0, 1]

    run(play, 1, a=0, b=8)


def test_muster_knows_which_gangs_would_restart():
    def restarting(teams):
        return {each.gang.name for each in scenarios.machine(teams.cluster).placed_gangs if each.survives_eviction}

    async def play(teams):
        await teams.task("bare", "a", 1)
        await teams.task("step", "a", 1, owners=[teams.cluster.controller("argoproj.io/v1", "Workflow", "w")])
        await teams.job("plain", "a", 1, 1, retries=0)
        await teams.job("fails", "a", 1, 1)
        rule = {"action": "FailJob", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}
        teams.cluster.patch("jobs.batch", "fails", {"spec": {"podFailurePolicy": {"rules": [rule]}}})
        await teams.site.wait(4)
        assert teams.running("bare", "step", "plain", "fails") == [1] * 4
        assert restarting(teams) == {"default/job-plain"}
        await teams.cluster.restart()
        await teams.site.wait(4)
        assert restarting(teams) == {"default/job-plain"}

    run(play, 1, a=8)
