"""When Muster evicts a gang that Kueue has admitted, the Workload's clock stops, and the job keeps its turn."""

import asyncio

import pytest

from scheduler.controller.writer import job_suspender
from scheduler.core.model import names
from tests.controller.kueue.kueue_model import run
from tests.controller.writer import crashes
from tests.scenarios.differential import cases, sites
from tests.scenarios.differential.node_pools import name_of
from tests.support.permissions import without_suspension  # noqa: F401  a fixture

pytestmark = [pytest.mark.regression, pytest.mark.slow]

URGENT = {"priority": 9, "run_s": 120}
START_S = 16
"""The most that two admissions and a suspension take in the model."""


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


def assert_only_delayed(kueue, name):
    job = kueue.jobs[name]
    assert (len(job.running()), job.jobs[0].failures) == (sum(job.workload.stages), [])
    assert kueue.reasons[name] == ["Preempted"]
    assert kueue.admitted_s[name] <= job.worked_s + START_S


@pytest.mark.parametrize(("quota", "meanwhile"), [(32, "nothing"), (48, "new leader"), long(48, "nothing")])
def test_a_preempted_job_waits_off_the_clock_and_ahead_of_later_jobs(quota, meanwhile):
    async def play(kueue):
        await kueue.submit("low", 2)
        urgent = await kueue.submit("urgent", 2, **URGENT)
        later = await kueue.submit("later", 2)
        if meanwhile == "new leader":
            await kueue.cluster.restart()
        await kueue.wait(180)
        assert (urgent.end, later.worked_s) == ("Completed", 0)
        assert_only_delayed(kueue, "low")

    run(play, quota=quota)


def test_a_job_that_kueue_holds_back_for_long_keeps_its_turn_under_a_new_leader():
    async def play(kueue):
        await kueue.submit("low", 2)
        kueue.site.add_job(cases.Workload("urgent", (2,), priority=9, run_s=200))
        kueue.quota = 0
        await kueue.wait(20)
        later = await kueue.site.train("later", 2, 8)
        await kueue.cluster.restart()
        await kueue.wait(120)
        kueue.quota = 16
        await kueue.wait(120)
        assert later.worked_s == 0
        assert_only_delayed(kueue, "low")

    run(play)


@pytest.mark.usefixtures("without_suspension")
def test_it_costs_no_retry_without_the_permission_to_patch_jobs():
    async def play(kueue):
        await kueue.submit("low", 2)
        await kueue.submit("urgent", 2, priority=9, run_s=20)
        await kueue.wait(80)
        assert_only_delayed(kueue, "low")

    run(play)


@pytest.mark.parametrize(("point", "max_grace_s"), [("pod-marked", 0), ("pod-deleted:2", 5), long("", 5)])
def test_pods_that_muster_or_the_last_leader_has_deleted_get_their_job_requeued(point, max_grace_s):
    """A shorter grace period applies only if Muster deletes the pods before the Job controller does."""

    async def play(kueue):
        home, settings = kueue.cluster.home, {"max_grace_s": max_grace_s}
        for name, gpus in (("maps", 0), ("audio", 16)):
            spec = {"quotas": [{"nominal": gpus}], "namespaces": ["default"]}
            kueue.cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
        await kueue.submit("low", 2, labels={names.TENANT: "maps"})
        await home.stop()
        kueue.site.add_job(cases.Workload("owner", (2,), labels={names.TENANT: "audio"}))
        if point:
            await asyncio.gather(kueue.wait(4), crashes.killed(home, point, **settings))
        await home.start(**settings)
        await kueue.wait(200)
        assert_only_delayed(kueue, "low")

    run(play, max_grace_s=max_grace_s)


def test_a_preemption_does_not_wait_long_for_a_kueue_that_is_down():
    async def play(kueue):
        low = await kueue.submit("low", 2)
        kueue.is_down = True
        urgent = kueue.site.add_job(cases.Workload("urgent", (2,), **URGENT))
        await kueue.wait(int(job_suspender.CONTROLLER_TIMEOUT_S) + sites.END_S + 10)
        assert len(urgent.running()) == 2
        kueue.is_down = False
        await kueue.wait(160)
        assert (len(low.running()), low.jobs[0].failures, kueue.reasons) == (2, [], {"low": ["Preempted"]})

    run(play)


def test_a_job_that_is_preempted_before_its_pods_start_is_requeued():
    async def play(kueue):
        low = await kueue.submit("low", 2, wait_s=0)
        low.stopped = True
        await kueue.wait(10)
        assert kueue.admitted_s["low"]
        await kueue.submit("urgent", 2, **URGENT)
        low.stopped, kueue.admitted_s["low"] = False, 0
        await kueue.wait(160)
        assert_only_delayed(kueue, "low")

    run(play)


@pytest.mark.parametrize(
    "more", [{"completions": 4, "run_s": 900}, {"annotations": {names.MIN_MEMBER: "1"}}], ids=["sweep", "elastic"]
)
def test_a_job_that_loses_only_some_pods_stays_admitted(more):
    async def play(kueue):
        low = await kueue.submit("low", 2, **more)
        before = set(map(name_of, low.running()))
        urgent = await kueue.submit("urgent", 1, **URGENT)
        await kueue.wait(20)
        assert (len(before & set(map(name_of, low.running()))), len(urgent.running()), kueue.reasons) == (1, 1, {})

    run(play)


@pytest.mark.parametrize(("others_lack_quota", "new_leader"), [(False, False), (True, False), long(False, True)])
def test_a_moved_job_gets_its_new_devices(others_lack_quota, new_leader):
    """The job `rival` arrives while the moved one has no quota, and would fit on them."""

    async def play(kueue):
        site = kueue.site
        small = await kueue.submit("small", 1, 4, annotations={names.RESUMABLE: "true"})
        filler = await site.train("filler", 1, 4)
        await site.train("other", 1, 4)
        if others_lack_quota:
            await kueue.submit("queued", 1, 4, priority=1)
        filler.delete()
        kueue.quota, [old] = 0, small.running()
        large = await site.train("large", 1, 8)
        while not large.running() and small.running() and site.now < 400:
            await kueue.wait(2)
        rival = site.add_job(cases.Workload("rival", (1,), 4, run_s=900, submit_s=site.now + 20 * new_leader))
        await kueue.wait(4)
        kueue.quota, admitted_s = 4, kueue.admitted_s["small"]
        if new_leader:
            await kueue.wait(2)
            await kueue.cluster.restart()
        while kueue.cluster.get("pods", name_of(old)):
            assert others_lack_quota or kueue.admitted_s["small"] == admitted_s
            await kueue.wait(2)
        await kueue.wait(40)
        assert (len(small.running()), len(large.running()), rival.worked_s) == (1, 1, 0)
        assert kueue.reasons == ({} if others_lack_quota else {"small": ["Preempted"]})

    run(play, quota=4, move_after_s=10)
