"""A job that Kueue has admitted recovers from a dead node in a full cluster, and is not overtaken meanwhile."""

import pytest

from scheduler.core.model import names
from tests.controller.kueue.kueue_model import WORKLOADS, run
from tests.support import fake_kueue

CONSENTING = {"annotations": {names.SAFE_TO_FORCE_DELETE: "true"}, "ignores_disruptions": True}

pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("pods", [1, 2])
def test_it_gets_its_node_back_although_another_job_is_waiting(pods, restarts):
    async def play(kueue):
        job = await kueue.submit("train", pods, **CONSENTING)
        later = await kueue.submit("later", 1, gpus=1)
        node = job.running()[0]["spec"]["nodeName"]
        kueue.cluster.ready(node, False)
        await kueue.wait(420)
        if restarts:
            await kueue.cluster.restart()
        await kueue.wait(20)
        kueue.cluster.ready(node, True)
        await kueue.wait(80)
        assert (len(job.running()), job.jobs[0].failures, later.worked_s) == (pods, [], 0)

    run(play, "a" * pods)


@pytest.mark.parametrize("restarts", [False, True])
def test_its_survivors_release_their_gpus_and_it_starts_before_later_jobs(restarts):
    async def play(kueue):
        job = await kueue.submit("train", 2, **CONSENTING)
        short = await kueue.submit("short", 1, run_s=200)
        node = job.running()[0]["spec"]["nodeName"]
        kueue.cluster.ready(node, False)
        await kueue.wait(680)
        assert short.running() and not job.running()
        later = await kueue.submit("later", 1, gpus=1)
        if restarts:
            await kueue.cluster.restart()
        kueue.cluster.ready(node, True)
        await kueue.wait(50)
        # Muster has answered Retry, so that other jobs get Kueue's quota. The model does not reset the check.
        pending = [{"name": fake_kueue.CHECK, "state": "Pending", "message": ""}]
        kueue.cluster.patch(WORKLOADS, "train", {"status": {"admissionChecks": pending}}, "status")
        await kueue.wait(170)
        assert (len(job.running()), job.jobs[0].failures, later.worked_s) == (2, [], 0)

    run(play, "aa")
