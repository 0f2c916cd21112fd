"""A resumable job yields to a much shorter one, once it has run for an hour, or for longer after evictions."""

import math
from dataclasses import replace

import pytest

from scheduler.core.forecast import queue_simulations
from scheduler.core.gang import effects, events
from scheduler.core.gang.parts import node_supplies, run_times
from scheduler.core.model import gangs, time_limits
from scheduler.endpoints.explain import explain_whatif
from tests.core.gang.small_sites import DAY_S, evicted, machine, run_on, submit, under_new_leader
from tests.core.gang.tenants.teams import quota, tenant
from tests.support.small_core import gang

YIELDED, HOUR_S = effects.Eviction.YIELDED, 3600.0
YIELDS = [("long", YIELDED)]


def long_job(name="long", pods=1, gpus=4, **fields):
    return gang(name, pods, gpus, **{"resumable": True, "expected_s": DAY_S} | fields)


def short_job(name="short", pods=1, gpus=4, **fields):
    return gang(name, pods, gpus, **{"expected_s": 600.0} | fields)


def running(*jobs, nodes=0, **settings):
    """Return a machine with nodes of four GPUs, and one job on each from the time 0 on."""
    core = machine(nodes or len(jobs), **{"patience_s": 0.0} | settings)
    for node, job in enumerate(jobs):
        run_on(core, node, job)
    return core


def first_eviction(core, until_s=30 * DAY_S):
    """Fire the timers, and return the time of the first evictions with their victims, or None."""
    while (now := core.next_timer_at()) < until_s:
        if victims := evicted(core.handle(events.Tick(), now)):
            return now, victims
    return None


@pytest.mark.regression
def test_a_short_job_starts_after_the_notice_instead_of_a_day_later():
    core = running(long_job(notice_s=120.0))
    answer = core.handle(events.GangSubmitted(short_job()), HOUR_S)
    [notice] = (each for each in answer if isinstance(each, effects.Notice))
    assert (notice.reason, notice.by.gang, evicted(answer)) == (YIELDED, "short", [])
    assert first_eviction(core) == (HOUR_S + 120, YIELDS) and "short" in core.placed_gangs
    core.handle(events.GangFinished("short"), 4500)
    assert "long" in core.placed_gangs


@pytest.mark.parametrize("new_leader", [False, True])
def test_the_short_job_starts_when_the_hour_since_the_last_start_is_over(new_leader):
    core = running(long_job())
    assert submit(core, short_job(), 100) == []
    core = under_new_leader(core, 2000) if new_leader else core
    assert first_eviction(core) == (HOUR_S, YIELDS)
    core.handle(events.GangFinished("short"), 4000)
    assert submit(core, short_job("next"), 4001) == []
    assert first_eviction(core) == (4000 + 2 * HOUR_S, YIELDS)


@pytest.mark.parametrize(
    ("of_long", "of_short", "settings"),
    [
        ({"resumable": False}, {}, {}),
        ({"preemptible": False}, {}, {}),
        ({"priority": 1}, {}, {}),
        ({"expected_s": 2 * HOUR_S + 3000}, {}, {}),
        ({}, {"expected_s": DAY_S / 3}, {}),
        ({}, {"preempts": False}, {}),
        ({}, {"serves": True}, {}),
        ({}, {"resident": True}, {}),
        ({}, {"expected_s": 0.0, "template": "Pod/notebook"}, {}),
        ({}, {}, {"preempt": False}),
        ({}, {}, {"evicts_resumable": False}),
        ({}, {}, {"mode": "skip"}),
        ({}, {}, {"limits": time_limits.TimeLimits(min_runtime_s=3 * HOUR_S)}),
    ],
    ids=str,
)
def test_nobody_yields(of_long, of_short, settings):
    core = running(long_job(**of_long), **settings)
    assert submit(core, short_job(**of_short), 2 * HOUR_S) == []


@pytest.mark.parametrize(
    "fact", [events.BudgetsChanged("long", 1), events.GangLacksRetries("long", True), events.GangHangs("long", True)]
)
def test_a_job_that_might_not_come_back_does_not_yield(fact):
    core = running(long_job())
    core.handle(fact, 1)
    assert submit(core, short_job(), 2 * HOUR_S) == []


def test_a_job_yields_only_if_the_short_one_then_starts():
    core = running(long_job(), long_job("fixed", resumable=False))
    assert submit(core, short_job(pods=2), 2 * HOUR_S) == [] and first_eviction(core) is None


def test_lower_priorities_go_first_and_each_victim_is_told_its_own_reason():
    def site():
        return running(long_job(), gang("low", 1, priority=-1, preempts=False))

    low = "low", effects.Eviction.PREEMPTED
    assert submit(site(), short_job(), 2 * HOUR_S) == [low]
    assert sorted(submit(site(), short_job(pods=2), 2 * HOUR_S)) == [*YIELDS, low]


