"""Resumable Jobs are moved and backfill without preemption, and with it all Jobs backfill.

None fails by that, and a new leader changes nothing.
"""

import pytest

from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.core.gang.preemption import covered_gangs
from scheduler.core.model import names
from scheduler.core.model.eviction_risks import Risk
from scheduler.inputs.workloads import survival
from tests.scenarios.differential import cases, sites
from tests.support import custom_resources, disruption_budgets, operator_manifests, volumes
from tests.support.permissions import without_suspension  # noqa: F401  a fixture

OPT_IN = {names.RESUMABLE: "true"}
WITH_NOTICE = OPT_IN | {names.NOTICE_PERIOD: "20s"}


def node_of(job) -> str:
    return "".join(pod["spec"]["nodeName"] for pod in job.running())


async def move(site, prepare=lambda _: None, restart_s=None, **fields):
    """Scatter two jobs and submit one of a whole node. Return whether it starts, and the Events of evictions."""
    filler = await site.train("filler", 1, 6)
    small = await site.train("small", 1, 2, **{"annotations": OPT_IN} | fields)
    fixed = await site.train("fixed", 1, 1, annotations={names.RESUMABLE: "false"})
    assert node_of(small) == node_of(filler) != node_of(fixed)
    filler.delete()
    prepare(site)
    await site.wait(20)
    large = site.add_job(cases.Workload("large", (1,), run_s=86_400))
    await site.wait_with_restart(80, restart_s)
    assert small.running() and (node_of(small) == node_of(fixed)) == bool(large.running())
    assert not small.jobs[0].failures
    return bool(large.running()), sorted(set(site.events("GangEvicted")))


