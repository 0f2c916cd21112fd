"""A resumable Job yields to a much shorter one. No Job fails by that, and a new leader changes nothing."""

import pytest

from scheduler.core.gang.queries import longer_jobs
from scheduler.core.model import names
from tests.scenarios.differential import cases, sites

LONG = {names.RESUMABLE: "true", names.NOTICE_PERIOD: "20s", names.EXPECTED_S: "86400"}
SHORT = {names.EXPECTED_S: "60"}

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def short_hour(monkeypatch):
    monkeypatch.setattr(longer_jobs, "UNDISTURBED_S", 60.0)


@pytest.mark.regression
@pytest.mark.parametrize("restart_s", [None, 0, 45, 55, 65, 70])
def test_the_long_job_yields_once_and_returns(restart_s):
    async def play(site):
        long = await site.train("long", 1, 8, retries=0, annotations=LONG)
        short = site.add_job(cases.Workload("short", (1,), run_s=60, annotations=SHORT))
        await site.wait_with_restart(100, restart_s)
        assert short.running() and not long.running()
        await site.wait(90)
        assert short.end == "Completed" and long.running() and not long.jobs[0].failures
        [message] = set(site.events("GangEvicted"))
        assert (
            "for Job default/short, because it can resume from a checkpoint and is expected to keep running for much longer"
            in message
        )

    sites.run(play, "a")


@pytest.mark.regression
@pytest.mark.parametrize("restart_s", [None, 0, 40])
def test_after_an_eviction_the_long_job_runs_undisturbed_for_twice_as_long(restart_s):
    async def play(site):
        long = await site.train("long", 1, 8, annotations=LONG)
        first = site.add_job(cases.Workload("first", (1,), run_s=60, annotations=SHORT))
        while not (first.end and long.running()):
            await site.wait(1)
        second = site.add_job(cases.Workload("second", (1,), run_s=60, annotations=SHORT))
        await site.wait_with_restart(110, restart_s)
        assert long.running() and not second.running()
        await site.wait(50)
        assert second.running()
        assert site.cluster.get("gangplacements.muster.dev", "job-long")["spec"]["evictions"] == 2

    sites.run(play, "a")


@pytest.mark.parametrize("restart_s", [None, 10])
def test_no_job_yields_to_one_that_was_evicted(restart_s):
    async def play(site):
        long = await site.train("long", 1, 8, annotations=LONG)
        again = await site.train("again", 1, 8, annotations=SHORT)
        urgent = await site.train("urgent", 1, 8, priority=100)
        await site.wait(30)
        assert urgent.running() and long.running() and not again.running()
        await site.wait_with_restart(150, restart_s)
        assert long.running() and not again.running() and len(set(site.events("GangEvicted"))) == 1

    sites.run(play, "aa")


@pytest.mark.parametrize("pods", [1, 2])
def test_the_status_names_the_first_hour_only_if_its_end_lets_the_short_job_start(pods):
    async def play(site):
        await site.train("long", 1, 8, annotations=LONG)
        await site.train("fixed", 1, 8)
        await site.train("short", pods, 8, annotations=SHORT)
        message = site.cluster.get("gangplacements.muster.dev", "job-short")["status"]["message"]
        assert ("for at least an hour: Job default/long at " in message) == (pods == 1), message

    sites.run(play, "aa")
