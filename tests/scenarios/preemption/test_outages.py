"""Quotas and limits hold again after pods have started without Muster."""

import pytest

from scheduler.core.model import names
from scheduler.inputs.workloads.operators import jobsets
from tests.scenarios.differential import cases
from tests.scenarios.preemption.outages import REPAIR_S, limit, outage
from tests.scenarios.preemption.team_sites import run
from tests.support import custom_resources

pytestmark = [pytest.mark.regression, pytest.mark.slow]


async def submit(teams, kind, name, gpus=8):
    if kind == "job":
        await teams.job(name, "a", 1, gpus, retries=0, ignores_disruptions=False)
    elif kind == "service":
        await teams.service(name, "a", 1, gpus)
    else:
        await teams.task(name, "a", gpus)


@pytest.mark.parametrize("owner_waits", [False, True])
@pytest.mark.parametrize("kind", ["pod", "job", "service"])
def test_a_team_that_is_limited_to_8_gpus_submits_three_times_8(kind, owner_waits):
    async def play(teams):
        await limit(teams, 8)
        async with outage(teams):
            for name in ("first", "second", "third"):
                await submit(teams, kind, name)
        assert teams.running("first", "second", "third") == [1, 1, 0]
        if owner_waits:
            await teams.job("owner", "b", 1)
        assert "first" not in await teams.lost(2 * REPAIR_S)
        assert teams.running("first", "second", "third", "owner") == [1, 0, 0, owner_waits]
        assert teams.site.events("QuotaExceeded", "second")
        assert not any(job.end for each in teams.site.jobs for job in each.jobs), "no Job has failed"

    run(play, 2, a=8, b=8)


@pytest.mark.parametrize("kind", ["pod", "job", "service"])
def test_a_borrower_keeps_running_until_the_owner_reclaims(kind):
    async def play(teams):
        await teams.job("proper", "a", 1, priority=int(kind == "service"))  # Services are covered before jobs.
        async with outage(teams):
            await submit(teams, kind, "bypassed")
        assert not await teams.lost(REPAIR_S)
        assert bool(teams.site.events("BorrowingWithoutRestart")) is (kind == "pod")
        await teams.job("owner", "b", 1)
        assert await teams.lost(30) == {"bypassed"} and teams.running("owner") == [1]

    run(play, 2, a=8, b=8)


def test_a_task_that_started_within_the_quota_keeps_its_cover():
    async def play(teams):
        async with outage(teams):
            await teams.task("notebook", "a")
        await teams.job("train", "a", 1, priority=1000)
        await teams.job("owner", "b", 1)
        assert await teams.lost() == {"train"}

    run(play, 2, a=8, b=8)


def test_many_pending_pods_do_not_keep_an_owner_waiting():
    async def play(teams):
        async with outage(teams):
            for number in range(6):
                await teams.task(f"task{number}", "a")
        await teams.job("owner", "b", 1)
        assert await teams.lost(REPAIR_S) == {"task1"} and teams.running("task0", "owner") == [1, 1]

    run(play, 2, a=8, b=8)


def test_no_more_pods_are_evicted_than_the_limit_needs_and_a_new_leader_warns_again():
    async def play(teams):
        await limit(teams, 4, borrowing=4)
        async with outage(teams):
            for name, gpus in {"old": 4, "large": 8, "small": 2}.items():
                await teams.task(name, "a", gpus)
        assert not await teams.lost(40)
        await teams.cluster.restart()
        assert not await teams.lost(50)
        assert await teams.lost(REPAIR_S) == {"large"}

    run(play, 2, a=8, b=8)


def test_a_job_that_started_in_part_is_queued_as_a_whole():
    async def play(teams):
        async with outage(teams):
            await teams.job("train", "a", 3)
        assert teams.running("train") == [2]
        await teams.job("owner", "b", 1)
        await teams.site.wait(2 * REPAIR_S)
        assert teams.running("train", "owner") == [0, 1]

    run(play, 2, a=8, b=8)


@pytest.mark.parametrize("retries", [0, 6])
@pytest.mark.parametrize("lacks", ["quota", "capacity", "capacity without tenants"])
def test_a_gang_that_cannot_be_made_whole_frees_its_gpus(lacks, retries):
    async def play(teams):
        if lacks == "quota":
            await limit(teams, 4)
        elif lacks == "capacity without tenants":
            for name in "ab":
                teams.cluster.within("").delete("tenants.muster.dev", name)
        await teams.job("other", "b", 1, 4)
        async with outage(teams):
            await teams.job("train", "a", 4, 4, retries=retries, ignores_disruptions=False)
        assert teams.running("train") == [1]
        assert await teams.lost(2 * REPAIR_S) == {"train"}
        assert teams.site.events("StartedWithoutMuster", "train")
        await teams.job("next", "b", 1, 4)
        assert teams.running("train", "other", "next") == [0, 1, 1]
        [job] = teams.site.jobs[1].jobs
        assert not job.end and not any(name.startswith("train-0-") for name in job.failures)

    run(play, 1, a=4, b=8)


