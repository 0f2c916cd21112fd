"""An owner reclaims whole nodes from another team's stream of small jobs, or is told what prevents that."""

import pytest

from scheduler.core.gang.diagnosis import blockers
from scheduler.core.model import names
from tests.scenarios.preemption.team_sites import run
from tests.support import operator_manifests, scenarios

pytestmark = [pytest.mark.regression, pytest.mark.slow]

SMALL = [f"small-{number}" for number in range(6)]


async def stream(teams, **covered):
    """Leave one of the two oldest jobs, which the quota of 8 covers, on each of two nodes."""
    for name in SMALL[:4]:
        await teams.job(name, "speech", 1, 4, **covered)
    for ended, name in zip((SMALL[1], SMALL[3]), SMALL[4:], strict=True):
        teams.cluster.delete("jobs.batch", ended)
        await teams.job(name, "speech", 1, 4)
    await teams.lost()
    assert len({teams.cluster.pods(name)[0]["spec"]["nodeName"] for name in (SMALL[0], SMALL[2])}) == 2


@pytest.mark.parametrize("restarts", [False, True], ids=["same leader", "new leader"])
@pytest.mark.parametrize("notes", [{}, {names.NOTICE_PERIOD: "1m"}], ids=["at once", "with notice"])
def test_the_owner_gets_a_node_and_the_borrower_keeps_its_quota(restarts, notes):
    async def play(teams):
        await stream(teams, annotations=notes)
        await teams.job("owner", "vision", 1)
        if restarts:
            await teams.cluster.restart()
        lost = await teams.lost(300)
        assert teams.running("owner") == [1]
        assert len(lost) == 2 and sum(teams.running(*SMALL)) == 2

    run(play, nodes=2, speech=8, vision=8)


def test_the_owner_is_told_that_covered_jobs_are_in_its_way():
    async def play(teams):
        await stream(teams, priority=10)
        await teams.job("owner", "vision", 1)
        assert not await teams.lost()
        message = scenarios.message(teams.cluster, "job-owner")
        assert (
            "tenant vision has enough quota for it, but taking back the GPUs borrowed by tenant speech would not"
            in message
        )
        assert "request fewer" not in message

    run(play, nodes=2, speech=8, vision=8)


@pytest.mark.parametrize("preemptible", ["true", "false"])
def test_the_owner_reclaims_on_reserved_nodes_or_is_told_that_the_borrowers_run_there(preemptible):
    def lasting(seconds, **more):
        return {"annotations": {names.EXPECTED_S: str(seconds)} | more}

    async def play(teams):
        await teams.job("covered", "vision", 1, **lasting(500_000))
        await teams.job("own", "speech", 1, **lasting(50_000))
        await teams.job("loan", "vision", 1, **lasting(50_000))
        await teams.job("wide", "speech", 2, **lasting(60))
        await teams.lost(3600)
        await teams.job("late", "speech", 1, **lasting(400_000, **{names.PREEMPTIBLE: preemptible}))
        if preemptible == "true":
            assert await teams.lost() == {"loan"} and teams.running("late") == [1]
        else:
            assert not await teams.lost()
            assert "nodes are reserved for Job default/wide" in scenarios.message(teams.cluster, "job-late")

    run(play, nodes=3, speech=16, vision=8)


def test_an_owner_is_blocked_by_the_victims_that_have_notice():
    async def play(teams):
        for name in ("first", "second"):
            await teams.job(name, "speech", 1, annotations={names.NOTICE_PERIOD: "5m"})
        await teams.job("owner", "vision", 1)
        machine = scenarios.machine(teams.cluster)
        [owner] = machine.queue.waiting.values()
        assert (
            blockers.find_blockers_for_rejection(machine, owner.gang, None).gang_names
            == tuple(machine.notices.given)
            == ("default/job-second",)
        )

    run(play, nodes=2, speech=0, vision=16)


def test_without_preemption_the_owner_is_told_to_enable_it():
    async def play(teams):
        await stream(teams)
        await teams.job("owner", "vision", 1)
        assert not await teams.lost()
        assert "--preempt execute" in scenarios.message(teams.cluster, "job-owner")

    run(play, nodes=2, preempt="never", speech=8, vision=8)


def test_a_task_without_a_controller_outlasts_an_older_job():
    async def play(teams):
        await teams.job("job", "speech", 1)
        await teams.site.wait(600)
        labels = {"gang": "task", names.TENANT: "speech"}
        spec = operator_manifests.template(8, restartPolicy="Never")["spec"] | teams.site.gates()
        teams.cluster.create("pods", {"metadata": {"name": "task", "labels": labels}, "spec": spec})
        await teams.lost()
        await teams.job("owner", "vision", 1)
        assert await teams.lost() == {"job"}

    run(play, nodes=2, speech=0, vision=16)
