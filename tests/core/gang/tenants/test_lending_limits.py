"""Another tenant's lending limit only makes the cluster smaller."""

import math
import random
from dataclasses import replace

import pytest

from scheduler.core.gang import decision_machine, events
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import unlent_swaps
from scheduler.core.gang.reservations import idle_budget
from scheduler.core.model.reasons import Reason
from tests.core.gang import time_model
from tests.core.gang.tenants import teams
from tests.core.gang.tenants.teams import quota, tenant
from tests.core.gang.three_racks import HIGH, LOW, A, B, C, Site
from tests.support import installed
from tests.support.small_core import gang as job

HOUR = 3600
NOTEBOOKS = tenant("notebooks", quota(4, borrow=0, lend=0))


def cluster(nodes, *tenants, mode="quick", preempt=True):
    config = installed.queue(mode=mode, tenants=tenants, preempt=preempt)
    return time_model.AgingDays(decision_machine.Machine(teams.cluster(nodes, 0), config))


@pytest.mark.parametrize("borrow", [None, 40])
def test_a_starving_borrower_gets_nodes_and_does_not_freeze_its_team(borrow):
    others = tenant("speech", quota(24)), tenant("serving", quota(12)), NOTEBOOKS
    days = cluster(16, tenant("vision", quota(24, borrow=borrow)), *others)
    days.job("chat", 3, 111 * HOUR, gpus=2, tenant="serving")
    days.job("finetune", 6, 48 * HOUR, tenant="speech")
    days.job("base", 4, 20 * HOUR, tenant="vision")
    days.job("sweep", 1, 10 * HOUR, tenant="speech")
    days.job("large", 4, 600, tenant="vision")
    days.until(5 * HOUR)
    assert (days.machine.wait_reason("large").reason, days.reserved_for()) == (Reason.GPUS, "large")
    days.job("debug", 1, 24 * HOUR, gpus=1, tenant="vision")
    days.job("extra", 2, 48 * HOUR, tenant="speech")
    days.until(30 * HOUR)
    assert (days.start("debug"), days.start("large")) == (5 * HOUR, 20 * HOUR)


@pytest.mark.parametrize("model", ["", teams.L40S])
@pytest.mark.parametrize("team", ["a", "b"])
def test_small_jobs_do_not_leave_a_starving_gang_only_unlent_gpus(team, model):
    days = cluster(6, tenant("a"), tenant("b"), tenant("notebooks", quota(4, model, lend=0)), preempt=False)
    for number in range(40):
        days.job(f"small-{number}", 1, (5 + number % 7) * HOUR, tenant=team)
        if number == 4:
            days.job("large", 3, 60, tenant="a")
            days.until(HOUR)
    assert sum(idle_budget.idle_gpus_by_reservation(days.machine).values()) == 0, "unlent GPUs add no debt"
    days.until(8 * HOUR)
    assert days.start("large") == 7 * HOUR


def test_a_reservation_does_not_keep_a_tenant_from_what_it_does_not_lend():
    days = cluster(3, tenant("a", quota(8)), NOTEBOOKS, preempt=False)
    days.job("loan", 2, 9 * HOUR, tenant="guest")
    days.job("large", 2, 60, tenant="a", priority=5)
    days.until(HOUR)
    days.job("notebook", 1, 20 * HOUR, gpus=1, tenant="notebooks")
    assert (days.reserved_for(), days.start("notebook")) == ("large", HOUR)


@pytest.mark.parametrize("gpus", [1, 4])
def test_a_preemptor_takes_the_gpus_of_its_victim_and_not_the_unlent_ones(gpus):
    days = cluster(3, tenant("a", quota(8)), NOTEBOOKS)
    days.job("loan", 2, HOUR, tenant="guest")
    days.job("own", 1, HOUR, gpus, tenant="a")
    assert days.running["own"].nodes < days.runs[0].nodes


def with_scattered_borrowers(loan_s=HOUR):
    """The only free node is not lent, and each other one runs a covered job of `b` and a borrower."""
    days = cluster(3, tenant("a", quota(4)), tenant("b", quota(4)), NOTEBOOKS)
    for number, team in enumerate(["b", "guest"] * 2):
        days.job(f"{team}-{number}", 1, HOUR if team == "b" else loan_s, 2, tenant=team)
    return days


@pytest.mark.parametrize(("serves", "wait_s"), [(False, unlent_swaps.WAIT_S), (True, 0)], ids=["job", "service"])
def test_an_owner_takes_unlent_gpus_if_those_of_the_borrowers_are_scattered(serves, wait_s):
    days = with_scattered_borrowers()
    days.job("own", 1, HOUR, tenant="a", serves=serves)
    days.until(600)
    assert days.waiting == {"guest-1", "guest-3"} and days.start("own") == wait_s


@pytest.mark.regression
def test_nobody_is_evicted_for_unlent_gpus_if_other_jobs_end_within_minutes():
    days = with_scattered_borrowers(loan_s=100)
    days.job("own", 1, HOUR, tenant="a")
    days.until(600)
    assert days.start("own") == 100 and not any(run.eviction for run in days.runs)


@pytest.mark.regression
def test_a_borrower_evicts_no_job_whose_gpus_it_would_not_use():
    days = cluster(3, tenant("a"), tenant("b", quota(8)), NOTEBOOKS)
    for number, team in enumerate("ba" * 2):
        days.job(f"{team}-{number}", 1, HOUR, 2, tenant=team)
    days.job("urgent", 1, HOUR, tenant="a", priority=1)
    days.until(HOUR / 2)
    assert days.waiting == {"urgent"} and not any(run.eviction for run in days.runs)