@pytest.mark.parametrize("new_leader", [False, True])
def test_an_evicted_job_displaces_nobody_and_does_not_block_an_equal_new_one(new_leader):
    core = running(long_job(), short_job("again"))
    assert evicted(core.handle(events.NodeFailed(core.scoring.topology.nodes[1].name), 10))
    if new_leader:
        core = under_new_leader(core, 20, failed=[core.scoring.topology.nodes[1].name])
    assert first_eviction(core, 2 * HOUR_S) is None
    assert submit(core, short_job(), 2 * HOUR_S) == YIELDS and "short" in core.placed_gangs


def test_a_job_yields_once_it_has_outlasted_the_short_runs_of_its_name():
    job = long_job(expected_s=0.0, template="Job/train")
    core = running(job)
    runs = run_times.KnownRuns(run_times.same_template_categories(job)[0], (5000, 5000, 5000, 90_000))
    core.handle(events.RunTimesRestored((runs,)), 1)
    submit(core, short_job(), 100)
    assert first_eviction(core) == (5001, YIELDS)


def test_a_job_beyond_its_declared_time_is_expected_to_run_as_long_again():
    core = running(long_job(expected_s=HOUR_S))
    submit(core, short_job(expected_s=4096.0), 100)
    assert first_eviction(core) == (3 * 4096 + 1, YIELDS)


def test_a_forecast_expects_the_start_after_the_first_hour_and_the_notice():
    core = running(long_job(notice_s=120.0))
    submit(core, short_job(), 100)
    assert next(
        queue_simulations.QueueSimulation(
            core.copy(), core.run_time_history.estimate_total_run_time_s
        ).simulate_gang_starts()
    ) == (HOUR_S + 120, "short")


def test_a_what_if_names_the_job_that_would_yield():
    core = running(long_job(notice_s=120.0))
    assert explain_whatif._evicted(core.copy(HOUR_S - 1), short_job()) is None
    assert [each.gang.name for each in explain_whatif._evicted(core.copy(HOUR_S), short_job()).victims] == ["long"]


def test_without_preemption_the_yield_is_only_offered():
    core = running(long_job(), preempt=False, offers=("preempt",))
    submit(core, short_job(), 100)
    assert core.next_timer_at() == math.inf and core.propose_evictions_to_start_gang("short", 200) is None
    assert [each.gang.name for each in core.propose_evictions_to_start_gang("short", HOUR_S).evicted_gangs] == ["long"]


def test_the_short_job_waits_for_an_autoscaler_first():
    core = running(long_job())
    core.handle(events.NodeSupplyChanged(node_supplies.NodeSupply(autoscaled=True)), 1)
    assert submit(core, short_job(), 2 * HOUR_S) == []
    unserved = node_supplies.NodeSupply(autoscaled=True, unserved=frozenset({"short"}))
    assert evicted(core.handle(events.NodeSupplyChanged(unserved), 3 * HOUR_S)) == YIELDS


def test_a_job_that_kueue_has_admitted_yields_only_where_its_cluster_queue_allows_a_preemption():
    admitted = gangs.QueueAdmission("team")
    core = running(long_job(admitted_by=admitted))
    assert submit(core, short_job(admitted_by=admitted), 2 * HOUR_S) == []


@pytest.mark.parametrize("new_leader", [False, True])
def test_a_job_that_has_yielded_keeps_its_position_and_reserves_nothing(new_leader):
    core = running(nodes=1)
    for at, job in enumerate((long_job(), long_job("later"))):
        submit(core, job, at)
    assert submit(core, short_job(gpus=1), 4000) == YIELDS
    core = under_new_leader(core, 4100) if new_leader else core
    assert not core.reservations.of_starving_gangs and [each.gang.name for each in core.queue.entries_in_order()] == [
        "long",
        "later",
    ]
    core.handle(events.GangFinished("short"), 4600)
    assert [each.gang.name for each in core.placed_gangs] == ["long"]


@pytest.mark.regression
@pytest.mark.parametrize("new_leader", [False, True])
def test_the_undisturbed_time_doubles_with_each_eviction(new_leader):
    """With an hour after every start, a colleague's tests evicted the job just before each of its hourly checkpoints."""
    core, started_at, runs_h = running(long_job()), 0.0, []
    for number in range(4):
        submit(core, short_job(f"test{number}"), started_at + 1)
        core = under_new_leader(core, started_at + 2) if new_leader else core
        at, _ = first_eviction(core)
        runs_h.append((at - started_at) / HOUR_S)
        core.handle(events.GangFinished(f"test{number}"), started_at := at + 300)
    assert runs_h == [1, 2, 4, 8]


def test_any_job_uses_the_other_freed_gpus():
    core = running(long_job())
    assert submit(core, short_job(gpus=1, expected_s=3000.0), 4000) == YIELDS
    submit(core, short_job("medium", gpus=1, expected_s=10 * HOUR_S), 4100)
    assert "medium" in core.placed_gangs