def test_a_jobset_whose_minimum_exceeds_the_limit_gives_way_to_another_team():
    async def play(teams):
        await custom_resources.install(teams.cluster.home, jobsets.API, jobsets.KIND)
        await limit(teams, 4)
        await teams.job("large", "b", 2)
        await teams.task("other", "b", 4)
        async with outage(teams):
            jobset = teams.site.add_job(cases.Workload("train", (4, 1), 4, retries=0, labels={names.TENANT: "a"}))
            await teams.site.wait(10)
        assert teams.running("train") == [1]
        await teams.site.wait(2 * REPAIR_S)
        assert teams.running("train") == [0] and "TenantQuotaExceeded" in teams.site.events("GangRejected", "train")[-1]
        teams.cluster.delete("pods", "other")
        await teams.job("owner", "b", 1)
        await teams.site.wait(20)
        assert teams.running("train", "owner") == [0, 1] and not (jobset.end or jobset.jobs[0].failures)

    run(play, 3, a=4, b=24)


def test_a_gang_that_can_be_made_whole_keeps_its_running_pod():
    async def play(teams):
        async with outage(teams):
            await teams.task("short", "b")
            await teams.job("train", "a", 2)
        await teams.site.wait(30)
        teams.cluster.delete("pods", "short")
        assert await teams.lost(2 * REPAIR_S) == {"short"} and teams.running("train") == [2]

    run(play, 2, a=16, b=8)


def test_a_gang_that_started_in_part_before_the_label_stays():
    async def play(teams):
        async with outage(teams):
            await teams.job("train", "a", 2)
        await teams.site.label_again()
        assert not await teams.lost(2 * REPAIR_S) and teams.running("train") == [1]

    run(play, 1, a=8, b=8)


@pytest.mark.parametrize("way", ["nodeName", "removed gate"])
def test_a_pod_that_goes_around_the_gate_is_evicted(way):
    async def play(teams):
        await limit(teams, 8)
        await teams.task("proper", "a")
        if way == "removed gate":
            await teams.task("around", "a")
        async with outage(teams):
            if way == "removed gate":
                teams.cluster.patch("pods", "around", {"spec": {"schedulingGates": None}})
            else:
                await teams.task("around", "a", nodeName=min(teams.site.idle_nodes()))
            assert not await teams.lost(10) and teams.running("around") == [1]
        assert await teams.lost(REPAIR_S) == {"around"}

    run(play, 2, a=8, b=8)


def test_raising_the_limit_in_time_saves_the_pod_and_lowering_it_spares_what_muster_placed():
    async def play(teams):
        await limit(teams, 8)
        await teams.job("proper", "a", 1)
        async with outage(teams):
            await teams.task("late", "a")
        await teams.site.wait(30)
        await limit(teams, 16)
        assert not await teams.lost(REPAIR_S)
        await limit(teams, 0)
        assert await teams.lost(REPAIR_S) == {"late"}

    run(play, 2, a=8, b=8)


def test_pods_from_before_the_label_count_and_stay():
    """A second manager of the label, as with GitOps, leaves a time in `managedFields` that is older than the pods."""

    async def play(teams):
        await limit(teams, 8)
        spaces = teams.cluster.within("")
        spaces.patch("namespaces", "default", {"metadata": {"labels": {names.MANAGED: None}}})
        await teams.site.wait(2)
        teams.site.managed = False
        await teams.task("first", "a")
        await teams.task("second", "a")
        await teams.cluster.home.manage()
        for entry in spaces.get("namespaces", "default")["metadata"]["managedFields"]:
            entry["time"] = "2020-01-01T00:00:00Z"
        await teams.site.wait(2)
        async with outage(teams):
            await teams.task("third", "a")
        await teams.job("owner", "b", 2)
        assert await teams.lost(4 * REPAIR_S) == {"third"}

    run(play, 3, a=8, b=16)


def test_another_label_on_the_namespace_does_not_protect_the_pods_of_an_outage():
    async def play(teams):
        await limit(teams, 8)
        async with outage(teams):
            await teams.task("first", "a")
            await teams.task("second", "a")
            teams.cluster.within("").patch("namespaces", "default", {"metadata": {"labels": {"owner": "vision"}}})
        assert await teams.lost(2 * REPAIR_S) == {"second"}

    run(play, 2, a=8, b=8)