async def backfill(site, prepare=lambda _: None, restart_s=None, pods=1, **fields):
    """Submit a long job beside a reservation. Return whether it starts early, and the Events of evictions."""
    blocker = await site.train("blocker", 1, 8, annotations={names.RESUMABLE: "false", names.EXPECTED_S: "600"})
    large = await site.train("large", 2, 8)
    prepare(site)
    await site.wait(70)
    small = await site.train("small", pods, 8 // pods, **{"annotations": OPT_IN} | fields)
    is_early = bool(small.running())
    blocker.delete()
    await site.wait_with_restart(70, restart_s)
    assert len(large.running()) == 2
    large.delete()
    await site.wait(30)
    assert small.running()
    return is_early, sorted(set(site.events("GangEvicted")))


def play(story, preempt="offer", **more):
    async def with_budgets(site):
        await custom_resources.install(site.cluster.home, "policy/v1", "PodDisruptionBudget")
        await site.cluster.restart()
        return await story(site, **more)

    return sites.run(with_budgets, "aa", preempt=preempt, **cases.SOON)


def by_default(site):
    site.cluster.create("tenants.muster.dev", {"metadata": {"name": "default"}, "spec": {"resumable": True}})


def with_budget(site):
    spec = {"maxUnavailable": 0, "selector": {"matchLabels": {"gang": "small"}}}
    site.cluster.create(disruption_budgets.BUDGETS, {"metadata": {"name": "small"}, "spec": spec})


def with_deadline(site):
    site.cluster.patch("jobs.batch", "small", {"spec": {"activeDeadlineSeconds": 90_000}})


@pytest.mark.slow
def test_a_job_with_a_deadline_is_not_moved():
    assert play(move, prepare=with_deadline) == (False, [])


@pytest.mark.slow
@pytest.mark.parametrize(("retries", "ignores", "takes_part"), [(3, False, False), (4, False, True), (0, True, True)])
@pytest.mark.usefixtures("without_suspension")
def test_a_job_keeps_the_retries_for_a_crash_of_all_its_pods(retries, ignores, takes_part):
    is_early, evictions = play(backfill, pods=2, retries=retries, ignores_disruptions=ignores)
    assert is_early == bool(evictions) == takes_part


@pytest.mark.regression
@pytest.mark.slow
def test_a_moved_job_keeps_its_cover_under_a_new_leader():
    """The quota covers `small` or `fixed`, whichever started first."""

    def covered(site):
        machine = site.cluster.home.scheduler.loop.machine
        cover = covered_gangs.CoveredGangs.from_state(machine)
        return {each.gang.name for each in machine.placed_gangs if cover.count_pods_within_quota(each.gang)}

    def with_quota(site):
        spec = {"quotas": [{"nominal": 2}]}
        site.cluster.create("tenants.muster.dev", {"metadata": {"name": "default"}, "spec": spec})

    async def story(site):
        started, _ = await move(site, with_quota)
        assert started and covered(site) == {"default/job-small"}
        await site.wait_with_restart(10, restart_s=0)
        assert covered(site) == {"default/job-small"}

    play(story)


@pytest.mark.proof
def test_the_event_of_a_move_says_why_and_where():
    started, [message] = play(move)
    assert started and "is being moved to free its nodes for Job default/large" in message
    assert message.endswith(" will restart on a1.")


@pytest.mark.proof
def test_the_event_of_a_backfiller_names_the_starving_gang():
    is_early, [message] = play(backfill)
    assert is_early and "was running on nodes that are reserved" in message and "for Job default/large" in message


@pytest.mark.regression
@pytest.mark.parametrize("restart_s", [None, 0, 26])
@pytest.mark.parametrize("fields", [{}, {"retries": 0}, {"pods": 2}], ids=str)
def test_with_preemption_a_plain_job_backfills_and_is_warned_at_its_start(fields, restart_s):
    async def story(site):
        found = await backfill(site, restart_s=restart_s, annotations={names.NOTICE_PERIOD: "20s"}, **fields)
        return *found, set(site.events("BackfillStarted"))

    is_early, [eviction], [warning] = play(story, preempt="execute")
    assert is_early and "was running on nodes that are reserved" in eviction and "resume" not in eviction
    assert "may evict the job when that lets the other workload start, after a notice of 20s" in warning


@pytest.mark.slow
@pytest.mark.parametrize(
    "case", [{"annotations": {names.PREEMPTIBLE: "false"}}, {"prepare": with_budget}, {"retries": 1}]
)
@pytest.mark.usefixtures("without_suspension")
def test_with_preemption_a_job_that_is_protected_or_could_fail_waits_for_other_nodes(case):
    assert play(backfill, preempt="execute", **{"annotations": {}} | case) == (False, [])


@pytest.mark.regression
@pytest.mark.slow
def test_a_job_whose_run_time_kueue_limits_does_not_backfill():
    limited = {"kueue.x-k8s.io/max-exec-time-seconds": "90000"}
    assert play(backfill, preempt="execute", annotations={}, labels=limited) == (False, [])


@pytest.mark.slow
@pytest.mark.parametrize("zones", ["aa", "ab"])
def test_a_job_moves_only_where_its_volume_is(zones, monkeypatch):
    template = operator_manifests.template

    async def with_volume(site):
        own = await volumes.disk(site.cluster, "checkpoints", "a")
        monkeypatch.setattr(
            operator_manifests, "template", lambda gpus, **spec: template(gpus, **spec, **own if gpus == 2 else {})
        )
        return await move(site)

    started, evictions = sites.run(with_volume, zones, **cases.SOON)
    assert started == bool(evictions) == (zones == "aa")


@pytest.mark.slow
@pytest.mark.parametrize("story", [move, backfill])
class TestBothWays:
    @pytest.mark.parametrize(
        "case",
        [{"annotations": {}, "prepare": by_default}, {"retries": 0}, {"retries": 0, "ignores_disruptions": True}],
    )
    def test_a_job_takes_part(self, story, case):
        assert play(story, **case)[0]

    @pytest.mark.parametrize(
        "case",
        [
            {"annotations": {}},
            {"annotations": {names.RESUMABLE: "false"}, "prepare": by_default},
            {"preempt": "never"},
            {"prepare": with_budget},
        ],
    )
    def test_a_job_is_left_alone(self, story, case):
        assert play(story, **case) == (False, [])

    @pytest.mark.usefixtures("without_suspension")
    def test_a_job_that_would_lose_its_last_retry_is_left_alone(self, story):
        assert play(story, retries=1) == (False, [])

    @pytest.mark.parametrize("restart_s", [0, 10, 26, 32, 38, 44])
    @pytest.mark.parametrize("ignores_disruptions", [False, True])
    def test_a_new_leader_carries_on(self, story, restart_s, ignores_disruptions):
        gains, evictions = play(
            story, annotations=WITH_NOTICE, restart_s=restart_s, ignores_disruptions=ignores_disruptions
        )
        assert gains and len(evictions) == 1

    @pytest.mark.usefixtures("without_suspension")
    def test_a_job_would_fail_without_the_check_of_its_retries(self, story, monkeypatch):
        monkeypatch.setattr(survival, "find_risk", lambda *_: Risk.NONE)
        monkeypatch.setattr(retry_limits, "against_move", lambda *_: None)  # It protects every job from moves.
        with pytest.raises(AssertionError):
            play(story, retries=0)