@pytest.mark.regression
@pytest.mark.parametrize(("gpus", "least", "hours"), [(1, 4, 2), (1, 3, 1.5), (2, 4, 1), (4, 4, 1)])
def test_a_job_with_over_eight_times_the_gpus_runs_undisturbed_for_longer(gpus, least, hours):
    core = machine(4, patience_s=0.0)
    submit(core, long_job(pods=4, min_member=least), 0)
    submit(core, short_job(gpus=gpus), 100)
    while "short" not in core.placed_gangs:
        core.handle(events.Tick(), core.next_timer_at())
    assert core.now == hours * HOUR_S


# With Tenants. The long job is of the tenant "a".

OWNER = tenant("owner", quota(4))


@pytest.mark.parametrize(
    ("tenants", "short_of", "yields"),
    [
        pytest.param((tenant("a", quota(4)),), "a", True, id="own covered job"),
        pytest.param((tenant("a", quota(4, borrow=0)),), "a", True, id="own quota without borrowing"),
        pytest.param((tenant("a", quota(0)), tenant("b", quota(0)), OWNER), "b", True, id="borrower"),
        pytest.param((tenant("a", quota(4)), tenant("b", quota(0))), "b", False, id="covered"),
        pytest.param((tenant("a", quota(0)), tenant("b", quota(0, borrow=0)), OWNER), "b", False, id="borrowing limit"),
        pytest.param(
            (tenant("department", quota(4)), tenant("a", quota(0), parent="department"), tenant("b", quota(0))),
            "b",
            False,
            id="department's quota",
        ),
    ],
)
def test_another_tenant_takes_only_a_loan(tenants, short_of, yields):
    core = running(long_job(tenant="a"), tenants=tenants)
    assert submit(core, short_job(tenant=short_of), 2 * HOUR_S) == (YIELDS if yields else [])
    assert ("short" in core.placed_gangs) == yields


def test_of_a_tenant_that_borrows_only_the_borrowing_job_yields():
    tenants = tenant("a", quota(4)), tenant("b", quota(0)), OWNER
    core = running(long_job("covered", tenant="a", priority=0), long_job(tenant="a", priority=-1), tenants=tenants)
    assert submit(core, short_job("both", pods=2, tenant="b"), 2 * HOUR_S) == []
    assert submit(core, short_job(tenant="b"), 2 * HOUR_S) == YIELDS


def test_two_jobs_do_not_yield_together_if_their_department_then_falls_below_its_quota():
    tenants = tenant("department", quota(4)), tenant("a", quota(0), parent="department"), tenant("b", quota(0)), OWNER
    core = running(long_job(tenant="a"), long_job("other", tenant="a"), tenants=tenants)
    assert submit(core, short_job(pods=2, tenant="b"), 2 * HOUR_S) == []


@pytest.mark.parametrize(("pods", "victims"), [(1, YIELDS), (2, [])])
def test_nobody_yields_if_the_short_job_would_also_need_unlent_gpus(pods, victims):
    tenants = tenant("a", quota(0)), tenant("b", quota(0)), OWNER, tenant("notebooks", quota(4, lend=0))
    core = running(long_job(tenant="a"), nodes=2, tenants=tenants)
    assert submit(core, short_job(pods=pods, tenant="b"), 2 * HOUR_S) == victims
    assert ("short" in core.placed_gangs) == bool(victims)


@pytest.mark.regression
@pytest.mark.parametrize(("pods", "victims"), [(1, []), (2, YIELDS)])
def test_nobody_yields_to_a_job_that_a_higher_priority_of_its_tenant_would_preempt_at_once(pods, victims):
    tenants = tenant("a", quota(0)), tenant("b", quota(0)), tenant("owner", quota(8))
    core = running(long_job(tenant="a"), gang("fixed", 1, tenant="owner"), tenants=tenants)
    assert submit(core, long_job("urgent", pods=pods, tenant="b", priority=1), 2 * HOUR_S) == []
    assert submit(core, short_job(tenant="b"), 2 * HOUR_S) == victims


@pytest.mark.regression
def test_a_covered_job_does_not_yield_to_one_that_would_borrow_and_be_reclaimed_at_once():
    tenants = tenant("a", quota(2)), tenant("owner", quota(4))
    core = running(long_job(gpus=2, tenant="a"), tenants=tenants)
    assert submit(core, long_job("owed", tenant="owner"), 2 * HOUR_S) == []
    assert submit(core, short_job(tenant="a"), 2 * HOUR_S) == []


def test_an_elastic_job_yields_only_the_pods_that_are_needed():
    core = machine(2, preempt=True, shrink=True)
    submit(core, replace(gang("long", 2, min_member=1), resumable=True, expected_s=DAY_S), 0)
    answer = core.handle(events.GangSubmitted(short_job()), HOUR_S)
    assert [each.shrunk for each in answer if isinstance(each, effects.Refill)] == [
        YIELDED
    ] and "short" in core.placed_gangs
