"""In a full cluster whose nodes come back, recovery from a dead node does no more harm than waiting."""

import asyncio
from asyncio import sleep

import pytest

from tests.scenarios.node_failures import outages
from tests.scenarios.node_failures.outages import HOUR

pytestmark = [pytest.mark.regression, pytest.mark.slow]

ONE_TEAM = {"ml": None}
LONG = pytest.mark.long


async def fill(site, count, name="other", run_s=20 * HOUR, **more):
    return [await site.submit(f"{name}-{number}", run_s, **more) for number in range(count)]


@pytest.mark.parametrize("priority", [pytest.param(0, marks=LONG), 10])
def test_a_rack_that_is_cut_off_for_three_minutes_restarts_nothing(priority):
    async def play(site):
        await site.start(4, ONE_TEAM)
        jobs = [await site.submit("train", 20 * HOUR, 2, priority=priority), *await fill(site, 2)]
        await fill(site, 1, "queued")
        fault = asyncio.create_task(site.silence(jobs[0].nodes(), 180))
        await sleep(120)
        assert "no free capacity for a replacement" in jobs[0].record()["status"]["message"]
        await fault
        await sleep(400)
        assert all(job.runs() and not job.stops for job in jobs)

    outages.run(play)


def test_a_flapping_node_restarts_nothing():
    async def play(site):
        await site.start(2, ONE_TEAM)
        job = await site.submit("train", 20 * HOUR, 2)
        for _ in range(8):
            await site.silence(["n00"], 100)
            await sleep(60)
        assert job.runs() and not job.stops

    outages.run(play)


