"""What must hold in a full cluster once Muster is back from an outage in which jobs started without it."""

import random

import pytest

from tests.controller.kueue import kueue_model
from tests.scenarios.preemption.outages import REPAIR_S, limit, outage
from tests.scenarios.preemption.team_sites import run
from tests.support import fake_kueue

pytestmark = [pytest.mark.regression, pytest.mark.slow]


@pytest.mark.parametrize("seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 40))])
def test_no_gang_stays_half_started_and_no_team_beyond_its_limit(seed):
    draw = random.Random(seed)
    borrowing = draw.choice([0, 4, 16])
    jobs = {f"job{number}": (draw.choice("aab"), draw.randint(1, 4), draw.choice([2, 4, 8])) for number in range(4)}

    async def play(teams):
        await limit(teams, 8, borrowing)
        await teams.job("covered", "b", 1, 4)
        async with outage(teams):
            for name, job in jobs.items():
                await teams.job(name, *job, retries=0, ignores_disruptions=False)
        lost = await teams.lost(draw.randrange(2, REPAIR_S, 2))
        await teams.cluster.restart()
        lost |= await teams.lost(4 * REPAIR_S)

        running = dict(zip(jobs, teams.running(*jobs), strict=True))
        assert all(running[name] in (0, pods) for name, (_, pods, _) in jobs.items()), (jobs, running)
        assert sum(running[name] * gpus for name, (tenant, _, gpus) in jobs.items() if tenant == "a") <= 8 + borrowing
        assert "covered" not in lost
        assert not any(job.end for each in teams.site.jobs for job in each.jobs), "no Job has failed"
        assert not await teams.lost(REPAIR_S), "the evictions have ended"

    run(play, 3, a=8, b=16)


@pytest.mark.parametrize("restarts", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_job_that_kueue_admitted_meanwhile_frees_its_gpus_and_starts_later(restarts):
    async def play(kueue):
        first = await kueue.submit("first", 1, run_s=600)
        async with outage(kueue):
            train = await kueue.submit("train", 2)
            ready = [{"name": fake_kueue.CHECK, "state": "Ready", "message": ""}]
            kueue.cluster.patch(kueue_model.WORKLOADS, "train", {"status": {"admissionChecks": ready}}, "status")
            await kueue.wait(20)
        assert len(train.running()) == 1
        if restarts:
            await kueue.wait(30)
            await kueue.cluster.restart()
        await kueue.wait(2 * REPAIR_S)
        assert first.running() and not train.running()
        await kueue.wait(4 * REPAIR_S)
        assert len(train.running()) == 2 and not train.jobs[0].failures

    kueue_model.run(play, "aa")
