"""Fair share evicts only for a large and lasting imbalance, and no gang starts only to be preempted."""

import math
import os
import random

import pytest

from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.model import reasons
from tests.core.gang import time_model
from tests.core.gang.tenants.teams import quota, tenant
from tests.core.placement import fleets
from tests.support import installed, small_core

HOUR = 3600.0
SEEDS = [int(each) for each in os.environ.get("MUSTER_SEEDS", "2 6 7 9 37 53 74 88").split()]


def started_in_vain(machine, decided):
    """Return the gangs that an event starts, and that it or a further pass at the same time preempts."""
    started, found = set(), []
    later = machine.copy().handle(events.QueueAged(), machine.now) if any(decided) else []
    for row, each in enumerate([*decided, *later]):
        if isinstance(each, effects.Start) and row < len(decided):
            started.add(each.gang.name)
        elif isinstance(each, effects.Evict) and each.by and each.gang.name in started:
            found.append((each.gang.name, each.reason, each.by.gang, row < len(decided)))
    return found


def history(seed):
    """Yield the machine, each random event and its effects."""
    dice = random.Random(seed)
    parents = dice.choice([("", "", ""), ("lab", "lab", "")])
    teams = [
        tenant(name, quota(dice.choice((0, 4, 8)), borrow=dice.choice((None, None, 8))), parent=parent)
        for name, parent in zip("abc", parents, strict=True)
    ]
    machine = small_core.core(
        mode=dice.choice(("quick", "quick", "skip")),
        preempt=True,
        shrink=True,
        tenants=(tenant("lab"), *teams) if seed % 4 else (),
    )
    now = 0.0
    for number in range(60):
        now += dice.choice((1, 60, 1800))
        if len(machine.placed_gangs) and dice.random() < 0.1 + len(machine.queue.waiting) / 15:
            event = events.GangFinished(dice.choice(list(machine.placed_gangs)).gang.name)
        else:
            pods, gpus = dice.choice([(1, 1), (1, 2), (1, 4), (1, 4), (2, 4), (3, 4)])
            team, priority = dice.choice("abc"), dice.choice((0, 0, 1, 2))
            fields = dice.choice([{}, {}, {"serves": True}, {"expected_s": 60.0}, {"min_member": 1}])
            name = f"{team}{number}-{pods}x{gpus}-p{priority}"
            event = events.GangSubmitted(small_core.gang(name, pods, gpus, tenant=team, priority=priority, **fields))
        yield machine, event, machine.handle(event, now)
        machine.check_invariants()


@pytest.mark.slow
@pytest.mark.regression
@pytest.mark.parametrize("seed", SEEDS)
def test_no_gang_starts_that_a_waiting_gang_preempts_at_once(seed):
    for machine, event, decided in history(seed):
        assert not started_in_vain(machine, decided), event


def filled(nominal=0, **fields):
    """Return six nodes, which tenant a has filled since yesterday with gangs that do not end."""
    teams = tenant("a"), tenant("b", quota(nominal))
    days = time_model.Days(small_core.core(mode="quick", preempt=True, tenants=teams))
    submit(days, "a", 6, **fields)
    days.until(24 * HOUR)
    return days


def submit(days, team, count, lasts_s=math.inf, **fields):
    for _ in range(count):
        days.submit(small_core.gang(f"{team}{len(days.lasts_s)}", 1, tenant=team, **fields), lasts_s)


def evictions(days):
    return [run.eviction for run in days.runs if run.eviction]


@pytest.mark.parametrize("fields", [{"serves": True}, {"expected_s": 60.0}], ids=["services", "overrunning jobs"])
def test_a_large_imbalance_is_evened_out_after_an_hour_and_then_nothing_happens(fields):
    days = filled(**fields)
    submit(days, "b", 6, **fields)
    days.until(24.9 * HOUR)
    assert not evictions(days)
    days.until(25.1 * HOUR)
    assert evictions(days) == [effects.Eviction.FAIR_SHARE] * 3
    days.until(math.inf)
    assert len(evictions(days)) == 3


def test_an_imbalance_that_the_order_of_the_queue_mends_evicts_nobody():
    days = filled(lasts_s=24.5 * HOUR)
    submit(days, "a", 6)
    submit(days, "b", 3)
    days.until(math.inf)
    assert not evictions(days) and sum(name.startswith("b") for name in days.running) == 3


def test_a_small_imbalance_evicts_nobody_however_long_it_lasts():
    days = time_model.Days(small_core.core(mode="quick", preempt=True, tenants=(tenant("a"), tenant("b"))))
    submit(days, "a", 7, gpus=2)
    submit(days, "b", 7, gpus=2)
    days.until(math.inf)
    assert not evictions(days) and len(days.waiting) == 2


@pytest.mark.parametrize(
    ("team", "priority", "reason"), [("b", 0, effects.Eviction.RECLAIMED), ("a", 1, effects.Eviction.PREEMPTED)]
)
def test_quotas_and_priorities_preempt_at_once(team, priority, reason):
    days = filled(nominal=4)
    submit(days, team, 1, priority=priority)
    assert evictions(days) == [reason]


@pytest.mark.parametrize("ran_s", [60, 10 * HOUR])
def test_an_older_small_job_borrows_instead_of_a_large_one(ran_s):
    days = time_model.Days(small_core.core(preempt=True, tenants=(tenant("a", quota(20)), tenant("b", quota(4)))))
    days.submit(small_core.gang("small", 1, tenant="a"))
    days.until(10 * HOUR)
    days.submit(small_core.gang("large", 5, tenant="a"))
    days.until(days.now + ran_s)
    submit(days, "b", 1)
    assert days.waiting == {"small"}


@pytest.mark.parametrize("lend", [None, 0])
@pytest.mark.parametrize("priority", [0, 5])
@pytest.mark.parametrize(("team", "theirs", "yields"), [("spare", -5, True), ("spare", 0, False), ("c", -5, False)])
def test_a_placeholder_yields_to_a_borrower_before_its_own_work(lend, priority, team, theirs, yields):
    teams = tenant("a", quota(12)), tenant("b", quota(4, lend=lend)), tenant("c")
    days = time_model.Days(small_core.core(mode="quick", preempt=True, tenants=teams))
    submit(days, "a", 3)
    submit(days, team, 3, priority=theirs, serves=True)
    days.until(60)
    days.submit(small_core.gang("more", 1, tenant="a", priority=priority))
    days.until(600)
    assert (days.running.keys() >= {"a0", "a1", "a2", "more"}) == yields
    assert not yields or evictions(days) == [effects.Eviction.PREEMPTED]


@pytest.mark.parametrize("overruns", [False, True])
def test_a_gang_that_waits_for_faster_links_preempts_only_when_that_wait_is_over(overruns):
    config = installed.queue(mode="quick", preempt=True, least_bandwidth=99)
    days = time_model.AgingDays(decision_machine.Machine(fleets.compiled(fleets.two_trays()), config))
    days.job("long", 1, 100 * HOUR, gpus=3, priority=2)
    days.job("short", 1, 100 * HOUR if overruns else 600, gpus=3, priority=2, expected_s=600)
    days.job("training", 2, 10 * HOUR, gpus=1, priority=1)
    assert days.machine.wait_reason("training").reason is reasons.Reason.SLOW
    days.job("filler", 1, 100 * HOUR, gpus=1)
    days.until(599)
    assert days.waiting == {"training"} and not evictions(days)
    days.until(90 * HOUR)
    assert len(evictions(days)) == overruns
    assert 600 < days.start("training") < math.inf if overruns else days.start("training") == 600