@pytest.mark.parametrize(("gpus", "moved"), [(8, 1), (4, 2)])
def test_two_jobs_do_not_count_on_the_same_spare_gpus(gpus, moved):
    async def play(site):
        await site.start(3, ONE_TEAM)
        jobs = await fill(site, 16 // gpus, gpus=gpus)
        await site.silence({node for job in jobs for node in job.nodes()}, 200)
        assert sum(len(job.stops) for job in jobs) == moved and all(job.runs() for job in jobs)

    outages.run(play)


@pytest.mark.parametrize(
    ("pods", "quotas", "restart_s", "settings"),
    [
        (1, ONE_TEAM, None, {}),
        (2, {"ml": 16, "other": 16}, 500, {}),
        pytest.param(1, {"ml": 8, "other": 32}, 355, {}, marks=LONG),
        pytest.param(2, ONE_TEAM, 355, {}, marks=LONG),
        pytest.param(2, ONE_TEAM, 610, {}, marks=LONG),
        pytest.param(2, ONE_TEAM, None, {"queue": "skip"}, marks=LONG),
        pytest.param(2, ONE_TEAM, None, {"queue": "fifo"}, marks=LONG),
        pytest.param(2, ONE_TEAM, None, {"preempt": "never"}, marks=LONG),
    ],
)
@pytest.mark.parametrize("dead", [pytest.param(True, marks=LONG), False])
def test_a_job_that_has_lost_all_its_pods_gets_its_nodes_back(pods, quotas, restart_s, settings, dead):
    async def play(site):
        await site.start(pods + 2, quotas, **settings)
        job, team = await site.submit("train", 100 * HOUR, pods), list(quotas)[-1]
        others = await fill(site, 2, team=team)
        await fill(site, 2, "queued", 2 * HOUR, gpus=1, team=team)
        nodes = job.nodes()
        fault = asyncio.create_task(site.silence(nodes, 600, dead, stagger_s=45))
        if restart_s:
            await sleep(restart_s)
            await site.cluster.restart()
        await fault
        await sleep(80)
        assert job.runs() and job.nodes() == nodes and len(job.stops) == 1
        assert not any(each.stops for each in others)
        await sleep(40)
        assert not site.cluster.home.scheduler.loop.core.recoveries.by_key

    outages.run(play)


@pytest.mark.parametrize("restarts", [pytest.param(False, marks=LONG), True])
def test_a_job_whose_node_was_deleted_takes_the_next_one_that_is_free(restarts):
    async def play(site):
        await site.start(2, ONE_TEAM)
        job, short = await site.submit("train", 100 * HOUR), await site.submit("short", 1200)
        queued = await fill(site, 2, "queued", 2 * HOUR, gpus=1)
        [node], [lost] = job.nodes(), job.pods()
        fault = asyncio.create_task(site.silence([node], 9 * HOUR, dead=True))
        await sleep(60)
        site.cluster.delete("nodes", node)
        await sleep(5)
        assert lost["metadata"]["uid"] not in [pod["metadata"]["uid"] for pod in job.pods()]
        await sleep(300)
        if restarts:
            await site.cluster.restart()
        await short.completed.wait()
        await sleep(40)
        assert job.runs() and not any(each.starts for each in queued)
        fault.cancel()

    outages.run(play)


@pytest.mark.parametrize(
    ("consents", "quotas", "restart_s"),
    [
        (True, ONE_TEAM, None),
        (False, {"ml": 24}, 500),
        pytest.param(True, {"ml": 24}, 500, marks=LONG),
        pytest.param(True, ONE_TEAM, 700, marks=LONG),
        pytest.param(False, ONE_TEAM, None, marks=LONG),
        pytest.param(False, ONE_TEAM, 900, marks=LONG),
    ],
)
def test_the_survivors_release_their_gpus_and_the_job_keeps_its_position(consents, quotas, restart_s):
    async def play(site):
        await site.start(3, quotas)
        job = await site.submit("train", 90 * HOUR, 3, consents=consents)
        position = job.record()["spec"]["queuedAt"]
        queued = await fill(site, 2, "queued", 1500)
        fault, began = asyncio.create_task(site.silence(job.nodes()[:1], 2000, dead=True)), site.now
        if restart_s:
            await sleep(restart_s)
            await site.cluster.restart()
        await sleep(began + 1000 - site.now)
        assert all(each.starts and 600 < each.starts[0] - began < 720 for each in queued)
        later = await fill(site, 2, "later", 2 * HOUR, gpus=1)
        await fault
        await queued[-1].completed.wait()
        await sleep(120)
        assert job.runs() and job.record()["spec"]["queuedAt"] == position
        assert not any(each.starts for each in later)

    outages.run(play)


def test_survivors_wait_for_a_reboot():
    async def play(site):
        await site.start(2, ONE_TEAM)
        job = await site.submit("train", 90 * HOUR, 2)
        [queued] = await fill(site, 1, "queued", gpus=1)
        await site.silence(job.nodes()[:1], 600, dead=True)
        await sleep(80)
        assert job.runs() and not queued.starts

    outages.run(play)


@pytest.mark.parametrize("restarts", [pytest.param(False, marks=LONG), True])
@pytest.mark.parametrize("reboots", [False, True])
def test_a_node_that_returns_takes_new_pods_once_the_removed_ones_have_stopped(restarts, reboots):
    async def play(site):
        await site.start(2, ONE_TEAM)
        job = await site.submit("train", 20 * HOUR)
        [node] = job.nodes()
        fault = asyncio.create_task(site.silence([node], 200, dead=reboots))
        await sleep(150)
        assert job.runs() and job.nodes() != [node]
        queued = await site.submit("queued", HOUR)
        if restarts:
            await site.cluster.restart()
        await fault
        if reboots:
            site.cluster.patch("nodes", node, {"status": {"nodeInfo": {"bootID": "second"}}}, "status")
        await sleep(25)
        assert queued.runs() is reboots
        assert reboots or "wait until the grace period of those pods" in queued.record()["status"]["message"]
        await sleep(40)
        assert queued.nodes() == [node]

    outages.run(play, fresh_messages=True)


def test_a_job_without_consent_gets_no_second_copy_until_its_user_agrees():
    async def play(site):
        await site.start(2, ONE_TEAM)
        job = await site.submit("train", 20 * HOUR, consents=False)
        [pod], lost = job.pods(), site.cluster.home.scheduler.loop.core.lost
        name, fault = pod["metadata"]["name"], asyncio.create_task(site.silence(job.nodes(), HOUR, dead=True))
        for wait_s in (100, 300, 900):
            await sleep(wait_s)
            message = job.record()["status"]["message"]
            assert f"kubectl annotate --overwrite -n ml pod {name} muster.dev/safe-to-force-delete=true" in message
            assert len(job.pods()) == 1 and [each.name for each in lost.pods_awaiting_removal_consent()] == [name]
        site.beside(pod).patch("pods", name, {"metadata": {"annotations": {"muster.dev/safe-to-force-delete": "true"}}})
        await sleep(40)
        assert job.runs() and not lost.pods_awaiting_removal_consent()
        fault.cancel()

    outages.run(play)