def test_nobody_is_evicted_while_a_terminating_gang_frees_enough():
    days = cluster(3, tenant("a", quota(4)), tenant("b", quota(4)), NOTEBOOKS)
    days.job("low", 1, HOUR, tenant="a")
    days.job("ending", 1, 30, tenant="b")
    days.send(events.GangEnding("ending", True))
    days.job("high", 1, HOUR, tenant="a", priority=1)
    days.until(60)
    assert days.running.keys() == {"low", "high"} and days.running["low"].start == 0


def test_the_missing_pod_of_a_running_gang_goes_before_waiting_gangs():
    site = teams.Teams.of(NOTEBOOKS, nodes=(3, 0))
    short, other, waiting = (site.submit("a") for _ in range(3))
    gang = site.machine.placed_gangs[short].gang
    grows = events.GangChanged(replace(gang, roles=(replace(gang.roles[0], count=2),)), (0, -1))
    site.handle(grows)
    site.finish(other)
    site.handle(grows)
    assert site.used("a") == 8 and waiting not in site.holds


def with_an_unlent_node():
    site = Site()
    site.send(events.TenantsChanged((tenant("notebooks", quota(8, lend=0)), tenant("ml", quota(56)))))
    return site


def test_leaving_the_unlent_gpus_free_breaks_no_disruption_budget():
    site = with_an_unlent_node()
    site.run(job("guarded", 6, 7, priority=LOW, tenant="ml"), A + B + C[:2])
    site.run(job("high", 1, 6, priority=HIGH, tenant="ml"), ["c2"])
    for number, node in enumerate((*A, *B, *C[:3], "c2")):
        site.run(job(f"small-{number}", 1, 1, priority=LOW, tenant="ml"), [node])
    site.send(events.BudgetsChanged("guarded", 1))
    site.submit(job("own", 1, 8, priority=HIGH, tenant="ml", serves=True))
    assert "own" in site.machine.placed_gangs and "guarded" not in site.evicted


@pytest.mark.parametrize("waits_in_place", [True, False])
def test_a_lost_pod_that_finds_only_unlent_gpus_preempts(waits_in_place):
    site, own = with_an_unlent_node(), job("own", 2, 8, priority=HIGH, tenant="ml", waits_in_place=waits_in_place)
    site.run(own, A)
    site.run(job("high", 5, 8, priority=HIGH, tenant="ml"), B + C[:3])
    site.send(events.ReservationUnusable("own", (1,)))
    site.submit(job("low", 1, 8, priority=LOW, tenant="ml"))
    site.send(events.GangChanged(own, (0, -1)))
    assert site.evicted == {"low"} and site.nodes() == list(A)


def lived(days, seed, gpus=(4,), tenants="ab"):
    """Submit random jobs, and check after each that unlent GPUs are free and cause no refusal or reservation of quota."""
    rng, machine = random.Random(seed), days.machine
    for number in range(25):
        team = rng.choice(tenants)
        pods, each = (1, 1) if team == "notebooks" else (rng.choice([1, 1, 2, 3]), rng.choice(gpus))
        fields = {"tenant": team, "priority": rng.choice([0, 0, 0, 1])}
        days.job(f"job-{number}", pods, rng.choice([0.02, 1, 5]) * rng.uniform(1, 2) * HOUR, each, **fields)
        days.until(days.now + rng.uniform(0, HOUR))
        assert sum(run.gang.gpus for run in days.running.values() if run.gang.tenant != "notebooks") <= 20
        for name, entry in machine.queue.waiting.items():
            if entry.gang.tenant == "notebooks":
                assert sum(run.gang.tenant == "notebooks" for run in days.running.values()) == 4
            else:
                assert machine.wait_reason(name).reason is not Reason.QUOTA
                assert machine.config.mode == "fifo" or name not in machine.reservations.with_purpose(Purpose.QUOTA)
    days.until(300 * HOUR)
    assert not days.waiting and all(run.end < math.inf for run in days.runs)
    return days.history()


TEAMS = tenant("a", quota(12)), tenant("b", quota(8))


@pytest.mark.parametrize("preempt", [False, True])
@pytest.mark.parametrize("mode", ["skip", "fifo"])
@pytest.mark.parametrize("seed", range(3))
def test_jobs_start_and_are_evicted_as_in_the_smaller_cluster(seed, mode, preempt):
    """Mode `quick` is left out, since it breaks ties between nodes to reserve, and the two clusters have other ones."""
    limited, smaller = (cluster(*each, *TEAMS, mode=mode, preempt=preempt) for each in ((6, NOTEBOOKS), (5,)))
    assert lived(limited, seed) == lived(smaller, seed)


@pytest.mark.parametrize("seed", range(6))
def test_all_jobs_run_while_the_unlent_gpus_are_scattered_and_partly_used(seed):
    assert lived(cluster(6, NOTEBOOKS, *TEAMS, preempt=seed % 2 == 0), seed, (1, 2, 4, 4), [*"aabb", "notebooks"])


@pytest.mark.regression
@pytest.mark.parametrize("has_claimed", [False, True])
def test_nothing_is_withheld_for_a_gang_that_has_used_its_one_claim(has_claimed):
    days = cluster(6, tenant("a", quota(12)), tenant("b", quota(12)))
    days.job("small", 1, 9 * HOUR, 1, tenant="a", priority=1)
    days.job("covered", 3, 9 * HOUR, tenant="b")
    days.job("large", 3, HOUR, tenant="a")
    if has_claimed:
        days.machine.gang_history.mark_as_fair_share_preemptor("large")
        days.send(events.QueueAged())
    days.job("loan", 1, HOUR, tenant="guest", notice_s=60)
    assert ("loan" in days.running) is has_claimed
