"""Work that cannot restart stays within its tenant's quota by default, so that no reclaim ends it."""

import pytest

from scheduler.core.model import names
from scheduler.programs.service import config
from scheduler.programs.service.replica import charge_records, saved_state
from tests.scenarios.preemption.team_sites import run

pytestmark = [pytest.mark.regression, pytest.mark.slow]

WARNING = "BorrowingWithoutRestart"


@pytest.mark.parametrize("owner", [None, ("argoproj.io/v1alpha1", "Workflow", "flow")], ids=["standalone", "Argo"])
def test_a_task_waits_beside_idle_gpus_with_a_remedy_that_starts_it(owner):
    async def play(teams):
        metadata = {"owners": [teams.cluster.controller(*owner)]} if owner else {}
        await teams.task("first", "a", **metadata)
        await teams.task("second", "a", **metadata)
        for _ in range(2):
            assert teams.running("first", "second") == [1, 0]
            assert "it cannot restart after an eviction, so it does not borrow" in teams.reason("second")
            assert f'set {names.MAY_BORROW}: "true"' in teams.reason("second")
            await teams.cluster.restart()
            await teams.site.wait(10)
        teams.cluster.patch("pods", "second", {"metadata": {"annotations": {names.MAY_BORROW: "true"}}})
        assert not await teams.lost(10) and teams.running("second") == [1]
        await teams.job("owner", "b", 1)
        assert await teams.lost(30) == {"second"} and not teams.site.events(WARNING)

    run(play, 2, a=8, b=8)


@pytest.mark.parametrize("nominal", [0, 4])
def test_a_task_that_no_quota_could_hold_borrows_and_is_warned(nominal):
    async def play(teams):
        await teams.task("large", "a")
        [warning] = teams.site.events(WARNING, "large")
        assert teams.running("large") == [1] and "a reclaim would end it" in warning
        await teams.job("owner", "b", 1)
        assert await teams.lost(30) == {"large"}

    run(play, 1, a=nominal, b=8)


def test_a_task_is_warned_when_its_quota_is_lowered():
    async def play(teams):
        await teams.task("notebook", "a")
        assert not teams.site.events(WARNING)
        teams.cluster.within("").patch("tenants.muster.dev", "a", {"spec": {"quotas": [{"nominal": 4}]}})
        assert not await teams.lost(10) and teams.site.events(WARNING, "notebook")

    run(play, 1, a=8)


@pytest.mark.parametrize("new_leader", [False, True])
@pytest.mark.parametrize(
    ("job_is_first", "job"),
    [(True, {}), (False, {"priority": 1000}), (False, {"annotations": {names.PREEMPTIBLE: "false"}})],
    ids=["earlier job", "later job of a higher priority", "later protected job"],
)
def test_the_job_of_a_colleague_is_the_borrower(job_is_first, job, new_leader):
    async def play(teams):
        if job_is_first:
            await teams.job("train", "a", 1, **job)
        await teams.task("notebook", "a")
        if not job_is_first:
            await teams.job("train", "a", 1, **job)
        assert teams.running("notebook", "train") == [1, 1]
        await teams.job("owner", "b", 1)
        if new_leader:
            await teams.cluster.restart()
        assert await teams.lost() == {"train"} and teams.running("notebook", "owner") == [1, 1]

    run(play, 2, a=8, b=8)


@pytest.mark.parametrize("first", ["service", "higher priority"])
def test_a_task_makes_no_borrower_of_what_outranks_it(first):
    async def play(teams):
        await (teams.service("chat", "a", 1, 8) if first == "service" else teams.job("urgent", "a", 1, priority=10))
        await teams.task("notebook", "a")
        assert teams.running("notebook") == [0]

    run(play, 2, a=8, b=8)


def test_a_job_that_may_not_borrow_waits_for_a_task():
    async def play(teams):
        await teams.task("notebook", "a")
        await teams.job("train", "a", 1, annotations={names.MAY_BORROW: "false"})
        assert teams.running("notebook", "train") == [1, 0]

    run(play, 2, a=8, b=8)


@pytest.mark.parametrize("urgent", ["job", "job that may not borrow", "task"])
def test_a_higher_priority_still_preempts_a_task_in_a_full_cluster(urgent):
    async def play(teams):
        await teams.task("notebook", "a")
        await teams.job("owner", "b", 1)
        if urgent == "task":
            await teams.task("urgent", "a", priority=1000)
        else:
            notes = {} if urgent == "job" else {names.MAY_BORROW: "false"}
            await teams.job("urgent", "a", 1, priority=1000, annotations=notes)
        assert await teams.lost(30) == {"notebook"} and teams.running("urgent", "owner") == [1, 1]

    run(play, 2, a=8, b=8)


@pytest.mark.parametrize("task_is_first", [False, True])
def test_an_upgrade_changes_nobodys_cover_and_warns_a_task_that_is_borrowing(task_is_first):
    async def play(teams):
        if not task_is_first:
            await teams.job("train", "a", 1)
        await teams.task("notebook", "a")
        await teams.cluster.home.stop()
        records = teams.cluster.within(config.Config().namespace)
        records.patch("configmaps", saved_state.NAME, {"data": {charge_records.ENTRY.key: None}})  # as 0.7.0 leaves it
        await teams.cluster.home.start(**teams.cluster.settings)
        if task_is_first:
            await teams.job("train", "a", 1, priority=1000)
        assert not await teams.lost(10) and bool(teams.site.events(WARNING, "notebook")) is not task_is_first
        await teams.job("owner", "b", 1)
        assert await teams.lost() == {"train" if task_is_first else "notebook"}

    run(play, 2, a=8, b=8)


@pytest.mark.parametrize(("nominal", "lacks"), [(8, "2 GPUs"), (15, "1 GPU")])
def test_a_task_is_not_told_that_it_lacks_what_its_team_has_borrowed(nominal, lacks):
    async def play(teams):
        await teams.job("first", "a", 1, priority=1000)
        await teams.job("borrower", "a", 1, 6, priority=1000)
        await teams.task("notebook", "a", 2)
        assert teams.running("first", "borrower", "notebook") == [1, 1, 0]
        assert f"lacks {lacks} for" in teams.reason("notebook")

    run(play, 3, a=nominal, b=8)
